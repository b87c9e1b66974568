"""The marker of a generation, in a bucket whose answers are damaged, or contradict each other for a moment."""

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
