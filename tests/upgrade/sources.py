"""The sources of two releases: the last one, out of the history of this repository, and one that would be the next."""

import compileall
import subprocess
from pathlib import Path

import msgspec
import pytest

from groundwork.core.levels import FEATURE_LEVEL
from tests.mutants.mutant import ROOT, Edit
from tests.mutants.run import copy_tree

# What the next release has new: `metactl greet`, with a command of the replicated log that no other release knows.
GREET = '''"""Leave a word in the log."""

from metasrv.core.commands.command import Caller, Command, Plan, Request, operation
from metasrv.core.inventory import Inventory
from groundwork.core.levels import FEATURE_LEVEL
from metasrv.core.replicated.state import ClusterState
from metasrv.core.replicated.transaction import Transaction


@operation("greet")
class GreetRequest(Request, frozen=True):
    """Leave a word in the log."""

    def plan(self, state: ClusterState, inventory: Inventory, by: Caller) -> Plan:
        return Plan("the cluster is greeted", Greet())


class Greet(Command, frozen=True, kw_only=True):
    feature_level = FEATURE_LEVEL

    def apply(self, tx: Transaction) -> int:
        tx.event("greet", "hello")
        return 0
'''
COMMANDS, BEFORE = "metasrv/core/commands", "from metasrv.core.commands.migrate import"
PLANTED = (
    Edit(
        "groundwork/core/levels.py",
        f"\nFEATURE_LEVEL = {FEATURE_LEVEL} ",
        f"\nFEATURE_LEVEL = {FEATURE_LEVEL + 1} ",
    ),
    Edit(f"{COMMANDS}/__init__.py", BEFORE, f"from metasrv.core.commands.greet import Greet\n{BEFORE}"),
)


class Released(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What released.toml says."""

    version: str
    commit: str


def last_release(folder: Path) -> Path:
    """Its sources, compiled. Skips the test where the history is not here."""
    released = msgspec.toml.decode(Path(__file__).with_name("released.toml").read_bytes(), type=Released)
    found = subprocess.run(["git", "archive", released.commit], cwd=ROOT, capture_output=True, check=False)
    if found.returncode != 0:
        told = f"release {released.version}, {released.commit[:12]}, is not in the history here"
        pytest.skip(f"{told}: `git fetch --unshallow` brings it")
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], input=found.stdout, cwd=folder, check=True)  # tarfile of 3.11.2 has no `filter`
    compileall.compile_dir(folder, quiet=1)
    return folder


def next_release(folder: Path) -> Path:
    """These sources, with one command more, under a feature level of its own."""
    copy_tree(folder)
    (folder / COMMANDS / "greet.py").write_text(GREET)
    for edit in PLANTED:
        edit.apply(folder)
    return folder
