"""The end of a lane whose writer left a gap, or goes on: the SEAL takes the lowest absent seq, and it is the end."""

import asyncio

import pytest

from groundwork.core.errors import Sealed, StoreUnavailable, Trimmed
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.lanes.format import ObjectKind, encode_object
from groundwork.lanes.places import WINDOW_MAX, LaneLimits
from tests.core.storage.lane_world import LANE, World


def _key(seq: int) -> str:
    return f"lanes/{LANE}/{seq:020d}"


async def _written(objects: int) -> World:
    """Each was acknowledged before the next one was sent, and no segment has a copy."""
    world = World(LaneLimits())
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit(FEATURE_LEVEL)
    for _ in range(objects):
        await writer.append(b"row")
    await writer.close()
    return world


async def test_p2_a_live_writer_is_out_after_the_seal() -> None:
    """P2: its next append meets the SEAL, is not acknowledged and reaches no sink; the end stays where it was."""
    world = World()
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit(FEATURE_LEVEL)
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
    writer.admit(FEATURE_LEVEL)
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
    writer.admit(FEATURE_LEVEL)
    for n in range(3):
        await world._append(writer, f"{n}".encode())
    await writer.close()
    await world.trim(world.process(), 4)
    assert await world.seal(world.process()) == 4
    await world.check()


@pytest.mark.parametrize("behind", [WINDOW_MAX - 1, WINDOW_MAX, 2 * WINDOW_MAX])
async def test_p1_the_seal_takes_no_gap_that_a_writer_cannot_have_left(behind: int) -> None:
    """P1: objects of an older release do not say what was acknowledged. With a whole window behind it, seq 2 was."""
    world = await _written(1)
    for seq in range(3, 3 + behind):
        world.bucket.put(_key(seq), encode_object(ObjectKind.DATA, LANE, seq, bytes(16), [b"row"]))
    end = 2 if behind < WINDOW_MAX else 3 + behind
    assert [await world.process().seal(LANE) for _ in range(2)] == [end, end]


@pytest.mark.parametrize("deleted", [[4], [1], [2, 4], [0, 1, 2, 3, 4]])
async def test_p1_a_deleted_object_is_missed_where_a_later_one_knows_of_it(deleted: list[int]) -> None:
    world = await _written(5)
    await world.process()._places.store.delete([_key(seq) for seq in deleted])
    assert [await world.process().seal(LANE) for _ in range(2)] == [6, 6]
    with pytest.raises(Trimmed, match=f"position {max(1, deleted[0])} "):
        _ = [chunk async for chunk in world.process().read(LANE, 1, 6)]


async def test_p1_a_sealed_lane_keeps_its_end_when_its_last_object_is_deleted() -> None:
    world = await _written(2)
    assert await world.process().seal(LANE) == 3
    await world.process()._places.store.delete([_key(2)])
    assert await world.process().seal(LANE) == 3


async def test_p1_the_seal_passes_a_deleted_object_and_takes_the_gap_that_the_writer_left() -> None:
    world = await _written(2)
    world.bucket.put(_key(4), encode_object(ObjectKind.DATA, LANE, 4, bytes(16), [b"row"], pending=2))
    await world.process()._places.store.delete([_key(2)])
    assert await world.process().seal(LANE) == 3


async def test_p1_a_late_trim_does_not_set_the_marker_back() -> None:
    """No object is left to say that the positions below 4 were taken."""
    world = await _written(3)
    await world.process().trim(LANE, 4)
    await world.process().trim(LANE, 2)
    assert await world.process().seal(LANE) == 4


async def test_p1_a_store_that_lists_nothing_gets_no_seal_below_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: to the client of S3, an error page with the status 200 is an empty listing. The SEAL took a trimmed place."""
    world = await _written(5)
    await world.process().trim(LANE, 4)
    sealer = world.process()

    async def nothing(*_: str) -> list[str]:
        return []

    with monkeypatch.context() as for_a_while, pytest.raises(StoreUnavailable, match="lists nothing"):
        for_a_while.setattr(sealer._places.store, "list", nothing)
        await sealer.seal(LANE)
    assert await sealer.seal(LANE) == 6
