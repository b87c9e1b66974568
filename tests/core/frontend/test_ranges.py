"""PARTITION ON COLUMNS: whatever the ranges, each key is in one partition, and queries read all that they need."""

import operator
from itertools import product
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from groundwork.core.ranges import Cut, Ranges
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.core.wire import table_from_wire, table_to_wire
from metasrv_frontend.core.sql.statements import CreateTable
from metasrv_frontend.core.sql.text import parse, statements
from metasrv_frontend.core.sql.written import create_statement

COLUMNS = (
    Column("n", "int16", ColumnRole.TAG),
    Column("host", "string", ColumnRole.TAG),
    Column("ts", "timestamp_ms", ColumnRole.TIME),
)
NUMBERS, TEXTS = range(-3, 4), ("", "a", "b", "it's")
KEYS = list(product((None, *NUMBERS), (None, *TEXTS)))
HOLDS = {"=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def cuts(values: Any) -> st.SearchStrategy[tuple[Cut, ...]]:
    """Some of a column."""
    return st.sets(st.builds(Cut, st.sampled_from(values), st.booleans()), max_size=4).map(lambda c: tuple(sorted(c)))


@st.composite
def tables(draw: st.DrawFn) -> Table:
    """Of two partitions or more, each of any cells."""
    both = draw(st.tuples(cuts(NUMBERS), cuts(TEXTS[1:])).filter(any))
    size = (len(both[0]) + 1) * (len(both[1]) + 1)
    given = draw(st.lists(st.integers(0, 3), min_size=size, max_size=size).filter(lambda found: len(set(found)) > 1))
    order = list(dict.fromkeys(given))
    ranges = Ranges(both, tuple(map(order.index, given)))
    return Table(7, "t", Schema(1, COLUMNS), ("n", "host"), len(order), ranges=ranges)


@given(tables())
@pytest.mark.slow
def test_the_statement_that_is_shown_makes_the_same_partitions(table: Table) -> None:
    """Also over the wire."""
    assert table_from_wire(table_to_wire(table)) == table
    made = parse(*statements(create_statement(table)))
    assert isinstance(made, CreateTable) and made.ranges is not None
    assert [made.ranges.partition_of(key) for key in KEYS] == [table.partition_of(key) for key in KEYS]


CONDITIONS = st.one_of(
    st.tuples(st.just(0), st.sampled_from(list(HOLDS)), st.sampled_from(NUMBERS)),
    st.tuples(st.just(1), st.sampled_from(list(HOLDS)), st.sampled_from(TEXTS)),
)


@given(tables(), st.lists(CONDITIONS, max_size=4))
@pytest.mark.slow
def test_a_query_reads_every_partition_that_may_have_its_rows(table: Table, conditions: list[Any]) -> None:
    """An absent value fits no condition, as in SQL."""
    assert table.ranges is not None
    read = table.ranges.partitions_where(conditions)
    for key in KEYS:
        if all(key[column] is not None and HOLDS[how](key[column], value) for column, how, value in conditions):
            assert table.partition_of(key) in read


def test_a_range_reads_no_other() -> None:
    """Where it ends at a cut."""
    ranges = Ranges(((Cut("m", False),),), (0, 1))
    assert ranges.partitions_where([(0, "<", "m")]) == {0}
    assert ranges.partitions_where([(0, "<", "n")]) == {0, 1}
    assert ranges.partitions_where([(0, ">=", "m")]) == {1}
    assert ranges.partitions_where([(0, "=", "m"), (0, "<", "b")]) == frozenset()
