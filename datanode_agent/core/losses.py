"""The name of a loss. A report has it, and the order that follows an acceptance brings it back.

Who opens the region looks again at what is lost, and gives that up only if it has the same name.
"""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from datanode_agent.core.replay import Damage, Found
from groundwork.core.ids import Lane, region_text
from groundwork.core.manifest import Manifest, Stay
from groundwork.core.orders import Order
from groundwork.core.reports import RegionFailed


class Gap(NamedTuple):
    """Positions of a lane that a region needs, and that are gone."""

    lane: Lane
    positions: range
    why: str


def loss_name(parts: Iterable[str]) -> str:
    """The same for the same parts, in any order. It is short, since metasrv keeps only the beginning of a report."""
    return "loss " + hashlib.sha256("\n".join(sorted(parts)).encode()).hexdigest()[:12]


def damaged_places(lane: Lane, found: Found) -> dict[str, Damage]:
    """One for each position. Its key says which entries are whole there, so damage that spreads is another loss."""
    whole: dict[int, list[int]] = {damage.position: [] for damage in found.damage}
    for row in found.rows if whole else ():
        if row.position in whole:
            whole[row.position].append(row.sequence)
    return {f"{lane} {damage.position} {whole[damage.position]}": damage for damage in found.damage}


def damage_said(places: Mapping[str, Damage]) -> tuple[str, str]:
    """The name of this loss, and what it is for people."""
    name, first = loss_name(places), next(iter(places.values()))
    count = f"{len(places):,} damaged place{'s' if len(places) != 1 else ''}"
    return name, f"{name}: {count} in lanes that it replayed, the first at {first.position}: {first.reason}"


def gaps_said(gaps: Sequence[Gap], entries_left: int) -> tuple[str, str]:
    """The name of this loss, and what it is for people."""
    name = loss_name(f"{gap.lane} {gap.positions.start} {gap.positions.stop}" for gap in gaps)
    count = sum(len(gap.positions) or 1 for gap in gaps)  # a record may be missing between two positions
    return name, (
        f"{name}: what it had not flushed is gone from its log at {count:,} position{'s' if count != 1 else ''}, and"
        f" nobody can count those rows. Its files are left, and {entries_left:,} of its entries: {gaps[0].why}"
    )


def stay_said(stay: Stay, why: str) -> tuple[str, str]:
    """The same, where the whole lane of a stay is gone."""
    name = loss_name([f"{stay.lane} {stay.epoch} {stay.covered}"])
    return name, (
        f"{name}: what it had not flushed is gone from one lane, and nobody can count those rows."
        f" Its files and its other lanes are left: {why}"
    )


def manifests_said(newest: Manifest | None, order: Order) -> tuple[str, str] | None:
    """The same, where the store lacks manifests that metasrv has heard of; None where it has them."""
    if newest is None:
        if not order.flushed_epoch:
            return None
        name = loss_name([f"manifests {order.flushed_epoch}"])
        return name, f"{name}: the object store has no manifest of it, though it has had one. None of its rows is left"
    behind = [s.covered for s in newest.stays if s.epoch == order.flushed_epoch and s.covered < order.flushed_below]
    if newest.epoch >= order.flushed_epoch and not behind:
        return None
    name = loss_name([f"manifests {order.flushed_epoch} {behind or newest.version}"])
    return name, (
        f"{name}: the object store has gone back, or its newest manifests were deleted, and nobody can count the rows"
        f" that they had. Version {newest.version} is left, with the log that is there behind it"
    )


def way_on(region_id: int, how: str = "open for reads only") -> str:
    """What a caller is told who has met a loss."""
    cure = f"see `metactl accept-loss {region_text(region_id)} --dry-run`"
    return f"the region is {how} until an operator accepts the loss: {cure}"


def closed_said(failure: RegionFailed) -> str:
    """What a caller is told of a region that stays closed until an operator decides; "" after any other failure."""
    if failure.kind == "trimmed":
        return f"this node misses a part of its log or its manifests; {way_on(failure.region_id, 'closed')}"
    if failure.kind == "damaged":
        cure = f"see `metactl explain {region_text(failure.region_id)}`"
        return f"the region is damaged, and closed until an operator mends it: {cure}"
    return ""
