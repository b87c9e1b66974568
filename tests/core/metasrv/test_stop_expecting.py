"""Work that was ended on purpose raises no alert for ever."""

import pytest

from groundwork.core.errors import Refused
from metasrv.core import commands as c
from tests.core.metasrv.world import World


def test_only_the_named_note_is_forgotten_and_not_that_of_a_follower_that_runs() -> None:
    """Without its note, the log would be trimmed before it is copied."""
    world = World()
    for kind in ("backup", "log", "sites"):
        world.propose(c.NoteBackup(kind=kind, number=1, ended_ms=world.wall, took_ms=0))
    with pytest.raises(Refused, match="stop the follower"):
        world.plan(c.StopExpectingRequest(kind="log"))
    world.run(61_000)
    for request, left in (
        (c.StopExpectingRequest(kind="sites"), {"backup", "log"}),
        (c.StopExpectingRequest(kind="log"), {"backup"}),
    ):
        command = world.plan(request).command
        assert command is not None
        world.propose(command)
        assert (set(world.machine.state.backups), world.plan(request).command) == (left, None)
