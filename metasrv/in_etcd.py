"""The state is in etcd, which somebody may restore from a backup. Going on from there would give out ids twice.

So the leader notes in the object store how far the state has come (reached.py).
A replica that finds less in etcd does not go on. `metasrv begin-again` makes a new generation of what etcd has.
tests/model/etcd_model.py has the rules.
"""

import asyncio
from collections.abc import Callable

import structlog

from groundwork.core.errors import BadInput
from groundwork.core.ports import Clock, ObjectStore
from groundwork.etcd.beginning import answering, begin_with, check_stopped, read_stopped
from groundwork.etcd.node import EtcdConsensus, Guard
from groundwork.objects import generations
from groundwork.raft.again import group_id
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.retry import while_unavailable
from metasrv.again import CHECK_TTL, first_command, generation_after, take_generation
from metasrv.config import MetasrvConfig
from metasrv.core.commands import Bootstrap, encode
from metasrv.core.machine import Machine
from metasrv.reached import NOTE_MS, Progress, note, reached

log = structlog.get_logger()
LOST = (
    "Lost is what was changed after that backup of etcd: new tables with their rows, new names, and operators' "
    f"changes. Of all other tables, the rows that the object store has stay. {CHECK_TTL}"
)


def guarded_etcd(config: MetasrvConfig, machine: Machine, store: ObjectStore, clock: Clock) -> EtcdConsensus:
    """The consensus of one replica."""
    assert config.etcd is not None  # load() has checked it
    group, notes = group_id(config.cluster_id, config.generation), Notes(config, machine, store, clock)
    return EtcdConsensus(
        config.etcd, group, config.node_id, config.peers, machine, clock, guard=notes,
        level=lambda: machine.state.feature_level,
    )  # fmt: skip


class Notes(Guard):
    """See the module docstring."""

    def __init__(self, config: MetasrvConfig, machine: Machine, store: ObjectStore, clock: Clock) -> None:
        self._told, self._machine, self._store, self._clock = config, machine, store, clock
        self._applied = asyncio.Event()
        self._reached = 0
        machine.subscribe(lambda *_: self._applied.set())

    async def before_reading(self) -> None:
        """The note is read first: a leader may go on meanwhile, and etcd is never behind an earlier note."""
        generations.check_not_over(await generations.newest(self._store, self._told.cluster_id), self._told.generation)
        self._reached = (await reached(self._store, self._told.generation)).revision

    async def after_reading(self) -> None:
        """Raises BadInput where etcd has gone back."""
        if (revision := self._machine.state.revision) < self._reached:
            following = generation_after(self._told, self._machine)
            first = "Stop all metasrv" if revision else "If `etcd.prefix` is right, stop all metasrv"
            raise BadInput(
                "etcd",
                f"it has {revision:,} changes of the metadata, and there were {self._reached:,}: it went back to an "
                f"older state. {first}, and run `metasrv begin-again --generation {following}` on one host",
            )
        if self._told.generation > 1 and not self._reached:  # only a note keeps it from beginning once more
            await self._note()

    async def while_leading(self) -> None:
        """The first note comes at once: the leader before may have ended without its last one."""
        while True:
            self._applied.clear()
            await while_unavailable(self._clock, NOTE_MS, 10 * NOTE_MS, self._note, _waits)
            await self._clock.sleep(NOTE_MS)
            await self._applied.wait()

    async def _note(self) -> None:
        """Any replica may do it at any time: what it has applied was committed."""
        if self._machine.state.revision:
            await note(self._store, self._told.generation, Progress(self._machine.state.revision))


async def begin_again(store: ObjectStore, config: MetasrvConfig, generation: int, ask: Callable[[], None]) -> str:
    """Begin a generation with what etcd has; what is left to do, for people. Raises BadInput, StoreUnavailable.

    `ask` is called when nothing speaks against it, and may still raise.
    """
    assert config.etcd is not None  # load() has checked it
    machine, etcd = Machine(), await answering(config.etcd)
    for found in range(config.generation, 0, -1):
        await read_stopped(etcd, group_id(config.cluster_id, found), machine)
        if machine.state.cluster_id:
            break
    else:
        raise BadInput(
            "etcd",
            "it has no metadata of this cluster: check `etcd.prefix`, or restore a backup of etcd. Without one, "
            "`metactl restore` brings a backup of the database into a new cluster",
        )
    if machine.state.closed:
        raise BadInput("etcd", "its metadata were exported, and go on elsewhere: see `metactl meta import`")
    if generation != (following := generation_after(config, machine)):
        raise BadInput("--generation", f"this one is {config.generation}, so the next is {following}")
    await _check_new(store, generation)
    ask()

    async def take() -> None:
        await _check_new(store, generation)  # the question may have taken long
        await take_generation(store, config, generation)
        for former in range(found, generation):  # a replica that has no lease by now will find the marker
            await check_stopped(etcd, group_id(config.cluster_id, former))

    for missed in range(found + 1, generation):  # each number has table ids of its own, whichever backup is used
        begin = Bootstrap(cluster_id=config.cluster_id, generation=missed, wall_ms=SystemClock().wall_ms())
        machine.apply(machine.state.revision + 1, encode(begin))
    plan = f"The cluster begins again from what etcd has. {LOST}"
    machine.apply(machine.state.revision + 1, first_command(config, generation, plan))
    group, revision = group_id(config.cluster_id, generation), machine.state.revision
    await begin_with(etcd, group, config.node_id, machine, revision, take)
    then = f"Write `generation = {generation}` into each metasrv.toml, start all metasrv, and take a backup of etcd."
    return f"{CHECK_TTL}\n{then}"


async def _check_new(store: ObjectStore, generation: int) -> None:
    if (await reached(store, generation)).revision:  # its marker alone may be that of an interrupted command
        raise BadInput("generation", f"{generation} has run already: write that number into each metasrv.toml")


def _waits(why: str) -> None:
    log.warning("waits_for_object_store", reason=why, means="it keeps the note of how far the state in etcd has come")
