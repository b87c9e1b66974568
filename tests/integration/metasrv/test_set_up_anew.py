"""A cluster is wiped, and set up anew from the same files of configuration. Something of the former one is left."""

from pathlib import Path

import pytest

from groundwork.core.errors import BadInput, ForeignCluster
from groundwork.core.ids import token_at
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from metasrv_backup.core.documents import ORIGIN
from tests.core.backup.world import World
from tests.integration.metasrv.world import CLUSTER, CPU, datanode, solo
from tests.sim.clock import run_sim

HOUR_MS = 3_600_000


def _begun(wall_ms: int) -> Machine:
    machine = Machine()
    commands = (c.Activate(to=2), c.BeginTokens(wall_ms=wall_ms), c.Bootstrap(cluster_id=CLUSTER, generation=1))
    for revision, command in enumerate(commands, 1):
        machine.apply(revision, c.encode(command))
    return machine


def test_p1_its_tokens_are_above_those_of_the_former_one() -> None:
    """P1: its lanes had the same names, and a restore replayed the log of the former one into its tables."""
    former, anew, copy = _begun(HOUR_MS), _begun(2 * HOUR_MS), Machine()
    assert anew.state.next_token > former.state.next_token + 100_000
    copy.restore(anew.snapshot())
    assert copy.state.first_token == anew.state.next_token == token_at(1, 2 * HOUR_MS)


async def test_p1_a_client_of_the_former_one_is_refused(tmp_path: Path) -> None:
    """P1: a frontend took the new routes for those of its old tables, and wrote rows into the wrong ones."""
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1"):
        table = await routes.create_table("cpu", CPU)
        assert service.machine.state.first_token > token_at(1, HOUR_MS), "it began with the time"
        service.machine.restore(_begun(HOUR_MS).snapshot())
        with pytest.raises(ForeignCluster, match="set up anew"):
            await routes.refresh(region_ids=table.region_ids)
        await routes._watch_one(service.config.listen, anew=True)
        routes.led_ms -= HOUR_MS
        assert "set up anew" in routes.waits_for(), "a frontend says this at /ready"


@pytest.mark.parametrize("former", ["of this release", "of release 0.5"])
def test_p1_its_backups_do_not_push_out_those_of_the_former_one(former: str) -> None:
    """P1: a follower that started before the restore kept its own empty backups, and pruned the others."""

    async def main() -> None:
        world = World(1)
        for region in world.regions.values():
            await region.move()
            region.write()
        world.began_with = 2
        await world.take()
        await world.take()
        if former == "of this release":
            world.began_with = 1  # the epochs do not show it, as where the former one had a later generation
        else:
            del world.backups.objects[f"{ORIGIN}{world.began_with}"]
            world.began_with = 1 + max(region.epoch for region in world.regions.values())
        kept = dict(world.backups.objects)
        with pytest.raises(BadInput, match="before this cluster was set up anew"):
            await world.take()
        assert world.backups.objects == kept

    run_sim(main())
