"""An owner whose machine was set back to a snapshot with its memory: the log has gone on, under its own name."""

import asyncio
import copy

import pytest

from groundwork.core.errors import Damaged, NotLeader
from groundwork.owned import OwnedLog, StoreConsensus
from groundwork.owned.node import INTACT_S
from tests.core.storage.test_owned_log import CLUSTER, RECORDS_MAX, Commands, World
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import SimObjectStore


async def _write(log: OwnedLog, count: int) -> None:
    for n in range(count):
        await log.append([b"%d" % n])
        if log.is_long:
            await log.compact()


def test_p1_it_does_not_take_a_forgotten_record_for_the_one_that_it_puts() -> None:
    """A new table got the id and the rows of a forgotten one, and was gone after the next start."""

    async def main() -> None:
        log = OwnedLog(SimObjectStore(World().bucket), SimClock(), Commands(), CLUSTER, "A")
        await log.take_over()
        set_back = copy.copy(log)
        await log.append([b"forgotten"])
        with pytest.raises(Damaged, match="set back"):
            await set_back.append([b"another"])

    run_sim(main())


@pytest.mark.parametrize("before", [0, 1], ids=["behind its mark", "behind a record"])
@pytest.mark.parametrize("forgotten", [1, 3 * RECORDS_MAX], ids=["a record", "a snapshot"])
def test_p1_it_ends_and_may_be_started_again(before: int, forgotten: int) -> None:
    """It went on, or waited for ever for a log that it took for lost."""

    async def main() -> None:
        ended = list[tuple[str, int]]()
        log = OwnedLog(SimObjectStore(World().bucket), SimClock(), Commands(), CLUSTER, "A", RECORDS_MAX)
        node = StoreConsensus(log, "A", fatal=lambda why, status: ended.append((why, status)))
        await node.start()
        await _write(log, before)
        await _write(copy.copy(log), forgotten)
        with pytest.raises(NotLeader):
            async with asyncio.timeout(2 * INTACT_S):
                await node.confirm()
        [(why, status)] = ended
        assert "set back" in why and status == 1

    run_sim(main())


def test_p1_it_puts_no_record_into_an_older_copy_of_its_store() -> None:
    """That record passed for its log, so it went on there. Back in the right store, it left a gap in the log."""

    async def main() -> None:
        bucket = World().bucket
        consensus = StoreConsensus(OwnedLog(SimObjectStore(bucket), SimClock(), Commands(), CLUSTER, "A"), "metasrv-1")
        await consensus.start()
        older = dict(bucket.objects)
        await consensus.propose(b"before")
        whole = dict(bucket.objects)
        bucket.objects.clear()
        bucket.objects.update(older)
        proposed = asyncio.create_task(consensus.propose(b"meanwhile"))
        await asyncio.sleep(INTACT_S / 2)
        assert not proposed.done() and bucket.objects == older
        bucket.objects.update(whole)
        await proposed
        await consensus.stop()

    run_sim(main())
