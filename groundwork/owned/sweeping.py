"""Deleting what a snapshot covers. All is tried once: the next snapshot waits for this, and a fault may stay."""

from collections.abc import Awaitable, Callable

import structlog

from groundwork.core.errors import StoreUnavailable
from groundwork.core.ports import ObjectStore
from groundwork.owned.format import has_commands
from groundwork.runtime.retry import Found, get_each

log = structlog.get_logger()


async def delete_commands(store: ObjectStore, keys: list[str]) -> bool:
    """Whether no commands are left among these records. One that cannot be read stays: it may be a mark."""
    unread = list[StoreUnavailable]()

    async def once(get: Callable[[], Awaitable[Found]]) -> Found:
        try:
            return await get()
        except StoreUnavailable as error:
            unread.append(error)
            return [None]

    found = zip(keys, await get_each(store, keys, once), strict=True)
    if unread:
        _put_off(unread[0])
    return await try_to_delete(store, [key for key, raw in found if raw and has_commands(key, raw)]) and not unread


async def try_to_delete(store: ObjectStore, keys: list[str]) -> bool:
    """Whether they are gone."""
    try:
        await store.delete(keys)
    except StoreUnavailable as error:
        _put_off(error)
        return False
    return True


def _put_off(error: StoreUnavailable) -> None:
    log.warning("metadata_not_deleted", reason=str(error), means="it is tried after the next snapshot")
