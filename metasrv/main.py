"""`metasrv --config FILE [--rejoin]`: one replica as a process; `metasrv begin-again` where it is the last one.

Bad input is one line on stderr and exit code 2.
"""

import gc
import os
import platform
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TypeVar

import click

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError, StoreUnavailable
from groundwork.runtime.config import exit_with
from groundwork.runtime.confirming import confirm
from groundwork.runtime.extras import quick_imports

with quick_imports():
    import uvloop
    from prometheus_client import CollectorRegistry

    from groundwork.core.consensus import Consensus, StateMachine
    from groundwork.core.ports import ObjectStore
    from groundwork.core.routes import Phase
    from groundwork.objects import connected, open_object_store
    from groundwork.objects.counted import CountedStore
    from groundwork.owned import OwnedLog, StoreConsensus
    from groundwork.raft import RaftConfig
    from groundwork.raft.again import begin_again, check_not_interrupted, group_id
    from groundwork.raft.unused import clear_unused
    from groundwork.runtime.accounts import as_owner_of
    from groundwork.runtime.clock import SystemClock
    from groundwork.runtime.folder import broken, denied
    from groundwork.runtime.logs import configure_logs
    from groundwork.runtime.pages import ProcessMetrics
    from groundwork.runtime.process import Serving, begin, run
    from groundwork.runtime.rpc import check_free
    from groundwork.runtime.shared_port import SharedServer
    from groundwork.runtime.workers import ThreadWorkers
    from metasrv.again import LOST, check_may_begin, next_generation, take_generation
    from metasrv.api.folder import DataFolder
    from metasrv.config import MetasrvConfig, load
    from metasrv.core.machine import Machine
    from metasrv.growth import GrownRaft
    from metasrv.service import Service

T = TypeVar("T")
STORE_THREADS = 4
# Garbage is collected when there are so many objects more than before. With Python's 700, what a thousand connections
# hold for a second counts as old, and the leader stands still every few seconds for a look at all that it knows.
GARBAGE_OBJECTS = 50_000


def raft_config(config: MetasrvConfig, rejoin: bool) -> RaftConfig:
    """What the embedded consensus is told."""
    return RaftConfig(
        cluster_id=group_id(config.cluster_id, config.generation),
        node_id=config.node_id,
        peers=config.peers,
        data_dir=Path(config.data_dir) / "raft",
        election_ms_min=config.timing.election_ms_min,
        election_ms_max=config.timing.election_ms_max,
        tls=config.tls,
        rejoin=rejoin,
    )


class Replica(Serving):
    """One replica as a program, in a data folder that nobody else has. Raises BadInput."""

    def __init__(self, config: MetasrvConfig, rejoin: bool = False) -> None:
        check_not_interrupted(config)
        self._folder = DataFolder(Path(config.data_dir), config.cluster_id, config.node_id)
        if config.state == "replicas":
            self._folder.open(clear_unused)
            self._folder.check_peers(config.generation, config.peers)
        else:  # the state is elsewhere, so the folder does not show whether it was used
            self._folder.open(holds_data=False)
        check_free(config.listen)
        self._workers, clock = ThreadWorkers("object-store", STORE_THREADS), SystemClock()
        objects = open_object_store(
            config.object_store,
            self._workers,
            config.tls,
            cluster_id=config.cluster_id,
            appends=config.state == "store",
        )
        store = CountedStore(objects)

        def embedded(machine: StateMachine, server: SharedServer, registry: CollectorRegistry) -> Consensus:
            told = raft_config(config, rejoin)
            keep = partial(self._folder.keep_peers, config.generation, config.peers)
            raft = GrownRaft(told, machine, store, clock, registry, config.cluster_id, config.generation, keep)
            raft.register(server)
            return raft

        def owned(machine: StateMachine, server: SharedServer, registry: CollectorRegistry) -> Consensus:
            me = f"process {os.getpid()} on {platform.node()}"
            return StoreConsensus(OwnedLog(store, clock, machine, config.cluster_id, me), config.node_id)

        def in_etcd(machine: StateMachine, server: SharedServer, registry: CollectorRegistry) -> Consensus:
            from metasrv.in_etcd import guarded_etcd  # few have one, and it takes memory

            assert isinstance(machine, Machine)
            return guarded_etcd(config, machine, store, clock)

        homes = {"replicas": embedded, "store": owned, "etcd": in_etcd}
        service = Service(config, clock, store, homes[config.state])
        store.metrics.register(service.metrics.registry)
        ProcessMetrics(
            service.metrics.registry, config.tls or config.object_store.tls, config.etcd.shown if config.etcd else None
        )
        self._machine = service.machine
        super().__init__(service)

    def opening(self) -> int:
        """How many regions do not serve yet, but for those that cannot be opened."""
        state = self._machine.state
        phases = state.phases()
        return max(0, phases[Phase.OPENING] + phases[Phase.LOST] - len(state.failures))

    async def run(self) -> int:
        """Until it is stopped, or fails."""
        try:
            return await super().run()
        except ForeignCluster:
            self._folder.forget()
            raise
        finally:
            self._workers.close()
            self._folder.close()


CONFIG = click.option("--config", "path", type=click.Path(path_type=Path), help="metasrv.toml")


@click.group(invoke_without_command=True, context_settings={"help_option_names": ["-h", "--help"]})
@CONFIG
@click.option("--rejoin", is_flag=True, help="Start with an empty journal and vote only after catching up.")
@click.pass_context
def cli(context: click.Context, path: Path | None, rejoin: bool) -> None:
    """One replica of the metadata service."""
    if context.invoked_subcommand is None:
        config = _configured(path)
        begin(config.node_id, config.log_level)
        gc.set_threshold(GARBAGE_OBJECTS)
        uvloop.run(run(lambda: Replica(config, rejoin)))


@cli.command("begin-again")
@CONFIG
@click.option("--generation", type=int, required=True, help="One more than in metasrv.toml, unless it names another.")
@click.option("--incomplete", is_flag=True, help="Also from a folder that is known to lack changes. Those are lost.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def begin_again_command(path: Path | None, generation: int, incomplete: bool, yes: bool) -> None:
    """Two of three replicas are lost for good, or the metadata were set back: begin again from what is left."""
    config = _configured(path)
    if config.state == "etcd":
        print(_begin_again_in_etcd(config, generation, yes))
        return
    with as_owner_of(Path(config.data_dir)):
        _begin_again(config, generation, incomplete, yes)


def _begin_again(config: MetasrvConfig, generation: int, incomplete: bool, yes: bool) -> None:
    check_may_begin(config)
    DataFolder(Path(config.data_dir), config.cluster_id, config.node_id).open()

    ask = partial(confirm, yes, f"give up the two other replicas for good. {LOST}")
    take = partial(_take, config, generation)
    lowest, first = next_generation(config, incomplete)
    print(begin_again(config, generation, first, take, lowest, incomplete, ask))
    print(LOST)


def _begin_again_in_etcd(config: MetasrvConfig, generation: int, yes: bool) -> str:
    from metasrv import in_etcd

    configure_logs(config.node_id, "warning")

    def ask() -> None:
        confirm(yes, f"begin again from what etcd has. {in_etcd.LOST}")

    return uvloop.run(_with_store(config, lambda store: in_etcd.begin_again(store, config, generation, ask)))


def _take(config: MetasrvConfig, generation: int) -> None:
    uvloop.run(_with_store(config, lambda store: take_generation(store, config, generation)))


async def _with_store(config: MetasrvConfig, work: Callable[[ObjectStore], Awaitable[T]]) -> T:
    with closing(ThreadWorkers("object-store", STORE_THREADS)) as workers:
        try:
            async with connected(open_object_store(config.object_store, workers, config.tls)) as store:
                return await work(store)
        except StoreUnavailable as error:
            then = ". If two of its sites are lost for good, type `sitestore begin-again` first"
            raise StoreUnavailable(
                f"the object store must work for this, and does not ({error}). Start it, and type the same again"
                f"{then if config.object_store.sites else ''}"
            ) from error


def _configured(path: Path | None) -> MetasrvConfig:
    if path is None:
        raise BadInput("--config", "name the metasrv.toml of this replica")
    return load(path)


def main() -> None:
    """The console script."""
    try:
        cli()
    except (BadInput, ForeignCluster) as error:
        exit_with(str(error))
    except PermissionError as error:
        exit_with(str(denied(error)))
    except OSError as error:
        exit_with(broken(error))
    except MetasrvError as error:
        exit_with(f"{type(error).__name__}: {error}")


if __name__ == "__main__":
    main()
