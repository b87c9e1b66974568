"""The [access] of one store in three lacks a name. The others judge for themselves."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.runtime.config import Access
from metactl.stores import statuses
from tests.authority import Authority
from tests.stores import Stores


@pytest.mark.slow
async def test_the_next_store_is_asked(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The datanodes of that site were unwell and did not start, and `metactl doctor` told nothing else."""
    authority = Authority(tmp_path)
    stores = Stores(tmp_path, tls=authority.issue)
    odd = stores.configs["store-1"] = replace(stores.configs["store-1"], access=Access(nodes=("x",), operators=("y",)))
    await stores.start()
    try:
        for key, body in ("small", b"x"), ("large", b"x" * 2_000_000):
            await stores.client(tls=authority.issue("dn-1")).create(key, body)
            assert await stores.client(tls=authority.issue("dn-1")).get(key) == body
        found = await asyncio.to_thread(statuses, list(odd.peers.values()), authority.issue("moves", "operator"))
        assert [address for address, reply in found.items() if reply is None] == [odd.listen]
        assert f"the store at {odd.listen} runs, but" in capsys.readouterr().err
        with pytest.raises(BadInput, match=r"access\.operators"):  # so `metactl grow` does not wait for ever
            await asyncio.to_thread(statuses, list(found), authority.issue("grows", "operator"), needs_all=True)
    finally:
        await stores.hang_up()
        await stores.stop()
