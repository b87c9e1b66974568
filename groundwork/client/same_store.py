"""Whether a program has the very object store that metasrv has. A copy has the same markers, but no new object."""

import asyncio
import contextlib
import secrets
from collections.abc import Callable

import grpc.aio
import structlog

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import BadInput, StoreError, StoreUnavailable
from groundwork.core.ports import Clock, ObjectStore
from groundwork.objects import generations
from groundwork.protos.metasrv.v1 import nodes_pb2, nodes_pb2_grpc
from groundwork.runtime.rpc import raise_if_cancelled

log = structlog.get_logger()
PROBES = "probes/"
ASK_S, WHOLE_S = 2.0, 10.0
AGAIN_MS = 10_000.0


async def check_same_store(store: ObjectStore, calls: ReplicaCalls) -> None:
    """Raises BadInput where more replicas miss a new object than find it, and StoreUnavailable at a tie.

    Where none can say, nothing is held up.
    """
    said, why = await _probe(store, calls)
    others = sorted(address for address, found in said.items() if not found)
    if 2 * len(others) > len(said):
        raise BadInput(
            "object_store",
            f"metasrv at {', '.join(others)} does not find what was just written there, so one of the two names a copy "
            "of the store: name the same one in all files of the cluster",
        )
    if others and 2 * len(others) == len(said):
        raise StoreUnavailable(
            f"metasrv at {', '.join(others)} names another object store than this program, and as many replicas name "
            "the same: correct `object_store` where it is wrong, or start the replica that is away"
        )
    if others:
        log.warning("replica_names_another_store", replicas=others, means="correct `object_store` there")
    elif not said:
        log.warning("object_store_not_compared", why=why, means="a copy of the store would not be noticed")


async def keep_comparing(store: ObjectStore, calls: ReplicaCalls, clock: Clock, used_ms: Callable[[], float]) -> None:
    """Until cancelled: a mount, a link or an address may lead elsewhere later. Raises BadInput once it does.

    That ends a datanode. So a majority of the replicas must miss two probes in a row: one may be lost when all programs
    switch to another server. `used_ms` tells when the datanode was last used. An idle one makes no paid requests here.
    """
    compared_ms = clock.now_ms()
    while True:
        await clock.sleep(AGAIN_MS)
        if used_ms() < compared_ms:
            continue
        compared_ms = clock.now_ms()
        if await _why_astray(store, calls) and (why := await _why_astray(store, calls)):
            raise BadInput("object_store", f"{why}. Keep both stores: the last rows may be in either")


async def _why_astray(store: ObjectStore, calls: ReplicaCalls) -> str:
    """What shows that this is not the store of the cluster any more; "" where nothing does."""
    said, _ = await _probe(store, calls, tells=True)
    others = sorted(address for address, found in said.items() if not found)
    if 2 * len(others) > len(calls.addresses):
        return (
            f"metasrv at {', '.join(others)} no longer finds what is written there, so one of the two has come to "
            "another store: look at mounts, links and addresses"
        )
    if any(said.values()) and await _is_empty(store):  # replicas that came to the same empty store find the probe
        return (
            f"it has become empty, and holds no {generations.PREFIX} any more: look at mounts, and at the data_dir "
            "of each sitestore, and put back what was there"
        )
    return ""


async def _is_empty(store: ObjectStore) -> bool:
    """False where the store does not say. Any marker counts, as at the start; a listing costs more than a get."""
    try:
        async with asyncio.timeout(WHOLE_S):
            (first,) = await store.get_many([generations.key_of(1)])
            return first is None and not await store.list(generations.PREFIX)
    except (StoreError, TimeoutError):
        return False


async def _probe(store: ObjectStore, calls: ReplicaCalls, tells: bool = False) -> tuple[dict[str, bool], str]:
    """Whether each replica that can say finds a new object; and the reason, should none have said.

    With `tells`, the others are told where most replicas find it. So `doctor` can name one that has another store.
    """
    name, said, why = f"same-{secrets.token_hex(8)}", dict[str, bool](), "no replica of metasrv could look"
    try:
        async with asyncio.timeout(WHOLE_S):
            await store.create(PROBES + name, b"")
            try:
                said = await _who_finds(name, calls, calls.addresses)
                rest = [address for address in calls.addresses if not said.get(address)]
                if tells and 2 * len(rest) < len(calls.addresses):
                    await _who_finds(name, calls, rest, most_found=True)
            finally:
                await store.delete([PROBES + name])
    except (StoreError, TimeoutError) as error:
        raise_if_cancelled()  # the failure of the deletion has taken its place
        why = str(error) or "the store does not answer"
    return said, why


async def _who_finds(name: str, calls: ReplicaCalls, whom: list[str], most_found: bool = False) -> dict[str, bool]:
    """Each replica is asked once. Once most of them agree, nobody waits for the rest."""
    request = nodes_pb2.FindProbeRequest(sender=calls.sender, name=name, most_found=most_found)
    said = dict[str, bool]()

    async def ask(address: str) -> None:
        with contextlib.suppress(grpc.aio.AioRpcError):  # it is away, of an older release, or without its store
            reply = await nodes_pb2_grpc.NodesStub(calls.channel(address)).FindProbe(request, timeout=ASK_S)
            said[address] = reply.found

    asked = [asyncio.create_task(ask(address)) for address in whom]
    try:
        for one in asyncio.as_completed(asked):
            await one
            if 2 * max(sum(said.values()), len(said) - sum(said.values())) > len(calls.addresses):
                break
    finally:
        for task in asked:
            task.cancel()
        await asyncio.gather(*asked, return_exceptions=True)
    return said
