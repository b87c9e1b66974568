"""What nobody needs any more is deleted, also after a move or a drop. What a person has left in the store is not."""

import asyncio
import tempfile

import pytest
from msgspec.structs import replace

from groundwork.core.ids import Lane
from groundwork.core.manifest import drop_marker_key, manifest_folder, manifest_key, sst_folder
from groundwork.core.orders import OrderKind
from groundwork.core.table import Column
from metasrv.core import commands as c
from metasrv.core.machine import Machine
from tests.integration.engine.cluster import QUIET, V1, Node, R, order, snapshot_for
from tests.sim.objects import Bucket

ROW = [("h1", 1, 1.0)]
TIDY = replace(QUIET, tick_ms=500, delete_grace_ms=2_000, manifests_kept=4)


class Cluster:
    """The real state machine, and datanodes whose orders and reports arrive in order. Table cpu has one region."""

    def __init__(self, bucket: Bucket) -> None:
        self._bucket, self._machine, self.nodes = bucket, Machine(), dict[str, Node]()
        self.state = self._machine.state
        self.propose(c.Bootstrap(cluster_id="c1", generation=1))

    def propose(self, command: c.Command) -> int:
        """Commit and apply."""
        outcome = self._machine.apply(self.state.revision + 1, c.encode(command))
        assert not outcome.refused, outcome
        return outcome.value

    async def start(self) -> tuple[Node, Node, int]:
        """Two datanodes, and the region, which the first one serves."""
        for name in "ab":
            came = c.Register(node_id=name, folder_id=name, locality="s/z", address=name, lanes=1, capacity_regions=9)
            token = self.propose(came)
            self.nodes[name] = await Node(self._bucket, name, token).start()
        columns = tuple(Column(one.name, one.type, one.role) for one in V1.columns)
        self.propose(c.CreateTable(name="cpu", columns=columns, lanes=(self.nodes["a"].lane,), placement=(0,)))
        await self.settle()
        [(region_id, _)] = self.state.regions.items()
        return self.nodes["a"], self.nodes["b"], region_id

    async def settle(self) -> None:
        """Until all has been ordered, done and reported."""
        for _ in range(6):
            for name, node in self.nodes.items():
                node.engine.apply(snapshot_for(self.state, name))
                await asyncio.sleep(0.1)
                if node.reports:
                    self.propose(c.Reports(items=tuple(node.reports)))
                    node.reports.clear()


def _last_position(bucket: Bucket, lane: Lane) -> int:
    return max(int(key[-20:]) for key in bucket.objects if key[:-20] == f"lanes/{lane}/")


async def test_a_region_that_moves_without_rows_does_not_hold_up_the_trims_of_its_former_lane(bucket: Bucket) -> None:
    """Nothing has to be flushed for it, and only a flush said that it had left. So that lane grew for a day."""
    cluster = Cluster(bucket)
    a, b, region = await cluster.start()
    await a.put(cluster.state.regions[region].epoch, ROW, region)
    await a.engine.flush([])
    cluster.propose(c.StartMigration(moves=(c.Placement(region, b.lane),)))
    await cluster.settle()
    assert [stay.lane for stay in cluster.state.regions[region].stays] == [b.lane]
    assert len(await b.rows(cluster.state.regions[region].epoch, region)) == 1
    await a.kill()
    await b.kill()


@pytest.mark.parametrize("owner_is_lost", [False, True])
async def test_the_last_rows_of_a_dropped_table_may_be_trimmed(bucket: Bucket, owner_is_lost: bool) -> None:
    """They are never flushed. Unless another region flushed in that lane, they stayed there for ever."""
    cluster = Cluster(bucket)
    a, b, region = await cluster.start()
    for _ in range(3):
        await a.put(cluster.state.regions[region].epoch, ROW, region)
    last = _last_position(bucket, a.lane)
    cluster.propose(c.DropTable(name="cpu"))
    if owner_is_lost:
        await cluster.nodes.pop("a").kill()
        cluster.propose(c.Release(node_id="a", incarnation=a.token))
        cluster.propose(c.Failover(moves=(c.Move(a.lane, b.lane),)))
    await cluster.settle()
    assert not cluster.state.tables
    assert cluster.state.trim_limit(a.lane) == last + 1
    for node in cluster.nodes.values():
        await node.kill()


async def test_copies_that_a_person_left_beside_the_files_of_a_region_disturb_nothing(bucket: Bucket) -> None:
    """Their names could not be read. After a drop that ended every datanode, again and again."""
    crashes: list[BaseException] = []
    a = await Node(bucket, "a", 1, TIDY).start()
    await a.open(10)
    copies = {f"{sst_folder(R)}copy.parquet", f"{manifest_key(R, 1)}.bak", f"{manifest_folder(R)}old/{2:020d}"}
    bucket.objects.update(dict.fromkeys(copies, b"mine"))
    await a.put(10, ROW)
    await a.engine.flush([R])
    await a.kill()
    b = Node(bucket, "b", 2, TIDY)
    b.engine._upkeep._crashed = crashes.append
    await (await b.start()).open(20, over=[a.lane])
    assert await b.rows(20) == ROW
    b.tell(order(OrderKind.DROP, 21))
    await b.until(lambda: drop_marker_key(R) in bucket.objects)
    await b.until(lambda: bool(crashes) or drop_marker_key(R) not in bucket.objects)
    assert not crashes
    assert copies <= bucket.objects.keys()
    await b.kill()


async def test_old_manifests_go_although_no_merge_succeeds(bucket: Bucket, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each names all files, so together they grew with the square of the flushes."""
    monkeypatch.setattr(tempfile, "tempdir", "/nowhere")
    a = await Node(bucket, "a", 1, replace(TIDY, flush_bytes=1, files_max=1)).start()
    await a.open(10)
    for _ in range(20):
        await a.put(10, ROW)
        await asyncio.sleep(3)
    assert a.info().sst_files == 20
    assert sum(key.startswith(manifest_folder(R)) for key in bucket.objects) <= 2 * TIDY.manifests_kept
    await a.kill()


async def test_a_lane_without_regions_does_not_fill_with_proofs_of_work(bucket: Bucket) -> None:
    """Nothing ever trims it. With one every 90 s it had 350,000 objects after a year."""
    a = await Node(bucket, "a", 1, replace(QUIET, canary_ms=500, idle_ms=1_000)).start(lanes=2)
    used, empty = Lane("a", 1, 1), a.lane
    await asyncio.sleep(10)
    assert (_last_position(bucket, empty) > 3, _last_position(bucket, used)) == (True, 0), "one lane proves the log"
    await a.open(10, lane_index=1)
    before = _last_position(bucket, empty)
    await asyncio.sleep(10)
    assert (_last_position(bucket, empty), _last_position(bucket, used) > 3) == (before, True)
    await a.kill()


@pytest.mark.parametrize("folder", ["", "trim/", "segments/"])
async def test_a_file_that_a_person_left_in_a_lane_holds_up_no_failover(bucket: Bucket, folder: str) -> None:
    """Its name could not be read, so no datanode could seal that lane."""
    a, b = await Node(bucket, "a", 1).start(), await Node(bucket, "b", 2).start()
    await a.open(10)
    await a.put(10, ROW)
    bucket.objects[f"lanes/{a.lane}/{folder}Thumbs.db"] = b"mine"
    await a.kill()
    await b.open(20, over=[a.lane])
    assert await b.rows(20) == ROW
    await b.kill()
