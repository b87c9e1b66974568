"""The engine's settings: limits and objectives, all with units. The `[engine]` section of datanode.toml."""

import msgspec

from groundwork.runtime.config import ObjectStoreConfig

OPENS_IN_A_BUCKET, OPENS_IN_BATCHES = 128, 1_024


class EngineConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Memory, flushes and files of a datanode. The defaults fit one with a few GiB of memory."""

    # What rows may take in memory; past it writes are put off (OVERLOADED). Left out, it is at most a quarter of the
    # memory of the host, or of the limit that a container or systemd sets, but no less than `flush_bytes`.
    memory_budget_bytes: int = 1 << 30
    # What all scans together may hold; one that finds no room waits its turn. Left out, it is at most a quarter of
    # what the host or container has beyond 768 MiB, but no less than 64 MiB.
    scan_budget_bytes: int = 512 << 20
    # A scan that needs more than `scan_budget_bytes` runs alone if it needs no more than this. Else it is refused.
    # Where both are left out, it is a quarter of the memory of the host or container, from 256 to 512 MiB.
    # If you set `scan_budget_bytes` on a small host, set this too: else no scan may be larger than that budget.
    lone_scan_bytes_max: int = 0
    flush_bytes: int = 32 << 20  # a region with more than this in memory is flushed to a file
    flush_age_ms: float = 600_000  # a region whose oldest row in memory is older than this is flushed too
    # A region without new rows lets the log be deleted only when it holds back more than so many appends: each time it
    # has to commit how far its files go, and a bucket is paid by the request.
    idle_lag_max: int = 1_000
    settle_ms: float = 5_000  # this long after it took a region over, a datanode flushes what it replayed
    flushes_queued_max: int = 64  # regions that wait for a flush, or are flushed, at once, beside those that are stuck
    # Regions are flushed so that, were this datanode lost now, replaying its log would take no longer than this.
    replay_objective_ms: float = 500
    # Regions whose manifests are read, and claimed, at once in a failover. 0 means 128 in a bucket, where each needs a
    # connection, and 1,024 in the other stores, which take them in batches.
    opens_parallel_max: int = 0
    # Regions that this datanode takes over at once in planned moves. More make a drain quicker, and its pauses longer.
    handovers_parallel_max: int = 16
    # Flushes and merges at once, and as many retries; merges leave one of several free. Where the store is far away,
    # up to 16 small flushes that somebody waits for go on beside them.
    flushes_parallel_max: int = 2
    files_max: int = 8  # files of like size that a region may have before they are merged
    file_bytes_max: int = 128 << 20  # merges make files of up to about this size
    delete_grace_ms: float = 60_000  # how long a merged file is kept: a scan elsewhere may still read it
    manifests_kept: int = 8  # how many versions of a region's manifest are kept, at least two
    tick_ms: float = 200  # how often flushes, merges and deletions are considered
    # A lane that leaves an append unanswered for this long is asked to take an empty entry. Keep it at a quarter of
    # `unwell_ms` of metasrv or less, or an idle datanode may look unwell.
    canary_ms: float = 500
    # How often the object store is asked for a small object while this datanode is in use. After a failure, or
    # while metasrv asks for proofs, it is asked at least once a second.
    probe_ms: float = 1_000
    idle_ms: float = 90_000  # how often a lane, or the store, proves that it works while nobody uses it
    tail_poll_ms: float = 5  # how often the target of a planned move looks for new entries in the owner's lane
    manifest_wait_ms: float = 200  # a replay begins when no region has read its manifest for this long
    retry_ms: float = 50  # first wait after the object store did not answer; it doubles
    retry_ms_max: float = 2_000  # the longest such wait
    waiting_requests_max: int = 10_000  # requests that may wait for a region that opens or moves, or for a schema
    handed_wait_ms: float = 300  # how long a request waits for the new owner's name when its region has just moved away
    tell_again_ms: float = 10_000  # how often a datanode repeats to metasrv that a region failed, or serves reads only

    def on(self, store: ObjectStoreConfig) -> "EngineConfig":
        """With the defaults that fit this object store."""
        if store.s3_bucket and not self.opens_parallel_max:
            return msgspec.structs.replace(self, opens_parallel_max=OPENS_IN_A_BUCKET)
        return self
