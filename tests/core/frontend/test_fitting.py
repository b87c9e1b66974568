"""What a table can hold, what it is widened by, and what is refused: row by row, with words."""

import json
import tracemalloc
from typing import Any

import pyarrow as pa
import pytest

from groundwork.core.arrow import arrow_schema, check_batch
from groundwork.core.table import COLUMNS_MAX, NAME_BYTES_MAX, Column, ColumnRole, Schema, Table
from metasrv_frontend.core.fitting import columns_for, fits, fitting, new_columns, time_column
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import BadLine, Refusals
from metasrv_frontend.core.rows import pieces_of_rows
from metasrv_frontend.core.sql.values import of_text

TIME = time_column("ts")
V = Column("v", "float64", ColumnRole.FIELD)
N = Column("n", "int64", ColumnRole.FIELD)
U = Column("u", "uint64", ColumnRole.FIELD)


def written(body: str, *columns: Column) -> tuple[list[tuple[Any, ...]], list[tuple[int, str]]]:
    """The rows that a table of these columns gets, widened by what is new, and the lines that it cannot hold."""
    refusals = Refusals()
    rows = fitting(parse_lines(body.encode())["m"], (TIME, *columns), refusals)
    whole = (TIME, *columns, *new_columns(rows, (TIME, *columns)))
    table = Table(7, "m", Schema(1, whole), (), 1)
    found: list[tuple[Any, ...]] = []
    for queue in pieces_of_rows(table, rows).values():
        for piece in queue:
            batch = check_batch(piece.batch, arrow_schema(table.schema), piece.rows)
            found += [tuple(row.values()) for row in batch.drop_columns(["ts"]).to_pylist()]
    return found, list(refusals.listed)


@pytest.mark.parametrize(
    ("body", "column", "values"),
    [
        ("m v=1 1\nm v=2i 2\nm v=3u 3", V, [1.0, 2.0, 3.0]),
        ("m v=2i 1", V, [2.0]),
        (f"m v=1 1\nm v={(1 << 62) + 1}i 2", V, [1.0, float(1 << 62)]),
        ("m n=1i 1\nm n=2u 2", N, [1, 2]),
        ("m u=1u 1\nm u=2i 2", U, [1, 2]),
    ],
)
def test_a_number_is_taken_where_its_column_can_hold_it(body: str, column: Column, values: list[Any]) -> None:
    """An integer in a float column is a float; with or without a sign it is the same integer."""
    assert written(body, column) == ([(value,) for value in values], [])
    assert written(body) == ([(value,) for value in values], [])  # as the first write of a table, too


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("m n=1.5 2", "field type conflict: 'n' is int64, and this line has float64"),
        ("m n=9223372036854775808u 2", "field type conflict: 'n' is int64, and this line has uint64"),
        ("m u=-1i 2", "field type conflict: 'u' is uint64, and this line has int64"),
        ("m v=t 2", "field type conflict: 'v' is float64, and this line has bool"),
        ('m v="1" 2', "field type conflict: 'v' is float64, and this line has string"),
        ("m,v=a x=1 2", "'v' is a field of type float64, not a tag"),
        ("m,ts=a x=1 2", "'ts' is the time column, not a tag"),
        ("m ts=1 2", "'ts' is the time column, not a field"),
        ("m,new=a new=1 2", "'new' is a tag, not a field"),
    ],
)
def test_what_does_not_fit_costs_its_own_line(line: str, words: str) -> None:
    """The others are written, also those around it, and the table gets no column that only the refused line has."""
    found, refused = written(f"m v=1,n=1i,u=1u 1\n{line}\nm v=3 3", V, N, U)
    assert found == [(1.0, 1, 1), (3.0, None, None)]
    assert refused == [(2, f"table 'm': {words}")]


def test_the_columns_of_a_first_write_fit_most_of_it() -> None:
    """The first value says the type, but of numbers a float if there is one; what is left over is refused."""
    found, refused = written('m a=1i,b="x" 1\nm a=1.5 2\nm b=2 3\nm b="y" 4')
    assert found == [(1.0, "x"), (1.5, None), (None, "y")]
    assert refused == [(3, "table 'm': field type conflict: 'b' is string, and this line has float64")]


def test_new_tags_and_fields_widen_a_table() -> None:
    """What fits as it is needs no look at the rows."""
    rows = parse_lines(b"m,host=a,dc=x v=1,n=2i 1")["m"]
    columns = columns_for(rows, TIME)
    assert [c.name for c in columns] == ["host", "dc", "ts", "v", "n"]
    assert fits(rows, columns) and not fits(rows, columns[1:]) and not fits(rows, columns[:-1])
    assert new_columns(rows, columns) == ()
    assert [c.name for c in new_columns(rows, (columns[0], *columns[2:4]))] == ["dc", "n"]


def test_a_full_table_takes_what_it_has_columns_for() -> None:
    """A column too many costs the lines that have it."""
    full = [Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(COLUMNS_MAX - 2)]
    found, refused = written("m f0=1 1\nm new=1 2\nm newer=1 3\nm,tag=a f0=1 4", *full)
    assert [len(row) for row in found] == [COLUMNS_MAX - 1] * 2
    assert [line for line, _ in refused] == [3, 4]
    assert "as many as may be" in refused[0][1]


def test_all_or_nothing() -> None:
    """Without leave to write a part the first conflict ends the request."""
    with pytest.raises(BadLine, match="line 2: table 'm': field type conflict"):
        fitting(parse_lines(b"m v=1 1\nm v=t 2")["m"], (TIME, V), Refusals(partial=False))


def test_a_tag_that_is_not_of_its_type_costs_its_own_line() -> None:
    """SQL makes tags of other types than text. A client drops a body that gets 400, so the others must be written."""
    found, refused = written("m,id=1 v=1 1\nm,id=x v=2 2\nm v=3 3", Column("id", "int32", ColumnRole.TAG), V)
    assert found == [(1, 1.0), (None, 3.0)]
    assert refused == [(2, "table 'm': tag type conflict: 'id' is int32, and this line has other text")]


@pytest.mark.parametrize(("kind", "good", "bad"), [("float32", "3.4028235e38", "-1e39"), ("json", '"[1]"', '"[1"')])
def test_a_value_that_its_column_would_spoil_is_refused(kind: str, good: str, bad: str) -> None:
    """As INSERT refuses it: a float does not become infinite, and a column of JSON has nothing else."""
    found, refused = written(f"m x={good} 1\nm x={bad} 2", Column("x", kind, ColumnRole.FIELD))
    assert (len(found), [line for line, _ in refused]) == (1, [2])
    body = f"m,x={good} v=1 1\nm,x={bad} v=2 2".replace('"', "")
    found, refused = written(body, Column("x", kind, ColumnRole.TAG))
    assert (len(found), [line for line, _ in refused]) == (1, [2])


def test_the_numbers_in_json_are_not_converted() -> None:
    """That stopped the frontend for seconds, with large exponents. No float holds this one, and yet it is taken."""
    assert written('m x="[1e999]" 1', Column("x", "json", ColumnRole.FIELD)) == ([("[1e999]",)], [])
    assert of_text(pa.array(["[1e999]"]), "json").to_pylist() == ["[1e999]"]


def test_json_that_is_nested_too_deeply_is_a_bad_value() -> None:
    """In a line and in a statement alike."""
    deep = "[" * 30_000 + "]" * 30_000
    assert written(f'm x="{deep}" 1\nm x="1" 2', Column("x", "json", ColumnRole.FIELD))[0] == [("1",)]
    with pytest.raises(ValueError, match="nested too deeply"):
        of_text(pa.array([deep]), "json")


@pytest.mark.parametrize("text", ["", "[[{{", "]]}}", "\\", '"]', '\\"[', "ä", pytest.param("]" * 999, id="long")])
def test_json_may_have_500_levels_whatever_is_in_its_strings(text: str) -> None:
    """Frontends take the same values, whichever Python runs them."""
    deep = f"[{{{json.dumps(text, ensure_ascii=False)}:" * 250 + "1" + "},[]]" * 250
    assert of_text(pa.array([deep]), "json").to_pylist() == [deep]
    with pytest.raises(ValueError, match="at most 500 levels"):
        of_text(pa.array([f"[{deep}]"]), "json")


def test_a_line_with_a_tag_and_a_field_of_one_name_leaves_that_name_to_the_others() -> None:
    """So does a series of Prometheus with the label `greptime_value`, which is the name of every series' field."""
    found, refused = written("m v=1 1\nm,v=a v=2 2\nm v=3 3")
    assert (found, refused) == ([(1.0,), (3.0,)], [(2, "table 'm': 'v' is a tag, not a field")])


def test_a_line_that_is_refused_gives_no_new_field_its_type() -> None:
    """The good lines were refused for a column that the table never got."""
    rows, refused = written('m v="s",b="x" 1\nm b=1 2\nm b=2 3', V)
    assert (rows, [line for line, _ in refused]) == ([(None, 1.0), (None, 2.0)], [1])


@pytest.mark.parametrize("place", [0, 2])
@pytest.mark.parametrize(
    "odd",
    [
        pytest.param("m,v=a x=1", id="a field as a tag"),
        pytest.param("m h=1", id="a tag as a field"),
        *(pytest.param(f"m,{','.join(f't{i}=a' for i in range(n))} x=1", id=f"{n} tags") for n in (998, 1_000)),
        *(pytest.param(f"m {','.join(f'f{i}=1' for i in range(n))}", id=f"{n} fields") for n in (999, 1_500)),
        pytest.param("m " + ",".join(f'f{i}="a"' for i in range(2_500)), id="2500 strings"),
    ],
)
def test_one_odd_line_does_not_take_the_new_columns_of_the_others(odd: str, place: int) -> None:
    """It did, also where it was refused itself, and an agent dropped the whole batch."""
    lines = [f"m,h=a v={n},w=1 {n}" for n in range(4)]
    lines.insert(place, odd)
    refusals = Refusals()
    rows = fitting(parse_lines("\n".join(lines).encode(), refusals=refusals)["m"], (TIME,), refusals)
    assert [refusal.line for refusal in refusals.listed] == [place + 1]
    assert [column.name for column in new_columns(rows, (TIME,))] == ["h", "v", "w"]


def test_a_line_that_is_refused_takes_no_room() -> None:
    columns = (TIME, *(Column(f"f{n}", "float64", ColumnRole.FIELD) for n in range(998)))
    refusals = Refusals()
    rows = fitting(parse_lines(b'm f0="text",a=1 1\nm f0=1,b=1 2')["m"], columns, refusals)
    assert ([refusal.line for refusal in refusals.listed], list(rows.lines)) == ([1], [2])


def test_of_two_wide_lines_one_is_written() -> None:
    """Each got some of its columns, and neither all."""
    lines = [
        f"m,{','.join(f'{own}t{n}=a' for n in range(300))} {','.join(f'{own}f{n}=1' for n in range(600))}"
        for own in "ab"
    ]
    assert list(fitting(parse_lines("\n".join(lines).encode())["m"], (TIME,), Refusals()).lines) == [1]


def test_too_many_tags_take_no_memory_for_each_row() -> None:
    """Absent tags are counted by series. A byte for each tag and row was gigabytes for a body of a few kilobytes."""
    wide = "".join(f"m,{','.join(f'{own}{n}=a' for n in range(1_000))} v=1\n" for own in "ab")
    rows = parse_lines(wide.encode() + b"m v=1\n" * 20_000)["m"]
    tracemalloc.start()
    try:
        assert len(fitting(rows, (TIME,), Refusals()).lines) == 20_000
        assert tracemalloc.get_traced_memory()[1] < 10 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("body", [b"m e=1 1\nm,a=x,e=x a=1 2", b"m,a=x b=1 1\nm,b=x a=1 2"])
def test_a_line_that_is_refused_for_one_name_gives_no_other_its_role(body: bytes) -> None:
    """Both lines were refused, the first for a tag that the table did not get."""
    assert list(fitting(parse_lines(body)["m"], (TIME,), Refusals()).lines) == [1]


def test_a_line_that_is_too_wide_by_itself_takes_no_room() -> None:
    body = f"m {','.join(f'f{n}=1' for n in range(COLUMNS_MAX - 1))} 1\nm,host=a v=1 2"
    assert list(fitting(parse_lines(body.encode())["m"], (TIME, V), Refusals()).lines) == [2]


STORAGE = 'm,type=dir type="dir",used=1 1'  # as Proxmox VE sends them
CONTAINER = 'm type="lxc" 2'
EXPORTED = "m,type=nfs used=3 3"  # an export of InfluxDB has one field a line


def _stored(*bodies: str) -> dict[int, dict[str, Any]]:
    """The rows that a new table takes of these bodies, by their times."""
    columns: tuple[Column, ...] = (TIME,)
    found: dict[int, dict[str, Any]] = {}
    for body in bodies:
        parsed = parse_lines(body.encode())["m"]
        fitting(parsed, columns, Refusals())  # with accept_partial=false, rows are judged twice
        rows = fitting(parsed, columns, Refusals())
        columns += new_columns(rows, columns)
        for row, time in enumerate(rows.times_ns):
            values = {name: texts[rows.row_series[row]] for name, texts in rows.tags.items()}
            values |= {one.name: one.values[row] for one in rows.fields.values()}
            found[time] = {name: value for name, value in values.items() if value}
    return found


@pytest.mark.parametrize("bodies", [(STORAGE, CONTAINER), (CONTAINER, STORAGE), (f"{CONTAINER}\n{STORAGE}",)])
def test_a_text_that_comes_as_a_tag_and_as_a_field_gets_two_columns(bodies: tuple[str, ...]) -> None:
    """Whichever comes first, no line is refused, and the tag still tells series apart."""
    assert _stored(*bodies) == {1: {"type_tag": "dir", "type": "dir", "used": 1}, 2: {"type": "lxc"}}


@pytest.mark.parametrize("bodies", [(STORAGE, EXPORTED), (EXPORTED, STORAGE), (f"{STORAGE}\n{EXPORTED}",)])
def test_a_tag_that_comes_alone_is_never_renamed(bodies: tuple[str, ...]) -> None:
    """Its series would have two keys, or it could replace the row of another. Rather, one of the lines is refused."""
    assert list(_stored(*bodies).values()) in (
        [{"type_tag": "dir", "type": "dir", "used": 1}], [{"type": "nfs", "used": 3}],
    )  # fmt: skip


def test_a_second_name_that_is_too_long_costs_no_other_line() -> None:
    name = "n" * (NAME_BYTES_MAX - 1)
    assert _stored(f'm,{name}=a {name}="a" 1\nm used=2 2') == {2: {"used": 2}}


def test_the_second_column_of_a_name_replaces_none_of_the_body() -> None:
    """Its values would be lost without a word."""
    found, refused = written(f"{STORAGE}\nm,type_tag=a used=2 2")
    assert (found, [line for line, _ in refused]) == ([("a", 2.0)], [1])
