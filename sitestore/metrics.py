"""What /metrics tells of one site's store, besides its Raft."""

from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge

from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb


class Metrics:
    """All are read when somebody asks."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        gauge = partial(Gauge, registry=self.registry)
        self.objects = gauge("sitestore_objects", "Objects in the store, the same in every site")
        self.bytes = gauge("sitestore_object_bytes", "Bytes of all objects, each counted once")
        self.lacking = gauge(
            "sitestore_lacking_bodies",
            "Objects that are not on this site's disk, or not found there yet: it copies them",
        )
        self.one_copy = gauge("sitestore_one_copy_objects", "Objects that may be on the disk of one site only")
        self.lost = gauge("sitestore_lost_objects", "Objects of which every site has said that it lacks them")
        self.free = gauge("sitestore_free_bytes", "Room that is left on this site's disk")
        self.reserve = gauge("sitestore_reserve_bytes", "Room that this site keeps free: with less it takes no files")
        self.witness = gauge("sitestore_witness", "1 on the witness of a pair, else 0")
        self.bodies_hang = gauge("sitestore_bodies_hang", "1 while bodies wait for a disk that hangs, else 0")
        self.away = gauge("sitestore_sites_away", "Other sites that do not answer this one")
        self.damaged = Counter(
            "sitestore_damaged_objects", "Times that a read found an object damaged or gone on this site's disk",
            registry=self.registry,
        )  # fmt: skip
        self._damaged = 0

    def refresh(self, status: pb.StatusReply, away: int, one_copy: int) -> None:
        """Set those that follow from the status of the sites."""
        self.objects.set(status.objects)
        self.bytes.set(status.bytes)
        self.lacking.set(status.lacking)
        self.lost.set(status.lost)
        self.free.set(status.free_bytes)
        self.reserve.set(status.reserve_bytes)
        self.witness.set(status.witness)
        self.damaged.inc(status.damaged - self._damaged)
        self._damaged = status.damaged
        self.away.set(away)
        self.one_copy.set(one_copy)
