"""The list of all tables may be longer than one message."""

from pathlib import Path
from typing import Any

import pytest

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.protos.metasrv.v1 import catalog_pb2
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import CatalogStub
from metasrv.api import tables
from tests.integration.metasrv.world import CLUSTER, CPU, beating, datanode, solo


async def test_tables_come_in_parts_and_are_those_of_one_revision(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Those that came early change meanwhile. The list is the one that a client of release 0.4.0 gets at once."""
    monkeypatch.setattr(tables, "PART_FULL_BYTES", 1)
    async with solo(tmp_path) as (service, routes), datanode(service.config.listen, "dn-1") as node, beating(node):
        for name in "abcd":
            await routes.create_table(name, CPU)
        sizes = list[int]()

        class Interrupted(ReplicaCalls):
            async def call(self, *arguments: Any, **named: Any) -> Any:
                if len(sizes) == 3:
                    await routes.drop_table("a")
                    await routes.rename_table("b", "e")
                    await routes.create_table("b", CPU)
                part = await super().call(*arguments, **named)
                sizes.append(len(part.tables))
                return part

        calls = Interrupted([service.config.listen], CLUSTER)
        try:
            listed = await calls.tables(10_000)
        finally:
            await calls.close()
        whole = await CatalogStub(node.channel).ListTables(catalog_pb2.ListTablesRequest(sender=node.sender))
    assert sizes == [1] * 6
    assert [table.name for table in listed.tables] == ["e", "c", "d", "b"]
    assert (listed.tables, listed.databases) == (whole.tables, whole.databases)
