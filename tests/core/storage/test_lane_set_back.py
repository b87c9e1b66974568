"""A writer whose machine was set back to a snapshot with its memory: the store has gone on without it."""

import asyncio

import pytest

from groundwork.core.check import require
from groundwork.core.entry import HEADER_BYTES
from groundwork.core.errors import Damaged, Sealed, StoreUnavailable
from tests.core.storage.lane_world import LANE, World
from tests.sim.clock import run_sim

ROWS, CANARY = bytes(HEADER_BYTES + 8), bytes(HEADER_BYTES)


@pytest.mark.parametrize("is_ordered_to_trim", [False, True])
def test_p1_a_writer_that_was_set_back_acknowledges_nothing_in_trimmed_places(is_ordered_to_trim: bool) -> None:
    """P1: their names are free again, and no reader begins below the marker."""

    async def scenario() -> None:
        world = World()
        snapshot = world.process()
        writer = await snapshot.open_writer(LANE, lambda *_: None)
        writer.admit()
        world.bucket.objects.clear()  # so that another writer can play the life that this one has forgotten
        await world.write(world.process(), 12)
        await world.trim(world.process(), 10)
        if is_ordered_to_trim:
            await snapshot.trim(LANE, 10)
        else:
            await asyncio.sleep(6)
        with pytest.raises(Damaged, match="set back to a snapshot"):
            await writer.append(ROWS)
        await writer.close()

    run_sim(scenario())


def test_only_rows_pay_for_a_listing_and_one_in_five_seconds() -> None:
    """A bucket charges as much for it as for a put."""

    async def scenario() -> None:
        world = World()
        writer = await world.process().open_writer(LANE, lambda *_: None)
        writer.admit()
        for entry, listings in ((CANARY, 0), (ROWS, 3)):
            before = world.bucket.lists
            for _ in range(12):
                await asyncio.sleep(1.01)
                await writer.append(entry)
            assert world.bucket.lists - before == listings
        await writer.close()

    run_sim(scenario())


class NoListings:
    """A gate: while it is closed, the store takes puts and refuses listings."""

    def __init__(self) -> None:
        self.is_closed = False

    async def __call__(self, operation: str, key: str, moment: str) -> None:
        if self.is_closed and operation == "list":
            raise StoreUnavailable("no listings now")


@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_listing_that_fails_is_named_and_hides_no_seal(is_sealed: bool) -> None:
    """P5: writes would time out without a reason, and a writer that is out would not hear of it."""

    async def scenario() -> None:
        world, gate = World(), NoListings()
        writer = await world.process(gate=gate).open_writer(LANE, lambda *_: None)
        writer.admit()
        if is_sealed:
            await world.seal(world.process())
        gate.is_closed = True
        await asyncio.sleep(6)
        with pytest.raises((Sealed, StoreUnavailable), match="is sealed" if is_sealed else "no listings now"):
            await writer.append(ROWS)
        await writer.close()

    run_sim(scenario())


def test_no_listing_outlives_a_put_that_failed() -> None:
    """It would be repeated after the writer was closed."""

    async def scenario() -> None:
        world, gate = World(), NoListings()
        writer = await world.process(gate=gate).open_writer(LANE, lambda *_: None)
        writer.admit()
        gate.is_closed, world.bucket.on_put = True, lambda key, _: require(False, key)
        await asyncio.sleep(6)
        with pytest.raises(Damaged):
            await writer.append(ROWS)
        await writer.close()
        before = world.bucket.lists
        await asyncio.sleep(60)
        assert world.bucket.lists == before

    run_sim(scenario())
