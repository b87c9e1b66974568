"""A leader that waits: for slow commits it hears beats meanwhile, and where it was deposed it hears so."""

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from groundwork.core.consensus import Applied
from groundwork.core.errors import NotLeader
from metasrv.core import commands
from metasrv.core.replicated.records import NodeStatus
from tests.integration.metasrv.world import configs, datanode, eventually, replica
from tests.integration.raft.cluster import until
from tests.sim.solo import SoloConsensus

LEASE_MS, COMMIT_MS = 1_000, 700


class SlowCommits(SoloConsensus):
    """Every commit takes longer than half a lease."""

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """As the slow disk of a quorum would."""
        await asyncio.sleep(COMMIT_MS / 1_000)
        return await super().propose(command, deadline_ms)


@pytest.mark.slow
async def test_t3_commits_slower_than_half_a_lease_put_no_failover_off(tmp_path: Path) -> None:
    """T3: each wait was credited to every datanode, and to say so was a commit too: nobody was ever suspected again."""
    config = configs(tmp_path, 1, LEASE_MS)[0]
    async with replica(config, lambda machine, server, registry: SlowCommits(machine, config.node_id)) as service:
        nodes = service.machine.state.nodes

        async def begun() -> bool:
            return bool(service.machine.state.cluster_id)

        await eventually(begun)
        async with datanode(config.listen, "dn-1") as node:
            await node.beat()
            pause = commands.Pause(scope="table/cpu", for_ms=1, wall_ms=service.clock.wall_ms())
            await service.consensus.propose(commands.encode(pause))  # its end is what the leader commits next

            async def suspect() -> bool:
                return nodes["dn-1"].status is NodeStatus.SUSPECT

            await eventually(suspect, 60)


class Suspicions(SoloConsensus):
    """The commit of one takes until every datanode has been silent for a lease."""

    all_silent: Callable[[], bool]
    under_way = most = 0

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """Counts those that are under way together."""
        if not isinstance(commands.decode(command), commands.Suspect):
            return await super().propose(command, deadline_ms)
        self.under_way += 1
        self.most = max(self.most, self.under_way)
        await until(self.all_silent, "all are silent")
        applied = await super().propose(command, deadline_ms)
        self.under_way -= 1
        return applied


async def test_datanodes_that_are_lost_together_are_suspected_together(tmp_path: Path) -> None:
    """P3: a commit for each, one after the other, would put the failover of a large site off by as many."""
    config = configs(tmp_path, 1, LEASE_MS)[0]
    async with (
        replica(config, lambda machine, server, registry: Suspicions(machine, config.node_id)) as service,
        AsyncExitStack() as stack,
    ):
        state, consensus = service.machine.state, service.consensus
        assert isinstance(consensus, Suspicions)

        def all_silent() -> bool:
            now_ms, nodes = service.clock.now_ms(), state.nodes.values()
            return all(service.book.silence_ms(n.node_id, n.incarnation, now_ms) > LEASE_MS for n in nodes)

        consensus.all_silent = all_silent

        async def begun() -> bool:
            return bool(state.cluster_id)

        await eventually(begun)
        names = ("dn-1", "dn-2", "dn-3")
        nodes = await asyncio.gather(*(stack.enter_async_context(datanode(config.listen, name)) for name in names))
        await asyncio.gather(*(node.beat() for node in nodes))

        async def suspects() -> bool:
            return len([event for event in state.audit if event.kind == "suspect"]) >= 3

        await eventually(suspects, 60)
        # The lease of one may be over a moment before that of the others, just when the leader looks.
        assert consensus.most >= 2


class Deposed(SoloConsensus):
    """Once `asked` counts, another replica leads already, and this one hears so in its next turn."""

    asked: int | None = None

    async def propose(self, command: bytes, deadline_ms: float = 5_000) -> Applied:
        """Refused at once."""
        if self.asked is None:
            return await super().propose(command, deadline_ms)
        self.asked += 1
        if self.asked == 1:
            asyncio.get_running_loop().call_soon(self.set_leader, False, "metasrv-2")
        if self.asked > 100:
            self.set_leader(False, "metasrv-2")  # the next turn never came
        raise NotLeader("metasrv-2")


async def test_a_leader_that_was_deposed_lets_itself_be_told(tmp_path: Path) -> None:
    """P5: one that was deposed as soon as it was elected tried to commit without a rest, and hung for ever."""
    config = configs(tmp_path, 1, LEASE_MS)[0]
    async with replica(config, lambda machine, server, registry: Deposed(machine, config.node_id)) as service:

        async def begun() -> bool:
            return bool(service.machine.state.cluster_id)

        await eventually(begun)
        consensus = service.consensus
        assert isinstance(consensus, Deposed)
        consensus.asked = 0
        consensus.set_leader(True)

        async def told() -> bool:
            return consensus.leadership().leader_id == "metasrv-2"

        await eventually(told)
        assert 0 < consensus.asked < 10
