"""A client that runs on while the cluster begins again from an older state."""

from pathlib import Path
from typing import Any

from msgspec.structs import replace

from groundwork.core.consensus import StateMachine
from groundwork.core.table import Column, ColumnRole
from metasrv.core import commands
from tests.integration.metasrv.world import CLUSTER, CPU, client, configs, datanode, eventually, replica
from tests.sim.solo import SoloConsensus


async def test_a_client_forgets_what_the_next_generation_has_lost(tmp_path: Path) -> None:
    """It holds a higher revision, a wider table, a table too many and one too few."""
    config = configs(tmp_path, 1)[0]
    async with client([config.listen]) as routes:
        async with replica(config) as service:
            await routes.ready()
            async with datanode(config.listen, "dn-1"):
                for name in ("widened", "dropped"):
                    await routes.create_table(name, CPU)
            state, revision = list(service.machine.snapshot()), service.machine.state.revision
            await routes.widen_table("widened", [Column("more", "float64", ColumnRole.FIELD)])
            await routes.drop_table("dropped")
            await routes.create_table("made", CPU)
            await routes.create_database("lost")

            async def heard_all() -> bool:
                return routes.revision == service.machine.state.revision

            await eventually(heard_all)

        def begun_again(machine: StateMachine, *_: Any) -> SoloConsensus:
            machine.restore(state)
            machine.apply(revision + 1, commands.encode(commands.Bootstrap(cluster_id=CLUSTER, generation=2)))
            return SoloConsensus(machine, config.node_id, first_revision=revision + 2)

        async def heard_anew() -> bool:
            return routes.table("made") is None

        async with replica(replace(config, generation=2), begun_again):
            await eventually(heard_anew, seconds=10)
        assert {table.name: len(table.schema.columns) for table in routes.tables()} == {"dropped": 3, "widened": 3}
        assert list(routes.databases()) == ["public"]
