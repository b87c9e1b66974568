"""What the agent finds out about its object store: whether it may be used, and whether it has room."""

import asyncio
import contextlib
import math
import secrets

import structlog

from datanode_agent.engine.engine import Engine
from datanode_agent.metrics import Metrics
from groundwork.core.errors import AlreadyExists, BadInput, ForeignCluster, StoreRefused, StoreUnavailable
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.site import BEGUN_AGAIN
from groundwork.objects.sites import SitesStore
from groundwork.runtime.clock import rest

log = structlog.get_logger()
WATCH_MS = 500.0
MEASURE_MS = 5_000.0  # between two looks at the disk of a directory that has room
RACES = 8  # a store that has no lock may still get one of them right
_UNSAFE = (
    "two datanodes could own a region at once, and rows would be lost. Use one with conditional writes, as S3 has them"
)


async def check_access(store: ObjectStore, node_id: str) -> bool:
    """As try_store(); False where the store does not answer now. It may do so later."""
    try:
        await try_store(store, node_id)
    except StoreUnavailable as error:
        log.warning("object_store_unavailable", why=str(error), means="it registers, and opens its lanes when it can")
        return False
    return True


async def try_store(store: ObjectStore, who: str) -> None:
    """Do everything once that a datanode needs. Raises BadInput where the store refuses any of it, or does it wrongly.

    Raises StoreUnavailable where that cannot be told.
    """
    key = f"probes/{who}-{secrets.token_hex(8)}"
    try:
        await store.create(key, b"")
        with contextlib.suppress(AlreadyExists):
            await store.create(key, b"")
            raise BadInput("object_store", f"it replaces objects that exist, though asked not to: {_UNSAFE}")
        await store.get(key)
        if key not in await store.list("probes/"):
            raise BadInput("object_store", f"it does not list what was just written: {_UNSAFE}")
        raced = [f"{key}-{number}" for number in range(RACES)]
        taken_twice = any(await asyncio.gather(*(_both_win(store, one) for one in raced)))
        await _clear_away(store, [key, *raced])
        if taken_twice:
            raise BadInput("object_store", f"it takes two creates of one object that come at once: {_UNSAFE}")
    except StoreRefused as error:
        raise BadInput("object_store", str(error)) from error


async def _clear_away(store: ObjectStore, keys: list[str]) -> None:
    """Raises StoreRefused. Any other failure changes nothing about the verdict, and each new try would leave more."""
    try:
        await store.delete(keys)
    except StoreRefused:
        raise
    except StoreUnavailable as error:
        log.warning("probes_not_deleted", why=str(error), means="some empty objects may stay under probes/")


async def _both_win(store: ObjectStore, key: str) -> bool:
    """Some stores look whether an object exists and then write it, with no lock between the two."""

    async def wins() -> bool:
        try:
            await store.create(key, b"")
        except (AlreadyExists, StoreUnavailable):  # Amazon may answer creates that meet with 409
            return False
        return True

    return all(await asyncio.gather(wins(), wins()))


async def watch_store(store: ObjectStore | None, engine: Engine, metrics: Metrics, clock: Clock) -> None:
    """Until cancelled: tell the engine how the stores of the sites are, or the disk of the directory.

    Raises ForeignCluster where those stores have begun again: only a new process reads what they really have.
    """
    refusals, measured_ms = 0, -math.inf
    while isinstance(store, SitesStore | DirectoryStore):
        now_ms = clock.now_ms()
        if refusals < store.refusals_for_room:
            refusals = store.refusals_for_room
            engine.found_full()
        if isinstance(store, SitesStore):
            engine.stores_unreached = store.unreached()
            if store.have_begun_again():
                raise ForeignCluster(BEGUN_AGAIN)
        elif store.is_full or now_ms - measured_ms >= MEASURE_MS:
            measured_ms = now_ms
            await _measure(store, engine, metrics)
        await clock.sleep(rest(WATCH_MS, clock.now_ms()))
    await asyncio.Event().wait()  # a bucket has nothing to tell


async def _measure(store: DirectoryStore, engine: Engine, metrics: Metrics) -> None:
    try:
        room_bytes = await store.room_bytes()
    except StoreUnavailable as error:
        log.warning("room_not_measured", why=str(error))
        return
    metrics.directory_room.labels(store.root).set(room_bytes)
    engine.note_room(room_bytes)
