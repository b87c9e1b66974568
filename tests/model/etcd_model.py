"""An etcd that is restored from backups, replicas that come and go, and `begin-again` (metasrv/in_etcd.py).

Each generation has its own state in etcd. Each change gives a table id from the block that its state has. Replicas and
the command may have any generation in their settings, and may crash between any two steps. Nobody stops the replicas.

Taken for granted: a restore ends all sessions and leases, one command runs at a time, and a list finds the last note.
A change that had no note when etcd was restored may be made again in its generation, as docs/etcd.md says.
"""

from collections.abc import Iterator
from typing import NamedTuple, TypeVar

from tests.model.search import Broken, Step

T = TypeVar("T")


class EtcdRules(NamedTuple):
    """Each can be left out, to see what it is for."""

    refuses_less: bool = True  # a replica does not go on with less than the note says
    note_first: bool = True  # it reads the note before it reads etcd
    refuses_over: bool = True  # it does not go on where a later generation has its marker
    lease_first: bool = True  # it has its lease before it asks the object store
    every_session: bool = True  # it asks each time that it comes back to etcd
    new_leader_notes: bool = True  # a new leader notes what it finds
    first_note: bool = True  # a later generation has a note before anybody leads it
    begins_once: bool = True  # the command refuses a generation that has a note, while it keeps leaders out
    stopped_after_marker: bool = True  # it looks for leases once it has written the marker
    block_for_missed: bool = True  # it leaves out a block of ids for each generation since the backup
    block_for_skipped: bool = True  # and for each whose number it skips


class Kept(NamedTuple):
    """The state of one generation; none at revision 0. It is `ahead` with tokens of the next one, from a restore."""

    revision: int = 0
    block: int = 0
    ahead: bool = False


class Replica(NamedTuple):
    """It has a lease from the stage `leased` on: off, away, early, leased, asked, read, follows, leads."""

    stage: str = "off"
    generation: int = 0
    reached: int = 0  # the note that it has read
    revision: int = 0  # what it has read in etcd
    due: bool = False  # it is going to write a note


class Command(NamedTuple):
    """Stages: none, asks, holds (the key `leader`), checked, marked, alone."""

    stage: str = "none"
    generation: int = 0
    found: int = 0
    state: Kept = Kept()


class World(NamedTuple):
    """`etcd`, `notes` and `promised` go by generation. The last are the notes at the time of the last restore."""

    etcd: tuple[Kept, ...]
    notes: tuple[int, ...]
    promised: tuple[int, ...]
    replicas: tuple[Replica, ...]  # sorted: which is which makes no difference
    restores_left: int
    changes_left: int = 2
    marker: int = 1
    command: Command = Command()
    backups: frozenset[tuple[Kept, ...]] = frozenset()
    blocks: frozenset[tuple[int, int]] = frozenset({(1, 0)})  # generations, each with a block that it ever had
    ran: frozenset[int] = frozenset()  # generations that have given an id


def world_of(replicas: int, generations: int, restores: int, ahead: bool = False) -> World:
    """The first generation has begun."""
    etcd, none = (Kept(), Kept(1, 0, ahead), *(Kept(),) * (generations - 1)), (0,) * (generations + 1)
    return World(etcd, _put(none, 1, 1), none, (Replica(),) * replicas, restores)


class EtcdModel:
    """What may happen next."""

    def __init__(self, rules: EtcdRules) -> None:
        self._rules = rules

    def steps(self, w: World) -> Iterator[Step[World]]:
        """Every next event."""
        for replica in sorted(set(w.replicas)):
            for label, following in (*self._joins(w, replica), *self._runs(w, replica)):
                yield f"replica ({replica.stage}, generation {replica.generation}) {label}", following
        for label, following in self._reads(w) if w.command.stage == "none" else self._begins(w, w.command):
            yield f"begin-again {label}", following
        if len(w.backups) < w.restores_left:
            yield "a backup of etcd is taken", w._replace(backups=w.backups | {w.etcd})
        for backup in sorted(w.backups):  # to use one twice, it is taken once more after its restore
            yield f"etcd is restored to {[kept.revision for kept in backup[1:]]}", w._replace(
                etcd=backup, promised=w.notes, backups=w.backups - {backup}, restores_left=w.restores_left - 1,
                replicas=tuple(sorted(map(self._cut_off, w.replicas))),
                command=w.command if w.command.stage == "asks" else Command(),
            )  # fmt: skip

    def _cut_off(self, r: Replica) -> Replica:
        """One that asks in every session can do no more than one that starts."""
        if r.stage in ("follows", "leads") and not self._rules.every_session:
            return r._replace(stage="away", due=False)
        return Replica() if _has_lease(r) else r

    def _joins(self, w: World, r: Replica) -> Iterator[Step[World]]:
        rules, revision, note = self._rules, w.etcd[r.generation].revision, w.notes[r.generation]
        if r.stage == "off":
            for generation in range(1, w.marker + 1):
                if rules.lease_first:
                    yield f"takes a lease in {generation}", _become(w, r, Replica("leased", generation))
                elif generation == w.marker:
                    yield "asks the store", _become(w, r, Replica("early", generation, w.notes[generation]))
        elif r.stage == "early":
            yield "takes a lease", _become(w, r, r._replace(stage="asked"))
        elif r.stage == "away" and revision >= r.revision:
            yield "comes back", _become(w, r, r._replace(stage="follows", revision=revision))
        elif r.stage == "leased" and (r.generation == w.marker or not rules.refuses_over):
            yield "asks the store", _become(w, r, r._replace(stage="asked", reached=note))
        elif r.stage == "asked" and revision:
            yield "reads etcd", _become(w, r, r._replace(stage="read", revision=revision))
        elif r.stage == "read":
            if r.revision >= (r.reached if rules.note_first else note) or not rules.refuses_less:
                noted = _note(w, r) if rules.first_note and r.generation > 1 and not r.reached else w
                yield "joins", _become(noted, r, r._replace(stage="follows", reached=0))
            elif not any(w.promised):
                yield "refuses", Broken("REFUSED: etcd was never restored")

    def _runs(self, w: World, r: Replica) -> Iterator[Step[World]]:
        kept = w.etcd[r.generation]
        yield "ends", _become(w, r, Replica())
        yield "loses its session", _become(w, r, self._cut_off(r))
        if r.stage == "follows" and not _is_led(w, r.generation):
            leader = r._replace(stage="leads", revision=kept.revision, due=self._rules.new_leader_notes)
            forgotten = not leader.due and w.notes[r.generation] < kept.revision
            yield "leads", Broken("UNNOTED: nobody is going to note a change") if forgotten else _become(w, r, leader)
        if r.due:
            yield f"notes {r.revision}", _become(_note(w, r), r, r._replace(due=False))
        if r.stage == "leads" and w.changes_left:
            yield f"gives an id of block {kept.block}", _change(w, r, kept)

    def _reads(self, w: World) -> Iterator[Step[World]]:
        rules = self._rules
        for told in range(1, w.marker + 1):
            found = max(generation for generation in range(told + 1) if w.etcd[generation].revision)
            kept = w.etcd[found]
            new = max(told, found + kept.ahead) + 1
            if new < len(w.etcd) and not w.notes[new] and _are_stopped(w, range(found, told + 1)):
                blocks = 1 + (told - found) * rules.block_for_missed + (new - told - 1) * rules.block_for_skipped
                command = Command("asks", new, found, Kept(kept.revision + blocks, kept.block + blocks))
                yield f"reads generation {found} for {new}, and asks", w._replace(command=command)

    def _begins(self, w: World, c: Command) -> Iterator[Step[World]]:
        rules, new = self._rules, c.generation
        yield "ends", w._replace(command=Command())
        if c.stage == "asks" and not w.etcd[new].revision:
            yield "keeps leaders out", w._replace(command=c._replace(stage="holds"))
        elif c.stage == "holds" and not (w.notes[new] and rules.begins_once):
            yield "goes on", w._replace(command=c._replace(stage="checked"))
        elif c.stage == "checked" and w.marker <= new:
            marker = min(w.marker + 1, new)
            following = c._replace(stage="marked") if marker == new else c
            yield f"has marker {marker}", w._replace(marker=marker, command=following)
        elif c.stage == "marked" and (_are_stopped(w, range(c.found, new)) or not rules.stopped_after_marker):
            yield "goes on", w._replace(command=c._replace(stage="alone"))
        elif c.stage == "alone":
            yield "writes the state", _begin(w, new, c.state)


def _begin(w: World, new: int, state: Kept) -> World | Broken:
    if new in w.ran:
        return Broken("TWICE: a generation begins that has given ids and tokens")
    if any(block == state.block and generation != new for generation, block in w.blocks):
        return Broken("SHARED: two generations have the same ids to give")
    return w._replace(etcd=_put(w.etcd, new, state), blocks=w.blocks | {(new, state.block)}, command=Command())


def _change(w: World, r: Replica, kept: Kept) -> World | Broken:
    if kept.revision < w.promised[r.generation]:
        return Broken("AGAIN: the id of a change that was noted is given again")
    if any(generation > r.generation for generation, _ in w.blocks):
        return Broken("OVER: a generation decides after a later one has begun")
    return _become(w, r, r._replace(revision=kept.revision + 1, due=True))._replace(
        etcd=_put(w.etcd, r.generation, kept._replace(revision=kept.revision + 1)),
        ran=w.ran | {r.generation},
        changes_left=w.changes_left - 1,
    )


def _has_lease(r: Replica) -> bool:
    return r.stage not in ("off", "away", "early")


def _are_stopped(w: World, generations: range) -> bool:
    return not any(_has_lease(r) and r.generation in generations for r in w.replicas)


def _is_led(w: World, generation: int) -> bool:
    return any(r.stage == "leads" and r.generation == generation for r in w.replicas)


def _note(w: World, r: Replica) -> World:
    return w._replace(notes=_put(w.notes, r.generation, max(w.notes[r.generation], r.revision)))


def _become(w: World, before: Replica, after: Replica) -> World:
    return w._replace(replicas=tuple(sorted(_put(w.replicas, w.replicas.index(before), after))))


def _put(items: tuple[T, ...], at: int, value: T) -> tuple[T, ...]:
    return (*items[:at], value, *items[at + 1 :])
