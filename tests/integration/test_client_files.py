"""Certificates for Kafka and etcd are renewed while a program runs."""

import asyncio
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from prometheus_client import CollectorRegistry

from groundwork.core.errors import BadInput
from groundwork.etcd.client import Client
from groundwork.lanes.kafka.brokers import Brokers
from groundwork.runtime.certificate_ends import end_s
from groundwork.runtime.certificates import context
from groundwork.runtime.client_files import ClientFiles
from groundwork.runtime.config import EtcdConfig, KafkaConfig, TlsConfig
from groundwork.runtime.pages import ProcessMetrics
from metactl.commands.pki import pki


def _pki(folder: Path, *arguments: str) -> None:
    pki([*arguments, f"--folder={folder}"], standalone_mode=False)


@pytest.fixture
def tls(tmp_path: Path) -> TlsConfig:
    """The files of a host."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "localhost", "dn-1")
    return TlsConfig(*(str(tmp_path / name) for name in ("dn-1.pem", "dn-1.key", "authority.pem")))


async def test_kafka_is_shown_the_newest_certificate_that_has_its_key(tls: TlsConfig, tmp_path: Path) -> None:
    """That of the start was shown for good. Once it had ended, the next restart of a broker stopped all writes."""
    shown = asyncio.Queue[str]()

    def accept(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        shown.put_nowait(writer.get_extra_info("peercert")["serialNumber"])
        writer.transport.abort()

    async with await asyncio.start_server(accept, "127.0.0.1", 0, ssl=context(tls, is_server=True)) as server:
        port = server.sockets[0].getsockname()[1]
        config = KafkaConfig(
            bootstrap_servers=(f"localhost:{port}",), security_protocol="SSL", ssl_ca_location=tls.authority,
            ssl_certificate_location=tls.certificate, ssl_key_location=tls.key,
        )  # fmt: skip
        mine = Brokers(config).options["ssl_context"]

        async def serial() -> str:
            _, writer = await asyncio.open_connection("127.0.0.1", port, ssl=mine, server_hostname="localhost")
            try:
                return await shown.get()
            finally:
                writer.transport.abort()

        first = await serial()
        _pki(tmp_path, "renew", "--yes")
        second = await serial()
        (tmp_path / "dn-1.key").write_bytes(b"")
        assert first != second == await serial()


async def test_a_key_that_cannot_be_read_any_more_ends_no_client_of_etcd(tls: TlsConfig, tmp_path: Path) -> None:
    """All replicas ended at the next restart of etcd, and said that their state could not be trusted."""
    config = EtcdConfig(endpoints=("localhost:1",), cacert=tls.authority, cert=tls.certificate, key=tls.key)
    for _ in range(2):
        async with Client(config, "localhost:1"):
            (tmp_path / "dn-1.key").unlink(missing_ok=True)
    with pytest.raises(BadInput, match=r"cannot read \S+dn-1\.key"):
        ClientFiles("etcd", tls.authority, tls.certificate, tls.key)


def test_nobody_is_asked_for_a_passphrase(tls: TlsConfig) -> None:
    """A program that had a terminal waited for it there, and answered nobody meanwhile."""
    key = serialization.load_pem_private_key(Path(tls.key).read_bytes(), None)
    locked = serialization.BestAvailableEncryption(b"secret")
    Path(tls.key).write_bytes(key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, locked))
    with pytest.raises(BadInput, match="has a passphrase"):
        context(tls, is_server=True)
    with pytest.raises(BadInput, match="has a passphrase"):
        ClientFiles("kafka", tls.authority, tls.certificate, tls.key)


def test_the_ends_of_these_certificates_are_among_the_metrics(tls: TlsConfig) -> None:
    """No alert came before they ended. Kafka's needs no authority of its own."""
    kafka = KafkaConfig(("localhost:1",), ssl_certificate_location=tls.certificate, ssl_key_location=tls.key)
    etcd = EtcdConfig(("localhost:1",), cacert=tls.authority, cert=tls.certificate, key=tls.key)
    for shown in (kafka.shown, etcd.shown):
        registry, file = CollectorRegistry(), {"file": tls.certificate}
        ProcessMetrics(registry, None, shown)
        ends_s = registry.get_sample_value("metasrv_certificate_end_timestamp_seconds", file)
        assert ends_s == end_s(Path(tls.certificate)) > 0
        assert registry.get_sample_value("metasrv_certificate_usable", file) == 1
    assert KafkaConfig(("localhost:1",)).shown is EtcdConfig(("localhost:1",), cacert=tls.authority).shown is None
