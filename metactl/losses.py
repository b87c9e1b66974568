"""The live cluster as it would be after the loss of each site. Nothing is lost for it, claimed or sealed.

The regions of a site are read from what the object store has without that site: their files, and the log behind these,
as a datanode does that takes them over. Their rows are compared with what their owners say for the same moment.
Where a store that is left lacks something, the regions of the other sites are read, too: it may be theirs.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from datanode_agent.engine.memtable import Replayed
from datanode_agent.engine.offline import Offline, read_offline, sum_up
from datanode_agent.engine.snapshots import in_files
from groundwork.core.errors import BadInput, Damaged, NotFound, StoreUnavailable
from groundwork.core.ids import Locality, region_text
from groundwork.core.manifest import decode_manifest, manifest_key
from groundwork.core.ports import Clock, ObjectStore, Workers
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.sitestore.v1 import sitestore_pb2
from metactl.backups import LanesHere, Surroundings
from metasrv.core.sites import GONE, replicas_needed, without_room
from metasrv_backup.cluster import Moment
from metasrv_backup.core.documents import Losses, SiteLoss, Sum
from metasrv_backup.patience import PatientStore
from metasrv_backup.traffic import in_batches, together

AT_ONCE = 32  # regions: one pass over a lane serves them
SILENT_MS, AGAIN_MS = 10_000, 200  # who does not answer for so long counts as away
Stores: TypeAlias = Mapping[str, sitestore_pb2.StatusReply | None]  # by address; None for one that does not answer
ATTEMPTS_MAX = 5  # while an owner merges, or cleans up, what is being read


class Compared(NamedTuple):
    """What was found of one region."""

    rows: int = 0
    logged: int = 0  # of these, written behind its files
    wrong: str = ""


class Survivors:
    """What is left when a site is lost: `store` answers without it."""

    def __init__(
        self, moment: Callable[[int], Awaitable[Moment | None]], store: ObjectStore, clock: Clock, workers: Workers
    ) -> None:
        """`moment` asks the owner of a region what it has."""
        self._moment, self._workers = moment, workers
        self._store = PatientStore(store, clock, lambda _: None)
        self._logs = LanesHere(store, clock, workers)

    async def read(self, regions: Sequence[int], told: Callable[[int], None]) -> dict[int, Compared]:
        """These regions, some at a time, without those whose owner does not answer. `told` gets how many more."""
        found: dict[int, Compared] = {}
        for at in range(0, len(regions), AT_ONCE):
            found |= await self._compare(regions[at : at + AT_ONCE])
            told(len(regions[at : at + AT_ONCE]))
        return found

    async def _compare(self, regions: Sequence[int]) -> dict[int, Compared]:
        """Without those whose owner does not answer: there is nothing to compare them with."""
        found: dict[int, Compared] = {}
        for _ in range(ATTEMPTS_MAX):
            left = [region for region in regions if region not in found or found[region].wrong]
            said = await asyncio.gather(*map(self._moment, left))
            moments = {region: moment for region, moment in zip(left, said, strict=True) if moment is not None}
            found |= await self._read(moments)
            if not any(one.wrong for one in found.values()):
                break
        return found

    async def _read(self, moments: Mapping[int, Moment]) -> dict[int, Compared]:
        found: dict[int, Compared] = {}
        manifests = []

        async def look(region: int, moment: Moment) -> None:
            key = manifest_key(region, moment.version)
            try:
                manifests.append(decode_manifest(await self._store.get(key), region, moment.version))
            except (NotFound, Damaged) as error:
                found[region] = Compared(wrong=str(error))

        async def compare(offline: Offline) -> None:
            region = offline.manifest.region
            found[region] = await self._sum(offline, moments[region].sum)

        await together(map(look, moments, moments.values()))
        ends = {region: moment.until for region, moment in moments.items()}
        async for some in in_batches(read_offline(self._logs, manifests, ends), _bytes):
            await together(map(compare, some))
        return found

    async def _sum(self, offline: Offline, told: Sum) -> Compared:
        logged = sum(row.rows for row in offline.rows)
        if offline.lacks:
            return Compared(logged=logged, wrong=offline.lacks)
        snapshot = in_files(offline.manifest, [Replayed(offline.rows)])
        try:
            summed = await sum_up(snapshot, self._store.get_part, self._workers)
        except (NotFound, Damaged) as error:
            return Compared(logged=logged, wrong=str(error))
        same = (summed.rows, summed.checksum) == (told.rows, told.checksum)
        wrong = "" if same else f"{summed.rows:,} rows, and its owner has {told.rows:,} or other values"
        return Compared(summed.rows, logged, wrong)


def _bytes(offline: Offline) -> int:
    return sum(sst.bytes for sst in offline.manifest.ssts) + sum(len(row.payload) for row in offline.rows)


def sites_of(status: admin_pb2.StatusReply) -> set[str]:
    """Those with datanodes."""
    return {Locality.parse(node.locality).site for node in status.nodes if node.status not in GONE}


def has_one_site(status: admin_pb2.StatusReply) -> bool:
    """Lost datanodes count, until they are forgotten."""
    return len({Locality.parse(node.locality).site for node in status.nodes}) < 2


def _left(stores: Stores, without: str) -> list[bool]:
    """Whether each store is ready, and would not be lost."""
    return [reply is not None and not reply.waits_for and address != without for address, reply in stores.items()]


def too_few_left(status: admin_pb2.StatusReply, stores: Stores, site: str, without: str) -> Iterator[str]:
    """Whether too few would be left of those that decide by majority: then all data is there, and nobody serves it."""
    ready = [replica for replica in status.replicas if replica.reachable and not replica.waits_for]
    others = sum(Locality.parse(replica.locality).site != site for replica in ready)
    if others < replicas_needed(status):
        yield f"{others} of {len(status.replicas)} replicas of metasrv would be left: `metactl doctor` says why"
    left = _left(stores, without)
    if left and 2 * sum(left) <= len(left):
        yield f"{sum(left)} of {len(left)} stores would be left: `metactl stores` says why"


def _others_lack(stores: Stores, without: str) -> bool:
    """Whether something may be in that store only, by what the others say."""
    left = (reply for address, reply in stores.items() if reply is not None and address != without)
    return bool(without) and any(reply.lacking and not reply.lacks_only_new for reply in left)


def _unknown_store(homes: Mapping[str, str], stores: Sequence[str], site: str) -> Iterator[str]:
    """Whether it is unknown which store is lost with a site. `homes` are those that its replicas name first."""
    if stores and not homes.get(site):
        yield "no replica of metasrv is there to say which store is lost with it"
    elif stores and list(homes.values()).count(homes[site]) > 1 and set(stores) - set(homes.values()):
        cure = "in each metasrv.toml, `object_store.sites` has to begin with the store of its own site"
        yield f"it is not known which store is lost with it, since several sites name {homes[site]}: {cure}"


async def everybody(
    status: Callable[[], admin_pb2.StatusReply], stores: Callable[[], Stores], clock: Clock
) -> tuple[admin_pb2.StatusReply, Stores]:
    """What all say that answer within SILENT_MS. One that is busy misses the half second that it has, now and then."""
    give_up_ms = clock.now_ms() + SILENT_MS
    replicas: dict[str, admin_pb2.Replica] = {}
    there: dict[str, sitestore_pb2.StatusReply | None] = {}
    while True:
        last = status()
        replicas |= {r.node_id: r for r in last.replicas if r.reachable or r.node_id not in replicas}
        there |= {address: reply for address, reply in stores().items() if reply is not None or address not in there}
        all_ready = all(replica.reachable and not replica.waits_for for replica in replicas.values())
        if (all_ready and None not in there.values()) or clock.now_ms() >= give_up_ms:
            break
        await clock.sleep(AGAIN_MS)
    del last.replicas[:]
    last.replicas.extend(replicas.values())
    return last, there


async def prove_losses(
    there: Surroundings, status: admin_pb2.StatusReply, stores: Stores, clock: Clock, workers: Workers,
    told: Callable[[str], None],
) -> Losses:  # fmt: skip
    """Site by site. `told` gets how far it is. Raises BadInput where there is one site only."""
    began_ms, began_wall_ms = clock.now_ms(), clock.wall_ms()
    regions = await there.cluster.by_site()
    sites = sites_of(status) | regions.keys()
    if has_one_site(status):
        raise BadInput("--sites", f"all datanodes are in {', '.join(sites) or 'no site'}: its loss takes everything")
    homes = {Locality.parse(r.locality).site: r.store for r in status.replicas if r.reachable and r.locality}
    losses = []
    for site in sorted(sites | homes.keys()):
        here, done, without = regions.get(site, []), 0, homes.get(site, "")
        read = [one for some in regions.values() for one in some] if _others_lack(stores, without) else here

        def more(count: int, site: str = site, of: int = len(read)) -> None:
            nonlocal done
            done += count
            told(f"without {site}: {done:,} of {of:,} regions")

        found, wrong = dict[int, Compared](), list(too_few_left(status, stores, site, without))
        wrong += _unknown_store(homes, status.stores, site)
        left = _left(stores, without)
        if not left or 2 * sum(left) > len(left):  # else who read them now might wait in vain
            try:
                found = await Survivors(there.cluster.moment, there.without(without), clock, workers).read(read, more)
            except StoreUnavailable as error:
                wrong.append(f"its regions could not be read, which does not say that something is lost: {error}")
        wrong += [f"region {region_text(region)}: {one.wrong}" for region, one in sorted(found.items()) if one.wrong]
        homeless = without_room(status, site)
        if homeless:
            mend = "start another datanode, or end a drain by `metactl drain NODE --undo`"
            wrong.append(f"{homeless:,} of its regions would fit nowhere: {mend}")
        if site not in sites and not wrong:  # it has no datanode, and nothing would be missed
            continue
        found = {region: found[region] for region in here if region in found}
        losses.append(
            SiteLoss(
                site=site,
                without=without,
                regions=tuple(map(region_text, here)),
                compared=len(found),
                rows=sum(one.rows for one in found.values()),
                logged=sum(one.logged for one in found.values()),
                wrong=tuple(wrong),
            )
        )
    return Losses(there.cluster_id, began_wall_ms, int(clock.now_ms() - began_ms), tuple(losses))
