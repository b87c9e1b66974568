"""The tables of information_schema, made from the catalog when a query names them. They can be joined like others."""

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from typing import Any, NamedTuple

import pyarrow as pa

from groundwork.core.ids import region_text
from groundwork.core.routes import Phase, Route
from groundwork.core.table import INFORMATION_SCHEMA, ColumnRole, Table
from metasrv_frontend.core.listings import SEMANTIC, type_of
from metasrv_frontend.core.results import arrow_stream
from metasrv_frontend.core.session import CATALOG
from metasrv_frontend.core.sql.ranges import range_texts
from metasrv_frontend.core.sql.types import type_text
from metasrv_frontend.core.views import ListedView


class Known(NamedTuple):
    """What a frontend knows of the cluster: all databases, tables and views, and the route of each region."""

    databases: Sequence[str]
    tables: Sequence[Table]
    views: Sequence[ListedView]
    route: Callable[[int], Route | None]


def streams(known: Known, names: Set[str]) -> dict[str, bytes]:
    """Those tables that a text with these names may mean, by their full names, as Arrow streams."""
    return {f"{INFORMATION_SCHEMA}.{name}": arrow_stream(make(known)) for name, make in TABLES.items() if name in names}


def _schemata(known: Known) -> pa.Table:
    names = [*known.databases, INFORMATION_SCHEMA]
    return pa.table({"catalog_name": [CATALOG] * len(names), "schema_name": names})


def _rows(found: Iterable[Mapping[str, Any]], columns: Mapping[str, pa.DataType]) -> pa.Table:
    return pa.Table.from_pylist(list(found), schema=pa.schema(columns.items()))


def _name(table: Table) -> dict[str, Any]:
    return {"table_catalog": CATALOG, "table_schema": table.database, "table_name": table.name}


_NAME: dict[str, pa.DataType] = dict.fromkeys(("table_catalog", "table_schema", "table_name"), pa.string())


def _tables(known: Known) -> pa.Table:
    found = (
        _name(table)
        | {
            "table_type": "BASE TABLE",
            "table_id": table.table_id,
            "regions": table.partitions,
            "merge_mode": table.schema.merge_mode,
            "ttl_ms": table.ttl_ms or None,
            "table_comment": table.comment,
        }
        for table in known.tables
    )
    views = (_name(view.table) | {"table_type": "VIEW"} for view in known.views)
    rest: dict[str, pa.DataType] = {
        "table_type": pa.string(), "table_id": pa.uint64(), "regions": pa.int64(), "merge_mode": pa.string(),
        "ttl_ms": pa.int64(), "table_comment": pa.string(),
    }  # fmt: skip
    return _rows([*found, *views], _NAME | rest)


def _views(known: Known) -> pa.Table:
    found = (_name(view.table) | {"view_definition": view.query} for view in known.views)
    return _rows(found, _NAME | {"view_definition": pa.string()})


def _columns(known: Known) -> pa.Table:
    found = (
        _name(table)
        | {
            "column_name": column.name,
            "ordinal_position": place,
            "data_type": type_text(column.type).lower(),
            "greptime_data_type": type_of(column),
            "semantic_type": SEMANTIC[column.role],
            "column_key": {ColumnRole.TAG: "PRI", ColumnRole.TIME: "TIME INDEX"}.get(column.role, ""),
            "is_nullable": "YES" if column.nullable and column.role is not ColumnRole.TIME else "NO",
            "column_default": column.default or None,
            "column_comment": column.comment,
        }
        for table in (*known.tables, *(view.table for view in known.views))
        for place, column in enumerate(table.schema.columns, 1)
    )
    texts = ("data_type", "greptime_data_type", "semantic_type", "column_key", "is_nullable", "column_default",
             "column_comment")  # fmt: skip
    rest: dict[str, pa.DataType] = {
        "column_name": pa.string(),
        "ordinal_position": pa.int64(),
        **dict.fromkeys(texts, pa.string()),
    }
    return _rows(found, _NAME | rest)


def _expressions(table: Table) -> Sequence[str]:
    """Of each partition, what says which rows it has."""
    return range_texts(table) if table.ranges else [", ".join(table.partitioned_by)] * table.partitions


def _partitions(known: Known) -> pa.Table:
    found = (
        _name(table)
        | {
            "partition_name": f"p{place}",
            "partition_ordinal_position": place + 1,
            "partition_method": "HASH" if table.ranges is None else "RANGE",
            "partition_expression": expression,
            "region_id": region_id,
        }
        for table in known.tables
        for place, (region_id, expression) in enumerate(zip(table.region_ids, _expressions(table), strict=True))
    )
    rest: dict[str, pa.DataType] = {
        "partition_name": pa.string(), "partition_ordinal_position": pa.int64(), "partition_method": pa.string(),
        "partition_expression": pa.string(), "region_id": pa.uint64(),
    }  # fmt: skip
    return _rows(found, _NAME | rest)


def _region_peers(known: Known) -> pa.Table:
    routes = (known.route(region_id) for table in known.tables for region_id in table.region_ids)
    found = (
        {
            "region_id": route.region_id,
            "region": region_text(route.region_id),
            "node_id": route.node_id,
            "peer_addr": route.address,
            "locality": route.locality,
            "epoch": route.epoch,
            "status": "LOST" if route.phase is Phase.LOST else route.phase.name,
        }
        for route in routes
        if route is not None
    )
    texts = dict.fromkeys(("region", "node_id", "peer_addr", "locality", "status"), pa.string())
    return _rows(found, {"region_id": pa.uint64(), **texts, "epoch": pa.uint64()})


def _cluster_info(known: Known) -> pa.Table:
    """The datanodes that have regions, as the routes name them."""
    regions: dict[tuple[str, str, str], int] = {}
    for table in known.tables:
        for region_id in table.region_ids:
            route = known.route(region_id)
            if route is not None and route.owned:
                peer = (route.node_id, route.address, route.locality)
                regions[peer] = regions.get(peer, 0) + 1
    found = (
        {"node_id": node, "peer_type": "DATANODE", "peer_addr": address, "locality": locality, "regions": count}
        for (node, address, locality), count in sorted(regions.items())
    )
    texts = dict.fromkeys(("node_id", "peer_type", "peer_addr", "locality"), pa.string())
    return _rows(found, {**texts, "regions": pa.int64()})


TABLES: dict[str, Callable[[Known], pa.Table]] = {
    "schemata": _schemata,
    "tables": _tables,
    "views": _views,
    "columns": _columns,
    "partitions": _partitions,
    "region_peers": _region_peers,
    "cluster_info": _cluster_info,
}
