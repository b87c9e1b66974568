"""All three stores start in empty folders or on older copies, and later in the right ones again.

Some datanodes and replicas restart meanwhile, and forget what they had seen. The seed decides which ones, and when.
"""

import random
import shutil
from functools import partial
from itertools import product

import pytest

from tests.sim.history import STORES_S
from tests.sim.hosts import Host
from tests.sim.traps.stage import Stage
from tests.sim.traps.test_disasters import Simulated
from tests.sim.traps.told import add_long_test

pytestmark = pytest.mark.timeout(600)
WRONG_S, TRIMMED_S = 25.0, 10.0
KEEP_RUNNING = ("all", "the replicas", "the datanodes", "one datanode")
SEEDS = (1, 2)


def _swap(stage: Stage, aside: str, brought: str) -> None:
    """Stop the stores, put their folders aside, and give them others."""
    stage.kill(*stage.stores)
    for store in stage.stores:
        folder = stage.folder / store.name
        folder.rename(folder.with_suffix(aside))
        if folder.with_suffix(brought).exists():
            folder.with_suffix(brought).rename(folder)


def _that_restart(stage: Stage, keeps: str, chance: random.Random) -> list[Host]:
    kept: dict[str, list[Host]] = {
        "all": stage.hosts,
        "the replicas": [*stage.metasrvs],
        "the datanodes": [*stage.datanodes],
        "one datanode": [chance.choice(stage.datanodes)],
    }
    return [host for host in stage.hosts if host not in kept[keeps]]


async def _all_go_back(stage: Stage, folders: str, keeps: str) -> None:
    """P1: nothing is acknowledged in the wrong folders."""
    steps, chance = Simulated(stage), random.Random(f"{stage.seed}/set back")
    await steps.writes()
    if folders == "older":
        stage.kill(*stage.stores)
        for store in stage.stores:
            shutil.copytree(stage.folder / store.name, stage.folder / f"{store.name}.wrong")
            store.start()
        await steps.well()
    # Replicas look at the stores only when the metadata change, as by a trim. Datanodes do so every second.
    await stage.passes(chance.uniform(1.0, 10.0) + (TRIMMED_S if keeps == "the replicas" else 0.0))
    await steps.writes()
    _swap(stage, ".right", ".wrong")
    stage.stored.are_set_back = True
    stage.trace.allowed_errors.add("stores_were_set_back")
    stage.befalls("set_back", *stage.datanodes, silent_s=WRONG_S + 2 * STORES_S)
    for datanode in stage.datanodes:
        datanode.compares_store, datanode.may_refuse = True, folders == "empty"
    away_s = chance.choice((0.0, 5.0, 15.0))
    for host in _that_restart(stage, keeps, chance):
        stage.later(chance.uniform(0.0, away_s + 3.0), partial(stage.kill, host, again=True))
    await stage.passes(away_s)
    acknowledged = stage.owners.acknowledged
    for store in stage.stores:
        store.start()
    await stage.passes(WRONG_S)
    assert stage.owners.acknowledged == acknowledged
    _swap(stage, ".wrong", ".right")
    stage.stored.are_set_back = False
    stage.befalls("put_back", *stage.datanodes, silent_s=2 * STORES_S)


for _folders, _keeps, _seed in product(("empty", "older"), KEEP_RUNNING, SEEDS):
    _story = partial(_all_go_back, folders=_folders, keeps=_keeps)
    add_long_test(f"{_folders} folders, {_keeps} kept running {_seed}", _story, layout="sites", seed=_seed)
