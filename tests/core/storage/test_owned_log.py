"""A log with one owner at a time: owners and starters that are stopped at every single call that they make."""

import asyncio
import random
from collections.abc import Iterable, Iterator, Sequence

import pytest

from groundwork.core.errors import BadInput, Damaged, ForeignCluster, NotLeader
from groundwork.objects import generations
from groundwork.owned import OwnedLog, StoreConsensus, cluster_of, still_to_come, while_moving
from groundwork.owned.log import LOG, SNAPSHOTS
from groundwork.owned.node import EXIT_REPLACED, INTACT_S, LOG_GONE
from groundwork.owned.waiting import MOVING
from groundwork.runtime.turns import Replaced
from tests.effort import examples
from tests.sim.clock import SimClock, run_sim
from tests.sim.objects import Bucket, Faults, Gate, SimObjectStore

CLUSTER = "a" * 32
RECORDS_MAX = 4
STOPS = 95  # more than a process has calls; a test below checks it


class Commands:
    """A state machine that is the list of what was applied."""

    def __init__(self) -> None:
        self.applied: list[bytes] = []

    def apply(self, revision: int, command: bytes) -> object:
        assert revision == len(self.applied) + 1
        self.applied.append(command)
        return command

    def snapshot(self) -> Iterator[bytes]:
        return iter(list(self.applied))

    def restore(self, slices: Iterable[bytes], dropped: Sequence[bytes] = ()) -> None:
        self.applied = list(slices)


class World:
    """One log, and what its owners acknowledged."""

    def __init__(self) -> None:
        self.bucket = Bucket()
        self.acked: list[bytes] = []
        self.owners: dict[str, OwnedLog] = {}  # that have not heard yet that they were replaced
        self.machines: list[Commands] = []
        self._terms = [0]

    async def live(self, name: str, commands: int, faults: Faults | None = None, gate: Gate | None = None) -> None:
        """A process: take the log over, write, look whether it is still the owner, and keep snapshots."""
        machine = Commands()
        store = SimObjectStore(self.bucket, faults, seed=len(self.machines), gate=gate)
        log = OwnedLog(store, SimClock(), machine, CLUSTER, name, RECORDS_MAX)
        await log.take_over()
        self.machines.append(machine)
        self.owners[name] = log
        self._terms.append(log.term)
        try:
            for n in range(commands):
                command = f"{name}-{n}".encode()
                applied = await log.append([command])
                assert [one.outcome for one in applied] == [command]
                self.acked.append(command)
                newest = max(self._terms)
                await log.look()
                assert newest <= log.term, "it is told that it owns a log which another one had taken over before"
                if log.is_long:
                    await log.compact()
        except Replaced as replaced:
            del self.owners[name]
            assert str(replaced) in "ABCDE"

    async def check(self) -> None:
        """P1, P2: one history, and everything that was acknowledged is in it once."""
        await self.live("E", 0)
        final = self.machines[-1].applied
        assert len(set(final)) == len(final)
        assert set(self.acked) <= set(final)
        for machine in self.machines:
            assert machine.applied == final[: len(machine.applied)]


def stop_at(n: int, stopped: asyncio.Event, go: asyncio.Event) -> tuple[Gate, list[int]]:
    """A gate that stops its process at its n-th moment until `go`; the counter says how many there were."""
    count = [0]

    async def gate(operation: str, key: str, moment: str) -> None:
        count[0] += 1
        if count[0] == n:
            stopped.set()
            await go.wait()

    return gate, count


async def stopped_run(n: int, faults: Faults, first: bool) -> int:
    """Stop a process at its n-th moment, while others take the log over and write; or one that takes it over itself."""
    world, stopped, go = World(), asyncio.Event(), asyncio.Event()
    gate, count = stop_at(n, stopped, go)
    if not first:
        await world.live("A", 6)
    life = asyncio.create_task(world.live("B", 7, faults, gate))
    reached = asyncio.create_task(stopped.wait())
    await asyncio.wait((life, reached), return_when=asyncio.FIRST_COMPLETED)
    reached.cancel()
    if first:
        await world.live("C", 7)
        await world.live("D", 3)
    else:
        with_it = world.owners.get("A")
        for k in range(9 if with_it else 0):
            try:
                world.acked += [one.outcome for one in await with_it.append([f"A-more-{k}".encode()])]
            except Replaced:
                break
            if with_it.is_long:
                await with_it.compact()
    go.set()
    await life
    await asyncio.sleep(10)  # puts that are still on their way
    await world.check()
    return count[0]


def test_the_stops_reach_the_end_of_a_life() -> None:
    """A sweep over stops that ended too early would prove nothing."""
    assert 60 < run_sim(stopped_run(10_000, Faults(), first=True)) < STOPS


@pytest.mark.parametrize("first", [True, False], ids=["an owner", "a starter"])
def test_one_that_is_stopped_anywhere_and_goes_on(first: bool) -> None:
    """P1, P2: wherever a zombie was stopped, all owners have one history, with everything that was acknowledged."""
    for n in range(1, STOPS, 2):
        run_sim(stopped_run(n, Faults(), first))


@pytest.mark.parametrize("first", [True, False], ids=["an owner", "a starter"])
def test_the_same_with_lost_replies_and_late_puts(first: bool) -> None:
    """A put of which nobody answered is found to be one's own; one that lands late changes nothing."""
    for n in range(1, STOPS, 4):
        run_sim(stopped_run(n, Faults(lose_replies=4), first))
        run_sim(stopped_run(n, Faults(late_puts=3, late_ms=700), first))


@pytest.mark.more
def test_random_interleavings_of_all_faults() -> None:
    """P1, P2: four that start at nearly the same time, under latency, 503 and lost replies; one is left."""

    async def main(seed: int) -> None:
        dice, world = random.Random(seed), World()

        async def late(name: str) -> None:
            await asyncio.sleep(dice.uniform(0, 0.2))
            slow, bad = dice.choice([1, 5, 60]), dice.choice([0, 0.1, 0.3])
            await world.live(name, 10, Faults((0.5, slow), unavailable=bad, lost_reply=bad, late_puts=seed % 3))

        await asyncio.gather(*map(late, "ABCD"))
        await asyncio.sleep(10)
        for log in list(world.owners.values()):
            await world_look(world, log)
        assert len(world.owners) == 1
        await world.check()

    async def world_look(world: World, log: OwnedLog) -> None:
        try:
            await log.look()
        except Replaced:
            world.owners = {name: owner for name, owner in world.owners.items() if owner is not log}

    for seed in range(examples(40)):
        run_sim(main(seed))


def test_what_a_snapshot_covers_is_deleted() -> None:
    """The log does not grow with its age: marks stay, and no more records than a snapshot is taken after."""

    async def main() -> None:
        world = World()
        await world.live("A", 40)
        await world.live("B", 40)
        names = [key for key in world.bucket.objects if key.startswith(LOG)]
        assert len(names) <= 3 + 2 * RECORDS_MAX
        assert sum(key.startswith(SNAPSHOTS) for key in world.bucket.objects) == 1
        await world.check()

    run_sim(main())


def test_replicas_go_on_from_its_end() -> None:
    """They begin with one state, once each; the owner is out, not before all of them have come, and nobody follows."""

    async def main() -> None:
        world, names = World(), ("metasrv-1", "metasrv-2", "metasrv-3")
        machines = [Commands() for _ in names]
        await world.live("A", 7)

        async def replica(at: int, disk: bytes = b"") -> bool:
            store = SimObjectStore(world.bucket, Faults((1, 40), lose_replies=2), seed=at)
            log = OwnedLog(store, SimClock(), machines[at], CLUSTER, names[at])
            await log.end(names[at], names)
            return await log.begin(names[at], disk)

        first = [asyncio.create_task(replica(at)) for at in (0, 1)]
        await asyncio.sleep(10)
        world.acked += [one.outcome for one in await world.owners["A"].append([b"A-last"])]
        assert await replica(2)
        assert await asyncio.gather(*first) == [True, True]
        assert [machine.applied for machine in machines] == [world.acked] * 3
        with pytest.raises(Replaced, match="metasrv-"):
            await world.owners["A"].look()
        assert await replica(0), "it was killed before it had written the state"
        assert not await replica(1, b"another"), "it has lost its disk"
        with pytest.raises(BadInput, match="a cluster lives there"):
            await world.live("B", 1)

    run_sim(main())


def test_replicas_wait_for_a_standalone_on_its_way() -> None:
    """A cluster that began before all of it is there would begin empty. Who moves it hears which replicas wait."""

    async def main() -> None:
        store, clock, names = SimObjectStore(Bucket()), SimClock(), ("metasrv-1", "metasrv-2")
        await store.create(f"{MOVING}{CLUSTER}", b"")
        assert await still_to_come(store, clock) is None
        waiting = []
        for name, missing in (("metasrv-2", {"metasrv-1"}), ("metasrv-1", set[str]())):
            waiting.append(asyncio.create_task(while_moving(store, clock, name, names)))
            await asyncio.sleep(10)
            assert await still_to_come(store, clock) == missing
        await store.delete(await store.list("metadata/come/"))  # as the next attempt does
        await clock.sleep(1_000)
        assert await still_to_come(store, clock) == missing
        assert not any(task.done() for task in waiting)
        await store.delete([f"{MOVING}{CLUSTER}"])
        await asyncio.gather(*waiting)

    run_sim(main())


def test_a_standalone_goes_on_with_a_cluster() -> None:
    """From the state that the cluster was closed with, and not from that of a cluster which was closed long ago."""

    async def main(grown: bool) -> None:
        world, names = World(), ("metasrv-1",)

        def log(machine: Commands) -> OwnedLog:
            return OwnedLog(
                SimObjectStore(world.bucket, Faults((1, 9), lose_replies=1)), SimClock(), machine, CLUSTER, "A"
            )

        first = [b"cluster-%d" % n for n in range(9)]
        if grown:
            await world.live("A", 7)
            await log(Commands()).end("metasrv-1", names)
            first = [*world.acked, *first]
        await asyncio.gather(*(log(Commands()).go_on(len(first), len(first), first) for _ in range(3)))
        world.acked = list(first)
        await world.live("B", 7)
        await log(Commands()).end("metasrv-1", names)
        await log(Commands()).go_on(len(first), len(first) + 90, first)
        with pytest.raises(BadInput, match="a cluster lives there"):
            await world.live("C", 1)
        last = [*world.acked, b"last"]
        await log(Commands()).go_on(len(last), len(last), last)
        world.acked = last
        world.machines.clear()
        await world.live("D", 7)
        await world.check()

    run_sim(main(grown=True))
    run_sim(main(grown=False))


def test_a_store_that_is_not_its_own_is_refused() -> None:
    """The log of another cluster, and a cluster whose metadata is elsewhere; an empty store becomes the first one's."""

    async def main() -> None:
        store = SimObjectStore(Bucket())
        assert await cluster_of(store, CLUSTER) == CLUSTER
        assert await cluster_of(store, "b" * 32) == CLUSTER
        with pytest.raises(ForeignCluster, match="belongs to cluster aaa"):
            await OwnedLog(store, SimClock(), Commands(), "b" * 32, "A").take_over()
        other = SimObjectStore(Bucket())
        await generations.begin(other, CLUSTER, 1)
        with pytest.raises(BadInput, match="on the disks of its metasrv"):
            await cluster_of(other, CLUSTER)

    run_sim(main())


@pytest.mark.parametrize("lost", [LOG, SNAPSHOTS], ids=["a record", "the snapshot"])
def test_nobody_goes_on_where_a_part_of_the_log_is_missing(lost: str) -> None:
    """P1: a mark in the gap would hide it for ever. Nothing is written, so that the object can be put back."""

    async def main() -> None:
        world = World()
        await world.live("A", 9)
        objects = world.bucket.objects
        key = [key for key in sorted(objects) if key.startswith(lost)][-2 if lost == LOG else -1]
        body, left = objects.pop(key), set(objects)
        with pytest.raises(Damaged, match="is missing"):
            await world.live("B", 0)
        assert set(objects) == left
        objects[key] = body
        await world.check()

    run_sim(main())


def test_a_store_that_lists_nothing_is_not_read_as_an_empty_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: to the client of S3, an error page with the status 200 is an empty listing."""

    async def nothing(*_: str) -> list[str]:
        return []

    async def main() -> None:
        world, machine, clock = World(), Commands(), SimClock()
        await world.live("A", 9)
        store = SimObjectStore(world.bucket)
        with monkeypatch.context() as for_a_while:
            for_a_while.setattr(store, "list", nothing)
            reading = asyncio.create_task(OwnedLog(store, clock, machine, CLUSTER, "B").read())
            await clock.sleep(5_000)
        await reading
        assert machine.applied == world.acked

    run_sim(main())


@pytest.mark.parametrize("left", ["nothing", "an older copy"])
def test_p1_an_owner_waits_where_the_store_has_lost_its_log(left: str) -> None:
    """P1: after an unmount it went on beside the next owner, and after a deletion it acknowledged into nothing."""

    async def main() -> None:
        bucket = Bucket()
        log = OwnedLog(SimObjectStore(bucket), SimClock(), Commands(), CLUSTER, "A", RECORDS_MAX)
        consensus = StoreConsensus(log, "metasrv-1")
        await consensus.start()
        for _ in range(2 * RECORDS_MAX):  # also where a snapshot covers its last record
            older = dict(bucket.objects)
            await consensus.propose(b"command")
            await asyncio.sleep(INTACT_S)
            await consensus.confirm()
        whole = dict(bucket.objects)
        bucket.objects.clear()
        bucket.objects.update(older if left == "an older copy" else {})
        await asyncio.sleep(INTACT_S)
        confirmed = asyncio.create_task(consensus.confirm())
        await asyncio.sleep(10)
        assert not confirmed.done() and LOG_GONE in consensus.leadership().why_none
        bucket.objects.update(whole)
        await confirmed
        await consensus.stop()

    run_sim(main())


def test_an_owner_whose_records_its_successor_has_deleted_ends() -> None:
    """It was replaced, and does not wait for its log to come back."""

    async def main() -> None:
        world, ends = World(), list[int]()
        log = OwnedLog(SimObjectStore(world.bucket), SimClock(), Commands(), CLUSTER, "A", RECORDS_MAX)
        consensus = StoreConsensus(log, "metasrv-1", fatal=lambda _, status: ends.append(status))
        await consensus.start()
        await consensus.propose(b"command")
        await world.live("B", 2 * RECORDS_MAX)
        await asyncio.sleep(INTACT_S)
        with pytest.raises(NotLeader):
            async with asyncio.timeout(10):
                await consensus.confirm()
        assert ends == [EXIT_REPLACED]
        await consensus.stop()

    run_sim(main())


def test_an_owner_says_that_it_waits_for_the_store() -> None:
    """Else `doctor` finds nothing, while nothing is served."""

    async def main() -> None:
        faults = Faults()
        log = OwnedLog(SimObjectStore(Bucket(), faults), SimClock(), Commands(), CLUSTER, "A")
        consensus = StoreConsensus(log, "metasrv-1")
        await consensus.start()
        faults.hang = True
        proposed = asyncio.create_task(consensus.propose(b"command", 600_000))
        await asyncio.sleep(10)
        assert "does not answer" in consensus.leadership().why_none
        faults.heal()
        await proposed
        assert not consensus.leadership().why_none
        await consensus.stop()

    run_sim(main())
