"""A witness has a whole file of two pieces, and wants to give it up (sitestore/witness.py).

Any pieces may have gone bad in the two other sites before, unnoticed. Each of them may lose its disk at any moment, the
second one when no site says that it lacks anything. The witness hears of that too late to make use of it.

The second model is of a small body, which a witness gives up by what the sites say of themselves (`both_have` in
sitestore/machine.py). It begins while the disk of the witness is not mounted, and that has the last copy.
"""

from collections.abc import Iterator
from itertools import product
from typing import NamedTuple

from tests.model.search import Broken, Step, put_at

PIECES = frozenset((0, 1))


class WitnessRules(NamedTuple):
    """Each can be left out, to see what it is for."""

    reads: bool = True  # a site answers by the checksum, and not by name and size
    both: bool = True  # both sites must have a piece
    every_piece: bool = True  # the witness asks about all pieces
    needs_answer: bool = True  # a site that does not answer counts as one that lacks it
    heals: bool = True  # a site that finds damage for the witness copies the file anew


class Site(NamedTuple):
    """A copy takes the place of its file when it has all pieces."""

    whole: frozenset[int] = PIECES
    lacks: bool = False  # as far as it knows
    copied: int = 0
    said: bool | None = None  # its answer about the piece that the witness has come to


class World(NamedTuple):
    """There are no sites until the first step has chosen the damage."""

    sites: tuple[Site, ...] = ()
    kept: bool = True  # by the witness
    piece: int = 0
    losses: int = 0


class WitnessModel:
    """What may happen next."""

    def __init__(self, rules: WitnessRules) -> None:
        self._rules = rules

    def steps(self, w: World) -> Iterator[Step[World]]:
        """Every next event."""
        if not w.sites:
            for whole in product(((), (0,), (1,), (0, 1)), repeat=2):
                yield f"the whole pieces are {whole}", World(tuple(Site(frozenset(pieces)) for pieces in whole))
            return
        for label, following in (*self._at_the_witness(w), *self._at_the_sites(w)):
            lost = not all(_is_somewhere(following, piece) for piece in PIECES)
            yield label, Broken("LOST: a piece is whole in no site") if lost else following

    @staticmethod
    def good(w: World) -> bool:
        """Whether both sites have the file, and the witness has its room."""
        return not w.kept and all(site.whole == PIECES for site in w.sites)

    def _at_the_witness(self, w: World) -> Iterator[tuple[str, World]]:
        said = [site.said for site in w.sites]
        anew = w._replace(sites=tuple(site._replace(said=None) for site in w.sites), piece=0)
        yield "the witness begins anew", anew
        if None not in said and (all if self._rules.both else any)(said):
            if w.piece + 1 in PIECES and self._rules.every_piece:
                yield "the witness asks about the next piece", anew._replace(piece=w.piece + 1)
            else:
                yield "the witness gives up its file", anew._replace(kept=False)

    def _at_the_sites(self, w: World) -> Iterator[tuple[str, World]]:
        for number, site in enumerate(w.sites):
            for label, changed in self._at_site(w, site):
                sites = (*w.sites[:number], changed, *w.sites[number + 1 :])
                yield f"site {number} {label}", w._replace(sites=sites, losses=w.losses + (label == "loses its disk"))

    def _at_site(self, w: World, site: Site) -> Iterator[tuple[str, Site]]:
        rules = self._rules
        if w.kept and site.said is None:
            has = w.piece in site.whole if rules.reads else not site.lacks
            yield f"answers {has}", site._replace(said=has, lacks=site.lacks or (not has and rules.heals))
            yield "does not answer", site._replace(said=not rules.needs_answer)
        if site.lacks and site.copied == len(PIECES):
            yield "has its new file", Site(said=site.said)
        elif site.lacks and _is_somewhere(w, site.copied):
            yield f"copies piece {site.copied}", site._replace(copied=site.copied + 1)
        if w.losses == 0 or (w.losses == 1 and not any(other.lacks for other in w.sites)):
            yield "loses its disk", Site(frozenset(), lacks=True, said=site.said)


def _is_somewhere(w: World, piece: int) -> bool:
    return w.kept or any(piece in site.whole for site in w.sites)


HAS, LACKS, LOST = "has the body", "lacks the body", "counts the body as lost"


class SmallRules(NamedTuple):
    """Each can be left out, to see what it is for."""

    waits: bool = True  # the witness gives up nothing while a site says that it lacks anything
    asks_while_lost: bool = True  # while bodies count as lost, it asks about each one before it gives that up
    one_is_enough: bool = True  # it does so also where only one site counts any as lost
    both: bool = True  # both sites must answer that they have it
    looks_again: bool = True  # a site looks again for what it counts as lost


class SmallWorld(NamedTuple):
    """What the witness has `heard` of each site, and what each has `said` about the body, may be true no longer."""

    sites: tuple[str, ...] = (LACKS, LACKS)
    heard: tuple[str | None, ...] = (None, None)
    said: tuple[bool, ...] = (False, False)
    mounted: bool = False
    asks: bool = False
    kept: bool = True
    losses: int = 0


class SmallModel:
    """What may happen next to a small body."""

    def __init__(self, rules: SmallRules) -> None:
        self._rules = rules

    def steps(self, w: SmallWorld) -> Iterator[Step[SmallWorld]]:
        """Every next event."""
        for label, following in (*self._at_the_witness(w), *self._at_site(w, 0), *self._at_site(w, 1)):
            yield label, following if following.kept or HAS in following.sites else Broken("LOST: no site has the body")

    @staticmethod
    def good(w: SmallWorld) -> bool:
        """Whether both sites have the body, and the witness has its room."""
        return not w.kept and w.sites == (HAS, HAS)

    def _at_the_witness(self, w: SmallWorld) -> Iterator[tuple[str, SmallWorld]]:
        rules = self._rules
        yield "the witness starts with its disk", SmallWorld(w.sites, mounted=True, kept=w.kept, losses=w.losses)
        if None in w.heard or (rules.waits and LACKS in w.heard):
            return
        if w.asks:
            if (all if rules.both else any)(w.said):
                yield "the witness gives up the body by the answers", w._replace(kept=False)
        elif rules.asks_while_lost and w.heard.count(LOST) >= (1 if rules.one_is_enough else 2):
            yield "the witness begins to ask about the body", w._replace(asks=True)
        else:
            yield "the witness gives up the body without asking", w._replace(kept=False)

    def _at_site(self, w: SmallWorld, number: int) -> Iterator[tuple[str, SmallWorld]]:
        site, name = w.sites[number], f"site {number}"

        def now(state: str) -> SmallWorld:
            return w._replace(sites=put_at(w.sites, number, state))

        if w.mounted:
            yield f"the witness hears that {name} {site}", w._replace(heard=put_at(w.heard, number, site))
        if w.asks:
            yield f"{name} answers {site == HAS}", w._replace(said=put_at(w.said, number, site == HAS))
        if site == LACKS and (HAS in w.sites or (w.mounted and w.kept)):
            yield f"{name} copies the body", now(HAS)
        if site == LACKS:  # at any time: the answers that it goes by may be older than the return of the disk
            yield f"{name} {LOST}", now(LOST)
        if site == LOST and self._rules.looks_again:
            yield f"{name} looks for the body again", now(LACKS)
        if w.losses == 0 or (w.losses == 1 and w.sites == (HAS, HAS)):
            yield f"{name} loses its disk", now(LACKS)._replace(losses=w.losses + 1)
