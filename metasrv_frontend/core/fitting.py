"""Whether a table can hold some rows, what it must be widened by, and which rows it cannot hold whatever is done.

A table that is still to be made is one that has only its time column. A value that its column cannot hold costs the row
that has it, with words, and no other.
"""

import copy
from collections.abc import Iterable, Iterator, Mapping, Sequence

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from groundwork.core.arrow import arrow_type
from groundwork.core.table import COLUMNS_MAX, NAME_BYTES_MAX, Column, ColumnRole, Table
from metasrv_frontend.core.decimals import checked_cast
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.sql.values import NOT_OF_TYPE, of_text
from metasrv_frontend.core.table_rows import FieldColumn, TableRows

Mask = npt.NDArray[np.bool_]  # for each row or series, whether it has something
Known = Mapping[str, Column]  # the columns of a table, by their names


def time_column(name: str) -> Column:
    """Of a table that is made by its first write."""
    return Column(name, "timestamp_ns", ColumnRole.TIME)


def columns_for(rows: TableRows, time: Column) -> tuple[Column, ...]:
    """The columns of a table that is made by its first write: tags, time, fields."""
    added = new_columns(rows, (time,))
    tags = sum(c.role is ColumnRole.TAG for c in added)
    return (*added[:tags], time, *added[tags:])


def new_columns(rows: TableRows, columns: Iterable[Column]) -> tuple[Column, ...]:
    """The columns that a table must be widened by to hold these rows: tags, then fields."""
    known = {c.name for c in columns}
    return (
        *(Column(tag, "string", ColumnRole.TAG) for tag in rows.tags if tag not in known),
        *(Column(f.name, f.best_type(), ColumnRole.FIELD) for f in rows.fields.values() if f.name not in known),
    )


def still_lacks(rows: TableRows, before: Table, now: Table) -> bool:
    """Whether a table that has changed is to be widened for these rows, and what they were judged by still holds."""
    there = set(now.schema.columns)
    left = tuple(column for column in new_columns(rows, before.schema.columns) if column not in there)
    return now.table_id == before.table_id and bool(left) and left == new_columns(rows, there)


def fits(rows: TableRows, columns: Iterable[Column]) -> bool:
    """Whether a table of these columns has a place for all, judged without looking at the rows."""
    known = {c.name: (c.role, c.type) for c in columns}
    return all(known.get(tag) == (ColumnRole.TAG, "string") for tag in rows.tags) and all(
        known.get(f.name) == (ColumnRole.FIELD, f.type) and not f.odd_rows for f in rows.fields.values()
    )


def fitting(rows: TableRows, columns: Sequence[Column], refusals: Refusals) -> TableRows:
    """The rows that a table of these columns can hold, once it is widened by what is new. The others are refused."""
    known = {c.name: c for c in columns}
    rows = _with_second_names(rows)
    # Step by step: a row that is refused gives no new column its role, its room or its type.
    for unfit in (_unfit_for_known, _in_both_roles, _in_other_role, _too_wide, _without_room, _unfit_for_new):
        rows = _without(rows, dict(unfit(rows, known)), refusals)
    return rows


def _with_second_names(rows: TableRows) -> TableRows:
    """Proxmox VE sends one text as the tag `type` and as the field `type`. That tag becomes `type_tag`.

    Neither the table nor another line can get a line's tag renamed. So a series never has two keys.
    """
    seconds = {name: f"{name}_tag" for name in rows.tags if name in rows.fields and _always_comes_twice(rows, name)}
    for name, second in list(seconds.items()):
        if len(second.encode()) > NAME_BYTES_MAX or second in rows.tags or second in rows.fields:
            del seconds[name]
    if not seconds:
        return rows
    named = copy.copy(rows)  # the caller may judge the same rows again
    named.tags = {seconds.get(name, name): values for name, values in rows.tags.items()}
    return named


def _always_comes_twice(rows: TableRows, name: str) -> bool:
    """Whether each row that has this tag has the same text as a field of that name."""
    tag, texts = rows.tags[name], rows.fields[name].values
    return all(not tag[at] or tag[at] == text for text, at in zip(texts, rows.row_series, strict=True))


def _unfit_for_known(rows: TableRows, known: Known) -> Iterator[tuple[int, str]]:
    for tag, values in rows.tags.items():
        if (column := known.get(tag)) is None:
            continue
        if reason := _no_tag(column):
            yield from ((row, reason) for row, series in enumerate(rows.row_series) if values[series])
        elif column.type != "string" and (wrong := _not_of_type(set(values) - {""}, column)):
            reason = f"tag type conflict: {tag!r} is {column.type}, and this line has other text"
            yield from ((row, reason) for row, series in enumerate(rows.row_series) if values[series] in wrong)
    for field in rows.fields.values():
        if field.name in known:
            yield from _unfit_rows(known[field.name], field)


def _unfit_for_new(rows: TableRows, known: Known) -> Iterator[tuple[int, str]]:
    for field in rows.fields.values():
        if field.name not in known:
            yield from _unfit_rows(Column(field.name, field.best_type(), ColumnRole.FIELD), field)


def _series_with(rows: TableRows, name: str) -> Mask:
    return np.array([bool(value) for value in rows.tags[name]], bool)


def _with_field(rows: TableRows, name: str) -> Mask:
    return np.array([value is not None for value in rows.fields[name].values], bool)


def _tags_and_fields(rows: TableRows, known: Known) -> Iterator[tuple[str, Mask, Mask]]:
    """The new names that are both, with the rows that have them as a tag, and those that have them as a field."""
    for name in rows.tags:
        if name in rows.fields and name not in known:
            yield name, _series_with(rows, name)[np.frombuffer(rows.row_series, np.int32)], _with_field(rows, name)


def _in_both_roles(rows: TableRows, known: Known) -> Iterator[tuple[int, str]]:
    for name, tag, field in _tags_and_fields(rows, known):
        yield from ((row, f"{name!r} is a tag, not a field") for row in np.flatnonzero(tag & field).tolist())


def _in_other_role(rows: TableRows, known: Known) -> Iterator[tuple[int, str]]:
    """A new name that is both a tag and a field becomes what more rows have it as. The other rows, and why."""
    left = np.ones(len(rows.row_series), bool)
    for name, tag, field in _tags_and_fields(rows, known):
        is_tag = (tag & left).sum() >= (field & left).sum()
        reason = f"{name!r} is a tag, not a field" if is_tag else f"{name!r} is a field, not a tag"
        other = (field if is_tag else tag) & left
        yield from ((row, reason) for row in np.flatnonzero(other).tolist())
        left &= ~other


def _new_names(rows: TableRows, known: Known) -> tuple[list[str], list[str]]:
    return [name for name in rows.tags if name not in known], [name for name in rows.fields if name not in known]


def _too_wide(rows: TableRows, known: Known) -> Iterator[tuple[int, str]]:
    """The rows that would lack room even if they came alone, and why."""
    (tags, fields), room = _new_names(rows, known), COLUMNS_MAX - len(known)
    if len(tags) + len(fields) <= room:
        return
    of_row, of_series = np.frombuffer(rows.row_series, np.int32), np.zeros(rows.series, np.int32)
    over: dict[int, str] = {}  # by series: its first tag without room
    for name in tags:
        of_series += (has := _series_with(rows, name))
        over |= dict.fromkeys(np.flatnonzero(has & (of_series == room + 1)).tolist(), _no_room(name))
    yield from ((row, over[series]) for row, series in enumerate(rows.row_series) if series in over)
    needs = of_series[of_row]
    for name in fields:
        needs += (has := _with_field(rows, name))
        yield from ((row, _no_room(name)) for row in np.flatnonzero(has & (needs == room + 1)).tolist())


def _without_room(rows: TableRows, known: Known) -> Iterator[tuple[int, str]]:
    """Where the new columns are too many, those that most rows have are made. The rows that need another, and why.

    Among equals those of the earlier row come first, so that it gets all of its own. Tags are looked at by series:
    tags by rows would be far more than a body may have.
    """
    (tags, fields), room = _new_names(rows, known), COLUMNS_MAX - len(known)
    if len(tags) + len(fields) <= room:
        return
    used, firsts, counts = np.unique(np.frombuffer(rows.row_series, np.int32), return_index=True, return_counts=True)
    ranks: dict[str, tuple[int, int]] = {}
    for name in tags:
        has = _series_with(rows, name)[used]
        ranks[name] = -int(counts[has].sum()), int(firsts[has].min(initial=len(rows.row_series)))
    for name in fields:
        has = _with_field(rows, name)
        ranks[name] = -int(has.sum()), int(has.argmax())
    of_series: dict[int, str] = {}
    for name in reversed(sorted(ranks, key=ranks.__getitem__)[room:]):  # the first that lacks room is named
        if name in rows.tags:
            of_series |= dict.fromkeys(np.flatnonzero(_series_with(rows, name)).tolist(), _no_room(name))
        else:
            yield from dict.fromkeys(np.flatnonzero(_with_field(rows, name)).tolist(), _no_room(name)).items()
    yield from ((row, of_series[series]) for row, series in enumerate(rows.row_series) if series in of_series)


def not_needing(rows: TableRows, columns: Sequence[Column], reason: str, refusals: Refusals) -> TableRows:
    """The rows that need none of these columns, which their table was refused. Without columns there is no table.

    Where tags are among them, only the rows with these go at first: the fields alone may be allowed.
    """
    needing: Iterable[int] = range(len(rows.row_series))
    if tags := [rows.tags[c.name] for c in columns if c.role is ColumnRole.TAG]:
        needing = (row for row, series in enumerate(rows.row_series) if any(values[series] for values in tags))
    elif fields := [rows.fields[c.name].values for c in columns]:
        needing = (row for row in range(len(rows.row_series)) if any(values[row] is not None for values in fields))
    return _without(rows, dict.fromkeys(needing, reason), refusals)


def _without(rows: TableRows, unfit: dict[int, str], refusals: Refusals) -> TableRows:
    for row in sorted(unfit):
        refusals.add(rows.lines[row], f"table {rows.name!r}: {unfit[row]}")
    return rows.without(unfit) if unfit else rows


def _no_tag(column: Column) -> str:
    return "" if column.role is ColumnRole.TAG else f"{column.name!r} is {_what(column)}, not a tag"


def _not_of_type(texts: set[str], column: Column) -> set[str]:
    """Those that are no value of a tag that SQL made with another type than text."""

    def readable(some: list[str]) -> bool:
        try:
            checked_cast(array := pa.array(some, pa.string()), arrow_type(column.type))
            if column.type == "json" or "float" in column.type:  # a cast takes any text for JSON, and 1e999 for a float
                of_text(array, column.type)
        except NOT_OF_TYPE:
            return False
        return True

    return set() if readable(list(texts)) else {text for text in texts if not readable([text])}


def _unfit_rows(column: Column, field: FieldColumn) -> Iterator[tuple[int, str]]:
    """The rows that have a value of this field for which there is no place, and why."""
    if column.role is not ColumnRole.FIELD:
        reason = f"{field.name!r} is {_what(column)}, not a field"
        yield from ((row, reason) for row, value in enumerate(field.values) if value is not None)
        return
    for row, has in field.unfit(column.type):
        yield row, f"field type conflict: {field.name!r} is {column.type}, and this line has {has}"


def _no_room(name: str) -> str:
    return f"it has {COLUMNS_MAX} columns, as many as may be, and {name!r} is not one of them"


def _what(column: Column) -> str:
    match column.role:
        case ColumnRole.TAG:
            return "a tag"
        case ColumnRole.TIME:
            return "the time column"
        case _:
            return f"a field of type {column.type}"
