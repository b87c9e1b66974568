"""Where a standalone went whose log has ended."""

from groundwork.core.errors import Damaged
from groundwork.core.ports import ObjectStore
from groundwork.objects.manifests import Readable
from groundwork.owned.format import Kind, Record, decode
from groundwork.owned.log import LOG, SNAPSHOTS, listed_in


async def is_elsewhere(store: Readable) -> bool:
    """Whether a cluster went on with the state of a standalone, and has not put its own here since."""
    records, snapshots = await listed_in(store, LOG), await listed_in(store, SNAPSHOTS)
    if not records or (snapshots and snapshots[-1].removeprefix(SNAPSHOTS) > records[-1].removeprefix(LOG)):
        return False
    return decode(records[-1], await store.get(records[-1]), Record).kind is Kind.END


async def has_metadata(store: Readable) -> bool:
    """Whether a standalone or an import could go on with what the store has.

    The last store of three sites gives a large record as an empty one. An END is never large.
    """
    records = await listed_in(store, LOG)
    try:
        return bool(records) and not await is_elsewhere(store)
    except Damaged:
        return not await store.get(records[-1])


async def went_into(old: ObjectStore, new: ObjectStore) -> bool:
    """Whether the move that ended the log was into `new`, which then has the mark that it put before its END."""
    last = (await listed_in(old, LOG))[-2:-1]
    return list(await old.get_many(last)) == list(await new.get_many(last))
