"""A network cuts the bytes of a stream anywhere, and each message arrives whole all the same."""

import asyncio
import random
from itertools import pairwise
from typing import Any

import pytest

from groundwork.runtime.streams import ALIVE_S, COPIED_BYTES, SILENT_MAX, TcpStream
from tests.sim.clock import run_sim


class Wire(asyncio.Transport):
    """It keeps what is written to it."""

    def __init__(self) -> None:
        super().__init__()
        self.written = bytearray()

    def write(self, data: Any) -> None:
        """At the end."""
        self.written += data

    def is_closing(self) -> bool:
        """Never."""
        return False


@pytest.mark.parametrize("seed", range(5))
async def test_messages_are_whole_wherever_their_bytes_are_cut(seed: int) -> None:
    """Large and small ones, cut within their lengths, at their ends, and into single bytes."""
    chance, wire, stream, heard = random.Random(seed), Wire(), TcpStream(), list[bytes | None]()
    stream.message_bytes_max = 4 * COPIED_BYTES
    stream.begin(wire, lambda _: heard.append)
    sizes = chance.choices((1, 300, COPIED_BYTES, COPIED_BYTES + 1, 3 * COPIED_BYTES), k=60)
    messages, cuts = [chance.randbytes(size) for size in sizes], {0}
    for message in messages:
        for near in (len(wire.written), len(wire.written) + chance.randrange(len(message))):
            cuts.update(chance.sample(range(max(0, near - 2), near + 6), chance.randrange(4)))
        stream.send(message)
    for start, end in pairwise(sorted({*cuts, len(wire.written)})):
        stream.data_received(bytes(wire.written[start:end]))
    stream.connection_lost(None)
    assert heard == [*messages, None]


@pytest.mark.parametrize("tenths", range(1, 20, 3))
def test_a_quiet_stream_speaks_long_before_the_other_end_gives_up(tenths: int) -> None:
    """After a message just behind its own look, it was silent for almost all of that time."""

    async def story() -> None:
        loop, wire, stream = asyncio.get_running_loop(), Wire(), TcpStream()
        stream.begin(wire, lambda _: lambda _: None)
        await asyncio.sleep(tenths / 10)
        stream.send(b"last")
        began_s, before = loop.time(), len(wire.written)
        while len(wire.written) == before:
            stream.data_received(bytes(4))
            await asyncio.sleep(0.01)
        assert loop.time() - began_s <= (SILENT_MAX - 0.45) * ALIVE_S
        stream.connection_lost(None)

    run_sim(story())
