"""What the stores of the sites say of themselves, in one sentence: `metactl` and the dashboard ask them."""

from collections.abc import Mapping, Sequence
from typing import Literal, NamedTuple

from groundwork.core.errors import SET_BACK
from groundwork.core.words import counted
from groundwork.protos.metasrv.v1.admin_pb2 import StatusReply
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from metasrv.core.sites import cut_from, takers, without_heirs

STORES = 3
ANY_ONE = "any one site may be lost"
STOPPED, REFUSED = "nothing can be written or read", "new objects are refused"
FOR_GOOD = "; if both are lost for good, see `metactl begin-again --help`"
ONLY_WITNESS = "; only the witness is left, so keep the disks of both others and bring one back, or restore a backup"
KEEP_DISK = "; keep the disk of the store that is away: it may have the only copy"
EMPTY = (
    "; if two have lost their disks, stop all three stores and see `sitestore begin-again --help`,"
    " or `metactl begin-again --help` where their replicas of metasrv are lost, too"
)
FOR_OPERATORS = "what each store has is for operators"
ROOM_BYTES_MIN = 4 << 30  # below it a store soon takes no more objects; the alert has the same
UNHEARD_MS = 3_000  # a store that has not answered another one for less may be busy, or have just begun
DAMAGE_MS = 86_400_000  # damage on a disk is reported for this long, as the alert does
Found = Mapping[str, pb.StatusReply | None]  # by address; None for a store that does not answer


class Risk(NamedTuple):
    """What is wrong with the stores. `are_down`: they take no new object. `are_well`: any site may still be lost."""

    what: str
    are_down: bool = False
    are_well: bool = False


def told(found: Found, cluster: StatusReply | None = None) -> str:
    """What another loss would cost. A site takes its metasrv and its datanodes with it, so `cluster` counts, too."""
    return _judged(found, cluster)[1]


def _judged(found: Found, cluster: StatusReply | None = None) -> tuple[Literal["down", "weak", "well"], str]:
    answered = [reply for reply in found.values() if reply is not None]
    away = _away(found, answered)
    copying = [
        f"{r.node_id} {'lacks' if _is_full(r) else 'copies'} {counted(r.lacking, 'body', 'bodies')}"
        for r in answered
        if r.lacking and knows_its_objects(r)
    ]
    waiting = [f"{reply.node_id}: {reply.waits_for}" for reply in answered if reply.waits_for]
    witnesses = [reply.node_id for reply in answered if reply.witness]
    if len(witnesses) > 1:
        return (
            "weak",
            f"correct `witness`, the same in all three sitestore.toml: {', '.join(witnesses)} say that they are it",
        )
    if len({reply.cluster_id for reply in answered}) > 1:
        whose = ", ".join(f"{reply.node_id} is of {reply.cluster_id}" for reply in answered)
        return "weak", f"the stores are not of one cluster and generation: {whose}; {_for_strangers(answered)}"
    twice = [at for at, reply in found.items() if reply and sum(r.node_id == reply.node_id for r in answered) > 1]
    if twice:
        return "weak", f"no other site may be lost now: one store answers at {' and '.join(twice)}: correct the address"
    named = {reply.node_id: reply.witness_id or "none" for reply in answered if reply.HasField("witness_id")}
    if len(set(named.values())) > 1:
        whose = ", ".join(f"{name} has {witness}" for name, witness in named.items())
        return "weak", f"correct `witness`, the same in all three sitestore.toml: {'; '.join([whose, *away])}"
    pair = bool(witnesses)
    both = "both sites that are not the witness" if pair else "all three"
    full = [f"{reply.node_id} has no room for new objects" for reply in answered if _is_full(reply)]
    unheard = _unheard(answered)
    reasons = [*away, *unheard, *full, *waiting, *copying]
    why = "; ".join([*reasons, *_lost(answered)])
    if len(away) > 1:
        return "down", f"{STOPPED} until two sites answer: {why}{_for_the_last(answered)}"
    if set_back := [reply.waits_for for reply in answered if reply.waits_for.startswith(SET_BACK)]:
        return "down", f"{STOPPED}, since {set_back[0]}"
    if answered and all(reply.waits_for and not reply.leader_id for reply in answered):
        return "down", f"{STOPPED} until the stores have a leader: {why}{KEEP_DISK if away else '' if full else EMPTY}"
    if full and len(away) + sum(_is_full(reply) or bool(reply.waits_for) for reply in answered) > 1:
        return "down", f"{REFUSED} until two sites have room: {why}"
    # A file gets its name when two sites have it. That holds for as long as no store has lost anything.
    is_routine = all(reply.lacks_only_new for reply in answered if reply.lacking)
    # While one of a pair copies, what the witness has given up is in one site.
    if away or unheard or full or waiting or (not is_routine and len(copying) > (0 if pair else 1)):
        why = "; ".join([*reasons, *(_only_away(answered) if away else ()), *_one_copy(answered), *_lost(answered)])
        return "weak", f"no other site may be lost now: {why}"
    if unready := _unready(cluster or StatusReply()):
        return "weak", f"no other site may be lost now: {'; '.join(filter(None, (*unready, why)))}"
    if len(found) < STORES:
        few = f"`object_store.sites` of metasrv names only {len(found)} of the three stores"
        return "weak", f"whether a site may be lost is not known: {'; '.join(filter(None, (few, why)))}"
    return "well", f"{ANY_ONE}{f'; {why}' if why else f': every object is in {both}'}"


def _for_the_last(answered: Sequence[pb.StatusReply]) -> str:
    """What to do where one store answers at most. It hears a leader for a second or two after the others are gone."""
    if not answered:
        return "; if they run, check the network to them, and under TLS the certificate of whoever asks them"
    if not any(reply.leader_id for reply in answered):
        return ONLY_WITNESS if answered[0].witness else FOR_GOOD
    return (
        f"; but {answered[0].node_id} still hears a leader. If that lasts, the stores work, and two are only not "
        "reached from here: look at their addresses and at the network"
    )


def _for_strangers(answered: Sequence[pb.StatusReply]) -> str:
    """Two that work together may have the newer rows, also where they are of the earlier generation."""
    led = [reply for reply in answered if reply.leader_id]
    if len(led) > 1 and len({reply.cluster_id for reply in led}) == 1:
        return (
            f"{' and '.join(reply.node_id for reply in led)} work together. If they have the newest rows, give the "
            "third their cluster_id and generation, move its data_dir aside, and start it with an empty one. If they "
            "came back with older disks, or a later generation has taken rows or has used Kafka, stop them"
        )
    return "correct the stranger's sitestore.toml, delete no folder, and do what its log says then"


def at_risk(found: Found) -> Risk | None:
    """As told(), where another loss would cost something; what is lost; whose disk is nearly full, or fails."""
    if not found:
        return None
    how, said = _judged(found)
    lost = _lost([reply for reply in found.values() if reply is not None])
    what = "; ".join([*(lost if how == "well" else [said]), *_full(found), *_failing(found)])
    return Risk(what, how == "down", how == "well") if what else None


def summary(found: Found, cluster: StatusReply | None = None) -> str:
    """As told(), and whose disk is nearly full, or fails."""
    return "; ".join([told(found, cluster), *_full(found), *_failing(found)])


def hindrance(found: Found) -> str:
    """What fails for the stores' sake although every region has an owner, in a sentence; "" where nothing is known."""
    answered = [reply for reply in found.values() if reply is not None]
    if not answered:  # only who asks may be cut off
        return ""
    how, said = _judged(found)
    if how == "down":
        return f"Of the stores, {said}."
    if len(answered) < len(found) and (only_away := _only_away(answered)):
        return f"Some reads may fail, although their regions serve: {'; '.join([*_away(found, answered), *only_away])}."
    return ""


def explained(name: str, found: Found, cluster: StatusReply | None = None) -> list[str]:
    """How the store of that name is, in sentences; none where no store has it."""
    answered = [reply for reply in found.values() if reply is not None]
    for reply in answered:
        if reply.node_id == name:
            return [*_present(reply), f"Of all stores: {summary(found, cluster)}."]
    silent = {site.node_id: site for site in _silent(answered)}
    if name not in silent:
        return []
    by = " and ".join(sorted(r.node_id for r in answered if any(site.node_id == name for site in r.away)))
    return [
        f"{name} ({silent[name].address}) has not answered {by} for {lasting(silent[name].ms)}.",
        "It gets by itself what it missed, once it is back: look at its host, its disk and its network.",
        f"Of all stores: {summary(found, cluster)}.",
    ]


def knows_its_objects(reply: pb.StatusReply) -> bool:
    """Without a leader it may not have applied its log yet. Nobody must take the last copy for an empty one."""
    return bool(reply.leader_id or not reply.waits_for)


def _present(reply: pb.StatusReply) -> list[str]:
    leads = "leads the stores" if reply.leader_id == reply.node_id else f"follows {reply.leader_id or 'nobody'}"
    has = f"It knows {counted(reply.objects, 'object')} ({_size(reply.bytes)})"
    said = [f"{reply.node_id} {leads}. {has if knows_its_objects(reply) else 'What its disk has is not known yet'}."]
    if reply.witness:
        said.append("It is the witness: it keeps objects only while one of the two other sites lacks them.")
    if reply.waits_for:
        said.append(f"It is not ready: {reply.waits_for}.")
    if reply.lacking and knows_its_objects(reply):
        lacking = f"{reply.lacking:,} of them ({_size(reply.lacking_bytes)})"
        when = ", the large ones when it has room again" if _is_full(reply) else ""
        said.append(f"It lacks {lacking}, and copies them from the other sites{when}.")
    return said


def lasting(ms: float) -> str:
    """For how long something has been so."""
    for unit, size in (("days", 86_400_000), ("h", 3_600_000), ("min", 60_000)):
        if ms >= 2 * size:
            return f"{ms / size:,.0f} {unit}"
    seconds = round(ms / 1000)
    return f"{seconds:,} s" if seconds else "less than a second"


def _size(count: int) -> str:
    return f"{count / 2**20:,.1f} MiB"


def _objects(count: int, size: int) -> str:
    return f"{counted(count, 'object')} ({_size(size)})"


def _silent(answered: Sequence[pb.StatusReply]) -> list[pb.Away]:
    """The longest silence last: a store that has just started knows only of the end of it."""
    return sorted((site for reply in answered for site in reply.away), key=lambda site: site.ms)


def _away(found: Found, answered: Sequence[pb.StatusReply]) -> list[str]:
    """Whoever does not answer here; for how long, as those know who do."""
    silent = {site.address: site for site in _silent(answered)}
    said = []
    for address in (address for address, reply in found.items() if reply is None):
        site = silent.get(address)
        lately = f"{address} does not answer"
        said.append(lately if site is None else f"{site.node_id} ({address}) has been away for {lasting(site.ms)}")
    return said


def _unready(cluster: StatusReply) -> list[str]:
    """The replicas of metasrv that would be no part of a majority now, and the datanodes that are missing."""
    said = []
    for replica in cluster.replicas:
        if other := cut_from(replica):
            said.append(f"{other} does not reach {replica.node_id}")
        elif not replica.reachable:
            said.append(f"{replica.node_id} does not answer")
        elif replica.waits_for:
            said.append(f"{replica.node_id}: {replica.waits_for}")
    if cluster.nodes and not takers(cluster):
        said.append("no datanode can have regions")
    return [*said, *(f"{what} ({cure})" for what, cure in without_heirs(cluster))]


def _unheard(answered: Sequence[pb.StatusReply]) -> list[str]:
    """Stores that answer here, and not each other: without the third they would be no majority."""
    names = {reply.node_id for reply in answered}
    missed = [site.node_id for reply in answered for site in reply.away]
    return [
        f"{reply.node_id} has not reached {site.node_id} for {lasting(site.ms)}"
        if site.node_id in names
        else f"{reply.node_id} expects {site.node_id} at {site.address}: give the store there that `node_id`"
        if missed.count(site.node_id) > 1  # both others agree
        else f"{reply.node_id} names {site.node_id} in `peers`, and no store has that name: correct it there"
        for reply in answered
        for site in reply.away
        if (site.node_id in names or len(names) == STORES) and site.ms >= UNHEARD_MS
    ]


def _only_away(answered: Sequence[pb.StatusReply]) -> list[str]:
    """What all stores with data that answer may lack. Whoever replaced the disk of the third one would lose it."""
    lacking = [(0, 0) if r.lacks_only_new else (r.lacking, r.lacking_bytes) for r in answered if not r.witness]
    count, size = min(lacking, default=(0, 0))
    if not count:
        return []
    many = _objects(count, size)
    return [f"keep the disk of the store that is away: up to {many} may be only there, and reads of those fail"]


def _one_copy(answered: Sequence[pb.StatusReply]) -> list[str]:
    """What one site alone has: the least that any of them knows of, since one that is cut off knows little.

    One that is new and cut off knows of no objects at all, and has no say.
    """
    knowing = [reply for reply in answered if reply.objects]
    least = min(knowing, key=lambda reply: (reply.one_copy, reply.one_copy_ms), default=None)
    if least is None or not least.one_copy:
        return []
    having = [reply.node_id for reply in knowing if not reply.lacking and not reply.witness]
    where = f"in {having[0]}" if len(having) == 1 else "in one site"
    many = _objects(least.one_copy, least.one_copy_bytes)
    return [
        f"up to {many} {'has' if least.one_copy == 1 else 'have'} been {where} only for {lasting(least.one_copy_ms)}"
    ]


def _lost(answered: Sequence[pb.StatusReply]) -> list[str]:
    """What no site has any more."""
    most = max(answered, key=lambda reply: reply.lost, default=None)
    if most is None or not most.lost:
        return []
    return [f"lost for good, since no site has them: {_objects(most.lost, most.lost_bytes)}"]


def _is_full(reply: pb.StatusReply) -> bool:
    return reply.free_bytes < reply.reserve_bytes


def _full(found: Found) -> list[str]:
    """The stores that will soon be full. told() names those that are full already."""
    return [
        f"{r.node_id} has room for {r.free_bytes / 2**20:,.0f} MiB"
        for r in found.values()
        if r is not None and not r.witness and r.reserve_bytes <= r.free_bytes < ROOM_BYTES_MIN
    ]


def _failing(found: Found) -> list[str]:
    """A store copies anew what its disk has damaged, so nothing else shows that disk."""
    return [
        f"{r.node_id} has found {counted(r.damaged, 'object')} damaged or gone on its disk, the last one"
        f" {lasting(r.damaged_ms)} ago: check that disk"
        for r in found.values()
        if r is not None and r.damaged and r.damaged_ms < DAMAGE_MS
    ]
