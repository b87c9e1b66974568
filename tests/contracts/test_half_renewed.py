"""Renewals that are half done, or wrong: what works goes on working, and somebody is told."""

import asyncio
import contextlib
import resource
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from groundwork.runtime import certificates
from groundwork.runtime.calls import plain_calls
from groundwork.runtime.certificate_ends import end_s
from groundwork.runtime.certificates import Files, first_end_s, shown_ends_s, why_refused
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.pages import ProcessMetrics
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.uploads import upload
from metasrv.core.chores import of_certificates
from tests.authority import Authority
from tests.contracts.answering import Served, homes


@homes
@pytest.mark.parametrize("key_is_gone", [False, True])
async def test_new_connections_are_made_with_the_old_pair(home: Any, tmp_path: Path, key_is_gone: bool) -> None:
    """A frontend reached nobody any more."""
    authority = Authority(tmp_path)
    here, new = authority.issue("here"), authority.issue("new")

    async def ask(make: Any) -> None:
        channel = make(address, here)
        assert await channel.unary_unary("/Test/Ask", bytes, bytes)(b"one", timeout=30) == b"one"
        await channel.close()

    async with Served().serve(tls=authority.issue("there")) as (address, _):
        await ask(plain_calls)
        shutil.copy(new.certificate, here.certificate)
        if key_is_gone:
            await asyncio.to_thread(Path(here.key).unlink)
        await ask(home)


def test_the_alert_stays_until_the_key_is_there(tmp_path: Path) -> None:
    """It ended with the first of the two files, and nobody was told when the old certificate ran out."""
    authority, registry = Authority(tmp_path), CollectorRegistry()
    here, new = authority.issue("here"), authority.issue("new", days=90)
    old_s, new_s = end_s(Path(here.certificate)), end_s(Path(new.certificate))
    ProcessMetrics(registry, here)
    for source, target, wanted_s in ((new.certificate, here.certificate, old_s), (new.key, here.key, new_s)):
        shutil.copy(source, target)
        shown_s = registry.get_sample_value("metasrv_certificate_end_timestamp_seconds", {"file": here.certificate})
        assert shown_s == first_end_s(here) == wanted_s
        usable = registry.get_sample_value("metasrv_certificate_usable", {"file": here.certificate})
        assert usable == (source == new.key)


@pytest.mark.parametrize("wrong", ["certificate", "authority"])
def test_the_alert_comes_for_a_certificate_that_its_authority_refuses(tmp_path: Path, wrong: str) -> None:
    """Open connections hid it until one broke. A certificate for Kafka may be of another authority than its brokers."""
    authority, other, registry = Authority(tmp_path / "ours"), Authority(tmp_path / "other"), CollectorRegistry()
    here, foreign, shown = authority.issue("here"), other.issue("here"), other.issue("shown")
    brokers = shutil.copy(here.authority, str(tmp_path / "brokers.pem"))
    ProcessMetrics(registry, here, TlsConfig(shown.certificate, shown.key, brokers))
    if wrong == "certificate":
        _put_in_place(foreign, here)
    else:
        shutil.copy(foreign.authority, here.authority)
    assert registry.get_sample_value("metasrv_certificate_usable", {"file": here.certificate}) == 0
    assert registry.get_sample_value("metasrv_certificate_usable", {"file": shown.certificate}) == 1


def _put_in_place(new: TlsConfig, old: TlsConfig) -> None:
    shutil.copy(new.certificate, old.certificate)
    shutil.copy(new.key, old.key)


@pytest.mark.parametrize("method", ["Ask", "Put"])
async def test_who_was_denied_comes_in_once_his_certificate_is_right(tmp_path: Path, method: str) -> None:
    """Its retries kept the connection alive that showed the wrong one, so a datanode needed a restart."""
    authority = Authority(tmp_path)
    here = authority.issue("here")

    async def requests() -> AsyncIterator[bytes]:
        yield b"only new"

    async def ask() -> Any:
        if method == "Put":
            return await upload(channel.stream_stream("/Test/Put", bytes, bytes), requests(), 30)
        return await channel.unary_unary("/Test/Ask", bytes, bytes)(b"only new", timeout=30)

    async with Served().serve(tls=authority.issue("there")) as (address, _):
        channel = plain_calls(address, here)
        with pytest.raises(grpc.aio.AioRpcError) as denied:
            await ask()
        assert denied.value.code() is grpc.StatusCode.PERMISSION_DENIED
        _put_in_place(authority.issue("new"), here)
        assert await ask()
        await channel.close()


@homes
async def test_a_connection_that_works_outlasts_a_renewal_that_does_not(
    home: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A frontend left it at once, and did not reach the datanode until that was renewed, too."""
    monkeypatch.setattr(certificates, "LOOK_MS", 0)
    authority = Authority(tmp_path / "ours")
    here = authority.issue("here")
    async with Served().serve(tls=authority.issue("there")) as (address, _):
        channel = home(address, here)
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        assert await ask(b"before", timeout=30) == b"before"
        _put_in_place(Authority(tmp_path / "other").issue("here"), here)
        assert await ask(b"after", timeout=30) == b"after"
        await channel.close()


async def test_grpc_changes_to_a_renewed_certificate_that_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also while its old connection is there."""
    monkeypatch.setattr(certificates, "LOOK_MS", 0)
    authority = Authority(tmp_path)
    here = authority.issue("here")
    async with Served().serve(tls=authority.issue("there")) as (address, _), aio_channel(address, here) as channel:
        ask = channel.unary_unary("/Test/Ask", bytes, bytes)
        answer = await ask(b"", timeout=30)
        _put_in_place(authority.issue("new"), here)
        async with asyncio.timeout(30):
            while not answer:
                with contextlib.suppress(grpc.aio.AioRpcError):
                    answer = await ask(b"only new", timeout=30)


async def test_a_program_whose_own_certificate_is_refused_says_so(tmp_path: Path) -> None:
    """The other side only hangs up, and all that it said was that the connection broke."""
    authority = Authority(tmp_path / "ours")
    here = authority.issue("here")
    assert not why_refused(authority.issue("there"))
    _put_in_place(Authority(tmp_path / "other").issue("here"), here)
    async with Served().serve(tls=authority.issue("there")) as (address, _):
        channel = plain_calls(address, here)
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await channel.unary_unary("/Test/Ask", bytes, bytes)(b"", timeout=30)
        assert f"own certificate, {here.certificate}, is not good" in str(refused.value.details())
        await channel.close()


@pytest.mark.parametrize("wrong", ["authority", "host"])
async def test_doctor_names_a_certificate_that_callers_refuse(tmp_path: Path, wrong: str) -> None:
    """It sent the operator to the firewalls."""
    authority = Authority(tmp_path / "ours")
    there = authority.issue("there")
    if wrong == "authority":
        _put_in_place(Authority(tmp_path / "other").issue("there"), there)
    async with Served().serve(tls=there) as (address, _):
        asked = address.replace("127.0.0.1", "localhost") if wrong == "host" else address
        shown = await shown_ends_s({"dn-1": asked}, authority.issue("here"))
    [found] = of_certificates(shown, 0)
    assert found.what.startswith("the certificate of dn-1 is not good: ") and found.level == "down"
    assert ("leads to another host" in found.cure) == (wrong == "host"), "two hosts may have swapped their addresses"


def test_doctor_names_the_clocks_for_a_certificate_that_is_not_valid_yet() -> None:
    """It advised to sign anew, which gives the same on a machine whose clock is ahead."""
    [found] = of_certificates({"dn-1": "certificate is not yet valid"}, 0)
    assert "clock" in found.cure


def test_the_log_tells_of_a_renewal_that_its_authority_refuses(tmp_path: Path) -> None:
    """It said only that the certificate was renewed, and the alert takes ten minutes."""
    authority = Authority(tmp_path / "ours")
    here = authority.issue("here")
    files = Files(here)
    with capture_logs() as said:
        for new in (authority.issue("new"), Authority(tmp_path / "other").issue("here")):
            before_ns = Path(here.key).stat().st_ctime_ns
            while Path(here.key).stat().st_ctime_ns == before_ns:  # the clock of files goes in steps
                _put_in_place(new, here)
            assert files.renewed()
    good, refused = said
    assert (good["event"], refused["event"]) == ("certificate_renewed", "certificate_refused")
    assert refused["log_level"] == "error" and "issuer" in refused["why"]


def test_the_log_tells_once_of_a_key_that_is_gone(tmp_path: Path) -> None:
    """It told of it at each look, twice a second."""
    here = Authority(tmp_path).issue("here")
    files, key = Files(here), Path(here.key)
    for _ in range(2):
        key.rename(aside := tmp_path / "aside")
        with capture_logs() as said:
            assert not any(files.renewed() for _ in range(3))
        assert [line["event"] for line in said] == ["certificate_not_renewed"]
        aside.rename(key)
        assert not files.renewed()


def test_a_renewal_is_found_after_a_read_that_failed(tmp_path: Path) -> None:
    """The process had no descriptor left for a moment, and then used the old certificate until that ended."""
    authority = Authority(tmp_path)
    here, new = authority.issue("here"), authority.issue("new")
    files, limits = Files(here), resource.getrlimit(resource.RLIMIT_NOFILE)
    shutil.copy(new.certificate, here.certificate)
    shutil.copy(new.key, here.key)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        is_renewed = files.renewed()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert not is_renewed
    assert files.renewed()
