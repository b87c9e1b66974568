"""A new certificate is in its place, and its key is not: the old pair is used, and its end is what counts."""

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from groundwork.runtime.calls import plain_calls
from groundwork.runtime.certificates import end_s, first_end_s
from groundwork.runtime.pages import CertificateMetrics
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
    CertificateMetrics(registry, here)
    for source, target, wanted_s in ((new.certificate, here.certificate, old_s), (new.key, here.key, new_s)):
        shutil.copy(source, target)
        shown_s = registry.get_sample_value("metasrv_certificate_end_timestamp_seconds", {"file": here.certificate})
        assert shown_s == first_end_s(here) == wanted_s
