"""Reports on their way into commands: what waits for a commit in flight, and what does not."""

import asyncio
from collections.abc import Sequence

import pytest

from groundwork.core.errors import NotLeader, Unknown
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.raft.config import RaftLimits
from metasrv.api.batches import Batcher
from metasrv.api.feeds import Feed
from metasrv.api.reports import REPORTS_MAX, reports_from_wire
from metasrv.core import commands


class Log:
    """Commits that end when a test says so."""

    def __init__(self) -> None:
        self.commits: list[tuple[list[int], asyncio.Future[int]]] = []

    async def commit(self, items: Sequence[int]) -> int:
        """One commit, in flight until its future has a result."""
        ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.commits.append((list(items), ended))
        return await ended

    @property
    def began(self) -> list[list[int]]:
        """What each commit holds, in the order in which they began."""
        return [items for items, _ in self.commits]


async def _turns() -> None:
    for _ in range(5):
        await asyncio.sleep(0)


@pytest.mark.parametrize("commits_max", [1, 2])
async def test_so_many_commits_are_in_flight_and_the_rest_makes_up_the_next(commits_max: int) -> None:
    """What comes in one turn goes together; beyond the limit it waits, and goes together again; errors reach theirs."""
    log = Log()
    batcher: Batcher[int, int] = Batcher(log.commit, 100, 1_000, commits_max)
    asked = []
    for item in range(commits_max + 2):
        asked.append(asyncio.ensure_future(batcher.submit([item])))
        if item:  # the first two come in one turn
            await _turns()
    first = [[0, 1], [2]][:commits_max]
    assert log.began == first
    log.commits[0][1].set_exception(NotLeader(None))
    await _turns()
    rest = [[2], [3]][commits_max - 1]
    assert log.began == [*first, rest]
    for revision, (_, ended) in enumerate(log.commits[1:], 7):
        ended.set_result(revision)
    answers = await asyncio.gather(*asked, return_exceptions=True)
    assert [isinstance(a, NotLeader) for a in answers[:2]] == [True, True]
    assert answers[2:] == [[7], [7, 8]][commits_max - 1]
    last = asyncio.ensure_future(batcher.submit([9]))
    await _turns()
    assert log.began[-1] == [9], "an idle one begins again"
    log.commits[-1][1].set_result(20)
    assert await last == 20


async def test_what_waits_and_what_goes_together_is_bounded() -> None:
    """A commit has so many items, whatever came in one turn; who comes when too many wait is told to come again."""
    log = Log()
    batcher: Batcher[int, int] = Batcher(log.commit, items_max=4, waiting_max=10)
    asked = [asyncio.ensure_future(batcher.submit([item] * 3)) for item in range(3)]
    await _turns()
    with pytest.raises(Unknown, match="wait already"):
        await batcher.submit([9] * 5)
    for number in range(3):
        log.commits[number][1].set_result(number)
        await _turns()
    assert log.began == [[item] * 3 for item in range(3)]
    assert await asyncio.gather(*asked) == [0, 1, 2]


def test_the_longest_reports_fit_in_one_command() -> None:
    """One that is too large is refused with all its reports, again and again: no region would ever be said to serve."""
    request = nodes_pb2.ReportRequest()
    request.sender.node_id, request.sender.incarnation = "n" * 63, 1 << 60
    for n in range(REPORTS_MAX):
        report = request.regions.add(region_id=(1 << 62) + n, epoch=1 << 62)
        report.failed.kind, report.failed.message, report.failed.closed_position = "k" * 10_000, "é" * 10_000, 1 << 62
        report.failed.lane.node_id, report.failed.stay_epoch = "n" * 63, 1 << 62
    reports, refused = reports_from_wire(request)
    assert (len(reports), refused) == (REPORTS_MAX, [])
    assert len(commands.encode(commands.Reports(items=tuple(reports)))) <= RaftLimits().command_bytes_max


def test_a_reader_that_is_far_behind_begins_again() -> None:
    """Beyond so many changes it is sent everything, instead of being remembered what it missed."""
    feed: Feed[int] = Feed(keys_max=3)
    assert feed.take() is None
    feed.mark([1, 2, 3])
    assert feed.take() == {1, 2, 3}
    feed.mark([1, 2, 3, 4])
    assert feed.take() is None


async def test_nothing_is_committed_for_a_caller_that_has_given_up() -> None:
    """P3: he sends it again. Once the queue was longer than his patience, hardly any caller got an answer."""
    log = Log()
    batcher: Batcher[int, int] = Batcher(log.commit, 1, 3)
    for _ in range(2):  # the second round finds the room that the first has left
        log.commits.clear()
        first, gone, last = (asyncio.create_task(batcher.submit([n])) for n in range(3))
        await _turns()
        gone.cancel()
        log.commits[0][1].set_result(7)
        await _turns()
        assert log.began == [[0], [2]]
        log.commits[1][1].set_result(8)
        assert (await first, await last) == (7, 8)
