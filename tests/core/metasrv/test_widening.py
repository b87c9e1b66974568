"""Several widenings are applied in one turn of the loop, by each replica."""

import sys

from groundwork.core.table import Column, ColumnRole
from metasrv.core import commands as c
from tests.core.metasrv.world import three_nodes


def _calls(columns: int) -> int:
    world, calls = three_nodes(), list[None]()
    fields = tuple(Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(columns))
    sys.setprofile(lambda *_: calls.append(None))
    try:
        assert not world.propose(c.WidenTable(name="cpu", columns=fields)).refused
    finally:
        sys.setprofile(None)
    return len(calls)


def test_the_work_of_a_widening_grows_as_its_columns_do() -> None:
    """It grew with their square, and one body of line protocol cost two leaders their place."""
    assert _calls(900) < 4 * _calls(300)
