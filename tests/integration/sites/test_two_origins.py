"""`begin-again` is typed on one host, and then on another one that turns up with more."""

import asyncio
import shutil
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from groundwork.raft.again import NextGeneration, begin_again
from groundwork.raft.storage import ORIGIN, is_origin
from sitestore.environment import of_this_machine
from sitestore.service import Service
from tests.integration.raft.cluster import until
from tests.integration.sites.test_losses import Ledger
from tests.stores import Stores


@pytest.mark.slow
async def test_p1_replicas_that_began_with_two_states_stay_apart(tmp_path: Path) -> None:
    """Their logs may have other entries under one term. The two that agree go on, and fill the emptied third."""
    stores, ledger = Stores(tmp_path), Ledger()
    await stores.start()
    try:
        await ledger.write(stores.client(), "x", 2)
        await stores.stop("store-1")
        await ledger.write(stores.client("store-2"), "y", 2)
        await stores.stop("store-2")
        await stores.lose("store-3")
        for name in ("store-1", "store-2"):
            await asyncio.to_thread(begin_again, stores.configs[name], 2)
        shutil.copytree(tmp_path / "store-2" / "generation-2" / "store-3", tmp_path / "store-3")
        stores.begin_generation(2)
        with capture_logs() as logs:
            await stores.start("store-2", "store-3")
            stores.running["store-1"] = Service(stores.configs["store-1"], False, of_this_machine())
            await stores.running["store-1"].start()
            await until(lambda: sum("typed on two hosts" in str(line) for line in logs) >= 4, "each link is refused")
        await ledger.check(stores.client("store-2"))
        assert not stores.running["store-1"].status().leader_id
        await stores.lose("store-1")
        await stores.start("store-1")
        await ledger.check(stores.client("store-1"))
    finally:
        await stores.stop()


@pytest.mark.slow
async def test_a_damaged_origin_keeps_nobody_out(tmp_path: Path) -> None:
    """It names no replica, so it does not tell of a second `begin-again`."""
    stores, ledger = Stores(tmp_path), Ledger()
    await stores.start()
    try:
        await ledger.write(stores.client(), "x", 2)
        await stores.stop()
        (tmp_path / "store-1" / "raft" / ORIGIN).write_bytes(b"st\xffre-2")
        (tmp_path / "store-2" / "raft" / ORIGIN).write_text("store-2")
        await stores.start("store-1", "store-2")
        await ledger.check(stores.client("store-1"))
    finally:
        await stores.stop()


@pytest.mark.slow
async def test_p1_each_run_of_the_command_has_an_origin_of_its_own(tmp_path: Path) -> None:
    """P1: it was typed on two copies of one host's disk, and the logs of both mixed without a word."""
    stores, runs = Stores(tmp_path), list[str]()
    await stores.start()
    try:
        await Ledger().write(stores.client(), "x", 2)
    finally:
        await stores.stop()
    for _ in range(2):
        following = NextGeneration(stores.configs["store-1"])
        await asyncio.to_thread(following.prepare)
        [origin] = {(following.folder / name / "raft" / ORIGIN).read_text() for name in stores.configs}
        runs.append(origin)
    assert runs[0] != runs[1]
    assert is_origin(runs[0], stores.configs)
    assert not is_origin(runs[0].replace("-1 ", "-2 "), stores.configs)
