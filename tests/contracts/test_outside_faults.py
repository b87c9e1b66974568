"""The servers that a cluster is built on fail, also in the middle of a failover. `make test-services` runs it."""

import asyncio
import signal
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from aiokafka.protocol.metadata import MetadataRequest

from groundwork.core.errors import BadInput
from groundwork.lanes.kafka.brokers import Brokers
from groundwork.lanes.kafka.client import connect
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import EtcdConfig, KafkaConfig
from metactl.drill.waiting import until
from tests.contracts.loaded import loaded
from tests.integration.test_s3_answers import answering, xml
from tests.services import ASKED_FOR
from tests.services.etcd import etcd_members
from tests.services.kafka import kafka_brokers, run_with_client
from tests.services.s3 import s3_bucket
from tests.services.toxiproxy import proxies

AWAY_S = 4  # more than two leases
pytestmark = pytest.mark.timeout(400)  # three brokers on two busy processors


def needs(*services: str) -> pytest.MarkDecorator:
    """The test runs where `make test-services` has asked for these."""
    missing = set(services) - set(ASKED_FOR)
    return pytest.mark.skipif(bool(missing), reason=f"make test-services runs this, with {', '.join(services)}")


@needs("kafka")
@pytest.mark.heavy
def test_p1_kafka_loses_a_broker(tmp_path: Path) -> None:
    """One of three is killed, then a datanode: the other one seals and reads its lanes with what is left of Kafka.

    Where only the one that is killed would have a lane, that is refused beforehand.
    """
    with kafka_brokers(tmp_path) as brokers:
        alone = KafkaConfig(tuple(brokers)[:1], replication_factor=1, min_insync_replicas=1)
        with pytest.raises(BadInput, match=r"kafka\.replication_factor: .* 3 brokers"):
            run_with_client(KafkaLog(alone, "0" * 32, SystemClock()).check("dn-1"))
        with loaded(tmp_path, kafka=KafkaConfig(tuple(brokers))) as running:
            brokers[next(iter(brokers))].kill()
            running.takes_writes()
            running.cluster.kill(["dn-1"])
            running.takes_writes()
            assert running.owners() == {"dn-2"}


async def leaders_of(brokers: Brokers, node_id: str) -> Counter[str]:
    """How many lanes of a datanode each broker leads, by its address. Every lane is in all three sites."""
    async with brokers.admin() as admin:
        topics = await admin.describe_topics([name for name in await admin.list_topics() if f"-{node_id}-" in name])
        nodes = {node.nodeId: node for node in admin._client.cluster.brokers()}
    partitions = [partition for topic in topics for partition in topic["partitions"]]
    assert all({nodes[n].rack for n in p["replicas"]} == {"site-1", "site-2", "site-3"} for p in partitions)
    return Counter(f"{nodes[p['leader']].host}:{nodes[p['leader']].port}" for p in partitions)


@needs("kafka")
def test_p1_kafka_over_three_sites_loses_one_in_a_failover(tmp_path: Path) -> None:
    """A datanode is lost, and before its lanes are sealed, so is the broker that leads them."""
    with kafka_brokers(tmp_path) as brokers, loaded(tmp_path, kafka=KafkaConfig(tuple(brokers))) as running:
        ((leader, _),) = asyncio.run(leaders_of(Brokers(KafkaConfig(tuple(brokers))), "dn-1")).most_common(1)
        running.cluster.kill(["dn-1"])
        brokers[leader].kill()
        running.takes_writes()
        assert running.owners() == {"dn-2"}


async def brokers_named_by(address: str) -> int:
    """How many that broker has not missed."""
    broker = await connect(address, {})
    try:
        return len((await broker.send(MetadataRequest([]))).brokers)
    finally:
        await broker.close()


@needs("kafka")
@pytest.mark.heavy
def test_p3_a_broker_of_kafka_falls_silent_in_a_failover(tmp_path: Path) -> None:
    """P3: it is the one that leads the lanes of the datanode that is lost. With -s it says whose the time was."""
    with kafka_brokers(tmp_path) as brokers, loaded(tmp_path, kafka=KafkaConfig(tuple(brokers))) as running:
        ((leader, _),) = asyncio.run(leaders_of(Brokers(KafkaConfig(tuple(brokers))), "dn-1")).most_common(1)
        other, began_s = min(brokers.keys() - {leader}), time.monotonic()
        brokers[leader].send_signal(signal.SIGSTOP)
        try:
            running.cluster.kill(["dn-1"])
            until("Kafka misses it", lambda: asyncio.run(brokers_named_by(other)) == 2, deadline_s=90)
            missed_s = time.monotonic() - began_s
            running.takes_writes()
            print(f"Kafka missed it after {missed_s:.1f} s; all took writes after {time.monotonic() - began_s:.1f} s")
            assert running.owners() == {"dn-2"}
        finally:
            brokers[leader].kill()


@needs("etcd")
def test_p1_etcd_loses_a_member_in_a_failover(tmp_path: Path) -> None:
    """The one that metasrv uses goes at the same moment as a datanode."""
    with etcd_members(tmp_path) as members, loaded(tmp_path, etcd=EtcdConfig(tuple(members))) as running:
        members[next(iter(members))].kill()
        running.cluster.kill(["dn-1"])
        running.takes_writes()
        assert running.owners() == {"dn-2"}


@needs("s3")
def test_p1_s3_fails_in_every_way(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Down, slow, overloaded, for one datanode alone, and in a failover: writes wait, or go where there is a way."""
    with (
        answering(503, xml("SlowDown", "Please reduce your request rate."), monkeypatch) as (_, overloaded),
        s3_bucket(tmp_path / "s3") as bucket,
        proxies() as ways,
    ):
        server = bucket.s3_endpoint.removeprefix("http://")
        own, shared = (
            msgspec.structs.replace(bucket, s3_endpoint=f"http://{ways.add(name, server)}") for name in ("dn-1", "all")
        )
        with loaded(tmp_path, objects=shared) as running:
            given = {name: value for name, value in msgspec.structs.asdict(own).items() if value}
            running.configure("dn-1", {"object_store": given})
            running.cluster.kill(["dn-1"])
            running.cluster.spawn("dn-1")
            running.cluster.wait_ready()
            faults: list[Callable[[str], None]] = [
                ways.cut,
                lambda name: ways.delay(name, 1_000),
                lambda name: ways.turn(name, overloaded.removeprefix("http://")),
            ]
            for fault in faults:
                for name in ("dn-1", "all"):
                    fault(name)
                time.sleep(AWAY_S)
                ways.heal()
                for name in ("dn-1", "all"):
                    ways.turn(name, server)
                running.takes_writes()
            running.cluster.check("dn-1")
            ways.cut("dn-1")
            until("the other datanode has all regions", lambda: running.owners() == {"dn-2"}, running.load.check)
            running.takes_writes()
            ways.heal()
            running.cluster.wait_ready(["dn-1"])
            running.cluster.kill(["dn-2"])
            for name in ("dn-1", "all"):  # before anybody has missed it: all of its failover waits for the store
                ways.cut(name)
            time.sleep(AWAY_S)
            ways.heal()
            running.takes_writes()
            assert running.owners() == {"dn-1"}
