"""The marker of a generation, in a bucket whose answers contradict each other for a moment."""

import pytest

from groundwork.core.errors import AlreadyExists, NotFound, StoreUnavailable
from groundwork.objects import generations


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
