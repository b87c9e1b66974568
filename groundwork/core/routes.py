"""Where a region is, as every program says it."""

import enum

from msgspec import Struct

REGIONS_ASKED_MAX = 10_000  # in one request for routes


class Phase(enum.IntEnum):
    """Of a region, with the values of the wire. LOST is never stored: it is any region whose owner's lane is over."""

    OPENING = 1
    SERVING = 2
    STOPPING = 3
    LOST = 4
    DROPPING = 5  # it has no route any more


class Route(Struct, frozen=True):
    """Which datanode has a region. While LOST it is the one that was lost: an absent owner is not "no owner" (T22)."""

    region_id: int
    node_id: str
    incarnation: int
    address: str
    epoch: int
    phase: Phase
    locality: str

    @property
    def owned(self) -> bool:
        """Whether there is an owner to ask. It may still be opening the region: requests wait there."""
        return bool(self.node_id) and self.phase is not Phase.LOST
