"""What is started once for all tests: the stores of three sites, and the real servers of `make test-services`.

Instead of the latter the contract suites take one's own, where the environment names them as their clients want it:
AWS_ENDPOINT_URL with a bucket `metasrv-test`, KAFKA_BOOTSTRAP_SERVERS, ETCDCTL_ENDPOINTS (see test_consensus.py).
"""

import asyncio
import os
import secrets
from collections.abc import Iterator

import msgspec
import pytest

from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig
from metactl.commands.local import kafka_of, objects_of
from tests.authority import Authority
from tests.services.kafka import kafka_broker
from tests.services.s3 import BUCKET, s3_bucket
from tests.stores import Stores


@pytest.fixture(scope="session")
def s3_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ObjectStoreConfig]:
    """An S3 server and its bucket."""
    if address := os.environ.get("AWS_ENDPOINT_URL"):
        own = objects_of(None, f"s3://{BUCKET}", address)
        assert own is not None
        yield own
        return
    with s3_bucket(tmp_path_factory.mktemp("s3")) as bucket:
        yield bucket


@pytest.fixture
def s3_folder(s3_server: ObjectStoreConfig) -> ObjectStoreConfig:
    """A prefix that nobody else uses."""
    return msgspec.structs.replace(s3_server, s3_prefix=secrets.token_hex(8))


@pytest.fixture(scope="session")
def kafka(request: pytest.FixtureRequest) -> KafkaConfig:
    """A broker, or several."""
    addresses = os.environ.get("KAFKA_BOOTSTRAP_SERVERS")
    own = kafka_of("kafka", addresses) if addresses else None
    found: KafkaConfig = own or request.getfixturevalue("kafka_with_tls")
    return found


@pytest.fixture(scope="session")
def kafka_with_tls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaConfig]:
    """A broker that is alone, and takes clients with a certificate only."""
    folder = tmp_path_factory.mktemp("kafka")
    authority = Authority(folder)
    own = authority.issue("dn-1")
    with kafka_broker(folder, authority.issue("broker")) as address:
        yield KafkaConfig(
            (address,), replication_factor=1, min_insync_replicas=1, security_protocol="SSL",
            ssl_ca_location=own.authority,
            ssl_certificate_location=own.certificate, ssl_key_location=own.key,
        )  # fmt: skip


@pytest.fixture(scope="session")
def site_stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[asyncio.Runner, Stores]]:
    """The stores of three sites, and the event loop that they turn on: scenarios must run there, too."""
    with asyncio.Runner() as runner:
        runner.get_loop()
        stores = Stores(tmp_path_factory.mktemp("sites"))
        runner.run(stores.start())
        yield runner, stores
        runner.run(stores.stop())


@pytest.fixture
def sites(site_stores: tuple[asyncio.Runner, Stores]) -> Iterator[tuple[asyncio.Runner, Stores]]:
    """The same, and they hold nothing yet."""
    runner, stores = site_stores
    yield runner, stores

    async def empty() -> None:
        store = stores.client()
        await store.delete(await store.list(""))
        await stores.hang_up()

    runner.run(empty())
