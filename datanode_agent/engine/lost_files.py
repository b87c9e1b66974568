"""Files that the object store has lost for good, though the manifest names them.

A region that meets one serves reads only, and says how much is lost. Once an operator accepts that, it is opened with a
manifest that names them no more: what its other files have can be read again. Where other files are lost by then than
those that were accepted, none is given up.

A file that cannot be decoded is a loss of its own, named after its bytes. Two reads of all of it must bring the same
bytes before it is reported, and two more before it is given up.
"""

import asyncio
import hashlib
from collections.abc import Callable

import structlog

from datanode_agent.core.losses import loss_name
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.context import Context
from datanode_agent.engine.manifests import Manifests
from datanode_agent.engine.region import Region
from datanode_agent.engine.sst import Undecodable, is_damaged
from groundwork.core.errors import Lost, NotFound, StoreUnavailable
from groundwork.core.manifest import Manifest, Sst, compacted, manifest_key
from groundwork.core.orders import Order
from groundwork.objects.copying import fetch
from groundwork.runtime.retry import while_unavailable

log = structlog.get_logger()
GETS_MAX = 16
PIECE_BYTES = 1 << 20  # the stores of three sites keep a file in such pieces, and may have lost any one of them
LOOK_MS = 10_000.0  # where the store does not say for so long whether a file is lost, it may be there
READ_AGAIN_MS = 1_000.0  # between two reads of a file that seems damaged


class LostFiles:
    """Of one incarnation. `on_damaged` makes a region read-only."""

    def __init__(self, context: Context, manifests: Manifests, on_damaged: Callable[[Region, str], None]) -> None:
        self._context, self._manifests, self._on_damaged = context, manifests, on_damaged
        self._looking: set[int] = set()
        self._decoding = asyncio.Lock()  # a large file takes room on the disk, and a worker

    async def tell(self, region: Region, error: Exception) -> None:
        """A scan or a merge has met one: count them, and make the region read-only."""
        manifest = region.manifest
        if region.state is not RegionState.SERVING or manifest is None or region.region_id in self._looking:
            return
        self._looking.add(region.region_id)
        stay = region.stay.key
        try:
            if not await self._is_there(manifest):
                return
            with region.reading(sst.key for sst in manifest.ssts):
                lost = await self._loss(manifest, error)
            if not await self._is_there(manifest):
                return
            async with region.committing:
                if lost and region.state is RegionState.SERVING and region.stays_in(stay):
                    self._on_damaged(region, f"{lost}; open for reads only until an operator accepts the loss")
        finally:
            self._looking.discard(region.region_id)

    async def _loss(self, manifest: Manifest, error: Exception) -> str:
        """The loss behind that error, for people; "" where none is certain."""
        if isinstance(error, Undecodable):
            sst = next((sst for sst in manifest.ssts if sst.key == error.key), None)
            name = await self._damage(sst) if sst else ""
            return f"{name}: its file {sst.key} cannot be decoded, {_with_rows([sst])}" if sst and name else ""
        lost = await self._find(manifest) or await self._find(manifest, each_piece=True)
        return _said(lost, manifest) if lost else ""

    async def _damage(self, sst: Sst) -> str:
        """The name of its loss, where it is certain that the file cannot be decoded; else ""."""
        context = self._context

        async def read() -> str:
            async with self._decoding:
                body = await fetch(context.store, sst.key, context.workers)
                return await context.workers.run(lambda: hashlib.sha256(body).hexdigest() if is_damaged(body) else "")

        try:
            if first := await read():
                await context.clock.sleep(READ_AGAIN_MS)
                if await read() == first:
                    return loss_name([sst.key, first])
        except (NotFound, Lost, StoreUnavailable, MemoryError) as error:
            log.warning("file_not_checked", key=sst.key, why=str(error))
        return ""

    async def _is_there(self, manifest: Manifest) -> bool:
        """Else missing files prove nothing: a disk that is not mounted has no object at all, and that may pass."""
        try:
            await self._context.store.get(manifest_key(manifest.region, manifest.version))
        except (NotFound, Lost, StoreUnavailable) as error:
            return isinstance(error, Lost)  # the store knows its name
        return True

    async def settle(self, manifest: Manifest, order: Order) -> tuple[Manifest, str]:
        """Give them up if the order accepts them. The manifest then, and what is still lost, or "". Raises Fenced."""
        for sst in manifest.ssts:
            is_reported = any(sst.key in report for report in order.accepted)  # to decode all would take too long
            if is_reported and (name := await self._damage(sst)) and order.accepts(name):
                manifest = await self._give_up(manifest, [sst], f"{name}: it cannot be decoded")
        lost = await self._find(manifest)
        if order.had_loss and not order.accepts(_name(lost)):
            lost = await self._find(manifest, each_piece=True)
        if not lost:
            return manifest, ""
        if not order.accepts(_name(lost)):
            return manifest, _said(lost, manifest)
        return await self._give_up(manifest, lost, _said(lost, manifest)), ""

    async def _give_up(self, manifest: Manifest, lost: list[Sst], said: str) -> Manifest:
        keys = {sst.key for sst in lost}
        log.error("files_given_up", region_id=manifest.region, lost=said, first=lost[0].key)
        # The nonce stays that of the claim: who claims again under this epoch knows by it that the manifest is his.
        return await self._manifests.commit(compacted(manifest, manifest.epoch, manifest.nonce, keys, ()))

    async def _find(self, manifest: Manifest, each_piece: bool = False) -> list[Sst]:
        """Those that are certainly lost. Nobody waits for a site that is away: what only that has stays named.

        A store that knows of a loss refuses the first byte. Another one finds out when it is asked for the lost piece.
        """
        context, config, gets = self._context, self._context.config, asyncio.Semaphore(GETS_MAX)
        until_ms = context.clock.now_ms() + LOOK_MS

        def note(why: str) -> None:
            log.warning("lost_files_wait", region_id=manifest.region, why=why)

        async def is_lost(sst: Sst) -> bool:
            async def look() -> bool:
                try:
                    for at in range(0, sst.bytes if each_piece else 1, PIECE_BYTES):
                        await context.store.get_part(sst.key, at, at + 1)
                        if context.clock.now_ms() >= until_ms:
                            break
                except (Lost, NotFound):
                    return True
                return False

            async with gets:
                try:
                    return await while_unavailable(
                        context.clock, config.retry_ms, config.retry_ms_max, look, note, until_ms
                    )
                except StoreUnavailable:
                    return False

        found = await asyncio.gather(*map(is_lost, manifest.ssts))
        return [sst for sst, lost in zip(manifest.ssts, found, strict=True) if lost]


def _name(lost: list[Sst]) -> str:
    return loss_name(sst.key for sst in lost)


def _said(lost: list[Sst], manifest: Manifest) -> str:
    files = f"{len(lost):,} of its {len(manifest.ssts):,} files are lost"
    return f"{_name(lost)}: {files}, {_with_rows(lost)}"


def _with_rows(lost: list[Sst]) -> str:
    rows = sum(sst.rows for sst in lost)
    return f"with {rows:,} row{'s' if rows != 1 else ''}"
