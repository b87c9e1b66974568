"""Topics that were deleted or have expired, on a real broker. `make test-services` runs it."""

import asyncio
import secrets
from pathlib import Path

import pytest
from aiokafka.admin import NewTopic

from groundwork.core.errors import Trimmed
from groundwork.core.ids import Lane, region_text
from groundwork.lanes.format import ObjectKind, encode_object
from groundwork.lanes.kafka.brokers import Brokers
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.protos.metasrv.v1.types_pb2 import SERVING
from groundwork.runtime.config import KafkaConfig
from metactl.drill.inputs import TABLE
from metactl.drill.routing import serving
from metactl.drill.sql import run_sql
from metactl.drill.waiting import until
from tests.contracts.loaded import loaded
from tests.contracts.test_kafka_lanes import LANE, log_of
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.engine.test_lost_log import FLUSHED, accept, taken_over, written
from tests.services import ASKED_FOR
from tests.services.kafka import run_with_client
from tests.sim.objects import Bucket

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with Kafka")


async def delete(log: KafkaLog, lane: Lane) -> None:
    """Its topic, and wait until the broker knows that."""
    await log._topics.delete(lane)
    while await log._topics.left([lane]):  # noqa: ASYNC110  a broker can only be asked
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("how", ["deleted", "made again", "expired"])
def test_a_region_goes_on_with_what_is_left(kafka: KafkaConfig, how: str) -> None:
    """Once an operator has accepted the loss."""

    async def main() -> None:
        cluster_id, bucket = secrets.token_hex(16), Bucket()
        log = log_of(kafka, cluster_id)
        world, a = await written(bucket, lambda: log_of(kafka, cluster_id))
        if how == "expired":
            await log.trim(a.lane, [chunk.position async for chunk in log.read(a.lane, 0, None)][-2])
        else:
            await delete(log, a.lane)
        if how == "made again":
            async with log._brokers.partition(await log._topics.ensure(a.lane)) as partition:
                await partition.fence()
                await partition.put(encode_object(ObjectKind.DATA, a.lane, 8, log._nonce, [b"row"]))
        b = await taken_over(world, a)
        assert await accept(world, b, "had not flushed is gone") == FLUSHED + ([6, 7] if how == "expired" else [])
        await b.engine.stop(flush=False)

    run_with_client(main())


def test_who_has_read_a_topic_finds_out_that_it_is_deleted(kafka: KafkaConfig) -> None:
    """At the second attempt. A warm standby waited for ever, to read it and to seal it."""

    async def read(log: KafkaLog) -> list[int]:
        return [chunk.position async for chunk in log.read(LANE, 0, None)]

    async def main() -> None:
        cluster_id = secrets.token_hex(16)
        owner, reader, sealer = (log_of(kafka, cluster_id) for _ in range(3))
        await (await owner.open_writer(LANE, lambda position, entries: None)).close()
        assert await read(reader) == await read(sealer) == []
        await delete(owner, LANE)
        await asyncio.gather(read(reader), sealer.seal(LANE), return_exceptions=True)
        with pytest.raises(Trimmed, match="has no topic"):
            await read(reader)
        assert await sealer.seal(LANE) == 0

    run_with_client(main())


async def make_again(brokers: Brokers, cluster_id: str, node_id: str) -> None:
    """Delete the topics of a datanode, and make empty ones of the same names."""
    async with brokers.admin() as admin:
        names = [name for name in await admin.list_topics() if cluster_id[:8] in name and f"-{node_id}-" in name]
        await admin.delete_topics(names)
        while set(names) & set(await admin.list_topics()):  # noqa: ASYNC110  a broker can only be asked
            await asyncio.sleep(0.01)
        made = await admin.create_topics([NewTopic(name, 1, 1) for name in names])
        assert {code for _, code, *_ in made.topic_errors} == {0}


@pytest.mark.slow
def test_p1_a_cluster_goes_on_after_topics_of_kafka_were_made_again(kafka: KafkaConfig, tmp_path: Path) -> None:
    """P1: each region stays closed until its own loss is accepted, and then has all rows that were flushed."""
    with loaded(tmp_path, kafka=kafka) as running:
        layout, metasrv = running.cluster.layout, running.metasrv
        frontend = layout.of("frontend")[0].http
        named = ("--metasrv", ",".join(layout.metasrv_addresses), "--cluster-id", layout.cluster_id)
        running.load.stop()
        run_sql(frontend, f"ADMIN flush_table('{TABLE}')")
        metasrv.operate("pause", {"scope": "cluster", "for_ms": 600_000}, "ops")  # no failover while the topics last
        routes = metasrv.routes(TABLE).routes
        owner = routes[0].node_id
        closed = sorted(route.region_id for route in routes if route.node_id == owner)
        running.cluster.kill([owner])
        run_with_client(make_again(Brokers(kafka), layout.cluster_id, owner))
        metasrv.operate("resume", {"scope": "cluster"}, "ops")
        until("an operator is asked", lambda: list(metasrv.status().stuck) == closed)
        while closed:
            assert list(metasrv.status().stuck) == closed
            assert sorted(r.region_id for r in metasrv.routes(TABLE).routes if r.phase != SERVING) == closed
            done = in_process(tmp_path, *named, "accept-loss", region_text(closed.pop()), "--yes", "--wait")
            assert done.returncode == 0 and "had not flushed is gone" in done.stdout, done
        assert serving(metasrv.routes(TABLE))


@pytest.mark.slow
def test_p1_an_owner_that_lives_keeps_the_rows_of_its_deleted_topics(kafka: KafkaConfig, tmp_path: Path) -> None:
    """P1: it flushes them when its lanes end. So the loss that an operator accepts has no acknowledged row."""
    with loaded(tmp_path, kafka=kafka) as running:
        layout, metasrv = running.cluster.layout, running.metasrv
        named = ("--metasrv", ",".join(layout.metasrv_addresses), "--cluster-id", layout.cluster_id)
        metasrv.operate("pause", {"scope": "cluster", "for_ms": 600_000}, "ops")  # no failover before that flush
        closed = sorted(route.region_id for route in metasrv.routes(TABLE).routes if route.node_id == "dn-1")
        run_with_client(make_again(Brokers(kafka), layout.cluster_id, "dn-1"))
        until("an operator is asked", lambda: list(metasrv.status().stuck) == closed, deadline_s=90)
        for region_id in closed:
            assert (
                in_process(tmp_path, *named, "accept-loss", region_text(region_id), "--yes", "--wait").returncode == 0
            )
        running.takes_writes()
