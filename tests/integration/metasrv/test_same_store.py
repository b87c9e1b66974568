"""A program asks all replicas whether they have its object store, and most of them decide."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.same_store import PROBES, check_same_store
from groundwork.core.errors import BadInput, StoreUnavailable
from tests.integration.metasrv.world import CLUSTER, configs, replica
from tests.ports import free_ports
from tests.sim.objects import Bucket, SimObjectStore


async def test_one_replica_with_a_copy_keeps_nobody_out_and_lets_nobody_in(tmp_path: Path) -> None:
    """All files of the first host were forgotten in a move. Where no replica answers, nothing is held up."""
    right, copy = SimObjectStore(Bucket()), SimObjectStore(Bucket())
    async with AsyncExitStack() as stack:
        addresses = list[str]()
        for number, store in enumerate((copy, right, right)):
            config = configs(tmp_path / str(number), 1)[0]
            await stack.enter_async_context(replica(config, store=store))
            addresses.append(config.listen)
        calls, nobody = ReplicaCalls(addresses, CLUSTER), ReplicaCalls([f"127.0.0.1:{free_ports(1)[0]}"], CLUSTER)
        two = ReplicaCalls(addresses[:2], CLUSTER)
        for one in (calls, nobody, two):
            stack.push_async_callback(one.close)
        await check_same_store(right, calls)
        with pytest.raises(BadInput, match="names a copy of the store") as refused:
            await check_same_store(copy, calls)
        assert [address in str(refused.value) for address in addresses] == [False, True, True]
        with pytest.raises(StoreUnavailable, match="as many replicas"):
            await check_same_store(copy, two)
        await check_same_store(copy, nobody)
    assert await right.list(PROBES) == await copy.list(PROBES) == []
