"""The proof of sites does not wait for a far store region by region."""

from groundwork.core.ids import region_id
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from metactl.losses import AT_ONCE, Compared, Survivors
from metasrv_backup.cluster import Moment
from metasrv_backup.core.documents import Sum
from tests.core.backup.test_far_stores import Trips
from tests.integration.engine.cluster import TABLE, Node, simulate
from tests.sim.objects import Bucket
from tests.sim.workers import InlineWorkers


def test_small_regions_share_their_round_trips() -> None:
    """One is for their manifests, and one for their files. Each region had its own two."""

    async def main(bucket: Bucket) -> None:
        node, trips, moments = await Node(bucket, "a", 1).start(), Trips(), dict[int, Moment]()
        for region in (region_id(TABLE, n) for n in range(AT_ONCE)):
            await node.open(5, region)
            await node.put(5, [("h", 1, 1.0)], region)
            await node.engine.flush([region])
            await node.put(5, [("h", 2, float(region))], region)
            request = pb.ScanRequest(region_id=region, epoch=5, sum=True, unflushed=True)
            [said] = [reply.sum async for reply in node.engine.scan(request, 5_000) if reply.HasField("sum")]
            moments[region] = Moment(said.manifest_version, said.until, Sum(said.rows, said.checksum))

        async def moment(region: int) -> Moment:
            return moments[region]

        survivors = Survivors(moment, trips.store(bucket), node.clock, InlineWorkers())
        assert await survivors.read(list(moments), lambda _: None) == dict.fromkeys(moments, Compared(2, 1))
        assert len(trips) == 2
        await node.kill()

    simulate(main)
