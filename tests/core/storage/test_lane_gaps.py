"""The end of a lane whose writer left a gap, or goes on: the SEAL takes the lowest absent seq, and it is the end."""

import asyncio

import pytest

from groundwork.core.errors import Sealed
from groundwork.lanes.places import WINDOW_MAX, LaneLimits
from tests.core.storage.lane_world import LANE, World


def _key(seq: int) -> str:
    return f"lanes/{LANE}/{seq:020d}"


async def test_p2_a_live_writer_is_out_after_the_seal() -> None:
    """P2: its next append meets the SEAL, is not acknowledged and reaches no sink; the end stays where it was."""
    world = World()
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit()
    assert await writer.append(b"kept") == 1
    assert await world.seal(world.process()) == 2
    with pytest.raises(Sealed):
        await writer.append(b"too late")
    assert sorted(world.sunk) == [1]
    assert await world.process().seal(LANE) == 2
    await writer.close()


async def test_p1_the_seal_takes_the_gap_that_a_dead_writer_left() -> None:
    """P1: seq 2 never landed and 3 did: nothing above 1 was acknowledged, so the lane ends at 2 and reads whole."""
    world = World(LaneLimits(window=3, object_bytes=1, append_ms=1_000))

    async def gate(operation: str, key: str, moment: str) -> None:
        if key == _key(2) and moment == "before":
            await asyncio.Event().wait()  # its process dies with this put still inside

    writer = await world.process(gate=gate).open_writer(LANE, world._sink)
    writer.admit()
    appends = [asyncio.ensure_future(world._append(writer, e)) for e in (b"1", b"2", b"3")]
    await asyncio.wait(appends, timeout=0.5)
    assert _key(3) in world.bucket.objects
    assert await world.seal(world.process()) == 2
    await asyncio.gather(*appends)
    await writer.close()
    await world.check()
    assert sorted(world.acked) == [1]


async def test_p1_the_seal_takes_the_trim_marker_itself_where_nothing_is_there() -> None:
    """The marker is the first seq kept, and may be absent: the lane ends there, not above."""
    world = World()
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit()
    for n in range(3):
        await world._append(writer, f"{n}".encode())
    await writer.close()
    await world.trim(world.process(), 4)
    assert await world.seal(world.process()) == 4
    await world.check()


@pytest.mark.parametrize("behind", [WINDOW_MAX - 1, WINDOW_MAX, 2 * WINDOW_MAX])
async def test_p1_the_seal_takes_no_gap_that_a_writer_cannot_have_left(behind: int) -> None:
    """P1: with a whole window behind it, seq 2 was acknowledged and then deleted. Every sealer finds the same end."""
    world = World(LaneLimits())  # no segment has a copy yet
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit()
    for _ in range(2 + behind):
        await writer.append(b"row")
    await writer.close()
    await world.process()._places.store.delete([_key(2)])
    end = 2 if behind < WINDOW_MAX else 3 + behind
    assert [await world.process().seal(LANE) for _ in range(2)] == [end, end]
