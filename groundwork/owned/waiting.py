"""Waiting at an owned log: for its store, for a move into that store, and for the replicas that go on with it."""

import contextlib
import math
from collections.abc import Awaitable, Callable, Collection
from typing import TypeVar

import structlog

from groundwork.core.errors import AlreadyExists, Damaged, StoreUnavailable
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects.keys import METADATA
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
T = TypeVar("T")
COME, MOVING = f"{METADATA}come/", "moving/"
BACKOFF_MS, BACKOFF_MS_MAX = 20.0, 1_000.0
COME_MS = 500.0
UNREADABLE_TRIES = 5  # in a row, each followed by a read of another object that works


async def while_moving(store: ObjectStore, clock: Clock, replica_id: str, replicas: Collection[str]) -> None:
    """Return when all of a standalone is here that somebody moves into the store. He is told which replicas wait."""
    told = False
    while await patiently(clock, lambda: store.list(MOVING)):
        await come(store, clock, replica_id, replicas)  # again and again: each attempt to move it asks anew
        if not told:
            log.info("replica_waits_for_standalone", means="somebody moves it into the object store")
        told = True
        await clock.sleep(COME_MS)


async def still_to_come(store: ObjectStore, clock: Clock) -> set[str] | None:
    """The replicas that do not wait yet for the state of a standalone; None before the first one does."""
    there = await patiently(clock, lambda: store.list(COME))
    bodies = await patiently(clock, lambda: store.get_many(there[:1]))
    return {*(bodies[0] or b"").decode().split()} - {key.removeprefix(COME) for key in there} if bodies else None


async def until_all_have_come(store: ObjectStore, clock: Clock, replicas: Collection[str]) -> None:
    """Return when the store says that each of these replicas waits."""
    told, missing = set[str](), set(replicas)
    while missing:
        there = await patiently(clock, lambda: store.list(COME))
        missing = set(replicas) - {key.removeprefix(COME) for key in there}
        if missing != told:
            log.info("standalone_goes_on_until_all_replicas_have_come", missing=sorted(missing))
            told = missing
        await clock.sleep(COME_MS if missing else 0)


async def come(store: ObjectStore, clock: Clock, replica_id: str, replicas: Collection[str]) -> None:
    """Say that this replica waits."""
    with contextlib.suppress(AlreadyExists):
        ids = " ".join(sorted(replicas)).encode()
        await patiently(clock, lambda: store.create(f"{COME}{replica_id}", ids))


async def read_own(store: ObjectStore, clock: Clock, key: str, other: str) -> bytes | None:
    """An object of which the memory has a copy; None where it is gone. Waits while the store gives no `other` either.

    Raises Damaged where it fails for this one alone, as on a bad sector.
    """
    failures = 0

    async def attempt() -> bytes | None:
        nonlocal failures
        try:
            return (await store.get_many([key]))[0]
        except StoreUnavailable as error:
            before, failures = failures, 0
            if (await store.get_many([other]))[0] is not None:
                failures = before + 1
            if failures < UNREADABLE_TRIES:
                raise
            log.warning("metadata_record_damaged", key=key, means="a snapshot takes its place", reason=str(error))
            raise Damaged(str(error)) from error

    return await patiently(clock, attempt)


async def patiently(clock: Clock, call: Callable[[], Awaitable[T]], patience_ms: float = math.inf) -> T:
    """Repeat a call while the store is unavailable."""

    def note(reason: str) -> None:
        log.warning("metadata_waits_for_store", reason=reason)

    return await while_unavailable(clock, BACKOFF_MS, BACKOFF_MS_MAX, call, note, clock.now_ms() + patience_ms)
