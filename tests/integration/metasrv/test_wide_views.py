"""Each change of a database tells of all views, with their columns."""

import sys

from groundwork.core.database import View
from groundwork.core.table import Column, ColumnRole
from groundwork.protos.metasrv.v1 import catalog_pb2 as pb
from metasrv.api.databases import databases_told
from metasrv.api.line import WORK_MAX, work_of
from metasrv.core import commands as c
from tests.core.metasrv.world import World

COLUMNS = tuple(Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(1_000))


def test_wide_views_are_encoded_once_and_count_in_the_line() -> None:
    """With 70 such views one CREATE DATABASE cost the leader its place, and 30 at once stopped it for six seconds."""
    world, calls = World(), list[None]()
    for n in range(20):
        assert not world.propose(c.CreateView(view=View(f"v{n}", "SELECT * FROM wide", COLUMNS))).refused
    told = databases_told(world.machine.state)
    sys.setprofile(lambda *_: calls.append(None))
    try:
        again = databases_told(world.machine.state)
    finally:
        sys.setprofile(None)
    assert again == told
    assert len(calls) < len(COLUMNS)
    assert WORK_MAX // work_of(world.machine.state, pb.DatabaseRequest(name="new")) < 5
