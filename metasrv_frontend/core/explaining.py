"""What EXPLAIN says of the regions: what is read of them and, where the query ran, what took how long."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

from groundwork.core.ids import region_text
from groundwork.protos.datanode.v1 import datanode_pb2
from metasrv_frontend.core.pushdown import Read, regions_of_need

SLOWEST = 5  # regions of a datanode that are told of


class Sent(NamedTuple):
    """What a region sent for a read."""

    stream: list[bytes] | Path  # an Arrow stream in pieces, or the file that has it
    size: int  # of it, in bytes
    region_id: int
    node_id: str
    took_ms: float  # from the moment at which the read began, with what was asked in vain
    cost: datanode_pb2.ScanCost  # as the datanode has it


def in_words(reads: Iterable[Read], data: Mapping[int, Sequence[Sent]], why: str) -> Iterator[str]:
    """What is read, and how much it was where it is known; `why` regions do not share the work."""
    for number, table, need, part, _ in reads:
        parts = [f"{table.database}.{table.name}: {len(regions_of_need(table, need))} of {table.partitions} regions"]
        parts.append(f"columns {', '.join(sorted(need.columns)) or 'none'}")
        if need.bounded:
            parts.append(f"times from {need.from_ns} to {need.to_ns} ns")
        if need.limit:
            parts.append(f"{need.limit} rows of each at most")
        if number in data:
            parts.append(f"{sum(sent.size for sent in data[number])} bytes read")
        yield "; ".join(parts)
        yield from _by_datanode(data.get(number, ()))
        if part is not None and part.plan:
            yield from (f"  in each region: {line}" for line in part.told.splitlines())
    if why:
        yield f"all else is done here: {why}"


def _by_datanode(data: Sequence[Sent]) -> Iterator[str]:
    """Where the time went: the slowest datanode first, and its slowest regions."""
    slowest = {sent.node_id: sent.took_ms for sent in sorted(data, key=lambda sent: sent.took_ms)}
    ordered = sorted(data, key=lambda sent: (-slowest[sent.node_id], sent.node_id, -sent.took_ms))
    for node_id, found in groupby(ordered, key=lambda sent: sent.node_id):
        regions = list(found)
        files, read = sum(one.cost.files for one in regions), sum(one.cost.store_bytes for one in regions)
        yield (
            f"  {node_id} answered for {len(regions)} of them within {regions[0].took_ms:.0f} ms, "
            f"and read {read} bytes of {files} files for it"
        )
        for one in regions[:SLOWEST]:
            cost = one.cost
            there = f"{cost.took_ms} ms there, of these {cost.waited_ms} for other scans"
            yield (
                f"    region {region_text(one.region_id)} after {one.took_ms:.0f} ms: {there} "
                f"and {cost.store_ms} for the object store; {one.size} bytes sent"
            )
        if len(regions) > SLOWEST:
            yield f"    the other {len(regions) - SLOWEST} were quicker"
