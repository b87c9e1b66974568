"""What a small body may become: bounded by its own size, and refused by name beyond that."""

import tracemalloc

import pytest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from metasrv_frontend.core import line_protocol, rows
from metasrv_frontend.core.budget import ByteBudget, Overloaded
from metasrv_frontend.core.fitting import columns_for, time_column
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusals, TooCostly
from metasrv_frontend.core.rows import pieces_of_rows
from metasrv_frontend.core.samples import Samples

LINES = 2_000


@pytest.mark.parametrize("line", [b"m v=1", b"m,a=%d v=1 1", b"m,a\\ =%d v=1 1"])
def test_lines_take_some_times_their_size(line: bytes) -> None:
    """Each with a tag of its own, they took 36 times as much: two big bodies of these filled 2.6 GB."""
    body = b"\n".join(line.replace(b"%d", b"%d" % n) for n in range(LINES))
    parse_lines(body)  # numpy imports a megabyte of its modules when it first needs them
    tracemalloc.start()
    try:
        table = parse_lines(body)["m"]
        taken = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert len(table.times_ns) == LINES
    assert taken < 12 * len(body), f"{taken / len(body):.1f} times"


def test_more_tables_than_could_be_made_are_refused() -> None:
    """One a line, those of 32 MiB took 5 GiB."""
    body = b"\n".join(b"t%d v=1" % n for n in range(line_protocol.TABLES_MAX))
    assert len(parse_lines(body)) == line_protocol.TABLES_MAX
    with pytest.raises(TooCostly, match="more than 10000 tables: send smaller ones"):
        parse_lines(body + b"\nt v=1")


def test_each_line_of_an_agents_batch_may_have_its_own_table() -> None:
    """As from statsd or a scrape. For a 413 one output of Telegraf drops the batch, and another is stuck with it."""
    assert len(parse_lines(b"\n".join(b"t%d v=1" % n for n in range(5_000)))) == 5_000


def test_absent_tags_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lines that have a tag of their own each make a table of empty ones, as with fields."""
    monkeypatch.setattr(line_protocol, "NULLS_MAX", 1_000)
    with pytest.raises(TooCostly, match="different fields and tags"):
        parse_lines(b"\n".join(b"m,t%d=a f=1" % n for n in range(100)))


def test_a_label_counts_for_each_of_its_samples() -> None:
    """A body of 150 KB with one long label took 3 GB. All metrics of a request count together."""
    samples, labels = Samples(Refusals()), {"host": "x" * 60_000}
    assert samples.add(1, "a", labels, range(2_000), [1.0] * 2_000)
    with pytest.raises(TooCostly, match="characters in all"):
        samples.add(2, "b", labels, range(2_000), [1.0] * 2_000)


def test_short_rows_of_a_wide_table_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A datanode gets every column of a row, also those that the line does not have."""
    monkeypatch.setattr(rows, "CELLS_MAX", 1_000)
    lines = parse_lines(b"m v=1\n" * 101)["m"]
    wide = (*columns_for(lines, time_column("ts")), *(Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(8)))
    table = Table(7, "m", Schema(1, wide), (), 1)
    with pytest.raises(TooCostly, match="101 rows for table 'm' with 10 columns"):
        pieces_of_rows(table, lines)
    assert pieces_of_rows(table, parse_lines(b"m v=1\n" * 100)["m"])


def test_what_a_body_becomes_counts_with_the_others() -> None:
    """What is under way is bounded as it is, not as it came."""
    flight = ByteBudget(1_000, "in_flight_bytes_max")
    with flight.share() as one, flight.share() as other:
        one.take(100)
        one.cover(50)
        assert flight.held == 100
        one.cover(900)
        other.take(100)
        with pytest.raises(Overloaded):
            other.cover(101)
    assert flight.held == 0
