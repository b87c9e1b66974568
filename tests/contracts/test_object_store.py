"""The contract of the ObjectStore port, on every implementation and on the simulated one."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
from obstore.store import MemoryStore

from groundwork.core.errors import AlreadyExists, BadInput, NotFound
from groundwork.core.ports import ObjectStore
from groundwork.objects.batches import BATCH_MAX
from groundwork.objects.copying import PART_BYTES, fetch
from groundwork.objects.directory import DirectoryStore
from groundwork.objects.s3 import ObstoreStore, open_s3
from groundwork.runtime.spool import Spool
from groundwork.runtime.workers import ThreadWorkers
from tests.services import ASKED_FOR
from tests.sim.objects import Bucket, SimObjectStore
from tests.sim.workers import InlineWorkers

Scenario = Callable[[ObjectStore], Awaitable[None]]
Run = Callable[[Scenario], None]


@pytest.fixture(params=["directory", "sites", "obstore", "sim", *(["s3"] if "s3" in ASKED_FOR else [])])
def run(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Run]:
    """Runs a scenario on a fresh store."""
    workers = ThreadWorkers("store", 4)
    s3 = request.getfixturevalue("s3_folder") if request.param == "s3" else None
    sites = request.getfixturevalue("sites") if request.param == "sites" else None

    def go(scenario: Scenario) -> None:
        async def main() -> None:
            if request.param == "directory":
                await scenario(DirectoryStore(tmp_path, workers))
            elif sites is not None:
                await scenario(sites[1].client("store-2"))
            elif s3 is not None:
                await scenario(open_s3(s3))
            elif request.param == "obstore":
                memory = MemoryStore()
                await scenario(ObstoreStore(memory, memory))
            else:
                await scenario(SimObjectStore(Bucket()))

        (asyncio.run if sites is None else sites[0].run)(main())

    yield go
    workers.close()


def test_what_was_created_is_read_back(run: Run) -> None:
    """A body comes back whole, also an empty one and one larger than a single read or write."""

    async def scenario(store: ObjectStore) -> None:
        for key, body in {"a/b/c": b"one", "a/empty": b"", "big": bytes(range(256)) * 40_000}.items():
            await store.create(key, body)
            assert await store.get(key) == await fetch(store, key, InlineWorkers()) == body

    run(scenario)


def test_a_part_is_read_without_the_rest(run: Run) -> None:
    """get_part answers with the bytes asked for, fewer where the body ends before; of what is absent NotFound."""

    async def scenario(store: ObjectStore) -> None:
        body = bytes(range(256)) * 40_000
        await store.create("part", body)
        for start, end in ((0, 1), (100, 9_000_000), (len(body) - 5, len(body)), (len(body) - 5, len(body) + 5)):
            assert await store.get_part("part", start, end) == body[start:end]
        assert await store.get_part("part", len(body), len(body) + 5) == b""
        with pytest.raises(NotFound):
            await store.get_part("nothing", 0, 1)

    run(scenario)


@pytest.mark.parametrize("size", [PART_BYTES + 5, 2 * PART_BYTES])
@pytest.mark.slow
def test_a_large_body_is_made_and_fetched_in_pieces(run: Run, size: int) -> None:
    """It is in a file here and not in memory, and is created like any other: once."""
    workers, body = InlineWorkers(), os.urandom(size)
    spool = Spool()
    for start in range(0, size, 1_000_000):
        spool.write(body[start : start + 1_000_000])
    made = spool.body()

    async def scenario(store: ObjectStore) -> None:
        await store.create("large", made)
        for again in (made, b"small"):
            with pytest.raises(AlreadyExists):
                await store.create("large", again)
        assert await fetch(store, "large", workers) == body

    run(scenario)


def test_many_are_read_back_in_order(run: Run) -> None:
    """get_many answers for each key in its place, None where there is no object; no keys, no answers."""

    async def scenario(store: ObjectStore) -> None:
        for n in range(0, 20, 2):
            await store.create(f"many/{n:02d}", b"%d" % n)
        found = await store.get_many([f"many/{n:02d}" for n in range(20)])
        assert list(found) == [b"%d" % n if n % 2 == 0 else None for n in range(20)]
        assert list(await store.get_many([])) == []
        with pytest.raises(BadInput):
            await store.get_many(["many/00", "../outside"])

    run(scenario)


def test_create_never_replaces(run: Run) -> None:
    """Put-if-absent: the second create raises AlreadyExists, and the first body stays."""

    async def scenario(store: ObjectStore) -> None:
        await store.create("k/1", b"first")
        with pytest.raises(AlreadyExists):
            await store.create("k/1", b"second")
        with pytest.raises(AlreadyExists):
            await store.create("k/1", b"first")
        assert await store.get("k/1") == b"first"

    run(scenario)


def test_of_many_that_create_one_name_one_wins(run: Run) -> None:
    """Of 32 racing creates of one name exactly one succeeds, and its body is what everybody reads."""

    async def scenario(store: ObjectStore) -> None:
        bodies = [f"writer {n}".encode() * 1000 for n in range(32)]
        outcomes = await asyncio.gather(*(store.create("race/x", b) for b in bodies), return_exceptions=True)
        won = [n for n, o in enumerate(outcomes) if o is None]
        assert len(won) == 1
        assert all(o is None or isinstance(o, AlreadyExists) for o in outcomes)
        assert await store.get("race/x") == bodies[won[0]]

    run(scenario)


def test_absent_is_not_found(run: Run) -> None:
    """A name that was never created, and a folder, are NotFound."""

    async def scenario(store: ObjectStore) -> None:
        await store.create("folder/key", b"x")
        for key in ("nothing", "folder", "folder/other", "folder/key/below"):
            with pytest.raises(NotFound):
                await store.get(key)

    run(scenario)


def test_listing_is_sorted_complete_and_by_folder(run: Run) -> None:
    """A listing holds exactly the keys under the folder, sorted as strings, after `start_after` only."""

    async def scenario(store: ObjectStore) -> None:
        keys = [f"a/{n:03d}" for n in range(20)] + ["a/trim/007", "a/b-c/1", "ab/1", "b"]
        for key in reversed(keys):
            await store.create(key, b"x")
        under = sorted(k for k in keys if k.startswith("a/"))
        assert await store.list("a/") == under
        assert await store.list("") == sorted(keys)
        assert await store.list("a/", "a/009") == [k for k in under if k > "a/009"]
        assert await store.list("a/", "a/0095") == [k for k in under if k > "a/0095"]
        assert await store.list("a/", "a/trim/007") == []
        assert await store.list("a/trim/") == ["a/trim/007"]
        assert await store.list("nothing/") == []

    run(scenario)


def test_a_listing_shows_what_was_created_before_it(run: Run) -> None:
    """Strong consistency: a create that returned is in the next listing; a delete that returned is not."""

    async def scenario(store: ObjectStore) -> None:
        for n in range(20):
            await store.create(f"s/{n:02d}", b"x")
            assert len(await store.list("s/")) == n + 1
        await store.delete([f"s/{n:02d}" for n in range(15)])
        assert await store.list("s/") == [f"s/{n:02d}" for n in range(15, 20)]

    run(scenario)


def test_delete_frees_a_name_and_ignores_absent_keys(run: Run) -> None:
    """Deleting what is absent is fine; a deleted name can be created again."""

    async def scenario(store: ObjectStore) -> None:
        await store.create("d/1", b"x")
        await store.delete(["d/1", "d/2", "nothing/at/all"])
        with pytest.raises(NotFound):
            await store.get("d/1")
        await store.create("d/1", b"y")
        assert await store.get("d/1") == b"y"
        await store.delete([])

    run(scenario)


@pytest.mark.parametrize(
    "key",
    ["", "/a", "a/", "a//b", "../a", "a/../b", ".tmp/x", "a/.hidden", "a b", "ä", "x" * 901, "/".join(["x" * 100] * 9)],
)
def test_a_key_that_could_leave_its_folder_is_refused(run: Run, key: str) -> None:
    """Keys are checked before anything is touched, the same in every store."""

    async def scenario(store: ObjectStore) -> None:
        with pytest.raises(BadInput):
            await store.create(key, b"x")
        with pytest.raises(BadInput):
            await store.get(key)
        with pytest.raises(BadInput):
            await store.delete([key])
        assert await store.list("") == []

    run(scenario)


def test_a_prefix_is_a_folder(run: Run) -> None:
    """A prefix without its '/' would mean different things in different stores."""

    async def scenario(store: ObjectStore) -> None:
        for prefix in ("a", "../", "a/../"):
            with pytest.raises(BadInput):
                await store.list(prefix)

    run(scenario)


def test_many_calls_at_once_are_answered_each_for_itself(run: Run) -> None:
    """Some stores do them in batches. Of two creates of one name exactly one wins, and nobody gets another's answer."""
    count = BATCH_MAX // 2 + 20

    async def scenario(store: ObjectStore) -> None:
        async def won(number: int, body: bytes) -> bool:
            try:
                await store.create(f"many/{number % 7}/{number}", body)
            except AlreadyExists:
                return False
            return True

        tried = [(number, f"{number} {who}".encode()) for number in range(count) for who in "ab"]
        wins = await asyncio.gather(*(won(number, body) for number, body in tried))
        kept = [one for one, is_winner in zip(tried, wins, strict=True) if is_winner]
        assert [number for number, _ in kept] == list(range(count))
        keys = [f"many/{number % 7}/{number}" for number in range(count + 1)]
        *bodies, absent = await asyncio.gather(*map(store.get, keys), return_exceptions=True)
        assert bodies == [body for _, body in kept]
        assert isinstance(absent, NotFound)
        asked = [(key.rpartition("/")[0] + "/", key) for key in keys]
        assert await asyncio.gather(*(store.list(*one) for one in asked)) == [
            sorted(key for key in keys[:-1] if key.startswith(prefix) and key > after) for prefix, after in asked
        ]

    run(scenario)
