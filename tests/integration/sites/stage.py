"""Where drills of the stores are played: three processes, their links, and a writer with a ledger in each site."""

import asyncio
import random
import resource
import shutil
import signal
import time
from collections.abc import Awaitable, Callable
from functools import partial

from groundwork.core.errors import AlreadyExists, StoreUnavailable
from groundwork.objects.sites import SitesStore
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout
from metactl.stores import lead, statuses
from metasrv.core.stores import told
from tests.chaos.run import defects
from tests.links import Links

SITES = (1, 2, 3)
DATANODE = 10  # so many more than its site is the place of a datanode: between it and its own site there is a link, too
SIZES = (0, 300, 300, 5_000, 5_000, 5_000, 200_000, 300_000)
FILES, FILE_BYTES = [f"files/{number}" for number in range(6)], 8 << 20  # a site copies them in one and a half seconds
KEPT = 20  # objects of one writer; it deletes the others
ACKS = 5
PATIENCE_S = 120.0
PACE_S = 0.05
FULL_BYTES = 1 << 10


def body_of(key: str) -> bytes:
    """Each object's body follows from its name, so the ledger needs only that."""
    chance = random.Random(key)
    if key in FILES:
        return (chance.randbytes((1 << 20) - 1) * 9)[:FILE_BYTES]  # each MiB of it is another one
    return chance.randbytes(chance.choice(SIZES))


class Writer:
    """Writes objects through the store of its site, one after the other, deletes old ones, and reads those of all.

    `there` is what it had acknowledged and did not ask to delete.
    """

    def __init__(self, site: int, store: SitesStore, all_there: "list[set[str]]", pace_s: float = PACE_S) -> None:
        self.there, self.acks, self.refusals, self.reason = set[str](), 0, 0, ""
        self.longest_s = 0.0
        self.store, self._site, self._all, self._pace_s = store, site, all_there, pace_s
        self._random = random.Random(site)
        self._ended = False
        all_there.append(self.there)

    def end(self) -> None:
        """After what is under way."""
        self._ended = True

    async def run(self) -> None:
        """Until it is told to end. Fails where an object is missing that was acknowledged, to anybody."""
        self._ended, number = False, self.acks
        while not self._ended:
            number += 1
            key, began_s = f"site-{self._site}/{number:06d}", time.monotonic()
            await self.keep(key)
            self.there.add(key)
            self.acks += 1
            if len(self.there) > KEPT:
                old = min(self.there)
                self.there.discard(old)
                await self.insist(lambda: self.store.delete([old]))  # noqa: B023  # awaited here
            await self.insist(self._read_one)
            self.longest_s = max(self.longest_s, time.monotonic() - began_s)
            await asyncio.sleep(self._pace_s)

    async def keep(self, key: str) -> None:
        """Have it acknowledged, however long that takes."""
        await self.insist(lambda: self._create(key))

    async def insist(self, work: Callable[[], Awaitable[None]]) -> None:
        """Until it is done: a store may be away, or too busy to answer."""
        while True:
            try:
                await work()
            except StoreUnavailable as error:
                self.refusals, self.reason = self.refusals + 1, str(error)
                await asyncio.sleep(self._pace_s)
            else:
                self.refusals = 0
                return

    async def is_refused(self, key: str) -> bool:
        """Whether each way of reading says that only a site that is away has it. Fails where one gives an answer."""
        store, said = self.store, []
        for read in (store.get, lambda key: store.get_many([key]), lambda key: store.get_part(key, 0, 1)):
            try:
                await read(key)
            except StoreUnavailable as error:
                said.append(str(error))
            else:
                raise AssertionError(f"a read of {key} is answered")
        return all(f"{key}: no site that answers has the body" in words for words in said)

    async def _create(self, key: str) -> None:
        try:
            await self.store.create(key, body_of(key))
        except AlreadyExists:  # an earlier attempt, whose outcome was not known
            assert await self.store.get(key) == body_of(key), key

    async def _read_one(self) -> None:
        there = self._random.choice(self._all)
        if there:
            key = self._random.choice(sorted(there))
            (body,) = await self.store.get_many([key])
            assert body == body_of(key) or key not in there, f"{key} was acknowledged, and is not there"


class Stage:
    """`play` does the steps of a line: what is before a blank is the name of a method, behind it are sites or ways."""

    def __init__(self, layout: Layout, links: Links, runner: asyncio.Runner) -> None:
        self.cluster = Cluster(links.between_sites(layout))
        self._layout, self._links, self._runner = layout, links, runner
        self._addresses = [member.listen for member in layout.members]
        self._writers: list[Writer] = []
        self._files = set[str]()
        self._slowing: asyncio.Task[None] | None = None
        self._failed = ""

    async def begin(self) -> None:
        """All stores are ready."""
        self.cluster.start()
        await asyncio.to_thread(self.cluster.wait_ready)
        there = [self._files]
        self._writers = [Writer(site, self._client(site), there) for site in SITES]

    def _client(self, site: int) -> SitesStore:
        """As a datanode in that site has it."""
        here = self._links.relay(DATANODE + site, site, self._addresses[site - 1])
        others = [self._links.relay(site, n, self._addresses[n - 1]) for n in SITES if n != site]
        return SitesStore([here, *others], None)

    async def end(self) -> None:
        """No process has ended by itself, or logged a defect."""
        for writer in self._writers:
            await writer.store.close()
        assert list(defects(self._layout)) == []

    def play(self, steps: str) -> None:
        """Do a drill, and see that all is well behind it."""
        assert not self._failed, f"the stores are as a drill left them that failed: {self._failed}"
        self._failed = steps
        self._runner.run(self._play(steps))
        self._failed = ""

    async def _play(self, steps: str) -> None:
        await self.well()
        await asyncio.to_thread(lead, self._addresses, None, "store-1")
        writing = [asyncio.create_task(writer.run()) for writer in self._writers]
        for writer in self._writers:
            writer.longest_s = 0.0
        try:
            await self.writes()
            for step in steps.split(", "):
                name, *words = step.split()
                began_s = time.monotonic()
                await getattr(self, name)(*words)
                print(f"{time.monotonic() - began_s:6.1f} s  {step}")
                for task in writing:
                    if task.done():
                        task.result()
            await self.well()
            for writer in self._writers:
                writer.end()
            await asyncio.gather(*writing)
        finally:
            for task in writing:
                task.cancel()
        await self._check()
        print("longest wait of each writer:", *(f"{writer.longest_s:.1f} s" for writer in self._writers))

    async def _check(self) -> None:
        keys = sorted(self._files.union(*(writer.there for writer in self._writers)))

        async def look(store: SitesStore) -> None:
            assert await store.list("") == keys
            for key, body in zip(keys, await store.get_many(keys), strict=True):
                assert body == body_of(key), key

        for writer in self._writers:
            await writer.insist(lambda: look(writer.store))  # noqa: B023  # awaited here

    async def _until(self, what: str, done: Callable[[], Awaitable[bool]]) -> None:
        give_up_s = time.monotonic() + PATIENCE_S
        while not await done():
            reasons = {writer.reason for writer in self._writers}
            assert time.monotonic() < give_up_s, f"not within {PATIENCE_S:.0f} s: {what}; refused: {reasons}"
            await asyncio.sleep(0.05)

    # ---------------------------------------------------------------- what is waited for

    async def writes(self, *sites: str) -> None:
        """The writers of these sites, or of all, get more acknowledgements."""
        writers = [writer for writer in self._writers if not sites or str(writer._site) in sites]
        enough = [writer.acks + ACKS for writer in writers]

        async def done() -> bool:
            return all(writer.acks >= acks for writer, acks in zip(writers, enough, strict=True))

        await self._until("writes go on", done)

    async def refused(self, *full: str) -> None:
        """Nobody gets any, and is told why: at the sites that are `full` that it is their disk."""
        words = ["its disk is full" if str(site) in full else "two " for site in range(1, len(self._writers) + 1)]

        async def done() -> bool:
            return all(one.refusals > 1 and said in one.reason for one, said in zip(self._writers, words, strict=True))

        await self._until("writers are refused, and told what is missing", done)

    async def answers(self, site: str) -> None:
        """It runs again, whatever it still lacks."""
        address = self._addresses[int(site) - 1]

        async def done() -> bool:
            return (await asyncio.to_thread(statuses, [address], None))[address] is not None

        await self._until(f"store {site} answers", done)

    async def copies(self, site: str) -> None:
        """It takes part again, and still lacks files."""
        address = self._addresses[int(site) - 1]

        async def done() -> bool:
            reply = (await asyncio.to_thread(statuses, [address], None))[address]
            assert reply is None or reply.waits_for or reply.lacking, "it has everything already"
            return reply is not None and not reply.waits_for

        await self._until(f"store {site} copies files", done)

    async def filled(self, site: str) -> None:
        """It has all files on its disk."""
        await self._until(f"store {site} has the files", lambda: self._has_files(site, len(FILES)))

    async def given_up(self, site: str) -> None:
        """The witness has none of them."""
        await self._until(f"store {site} gives the files up", lambda: self._has_files(site, 0))

    async def _has_files(self, site: str, count: int) -> bool:
        large = self._layout.folder / f"store-{site}" / "bodies" / "large"
        try:
            return count == sum(path.stat().st_size == FILE_BYTES and not path.suffix for path in large.iterdir())
        except FileNotFoundError:  # one was deleted meanwhile
            return False

    async def unread(self) -> None:
        """No site gives anything of the file that is copied last, and each says why."""
        for writer in self._writers:
            await self._until("a read is refused in words", partial(writer.is_refused, FILES[-1]))

    async def unheard(self) -> None:
        """`metactl stores` says that one store does not reach another."""

        async def done() -> bool:
            return "has not reached" in told(await asyncio.to_thread(statuses, self._addresses, None))

        await self._until("the link that is cut is told of", done)

    async def well(self) -> None:
        """`metactl stores` says that any one site may be lost."""
        said = ""

        async def done() -> bool:
            nonlocal said
            said = told(await asyncio.to_thread(statuses, self._addresses, None))
            return said.startswith("any one site may be lost: every object is in")

        try:
            await self._until("all is well", done)
        except AssertionError as error:
            raise AssertionError(f"{error}: {said}") from error

    # ---------------------------------------------------------------- what befalls the stores

    async def files(self) -> None:
        """There are some that take a while to copy."""
        for key in FILES:
            if key not in self._files:
                await self._writers[0].keep(key)
                self._files.add(key)

    async def kill(self, *sites: str) -> None:
        """They lose power."""
        self.cluster.kill([f"store-{site}" for site in sites])

    async def start(self, *sites: str) -> None:
        """They begin again with what they have."""
        for site in sites:
            (self._layout.folder / f"store-{site}").mkdir(exist_ok=True)
            self.cluster.spawn(f"store-{site}")

    async def lose(self, site: str) -> None:
        """It is lost with its disk."""
        await self.kill(site)
        shutil.rmtree(self._layout.folder / f"store-{site}")

    async def copy(self, site: str) -> None:
        """Somebody copies its disk."""
        await self.kill(site)
        shutil.copytree(self._layout.folder / f"store-{site}", self._layout.folder / "copy")
        await self.start(site)

    async def restore(self, site: str) -> None:
        """Its disk goes back to that copy."""
        await self.lose(site)
        (self._layout.folder / "copy").rename(self._layout.folder / f"store-{site}")
        await self.start(site)

    async def stop(self, site: str) -> None:
        """It hangs: its connections stay, and nobody answers."""
        self.cluster.signal([f"store-{site}"], signal.SIGSTOP)

    async def wake(self, site: str) -> None:
        """It goes on as if nothing had been."""
        self.cluster.signal([f"store-{site}"], signal.SIGCONT)

    async def slow(self, site: str) -> None:
        """It runs a fifth of the time."""

        async def for_ever() -> None:
            while True:
                await self.stop(site)
                await asyncio.sleep(0.2)
                await self.wake(site)
                await asyncio.sleep(0.05)

        self._slowing = asyncio.create_task(for_ever())

    async def quick(self, site: str) -> None:
        """It runs all the time."""
        assert self._slowing is not None
        self._slowing.cancel()
        await self.wake(site)

    async def fill(self, site: str) -> None:
        """Its disk takes no more: no file may become longer than a few blocks."""
        self._limit(site, FULL_BYTES)

    async def room(self, site: str) -> None:
        """There is room again."""
        self._limit(site, resource.RLIM_INFINITY)

    def _limit(self, site: str, size: int) -> None:
        pid = self.cluster.pid(f"store-{site}")
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (size, resource.RLIM_INFINITY))

    # ---------------------------------------------------------------- what befalls the links

    async def cut(self, *ways: str) -> None:
        """Nothing passes there, and nobody is told: `1-2` both ways, `1>2` one way."""
        self._links.cut(*(way for text in ways for way in _ways(text)))

    async def mend(self) -> None:
        """Everything passes again."""
        self._links.mend()

    async def flap(self, text: str) -> None:
        """It comes and goes for some seconds."""
        for _ in range(10):
            self._links.cut(*_ways(text))
            await asyncio.sleep(0.3)
            self._links.mend()
            await asyncio.sleep(0.2)


def _ways(text: str) -> list[tuple[int, int]]:
    start, end = map(int, text.replace(">", "-").split("-"))
    return [(start, end)] if ">" in text else [(start, end), (end, start)]
