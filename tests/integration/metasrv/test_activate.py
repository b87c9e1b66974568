"""Feature levels: before an operator says so, nothing is written at which a replica of an older release would stop."""

from pathlib import Path

import pytest

from groundwork.core.errors import NewerFormat, Refused
from metasrv.api.metrics import Metrics
from metasrv.api.parts import Parts
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from tests.core.metasrv.world import World
from tests.integration.metasrv.world import configs, solo
from tests.sim.clock import SimClock, run_sim
from tests.sim.solo import SoloConsensus

ACTIVE, NEWER = c.FEATURE_LEVEL, c.FEATURE_LEVEL + 1


def plan(world: World, without: str = "", **levels: int) -> c.Plan:
    """What the leader of three replicas plans, where these answer that they know those levels."""
    known = {replica.replace("_", "-"): level for replica, level in levels.items()}
    world.propose(c.Activate(to=ACTIVE))
    caller = c.Caller(replicas=("metasrv-2", "metasrv-1", "metasrv-3"), levels=known)
    return c.ActivateRequest(without).plan(world.machine.state, world.book.inventory(world.machine.state, 0), caller)


def test_activation_waits_for_the_last_replica() -> None:
    """One that is away may come back as it was, and would stop at the first new command."""
    with pytest.raises(Refused, match=f"metasrv-3 knows level {ACTIVE}. First run the new release there"):
        plan(World(), metasrv_1=NEWER, metasrv_2=NEWER, metasrv_3=ACTIVE)
    with pytest.raises(Refused, match="metasrv-1 does not answer"):
        plan(World(), metasrv_2=NEWER, metasrv_3=NEWER)
    assert plan(World(), metasrv_1=NEWER, metasrv_2=NEWER, metasrv_3=NEWER).command == c.Activate(to=NEWER)


def test_an_operator_can_leave_out_a_replica_that_is_lost() -> None:
    """He may need the new level because that site is lost. Only the one that he names is left out."""
    planned = plan(World(), "metasrv-1", metasrv_2=NEWER, metasrv_3=NEWER)
    assert planned.command == c.Activate(to=NEWER) and "metasrv-1 does not answer" in planned.sentence
    with pytest.raises(Refused, match=r"yet: metasrv-3 does not answer.*`--without`"):
        plan(World(), "metasrv-1", metasrv_2=NEWER)
    with pytest.raises(Refused, match="metasrv-1 answers"):
        plan(World(), "metasrv-1", metasrv_1=ACTIVE, metasrv_2=NEWER, metasrv_3=NEWER)
    with pytest.raises(Refused, match="no replica 'dn-1'"):
        plan(World(), "dn-1", metasrv_2=NEWER, metasrv_3=NEWER)


def test_activation_waits_for_the_last_datanode() -> None:
    """It may be the next to read what others write. From then on one of an older release is not registered."""
    world = World()
    registered = {"folder_id": "f", "locality": "s/z", "address": "a", "lanes": 1, "capacity_regions": 9}
    world.propose(c.Register(node_id="dn-1", level=NEWER, **registered))
    world.propose(c.Register(node_id="dn-2", level=ACTIVE, **registered))
    with pytest.raises(Refused, match=f"cannot be activated yet: dn-2 knows level {ACTIVE}. First"):
        plan(world, metasrv_1=NEWER, metasrv_2=NEWER, metasrv_3=NEWER)
    world.machine.state.feature_level = NEWER  # as a program that knows it would have it
    assert "Run the release there" in world.propose(c.Register(node_id="dn-3", **registered)).refused
    assert not world.propose(c.Register(node_id="dn-3", level=NEWER, **registered)).refused


def test_what_is_active_is_not_activated_again() -> None:
    """Whoever types it after each upgrade is told that there is nothing to do."""
    assert plan(World(), metasrv_1=ACTIVE, metasrv_2=ACTIVE).command is None


def test_a_leader_proposes_nothing_above_the_active_level() -> None:
    """An older replica would stop at it. The caller is told what to do instead."""

    class Newer(c.Note, frozen=True, kw_only=True):
        """A command that only the next release knows."""

        feature_level = NEWER

    async def story() -> None:
        machine = Machine()
        consensus = SoloConsensus(machine)
        await consensus.start()
        proposer = Parts(configs(Path(), 1, 3_000)[0], SimClock(), machine, consensus, Metrics()).proposer
        await proposer.commit(c.Bootstrap(cluster_id="c1", generation=1))
        before = machine.state.revision
        with pytest.raises(Refused, match="`metactl activate`"):
            await proposer.commit(Newer(kind="k", sentence="s"))
        assert machine.state.revision == before, "it is not in the log"

    run_sim(story())


def test_an_older_release_reads_no_newer_state() -> None:
    """A snapshot says which level it is of, so a replica that was set back to an older release does not start."""
    machine = Machine()
    machine.apply(1, c.encode(c.Bootstrap(cluster_id="c1", generation=1)))
    machine.state.feature_level = NEWER
    with pytest.raises(NewerFormat, match=f"feature level {NEWER}; this program knows {ACTIVE}"):
        Machine().restore(machine.snapshot())


async def test_a_new_cluster_has_nothing_to_activate(tmp_path: Path) -> None:
    """It has no release to go back to."""
    async with solo(tmp_path) as (service, _):
        assert service.machine.state.feature_level == ACTIVE
