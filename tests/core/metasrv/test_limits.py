"""What the replicated state takes has limits: every replica holds all of it in memory, and writes it into snapshots."""

import pytest

from groundwork.core.errors import BadInput
from metasrv.core import commands as c
from metasrv.core.commands import create_table, databases, pause, register
from tests.core.metasrv.world import World, three_nodes


def test_databases(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that makes one for each request is stopped, and one that is there already can still be dropped."""
    monkeypatch.setattr(databases, "DATABASES_MAX", 3)
    world = World()
    assert [world.propose(c.CreateDatabase(name=name)).refused for name in "ab"] == ["", ""]
    assert "drop one first" in world.propose(c.CreateDatabase(name="c")).refused
    assert not world.propose(c.DropDatabase(name="a")).refused
    assert not world.propose(c.CreateDatabase(name="c")).refused


def test_regions(monkeypatch: pytest.MonkeyPatch) -> None:
    """All tables together; a table that does not fit leaves nothing behind."""
    monkeypatch.setattr(create_table, "REGIONS_MAX", 4)
    world = three_nodes()
    assert "more than 4 regions" in world.create_table("wide", 4).refused
    assert not world.create_table("wide", 3).refused


def test_datanodes(monkeypatch: pytest.MonkeyPatch) -> None:
    """One more is refused; one that is known comes back."""
    monkeypatch.setattr(register, "NODES_MAX", 3)
    world = three_nodes()
    assert "metactl forget" in world.add("dn-4", "site-1/zone-a").register().refused
    assert not world.agents["dn-1"].register().refused


def test_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    """So many at once, each for a week at most: whoever forgets one must not be without failover for ever."""
    monkeypatch.setattr(pause, "PAUSES_MAX", 2)
    world = three_nodes()
    scopes = ("node/dn-1", "node/dn-2", "node/dn-3")
    paused = [world.propose(c.Pause(scope=scope, for_ms=1_000, wall_ms=world.wall)).refused for scope in scopes]
    assert paused[:2] == ["", ""]
    assert "end some" in paused[2]
    assert not world.propose(c.Pause(scope=scopes[0], for_ms=9_000, wall_ms=world.wall)).refused, "it is prolonged"
    week_ms = 7 * 24 * 3_600_000
    world.plan(c.PauseRequest(scope="cluster", for_ms=week_ms))
    for wrong in (0, week_ms + 1):
        with pytest.raises(BadInput, match="a pause must end"):
            world.plan(c.PauseRequest(scope="cluster", for_ms=wrong))


def _with_large(database: str, monkeypatch: pytest.MonkeyPatch) -> World:
    """A step takes three regions, and the database has tables of 4, 2, 1 and 2."""
    monkeypatch.setattr(databases, "PARTITIONS_MAX", 3)
    world = three_nodes()
    world.propose(c.CreateDatabase(name=database))
    for name, partitions in zip("abcd", (4, 2, 1, 2), strict=True):
        assert not world.create_table(name, partitions, database=database).refused
    return world


def _left(world: World) -> str:
    return "".join(t.name for t in world.machine.state.tables.values() if not t.dropping).removeprefix("cpu")


def test_a_large_database_goes_in_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each takes whole tables, at least one, and none of another database."""
    world = _with_large("lab", monkeypatch)
    world.create_table("z", 1)
    step = c.DropSomeTables(name="lab", for_request="r")
    assert [(bool(world.propose(step).refused), _left(world)) for _ in range(3)] == [
        (False, "bcdz"), (False, "dz"), (True, "dz"),
    ]  # fmt: skip
    assert not world.propose(c.DropDatabase(name="lab", request_id="r")).refused
    assert _left(world) == "z"


@pytest.mark.parametrize(("database", "request_id"), [("lab", "answered"), ("public", "new")])
def test_a_step_that_takes_nothing(database: str, request_id: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """It comes after the answer to its drop, or is for the database that stays."""
    world = _with_large(database, monkeypatch)
    world.propose(c.Decline(request_id="answered"))
    assert world.propose(c.DropSomeTables(name=database, for_request=request_id)).refused
    assert _left(world) == "abcd"
