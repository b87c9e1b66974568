"""The address of one store leads to another of the same cluster, and no certificate tells them apart."""

from pathlib import Path

import pytest

from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import OperatorsStub
from groundwork.runtime.rpc import aio_channel
from metasrv.core.stores import told
from sitestore.neighbours import Neighbours
from tests.stores import Stores


@pytest.mark.slow
async def test_p1_a_store_at_two_addresses_counts_once(tmp_path: Path) -> None:
    """P1: the witness gave up the second copy of each file, and `metactl stores` said that any site may be lost."""
    stores = Stores(tmp_path, witness="store-3")
    await stores.start()
    first, witness = stores.running["store-1"], stores.running["store-3"]
    try:
        await stores.client().create("k", b"x")
        async with aio_channel(first.config.listen, None) as channel:
            both = dict.fromkeys(("store-1", "store-2"), OperatorsStub(channel))
            neighbours = Neighbours(witness.status, both, 0, lambda _: None, witness._agreement.caught_up)
            await neighbours.look()
        assert (neighbours.away, neighbours.complete()) == (1, 0)
        assert "answers at a and b" in told({"a": first.status(), "b": first.status(), "c": witness.status()})
    finally:
        await stores.hang_up()
        await stores.stop()
