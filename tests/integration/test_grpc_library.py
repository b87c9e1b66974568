"""Two defects of grpcio 1.85.1, which are why pyproject.toml asks for a later release."""

import subprocess
import sys
from typing import Any

import grpc
import grpc.aio
import pytest

from groundwork.runtime.rpc import aio_channel
from tests.contracts.answering import Served

# asyncio.run() cancels all tasks in this way when it ends. The script prints how many places the server has for calls
# that are still to come, before and after. It leaves at once, since a server that has freed them would crash.
CANCELLED = """
import asyncio, gc, os, grpc.aio

def places():
    gc.collect()
    return sum(type(found).__name__ == "RPCState" for found in gc.get_objects())

async def main():
    server = grpc.aio.server()
    server.add_insecure_port("127.0.0.1:0")
    await server.start()
    await asyncio.sleep(0)
    before, others = places(), asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.wait(others)
    print(before, places(), flush=True)
    os._exit(0)

asyncio.run(main())
"""


async def test_a_method_name_that_is_no_text_does_not_end_the_server() -> None:
    """The name is read before any password is checked, so a stranger could end Flight SQL for everybody."""
    async with Served().serve() as (address, _):
        channel: Any = aio_channel(address, None)
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await channel.unary_unary(b"/Test/\xff")(b"", timeout=30)
        assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED
        assert await channel.unary_unary("/Test/Ask")(b"goes on", timeout=30) == b"goes on"
        await channel.close()


def test_a_cancelled_server_keeps_the_memory_that_its_core_still_writes_to() -> None:
    """Otherwise the next call, or the stop of the server, overwrites some other object."""
    ran = subprocess.run([sys.executable, "-c", CANCELLED], capture_output=True, text=True, check=True)
    before, after = map(int, ran.stdout.split())
    assert before == after > 0
