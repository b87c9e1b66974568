"""What a datanode reports of its regions. metasrv puts the very same records into its replicated log.

Any of them may come late, twice, and from a process that was replaced long ago.
"""

from msgspec import Struct

from groundwork.core.ids import Count, Lane, Name, RegionId, Text, Token
from groundwork.core.manifest import Stay


class _OfRegion(Struct, frozen=True, tag=True):
    """Which datanode says it, and of what."""

    node_id: Name
    incarnation: Token
    region_id: RegionId
    epoch: Token  # under which the datanode did it


class Serving(_OfRegion, frozen=True, tag=True):
    """It claimed the region, replayed its lanes, and serves it."""

    replayed_entries: Count = 0
    seal_ms: Count = 0
    claim_ms: Count = 0
    replay_ms: Count = 0


class Prepared(_OfRegion, frozen=True, tag=True):
    """It has read what the owner wrote up to now: the owner may be told to stop."""

    attempt: Token


class Stopped(_OfRegion, frozen=True, tag=True):
    """It takes no more writes, and knows the outcome of the last one: the region may be handed over."""

    attempt: Token
    lane: Lane
    stay_epoch: Token
    position: Count  # where its stay ends


class Covered(_OfRegion, frozen=True, tag=True):
    """It committed a manifest, of this epoch: the stays that it names, and those that it covered to their end.

    The stays of that epoch or a lower one that are not among them are no longer needed.
    """

    stays: tuple[Stay, ...] = ()


class RegionFailed(_OfRegion, frozen=True, tag=True):
    """It could not open the region, or had to close it.

    `lane` and `stay_epoch` name the stay that is in the way of its claim (kind lane_not_over); with `closed_position`
    they name the datanode's own, and that is where it ended.
    """

    kind: Name
    message: Text = ""
    read_only: bool = False  # it stays open for reads
    lane: Lane | None = None
    stay_epoch: Token = 0
    closed_position: Count | None = None


class Closed(_OfRegion, frozen=True, tag=True):
    """It holds nothing of this dropped region any more, and its tombstone is committed."""


Report = Serving | Prepared | Stopped | Covered | RegionFailed | Closed
