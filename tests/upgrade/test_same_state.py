"""A replica applies the commands that the release before has logged as that release did, and the other way round."""

import os
import random
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from groundwork.core.database import View
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from metasrv.core.replicated.state import ClusterState
from tests.core.metasrv.test_properties import MAKERS, Draw
from tests.core.metasrv.world import COLUMNS, three_nodes
from tests.mutants.mutant import ROOT
from tests.upgrade.formats import COMMANDS, released
from tests.upgrade.sources import last_release

HISTORIES, STEPS = 60, 200
NAMES, DATABASES = ("t0", "t1", "lab/t0"), ("public", "lab")
# It reads histories, and prints a line for each command. Events are left out: their sentences may change.
REPLAY = """
import hashlib, sys, msgspec
from metasrv.core.machine import Machine
for history in msgspec.msgpack.decode(sys.stdin.buffer.read()):
    machine = Machine()
    for revision, raw in enumerate(history, 1):
        outcome = machine.apply(revision, raw)
        machine.state.audit.clear()
        print(bool(outcome.refused), outcome.value, hashlib.sha256(b"".join(machine.snapshot())).hexdigest())
"""


def _by_name(state: ClusterState, pick: Draw) -> c.Command:
    """What people do with tables, databases and views."""
    name, other, database, field = NAMES[pick(3)], NAMES[pick(3)], DATABASES[pick(2)], COLUMNS[2].name
    lanes = tuple(lane for lane in sorted(state.lanes) if not state.is_over(lane))[:1]
    scope = ("table/", f"table/{database}/")[pick(2)] + name
    some = (
        *[c.CreateTable(name=name, database=database, columns=COLUMNS, lanes=lanes, placement=(0,))] * 3,
        *[c.RenameTable(name=name, database=database, to=other)] * 3,
        *[c.Pause(scope=scope, for_ms=1 + pick(9))] * 2,
        c.Resume(scope=scope),
        c.DropTable(name=name, database=database),
        c.SetOptions(name=name, database=database, ttl_ms=1_000 * pick(3)),
        c.RenameColumn(name=name, database=database, column=field, to="other"),
        c.DropColumns(name=name, database=database, columns=(field,)),
        c.CreateDatabase(name=database),
        c.SetDatabaseOptions(name=database, ttl_ms=1_000 * pick(3)),
        c.DropDatabase(name=database),
        c.CreateView(database=database, view=View(name, "SELECT 1")),
        c.DropView(database=database, name=name),
    )
    return some[pick(len(some))]


def _history(seed: int) -> list[bytes]:
    pick, machine = random.Random(seed).randrange, Machine()
    history = [c.encode(c.Bootstrap(cluster_id="c", generation=1)), c.encode(c.Activate(to=released()[COMMANDS][0]))]
    for revision in range(1, STEPS + 1):
        if revision > len(history):
            maker = _by_name if pick(2) else MAKERS[pick(len(MAKERS))]
            history.append(c.encode(maker(machine.state, pick)))
        machine.apply(revision, history[revision - 1])
    return history


def _replayed(sources: Path, histories: list[list[bytes]]) -> list[str]:
    told, env = msgspec.msgpack.encode(histories), os.environ | {"PYTHONPATH": str(sources)}
    done = subprocess.run([sys.executable, "-c", REPLAY], input=told, cwd=sources, env=env, capture_output=True)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout.decode().splitlines()


def test_p1_a_rename_that_was_refused_before_the_upgrade_stays_so() -> None:
    """P1: release 0.5 kept the pause of a table with a slash in its name without `public/` before it."""
    world = three_nodes()
    world.create_table("http/requests", 1)
    world.propose(c.Pause(scope="table/http/requests", for_ms=60_000))
    assert world.propose(c.RenameTable(name="http/requests", to="archive")).refused


@pytest.mark.slow
def test_p1_both_releases_come_to_the_same_state(tmp_path: Path) -> None:
    """P1: one command that only one of them refuses shifts the ids of all later tables, and with them their rows."""
    histories = [_history(seed) for seed in range(HISTORIES)]
    before, now = _replayed(last_release(tmp_path), histories), _replayed(ROOT, histories)
    assert sum(line.startswith("False") for line in now) > HISTORIES * STEPS / 4, "too few commands were carried out"
    for command, old, new in zip((raw for history in histories for raw in history), before, now, strict=True):
        assert old == new, c.decode(command)
