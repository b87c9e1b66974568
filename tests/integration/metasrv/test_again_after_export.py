"""`begin-again` meets an export: one that is in the object store, and one that never got there."""

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from groundwork.core.errors import BadInput
from groundwork.objects import generations, open_object_store
from groundwork.owned import OwnedLog
from groundwork.owned.log import LOG
from groundwork.raft.again import begin_with
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.workers import ThreadWorkers
from metasrv import again
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from metasrv.main import raft_config
from metasrv.moving_in import move_in
from tests.integration.metasrv.test_moving_in import CLUSTER, configured, export
from tests.sim.objects import Bucket, SimObjectStore


def _after(*history: c.Command) -> Machine:
    machine = Machine()
    for revision, command in enumerate((c.Bootstrap(cluster_id=CLUSTER, generation=1), *history), 1):
        assert not machine.apply(revision, c.encode(command)).refused
    return machine


async def test_p2_nobody_begins_again_while_the_store_has_the_metadata(tmp_path: Path) -> None:
    """P2: a host that had been down during the export took the regions of the standalone, and both acknowledged."""
    store, config = SimObjectStore(bucket := Bucket()), configured(tmp_path, "metasrv-3", 1)
    await generations.begin(store, CLUSTER, 1)
    await again.export(store, SystemClock(), config, _after(c.Close(closed=True)))
    standalone = OwnedLog(store, SystemClock(), Machine(), CLUSTER, "a standalone")
    for step in (standalone.take_over, standalone.give_up):
        with pytest.raises(BadInput, match="nothing of them is lost"):
            await again.take_generation(store, config, 2)
        assert await generations.newest(store, CLUSTER) == 1
        await step()
    last = max(key for key in bucket.objects if key.startswith(LOG))
    end, bucket.objects[last] = bucket.objects[last], b""  # as the last store of three sites gives a large record
    with pytest.raises(BadInput, match="nothing of them is lost"):
        await again.take_generation(store, config, 2)
    for body in (end, b"damaged"):  # it has grown into a cluster again
        bucket.objects[last] = body
        await again.take_generation(store, config, 2)


async def test_p1_an_export_replaces_that_of_an_older_generation(tmp_path: Path) -> None:
    """P1: it said that it was done, and wrote nothing. The guide then has the only metadata deleted."""
    store, config, found = SimObjectStore(Bucket()), configured(tmp_path, "metasrv-3", 2), Machine()
    await again.export(store, SystemClock(), config, _after(*[c.Close(closed=False)] * 5, c.Close(closed=True)))
    for _ in range(2):
        later = _after(c.Bootstrap(cluster_id=CLUSTER, generation=2), c.Close(closed=True))
        await again.export(store, SystemClock(), config, later)
    await OwnedLog(store, SystemClock(), found, CLUSTER, "a standalone").take_over()
    assert found.state.generation == 2


def test_an_import_that_is_refused_leaves_the_export_to_a_standalone(tmp_path: Path) -> None:
    """It had ended the log before it found that the generation was taken."""
    export(tmp_path)
    config = configured(tmp_path, "metasrv-1", 2)
    with closing(ThreadWorkers("store", 2)) as workers:
        store = open_object_store(config.object_store, workers)
        asyncio.run(generations.begin(store, CLUSTER, 2, "metasrv-3"))
        with pytest.raises(BadInput, match="metasrv-3 has begun generation 2"):
            move_in(config)
        asyncio.run(OwnedLog(store, SystemClock(), Machine(), CLUSTER, "a standalone").take_over())


def test_metadata_whose_export_never_came_into_the_store_begin_again(tmp_path: Path) -> None:
    """They stayed closed, and then neither the cluster, nor an import, nor a standalone went on with them."""
    config, machine = configured(tmp_path, "metasrv-1", 1), _after(c.Close(closed=True))
    begin_with(raft_config(config, rejoin=False), machine.state.revision, machine.snapshot())
    generation, first = again.next_generation(config)
    for command in first:
        assert not machine.apply(machine.state.revision + 1, command).refused
    assert (machine.state.generation, machine.state.closed) == (generation, 0)


def test_who_did_not_confirm_is_not_told_to_type_it_again(tmp_path: Path) -> None:
    """Another host has begun since, so that would be refused. The folder that was prepared here is still there."""
    config = configured(tmp_path, "metasrv-2", 1)
    (tmp_path / "metasrv-2" / "generation-2").mkdir(parents=True)
    with pytest.raises(BadInput, match="type that again"):
        again.check_not_over(config, 2, "metasrv-2")
    with pytest.raises(BadInput, match="move its data_dir aside"):
        again.check_not_over(config, 2, "metasrv-3")
