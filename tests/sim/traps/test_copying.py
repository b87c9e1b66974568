"""Faults that come while a store copies the files that it lost, and a store that goes back to an old copy."""

import shutil
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import product
from typing import TypeVar

import pytest

from groundwork.objects.sites import SitesStore
from tests.disasters import play
from tests.integration.sites.stage import FILES, Writer, body_of
from tests.sim.history import STORES_S
from tests.sim.stores import StoreHost, nearest
from tests.sim.traps.stage import Stage
from tests.sim.traps.test_disasters import Simulated
from tests.sim.traps.told import add_long_test

pytestmark = pytest.mark.timeout(600)
T = TypeVar("T")
OLD = FILES[:2]
COPIED_BYTES_A_SECOND = 2 << 20  # so they take eight seconds
FAULTS_S = 12.0
SEEDS = (1, 2, 3)
# These come only while any one site may be lost. That is never so while one of a pair copies.
BURNING = ("burns", "burn_in_turn", "site_burns")
OTHERS = ("all_lose_power", "full", "hangs", "fails", "unlinked", "cut_off", "killed", "stopped", "slow")
OF_THE_LINK = {
    "is cut": "cut 1-2, writes, mend",
    "is cut from 1 to 2": "cut 1>2, writes, mend",
    "is cut from 2 to 1": "cut 2>1, writes, mend",
    "comes and goes": "flap 1-2",
}


async def _in_site(stage: Stage, site: int, work: Callable[[Writer], Awaitable[T]]) -> T:
    """Somebody in that site uses the stores."""
    frontend = stage.frontends[site - 1]
    writer = Writer(site, SitesStore(nearest(frontend), None), [])
    found = await frontend.ask(lambda: work(writer))
    await frontend.ask(writer.store.close)
    return found


async def _files_exist(stage: Stage) -> None:
    for key in OLD:
        await _in_site(stage, 1, partial(Writer.keep, key=key))
    await _in_place(stage)


async def _in_place(stage: Stage) -> None:
    """Until each site has the files on its disk, and a witness has given them up."""
    due = [len(OLD), len(OLD), 0 if stage.layout == "pair" else len(OLD)]
    await stage.until(lambda: [_files_on(s) for s in stage.stores] == due, 60.0, "each site has its files")


def _files_on(store: StoreHost) -> int:
    """How many of them are on its disk, by name."""
    if store.service is None:
        return 0
    bodies = (store.service._machine.names.find(key) for key in OLD)
    return sum(body is not None and (store.bodies / "large" / body.file).exists() for body in bodies)


def _copies(store: StoreHost) -> bool:
    """It takes part, and its disk has the beginning of a file that takes seconds."""
    status = store.status()
    if status is None or status.waits_for or _files_on(store) == len(OLD):
        return False
    return any(path.stat().st_size >= 1 << 20 for path in store.bodies.glob("large/*.part"))


async def _is_refilled(stage: Stage, store: StoreHost) -> None:
    """It loses its disk, and has begun to copy the files."""
    stage.sizes.copied_bytes_a_second = COPIED_BYTES_A_SECOND
    stage.power_off(store)
    stage.stored.loses_its_disk(store)
    store.start()
    await stage.until(lambda: _copies(store), 2 * STORES_S, f"{store.name} copies files")


async def _all_is_there(stage: Stage) -> None:
    """The end of each story looks at the rows, and at the disk of each store."""

    async def reads(writer: Writer) -> None:
        assert await writer.store.get_many(OLD) == [body_of(key) for key in OLD]

    steps = Simulated(stage)
    await steps.writes()
    await _in_place(stage)  # before they are read: a reader makes a store notice what it lacks
    await steps.well()
    for site in (1, 2):
        await _in_site(stage, site, lambda writer: writer.insist(partial(reads, writer)))


async def _a_fault_comes(stage: Stage, kind: str) -> None:
    """P1: each fault of a store, at once and then every second or so, for as long as a store copies files."""
    nemesis, store = stage.nemesis, stage.stores[stage.seed % (2 if stage.layout == "pair" else 3)]
    kinds = {fault.__name__: fault for fault in nemesis.sites.kinds}
    kinds["killed"] = lambda: nemesis.kill(nemesis.chance.choice(stage.stores))
    kinds["stopped"] = lambda: nemesis.pause(nemesis.chance.choice(stage.stores))
    kinds["slow"] = lambda: nemesis.slow_links(nemesis.chance.choice(stage.stores))
    assert kinds.keys() == {*BURNING, *OTHERS}, "each kind needs its story"
    await _files_exist(stage)
    await _is_refilled(stage, store)
    await stage.until(lambda: kind in OTHERS or stage.stored.bear_a_loss(), 3.0, "any one site may be lost")
    nemesis.only([lambda: kinds[kind]() if _copies(store) else None], 1.0)
    nemesis.start(FAULTS_S)
    faults = stage.trace.faults.total()
    assert _copies(store)
    kinds[kind]()
    while stage.trace.faults.total() == faults:  # a link may be cut some seconds later
        await stage.passes(0.01)
        assert _copies(store), "no fault has come while it copied"
    await stage.passes(FAULTS_S)
    nemesis.rest()
    await _all_is_there(stage)


async def _the_other_site_goes(stage: Stage, goes: int, copying: int) -> None:
    """The order that a pair does not bear: old files are refused in words, and are there when that site is back."""
    steps = Simulated(stage)
    await _files_exist(stage)
    await _is_refilled(stage, stage.stores[copying - 1])
    await steps.kill(str(goes))
    stage.befalls("away", *stage.datanodes, silent_s=60.0)
    for _ in range(3):  # it stays so: nobody takes them for lost
        await stage.passes(STORES_S)
        for key in OLD:
            assert await _in_site(stage, copying, partial(Writer.is_refused, key=key))
    await steps.start(str(goes))
    await _all_is_there(stage)


async def _the_witness_burns(stage: Stage, copying: int) -> None:
    """P1: the witness loses its disk while one site of a pair copies files from the other."""
    store, witness = stage.stores[copying - 1], stage.stores[2]
    await _files_exist(stage)
    await _is_refilled(stage, store)
    stage.power_off(witness)
    stage.stored.loses_its_disk(witness)
    assert _copies(store)
    await Simulated(stage).writes()
    witness.start()
    await _all_is_there(stage)


async def _the_link_fails(stage: Stage, steps: str) -> None:
    """P1: the link between sites 1 and 2 fails in that way while store 2 copies files. Site 3 reaches both."""
    await _files_exist(stage)
    await _is_refilled(stage, stage.stores[1])
    await play(Simulated(stage), steps)
    await _all_is_there(stage)


async def _goes_back(stage: Stage, site: int, copying: int) -> None:
    """P1: an old copy of one disk loses nothing, if the two other stores stay up and have gone on without it."""
    steps, store, old = Simulated(stage), stage.stores[site - 1], stage.folder / "old"
    await steps.writes()
    stage.kill(store)
    shutil.copytree(stage.folder / store.name, old)
    store.start()
    await steps.well()
    await _files_exist(stage)
    behind = store.status().revision + 2 * stage.sizes.raft.journal_entries_max
    await stage.until(lambda: store.status().revision > behind, 10.0, "the copy is older than any log")
    if copying:
        await _is_refilled(stage, stage.stores[copying - 1])
    stage.kill(store)
    await steps.writes()
    stage.stored.loses_its_disk(store)
    old.rename(stage.folder / store.name)
    assert copying in (0, site) or _copies(stage.stores[copying - 1])
    store.start()
    await _all_is_there(stage)


_add = partial(add_long_test, datanodes=(1, 1, 2, 2))
for _layout, _kinds in {"sites": (*BURNING, *OTHERS), "pair": OTHERS}.items():
    for _kind, _seed in product(_kinds, SEEDS):
        _add(f"{_layout}: {_kind} {_seed}", partial(_a_fault_comes, kind=_kind), layout=_layout, seed=_seed)
for (_goes, _copying), _seed in product(((1, 2), (2, 1)), SEEDS):
    _story = partial(_the_other_site_goes, goes=_goes, copying=_copying)
    _add(f"pair: site {_goes} goes while site {_copying} copies {_seed}", _story, layout="pair", seed=_seed)
    _story = partial(_the_witness_burns, copying=_copying)
    _add(f"pair: the witness burns while site {_copying} copies {_seed}", _story, layout="pair", seed=_seed)
for _layout, (_name, _steps) in product(("sites", "pair"), OF_THE_LINK.items()):
    _add(f"{_layout}: the link {_name}", partial(_the_link_fails, steps=_steps), layout=_layout)
for _site in (1, 2, 3):
    for _layout in ("sites", "pair"):
        _add(f"{_layout}: store {_site} goes back", partial(_goes_back, site=_site, copying=0), layout=_layout)
    _add(f"store {_site} goes back while store 3 copies", partial(_goes_back, site=_site, copying=3), layout="sites")
