"""Only so many regions read their manifests, or claim, at once. Those that the store refuses give way."""

import asyncio

import pytest
from msgspec.structs import replace

from groundwork.core.errors import StoreRefused
from groundwork.core.ids import region_id
from groundwork.core.manifest import manifest_folder
from groundwork.core.orders import OrderKind
from tests.integration.engine.cluster import QUIET, TABLE, Node, order
from tests.sim.objects import Bucket


@pytest.mark.parametrize("refused", ["list", "create"])
async def test_regions_that_cannot_be_opened_keep_no_others_closed(bucket: Bucket, refused: str) -> None:
    """A table with as many regions as there are slots kept its datanode from opening any other region."""
    stuck = [region_id(TABLE, 1 + n) for n in range(4)]

    async def gate(operation: str, key: str, _: str) -> None:
        if operation == refused and key.startswith(tuple(map(manifest_folder, stuck))):
            raise StoreRefused(f"{operation} {key}: access denied")

    node = await Node(bucket, "a", 1, replace(QUIET, opens_parallel_max=len(stuck)), gate).start()
    node.tell(*(order(OrderKind.OPEN, 10, region) for region in stuck))
    await asyncio.sleep(1)
    await node.open(10)
    await node.kill()
