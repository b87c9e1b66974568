"""The marker of a generation, in a bucket whose answers are damaged, or contradict each other for a moment."""

from contextlib import suppress

import msgspec
import pytest

from groundwork.core.errors import AlreadyExists, BadInput, Damaged, ForeignCluster, NotFound, StoreUnavailable
from groundwork.objects import generations
from tests.flips import flips


class Undecided:
    """A bucket that says of the first marker that its name is taken, and that there is no such object."""

    def __init__(self, listed: bool) -> None:
        self._listed = listed

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        return [generations.key_of(1)] if self._listed else []

    async def get(self, key: str) -> bytes:
        raise NotFound(f"{key} does not exist")

    async def create(self, key: str, body: bytes) -> None:
        raise AlreadyExists(f"{key} exists")


@pytest.mark.parametrize("listed", [False, True])
async def test_a_marker_that_cannot_be_read_yet_is_asked_for_again(listed: bool) -> None:
    """A replica waits for a store that is unavailable. Any other error ends it."""
    with pytest.raises(StoreUnavailable, match="cannot be read yet"):
        await generations.begin(Undecided(listed), "51" * 16, 1)


class Holding(Undecided):
    """A bucket that has these bytes as its first marker."""

    def __init__(self, body: bytes) -> None:
        super().__init__(listed=True)
        self._body = body

    async def get(self, key: str) -> bytes:
        return self._body


async def test_no_flipped_bit_names_another_generation() -> None:
    """P1: each replica would be told that the cluster went on without it, and to give up its data folder."""
    for bad in flips(msgspec.json.encode(generations.Marker(generations.FORMAT, generations.VERSION, "c1", 1))):
        try:
            assert await generations.newest(Holding(bad), "c1") == 1
        except BadInput:
            assert b'"version":1' not in bad
        except ForeignCluster:
            assert b'"c1"' not in bad
        except Damaged:
            pass


class Keeping(Holding):
    """An empty bucket that keeps the marker which it is given."""

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        return [generations.key_of(1)] if self._body else []

    async def create(self, key: str, body: bytes) -> None:
        self._body = body


async def test_no_flipped_bit_names_another_cluster_or_release() -> None:
    """P7: that ended one leader after the other, and told the operator to correct the id in the configuration."""
    store, cluster_id = Keeping(b""), "51" * 16
    await generations.begin(store, cluster_id, 1, "etcd", "here")
    for bad in flips(await store.get(generations.key_of(1))):
        with suppress(Damaged):
            assert await generations.newest(Holding(bad), cluster_id) == 1
    with pytest.raises(ForeignCluster):
        await generations.newest(store, "52" * 16)
