"""Object stores: three sites that share nothing, a directory, or S3."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.core.manifest import COPIES_FOLDER
from groundwork.core.ports import ObjectStore, Workers
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.sites import SitesStore
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import ObjectStoreConfig, TlsConfig
from groundwork.runtime.retry import while_unavailable

REACH_MS, PAUSE_MS, PAUSE_MS_MAX = 3_000, 20, 500
NOTHING = f"{COPIES_FOLDER}no-such-file"  # frontends may read only in that folder


def open_object_store(
    config: ObjectStoreConfig, workers: Workers, tls: TlsConfig | None = None, keeps_reserve: bool = False,
    slowness: int = 1, cluster_id: str = "", appends: bool = False,
) -> ObjectStore:  # fmt: skip
    """The store that `[object_store]` names. Raises BadInput when it names none, several, or one that cannot be used.

    `tls` is the certificate of this process: the stores of the sites ask for one. `keeps_reserve` is for a directory.
    `slowness` is for S3: a put has so many times as long for its size. A single store of a site whose id is not
    `cluster_id` is passed over. Who `appends` to a log is refused by stores of the sites that have begun again.
    """
    if [bool(config.sites), bool(config.directory), bool(config.s3_bucket)].count(True) != 1:
        raise BadInput("object_store", "name one of `sites`, `directory` and `s3_bucket`")
    if config.sites:
        return SitesStore(config.sites, config.tls or tls, cluster_id=cluster_id, appends=appends)
    if config.directory:
        return DirectoryStore(Path(config.directory), workers, keeps_reserve=keeps_reserve)
    from groundwork.objects.s3 import open_s3  # its library takes memory from those who do not use it

    return open_s3(config, slowness)


async def reach(store: ObjectStore) -> None:
    """Before requests that are not repeated: the first ones go to the first of the sites, and that may be lost.

    So the stores of the sites are asked until one answers. Raises StoreUnavailable.
    """
    if not isinstance(store, SitesStore):
        return
    clock, ask = SystemClock(), partial(store.get_many, [NOTHING])
    try:
        await ask()
    except StoreUnavailable:  # that may have taken long, where a site drops all packets
        await while_unavailable(clock, PAUSE_MS, PAUSE_MS_MAX, ask, lambda _: None, clock.now_ms() + REACH_MS)


@asynccontextmanager
async def connected(store: ObjectStore) -> AsyncIterator[ObjectStore]:
    """For a command: the store once it was reached, and hung up on in the end. Raises StoreUnavailable."""
    try:
        await reach(store)
        yield store
    finally:
        if isinstance(store, SitesStore):
            await store.close()
