"""What a request holds leaves the memory when it leaves the budget, however the request ends."""

import asyncio
import gc
import gzip
import threading
import tracemalloc
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import ModuleType

import grpc.aio
import pytest
from google.protobuf.message import Message
from starlette.requests import Request

from groundwork.protos.flight.v1 import flight_pb2
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.workers import ThreadWorkers
from metasrv_frontend import bodies
from metasrv_frontend.core.budget import ByteBudget, Overloaded
from metasrv_frontend.regions import scanner
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import cluster, world
from tests.ports import free_ports

ROWS, ROW_BYTES = 2_000, 1_000
# Regions cannot compute a median, so they send their rows.
READS = "SELECT median(length(concat(text, 'x')))::bigint AS size FROM notes"


@pytest.fixture
def no_collector() -> Iterator[None]:
    """It counts objects and not bytes, so on a real frontend it may stay away for many large requests."""
    gc.disable()
    tracemalloc.start()
    yield
    tracemalloc.stop()
    gc.enable()


def held_bytes(module: ModuleType) -> int:
    """Of what that module has made."""
    made_there = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, str(module.__file__))])
    return sum(trace.size for trace in made_there.traces)


@pytest.mark.parametrize(
    ("sql", "why"),
    [
        (f"SELECT 1 / (size - size) FROM ({READS})", "Divide by zero"),
        (f"SELECT length(repeat('x', size * 2000000)) FROM ({READS})", "far more memory"),
    ],
)
async def test_a_failed_query_keeps_no_rows(tmp_path: Path, request: pytest.FixtureRequest, sql: str, why: str) -> None:
    """Its error kept them. Where the kernel had ended some engines for lack of memory, the frontend was next."""
    async with cluster(tmp_path, query_bytes_max=8 << 20, auto_partitions=8) as (w, _):
        lines = "\n".join(f'notes,n={n} text="{n:0{ROW_BYTES}}" {n}' for n in range(ROWS))
        assert (await w.write(lines)).is_success
        assert await w.rows(READS) == [[ROW_BYTES + 1]]
        request.getfixturevalue("no_collector")
        assert why in (await w.sql(sql)).json()["error"]
        assert held_bytes(scanner) < ROWS * ROW_BYTES / 10


async def test_refused_writes_keep_no_bodies(request: pytest.FixtureRequest) -> None:
    """Each stayed beside in_flight_bytes_max, and clients send again what was refused."""
    lines = "\n".join(f'notes text="{n:0{ROW_BYTES}}" {n}' for n in range(ROWS)) + "\nnotes text=oops"
    async with world() as w:
        request.getfixturevalue("no_collector")
        for _ in range(3):
            assert (await w.write(lines, params={"accept_partial": "false"})).status_code == 400
        assert held_bytes(bodies) < 2 * len(lines), "a worker may still be letting go of the last one"


@pytest.mark.parametrize(
    ("method", "sent", "status"),
    [
        ("DoAction", flight_pb2.Action(type="ClosePreparedStatement"), grpc.StatusCode.OK),
        ("DoAction", flight_pb2.Action(type="Unknown"), grpc.StatusCode.UNIMPLEMENTED),
        ("DoGet", flight_pb2.Ticket(ticket=b"{"), grpc.StatusCode.INVALID_ARGUMENT),
        ("DoPut", flight_pb2.FlightData(data_header=b"x"), grpc.StatusCode.UNIMPLEMENTED),
    ],
    ids=["an action", "a refused action", "a refused query", "refused rows"],
)
async def test_a_call_of_flight_keeps_no_request(
    request: pytest.FixtureRequest, method: str, sent: Message, status: grpc.StatusCode
) -> None:
    """Each stayed until the collector came, also of a call that went well."""

    def is_let_go() -> bool:
        return not any(type(one) is type(sent) and one is not sent and one == sent for one in gc.get_objects())

    address = f"127.0.0.1:{free_ports(1)[0]}"
    async with world(flight_listen=address), grpc.aio.insecure_channel(address) as channel:
        call = channel.unary_stream(f"/arrow.flight.protocol.FlightService/{method}")
        request.getfixturevalue("no_collector")
        answer = call(sent.SerializeToString())
        with suppress(grpc.aio.AioRpcError):
            async for _ in answer:
                pass
        assert await answer.code() is status
        await until(is_let_go, SystemClock(), "the request is let go")


async def test_only_a_few_packed_bodies_wait_to_be_counted() -> None:
    """While the loop was busy the workers unpacked all of them, though the budget had room for one."""
    workers, budget, size = ThreadWorkers("test", 1), ByteBudget(1 << 20, "budget"), 1 << 20
    reader, packed = bodies.Bodies(workers), gzip.compress(bytes(size))

    async def receive() -> dict[str, object]:
        return {"type": "http.request", "body": packed}

    async def read() -> None:
        request = Request({"type": "http", "headers": [(b"content-encoding", b"gzip")]}, receive)
        with budget.share() as share, suppress(Overloaded):
            await reader.read(request, size, share, 60_000)

    tracemalloc.start()
    reading = asyncio.gather(*(read() for _ in range(40)))
    await asyncio.sleep(0)
    idle = threading.Event()
    workers.start(idle.set)
    idle.wait()  # the loop stands still until the worker has done all that it was given
    held = held_bytes(bodies)
    tracemalloc.stop()
    await reading
    workers.close()
    assert size <= held < (bodies.UNPACKED_AT_ONCE + 1) * size
