"""A store that is back hears the leader long before it has all that it missed."""

from pathlib import Path

import pytest

from groundwork.core.errors import StoreUnavailable
from sitestore.environment import of_this_machine
from sitestore.service import Service
from tests.integration.raft.cluster import until
from tests.stores import FaultyDisk, Stores


@pytest.mark.slow
async def test_a_store_that_is_behind_takes_no_file_that_could_never_get_its_name(tmp_path: Path) -> None:
    """The file was named after a place in the log that was swept already. Its client sent it there again and again."""
    stores = Stores(tmp_path)
    await stores.start()
    try:
        await stores.stop("store-1")
        await until(lambda: stores.running["store-2"].status().leader_id in stores.running, "two have a leader")
        writer, leader = stores.client("store-2"), stores.running[stores.running["store-2"].status().leader_id]
        for number in range(40):
            await writer.create(f"missed/{number}", bytes(200_000))
        for _ in range(2):
            await leader._sweeper.sweep_once()
        disk = FaultyDisk()
        back = stores.running["store-1"] = Service(stores.configs["store-1"], False, of_this_machine(disk=disk))
        await back.start()
        disk.sync_s = 0.1
        await until(lambda: back.status().leader_id, "it hears the leader")
        why = ""
        try:
            await stores.client("store-1").create("large", bytes(1 << 20))
        except StoreUnavailable as error:  # on a busy machine: then its client turns to the next store
            why = str(error)
        assert "too long" not in why
    finally:
        await stores.hang_up()
        await stores.stop()
