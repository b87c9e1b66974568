"""What can befall the stores of three sites, as processes, under writers with a ledger.

A drill is a line of steps; the methods of `Stage` say what each does. Behind every drill all is well again, and every
object is there that was acknowledged and not deleted, as each site answers it.
"""

import asyncio
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from metactl.local.layout import Layout, LocalTiming, plan_stores
from tests.integration.sites.stage import Stage
from tests.links import Links
from tests.ports import free_ports

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
DRILLS = {
    "killed": "kill 1, writes, start 1",
    "stopped": "stop 1, writes, wake 1",
    "slow": "slow 1, writes, quick 1",
    "full": "fill 1, writes, room 1",
    "two are full": "fill 1, fill 2, refused 1 2, room 1, writes, room 2",
    "emptied": "lose 1, writes, start 1",
    "restored from an old copy": "copy 1, writes, restore 1, writes",
    "cut off from a datanode": "cut 11-1, writes, mend",
    "the link to the leader is cut": "cut 1-2, writes, mend",
    "the link is cut on the way to the leader": "cut 2>1, writes, mend",
    "the link is cut on the way from the leader": "cut 1>2, writes, mend",
    "the link between the two others is cut": "cut 2-3, writes, unheard, mend",
    "the link comes and goes": "flap 1-2, writes, mend",
    "a site is cut off": "cut 1-2 1-3, writes 2 3, mend",
    "all lose power": "kill 1 2 3, start 1 2 3, writes",
    "two of three are away": "kill 1 2, refused, start 2, writes, start 1",
}
# While store 3 copies files that it lost: the others have everything, so each of these may befall one more site.
COPYING = "files, lose 3, writes, start 3, copies 3"
WHILE_COPYING = [
    "killed", "stopped", "slow", "full", "emptied", "cut off from a datanode", "the link to the leader is cut",
    "the link is cut on the way to the leader", "the link is cut on the way from the leader", "the link comes and goes",
    "a site is cut off", "all lose power",
]  # fmt: skip
OF_WHO_COPIES = {
    "it is killed again": "kill 3, writes, start 3",
    "its link to the leader is cut": "cut 1-3, writes, mend",
    "its link to the leader comes and goes": "flap 1-3, writes",
}
# The leader is asked last, so store 2 gives the files. Without it they have to come from store 1.
OF_WHO_GIVES = {
    "their source is killed": "kill 2, writes, filled 3, start 2",
    "their source is stopped": "stop 2, writes, filled 3, wake 2",
    "the link to their source is cut": "cut 2-3, writes, filled 3, mend",
}
# What docs/sites.md promises of two sites and a witness, which is store 3.
PAIR_DRILLS = {
    "site 1 is lost, then site 2": "lose 1, writes, start 1, well, lose 2, writes, start 2",
    "site 2 is lost, then site 1": "lose 2, writes, start 2, well, lose 1, writes, start 1",
    "site 1 is lost, then the witness": "lose 1, writes, start 1, well, lose 3, writes, start 3",
    "site 2 is lost, then the witness": "lose 2, writes, start 2, well, lose 3, writes, start 3",
    "the witness is lost, then site 1": "lose 3, writes, start 3, well, lose 1, writes, start 1",
    "the witness is lost, then site 2": "lose 3, writes, start 3, well, lose 2, writes, start 2",
    "site 2 hangs": "stop 2, writes, wake 2",
    "site 1 hangs, then site 2": "stop 1, writes, wake 1, well, stop 2, writes, wake 2",
    "site 2 is cut off": "cut 1-2 2-3, writes 1 3, mend",
    "both sites are away": "kill 1 2, refused, start 1, writes, start 2",
    "a site and the witness are away": "kill 1 3, refused, start 3, writes, start 1",
    "the witness is lost while site 2 copies": "files, lose 2, writes, start 2, copies 2, lose 3, start 3, writes",
    "the witness hangs while site 2 copies": "files, lose 2, writes, start 2, copies 2, stop 3, writes, wake 3",
    "the pair is cut apart while site 2 copies": "files, lose 2, writes, start 2, copies 2, cut 1-2, writes, mend",
    "site 1 restarts while site 2 copies": "files, lose 2, writes, start 2, copies 2, kill 1, start 1, writes",
    "site 1 goes while site 2 copies": (
        "files, given_up 3, lose 2, writes, start 2, copies 2, kill 1, unread, start 1, writes"
    ),
    "site 2 goes while site 1 copies": (
        "files, given_up 3, lose 1, writes, start 1, copies 1, kill 2, unread, start 2, writes"
    ),
}
# These are the same for a pair as for three sites.
ALSO_OF_A_PAIR = [
    "slow", "full", "restored from an old copy", "the link is cut on the way to the leader",
    "the link is cut on the way from the leader", "the link comes and goes", "all lose power",
]  # fmt: skip
CASES = [
    *(pytest.param("", steps, id=name) for name, steps in DRILLS.items()),
    *(pytest.param("", f"{COPYING}, {DRILLS[name]}", id=f"while files are copied: {name}") for name in WHILE_COPYING),
    *(
        pytest.param("", f"{COPYING}, {steps}", id=f"while files are copied: {name}")
        for name, steps in (OF_WHO_COPIES | OF_WHO_GIVES).items()
    ),
    pytest.param(
        "", f"copy 2, well, {COPYING}, restore 2, writes", id="while files are copied: their source goes back"
    ),
    *(pytest.param("store-3", steps, id=f"pair: {name}") for name, steps in PAIR_DRILLS.items()),
    *(pytest.param("store-3", DRILLS[name], id=f"pair: {name}") for name in ALSO_OF_A_PAIR),
]


@pytest.fixture(scope="module")
def stage(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    """Three stores that run, of which the one named is a witness."""
    folder: Path = tmp_path_factory.mktemp("sites")
    free = (f"127.0.0.1:{port}" for port in free_ports(6))
    cluster_id = secrets.token_hex(16)
    members = tuple(plan_stores(folder, free, cluster_id, None, request.param))
    with Links() as links, asyncio.Runner() as runner:
        stage = Stage(Layout(folder, cluster_id, members, LocalTiming()), links, runner)
        with stage.cluster:
            runner.run(stage.begin())
            yield stage
            runner.run(stage.end())


@pytest.mark.parametrize(("stage", "steps"), CASES, indirect=["stage"], scope="module")
def test_nothing_acknowledged_is_lost(stage: Stage, steps: str) -> None:
    """P1: whatever befalls one site, and a refusal in words where two of three are gone."""
    stage.play(steps)
