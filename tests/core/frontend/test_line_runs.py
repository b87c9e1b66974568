"""A mixed body is sorted into runs of one shape, and gives all that it gives line by line."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from groundwork.core.errors import BadInput
from groundwork.core.table import Schema, Table
from metasrv_frontend.core import line_columns, line_protocol, line_runs
from metasrv_frontend.core.fitting import columns_for, fitting, time_column
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.rows import partitions_of_batch, pieces_of_rows, record_batch, split
from metasrv_frontend.core.table_rows import TableRows
from tests.core.frontend.test_line_columns import ODD
from tests.core.frontend.test_line_protocol import NOW_NS, shown
from tests.effort import examples

TIME = time_column("ts")


def written(rows: TableRows, refusals: Refusals) -> Any:
    """What a table that is made for these rows gets, in the order in which it gets it."""
    rows = fitting(rows, (TIME,), refusals)
    if not rows.row_series:
        return None
    table = Table(7, rows.name, Schema(1, columns_for(rows, TIME)), (), 3 if rows.tags else 1)
    batch = record_batch(table, rows)
    assert pieces_of_rows(table, rows) == split(table, batch, partitions_of_batch(table, batch))
    return table.schema, batch


def answer(body: bytes, rows_min: int, partial: bool = True, columns_max: int = 1_000) -> tuple[Any, list[int]]:
    """All that comes of a body, with every order and word; and the lines that were parsed one by one."""
    refusals, parsed = Refusals(partial), []
    plain, exact = line_protocol._Parser._plain, line_protocol._Parser._exact
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(line_columns, "ROWS_MIN", rows_min)
        patch.setattr(line_protocol._Parser, "_plain", lambda *a: (parsed.append(a[-1]), plain(*a))[1])
        patch.setattr(line_protocol._Parser, "_exact", lambda *a: (parsed.append(a[-1]), exact(*a))[1])
        found: list[Any] = []
        try:
            for name, rows in parse_lines(body, "", NOW_NS, refusals, columns_max).items():
                odd = [(f.name, list(f.odd_rows), f.odd_types) for f in rows.fields.values()]
                found.append((name, repr(shown(rows)), odd, list(rows.lines), written(rows, refusals)))
        except BadInput as error:
            found.append(repr(error))
    return (found, refusals.count, refusals.listed), parsed


def line_by_line(body: bytes, partial: bool = True, columns_max: int = 1_000) -> Any:
    """The answer where no run is long enough."""
    return answer(body, 1_000_000, partial, columns_max)[0]


SHAPES = [
    "m,t=# f=#.5 #", "m,t=# f=#i #", "m,t=# f=#u #", "m,t=# f=t #", "m,t=# g=#,f=# #", "m,t=# f=#,g=#i #", "m f=# #",
    "m,u=#i,t=a h=-#i #", "m,t=#,u=é g=# #", "m,t=# f=#.5 #\r", "n,t=# f=# #", "n t=# #", "o,a=#,b=#,c=# f=# #",
]  # fmt: skip
OTHERS = [*ODD, "m,t=#,t=# f=# #", "m,_metasrv_t=# f=# #", "m g=1,f=x #", "p f=x #", 'm f="#" #', "m,v=# h=1 # #"]


@st.composite
def mixed(draw: st.DrawFn, others: list[str]) -> list[tuple[str, str]]:
    """Lines of some shapes, each with its shape; many have the same series and time."""
    shapes = draw(st.lists(st.sampled_from(SHAPES), min_size=1, max_size=4))
    shapes = shapes * 3 + draw(st.lists(st.sampled_from(others), max_size=4))
    lines = draw(st.lists(st.tuples(st.sampled_from(shapes), st.sampled_from("123")), min_size=4, max_size=30))
    return [(shape, shape[:1] + shape[1:].replace("#", digit)) for shape, digit in lines]


@pytest.mark.slow
@pytest.mark.more
@settings(max_examples=examples(300))
@given(mixed(OTHERS), st.data())
def test_runs_agree_with_single_lines(lines: list[tuple[str, str]], data: st.DataObject) -> None:
    """The same tables, columns, rows and refusals in the same order, wherever it is cut and at every limit."""
    body = "\n".join(line for _, line in lines).encode() + data.draw(st.sampled_from([b"", b"\n"]))
    partial, columns_max = data.draw(st.sampled_from([True, True, False])), data.draw(st.sampled_from([1_000, 2]))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(line_runs, "SORTED_BYTES_MAX", data.draw(st.sampled_from([1_000, 100, 18])))
        patch.setattr(line_runs, "SHAPED_BYTES_MAX", data.draw(st.sampled_from([1_000, 50, 16])))
        patch.setattr(line_protocol, "NULLS_MAX", data.draw(st.one_of(st.just(1_000), st.integers(0, 60))))
        patch.setattr(line_protocol, "TABLES_MAX", data.draw(st.sampled_from([1_000, 2])))
        found, _ = answer(body, data.draw(st.integers(1, 3)), partial, columns_max)
        assert found == line_by_line(body, partial, columns_max)


@pytest.mark.more
@settings(max_examples=examples(100))
@given(mixed(['m,t=a f="x y" #', r"m,t=a\,b f=1 #", "m,t=a f=#", "", "#c", " m f=1 #", "m,t=a f=1 # 6"]))
def test_every_run_is_read_by_columns(lines: list[tuple[str, str]]) -> None:
    """Of the lines of one shape the parser sees at most the first, whatever stands between them."""
    body = "\n".join(line for _, line in lines).encode()
    found, parsed = answer(body, 2)
    assert found == line_by_line(body)
    shapes = [shape for number in parsed if (shape := lines[number - 1][0]) in SHAPES]
    assert len(shapes) == len(set(shapes))


@pytest.mark.parametrize(
    "lines",
    [
        ["m,t=a f=1 5", "m,t=a g=2,f=2 5", "m,t=a f=3 5", "m,t=a g=4,f=4 5", 'm,t=a f=5,s="x" 5'],  # the later wins
        ["m,t=a f=1 5", "m,u=b f=2 5", "m,t=c f=3 5", "m,u=d f=4 5", "m f=5 5"],
        ["m f=1i 5", "m f=2.5 6", "m f=3i 7", "m f=t 8", "m f=4.5 9", "m f=f 9", 'm f="x" 9', "m g=1 9"],
        ["m,t=a,t=b f=1 5", "m,t=a,t=b f=2 6", "m f=3 7"],
        ["m g=1,f=x 5", "m f=1,g=2 5", "m f=3,g=4 6"],  # a bad line was the first to name the columns
        ["n f=x 5", "m f=1 5", "n f=1 5", "m f=2 6", "n f=2 6"],  # or the table
        ["m f=1 5", 'n s="a', "m f=2 6", '" 5', "m f=3 7"],
        ['n s="a', "m f=1 5", '" 5', "m f=2 6", "m f=3 7"],
        ["m f=1 5", "m f=2 6", 'n s="a', "m f=3 7"],
    ],
)
def test_what_runs_must_not_change(lines: list[str]) -> None:
    """The order of rows, columns and tables, conflicts of types, bad lines, and what is text in a string."""
    body = "\n".join(lines).encode()
    assert answer(body, 2)[0] == line_by_line(body)


@pytest.mark.parametrize("nulls_max", [50, 150, 300])
def test_what_runs_lack_is_bounded(nulls_max: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Absent fields count for each row and absent tags for each series, as they do line by line."""
    monkeypatch.setattr(line_protocol, "NULLS_MAX", nulls_max)
    body = b"bad\n" + b"m,t=a f=1 5\nm,u=a g=1 5\n" * 50
    found, _ = answer(body, 2)
    assert found == line_by_line(body)
    assert ("TooCostly" in str(found)) == (nulls_max == 50)


AGENT = [
    "cpu,cpu=cpu#,host=a user=#.5,idle=# #", "cpu,cpu=cpu#,host=a user=#i,idle=# #", "system,host=#i load=#,cpus=2i #",
    "system,host=a uptime=#u,up=true #", 'system,host=a uptime_format="# days, 1:00" #',
]  # fmt: skip


@pytest.mark.parametrize("end", ["\n", "\r\n"])
@pytest.mark.parametrize("odd", ["cpu,cpu=cpu0,host=a user=1 7", r"cpu,cpu=a\ b,host=a user=1,idle=1 7", "cpu user=1"])
def test_only_what_is_left_is_parsed_line_by_line(odd: str, end: str) -> None:
    """Of what an agent sends: the first line of each shape, those with a string, and an odd one."""
    body = end.join([*(shape.replace("#", str(n)) for n in range(200) for shape in AGENT), odd, ""]).encode()
    found, parsed = answer(body, line_columns.ROWS_MIN)
    assert parsed == [1, 2, 3, 4, *range(5, 1_001, 5), 1_001]
    assert found == line_by_line(body)


def test_a_big_body_is_sorted_a_slice_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each slice has its own runs; a line that is longer than a slice is in none."""
    monkeypatch.setattr(line_runs, "SORTED_BYTES_MAX", 2_400)
    half = b"m f=1 5\nn f=2 6\n" * 150
    body = half + b"m,t=%s f=3 7\n" % (b"x" * 3_000) + half
    assert answer(body, line_columns.ROWS_MIN) == (line_by_line(body), [1, 2, 301, 302, 303])


def test_a_slice_of_mostly_empty_lines_is_not_sorted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Sorting takes memory for each line, also for one of a single byte."""
    monkeypatch.setattr(line_runs, "SORTED_BYTES_MAX", 2_400)
    assert len(answer(b"m f=1 5\n" * 100 + b"\n" * 201, line_columns.ROWS_MIN)[1]) == 301


def test_a_bad_value_takes_only_a_part_of_its_run_along() -> None:
    """The other parts are runs of their own."""
    body = b"m f=1e999 5\n" + b"m f=1 5\n" * 799
    assert answer(body, line_columns.ROWS_MIN) == (line_by_line(body), [*range(1, 101), *range(101, 800, 100)])
