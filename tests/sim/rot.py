"""One copy of a body rots or vanishes on the disk of a store, while another site has a good one. Nobody is told.

It has a stream of chance of its own, so a history is the same as without it up to the first damage.
"""

import asyncio
import random
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from sitestore.core.body import PIECE_BYTES, SEGMENT_BYTES, Body
from tests.sim.processes import SimProcess

if TYPE_CHECKING:
    from tests.sim.stores import StoreHost
    from tests.sim.world import World

OF_FILES, OF_SMALL_ONES = ("file_rots", "file_is_cut", "file_vanishes"), ("small_body_rots",)
VERIFY_S = 3.0  # a store with damage begins to read all that it has within so long, and not within an hour


class Damage(NamedTuple):
    """`revision` is a place in the log at which the body had that name."""

    store: "StoreHost"
    key: str
    body: Body
    revision: int


class Rot:
    """Makes damage, and knows which of it is left."""

    def __init__(self, world: "World") -> None:
        self._world, self._chance = world, random.Random(f"{world.seed}/rot")
        self._rate = self._chance.choice((0.0, 0.3, 1.0))
        self._left: list[Damage] = []
        self._spoiled: set[str] = set()  # the stores that ever had damage
        self._rounds: dict[SimProcess, asyncio.Task[None]] = {}

    def start(self) -> None:
        """Make damage now and then, until the nemesis rests."""
        if self._rate and self._world.stores:
            self._world.nemesis.later(self._chance.expovariate(self._rate), self._act)

    def _act(self) -> None:
        self.damage(self._chance.choice(OF_FILES + OF_SMALL_ONES))
        self.start()

    def damage(self, kind: str) -> Damage | None:
        """Damage a body that two sites have whole and count as theirs, if there is one. A witness does not count."""
        store, other = self._chance.sample(self._keepers(), 2)
        theirs, damaged = _counted_by(other), {damage.body for damage in self.left()}
        both = sorted((key, body) for key, body in _counted_by(store).items() if theirs.get(key) == body)
        self._chance.shuffle(both)
        for key, body in both:
            fits = bool(body.file) == (kind in OF_FILES) and body not in damaged
            if fits and is_whole(store, body) and is_whole(other, body):
                self._world.trace.fault(kind, store.name, key=key)  # not by the nemesis: it excuses no outage
                _spoil(kind, *_place(store, body), self._chance.randrange(body.size))
                damage = Damage(store, key, body, store.service._machine.names.revision)
                self._left.append(damage)
                self._spoiled.add(store.name)
                self._verify_soon(damage)
                return damage
        return None

    def _keepers(self) -> "list[StoreHost]":
        return self._world.stores[: 2 if self._world.layout == "pair" else 3]

    def _verify_soon(self, damage: Damage) -> None:
        self._world.later(self._chance.uniform(0.5, VERIFY_S), self._verify, damage)

    def _verify(self, damage: Damage) -> None:
        store, process = damage.store, damage.store.process
        if not self._world.trace.open or damage not in self.left():
            return
        if store.status() is not None and (process not in self._rounds or self._rounds[process].done()):
            self._rounds[process] = process.spawn(self._round(store), "verify")
        self._verify_soon(damage)

    async def _round(self, store: "StoreHost") -> None:
        """It must meet all older damage. The check at the end is not enough: most bodies are deleted by then."""
        machine, before = store.service._machine, self._unmet(store)
        names = machine.names
        await store.service._verifier.verify_once()
        for damage in self._unmet(store):
            # A snapshot from the leader has it look for all bodies anew, and a round passes those over.
            if machine.names is names and any(damage is older for older in before):
                self._world.fail(f"P1: {store.name} has read all that it has, and counts the damaged {damage.key}")

    def _unmet(self, store: "StoreHost") -> list[Damage]:
        counted = _counted_by(store)
        return [damage for damage in self.left() if damage.store is store and counted.get(damage.key) == damage.body]

    def burns(self, store: "StoreHost") -> None:
        """Its damage goes with its disk, which is no healing."""
        self._left = [damage for damage in self.left() if damage.store is not store]

    def left(self) -> list[Damage]:
        """What is neither whole again, nor deleted."""
        for damage in list(self._left):
            store, key, body, revision = damage
            names = None if store.service is None else store.service._machine.names
            if is_whole(store, body):
                self._world.trace.marks["body_healed"] += 1
                self._left.remove(damage)
            elif names is not None and names.revision >= revision and names.find(key) != body:
                self._left.remove(damage)
        return self._left

    def false_alarms(self) -> list[str]:
        """No other fault may make a store tell its operator that a sound disk fails."""
        told = [store.status() for store in self._world.stores if store.name not in self._spoiled]
        return [f"{status.node_id} blames its disk, which is sound" for status in told if status and status.damaged]

    def hides_a_last_copy(self) -> bool:
        """Whether a body is whole in one site only, by damage that its store has not met. All stores must be up."""
        return any(
            key in _counted_by(store) and sum(is_whole(keeper, body) for keeper in self._keepers()) < 2
            for store, key, body, _ in self.left()
        )


def _counted_by(store: "StoreHost") -> dict[str, Body]:
    """The bodies that it believes to be on its disk; none where it does not answer."""
    if store.status() is None:
        return {}
    machine = store.service._machine
    return {key: body for key, body in machine.names.bodies() if not body.is_inline and key not in machine.unseen}


def _place(store: "StoreHost", body: Body) -> tuple[Path, int]:
    if body.file:
        return store.bodies / "large" / body.file, 0
    return store.bodies / f"{body.at // SEGMENT_BYTES:08x}", body.at % SEGMENT_BYTES


def _spoil(kind: str, path: Path, start: int, at: int) -> None:
    if kind == "file_vanishes":
        path.unlink()
        return
    with path.open("r+b") as file:
        if kind == "file_is_cut":
            file.truncate(at)
        else:
            file.seek(start + at)
            [byte] = file.read(1)
            file.seek(start + at)
            file.write(bytes([byte ^ 1]))


def is_whole(store: "StoreHost", body: Body) -> bool:
    """Whether its disk has the body. The store is not asked: it may be down, or wrong."""
    path, start = _place(store, body)
    if not path.exists():
        return False
    with path.open("rb") as file:
        file.seek(start)
        sizes = (min(PIECE_BYTES, body.size - at) for at in range(0, body.size, PIECE_BYTES))
        return all(body.piece_is_whole(number, file.read(size)) for number, size in enumerate(sizes))
