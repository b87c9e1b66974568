"""What a Prometheus server sends and asks for, as rows and as SQL.

Read back, every number of every table is a metric: `greptime_value` under its table's name, any other field behind it:
`usage_user` of table `cpu` is `cpu_usage_user`, as Telegraf names it for Prometheus.
"""

import itertools
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from groundwork.core.errors import BadInput
from groundwork.core.patterns import compiles_quickly
from groundwork.core.table import TIME_UNITS_NS, ColumnRole, Table
from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from metasrv_frontend.core.go_patterns import for_engine
from metasrv_frontend.core.line_values import TIME_NS_MAX
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.samples import VALUE, Samples
from metasrv_frontend.core.sql.quoting import as_text, literal, quoted
from metasrv_frontend.core.table_rows import I64_MIN, NUMBERS, TableRows

NAME = "__name__"
MS_NS = 1_000_000
METRICS_MAX = 100  # of one query: each is a query of a table
PATTERNS_MAX = 32  # of one query: each may take some tenths of a second to compile
_SEND_CLASSIC = "set `always_scrape_classic_histograms: true` and `send_native_histograms: false`"


def rows_of(request: wire.WriteRequest, refusals: Refusals) -> dict[str, TableRows]:
    """The samples by table. Where a series is refused it is known by its number in the request, from 1."""
    found = Samples(refusals)
    for number, series in enumerate(request.timeseries, 1):
        labels = {label.name: label.value for label in series.labels}
        if series.histograms:
            found.refuse(number, f"native histograms of {labels.get(NAME)!r} are not stored: {_SEND_CLASSIC}")
        if len(labels) < len(series.labels):
            found.refuse(number, "it has two labels of one name, and only one of them could be stored")
        elif series.samples:
            found.add(
                number,
                labels.pop(NAME, ""),
                labels,
                [sample.timestamp * MS_NS for sample in series.samples],
                [sample.value for sample in series.samples],
            )
    return found.tables


class Metric(NamedTuple):
    """A field that holds numbers."""

    name: str
    table: Table
    field: str
    labels: dict[str, str]  # the name of each tag, as a label


def patterns_in(matchers: Sequence[wire.LabelMatcher]) -> int:
    """How many of them are patterns. Raises BadInput where these are too many."""
    count = sum(matcher.type not in (wire.LabelMatcher.EQ, wire.LabelMatcher.NEQ) for matcher in matchers)
    if count > PATTERNS_MAX:
        raise BadInput("matchers", f"{count} of them are patterns, of at most {PATTERNS_MAX}: name fewer")
    return count


def metrics_of(tables: Iterable[Table], matchers: Sequence[wire.LabelMatcher], plain: bool = False) -> list[Metric]:
    """The metrics whose names match. Raises BadInput where they are too many, or a matcher is no pattern.

    `plain`: with names that Prometheus 2 knows. For one other name it drops the whole answer.
    """
    of_name = [matcher for matcher in matchers if matcher.name == NAME]
    equal = [matcher.value for matcher in of_name if matcher.type == wire.LabelMatcher.EQ]
    found = []
    for table in tables:
        first = _plain(table.name, ":") if plain else table.name
        if equal and not equal[0].startswith(first):
            continue  # the usual question is for one metric, and tables may be many
        for column in table.schema.columns:
            if column.role is ColumnRole.FIELD and column.type in NUMBERS:
                name = table.name if column.name == VALUE else f"{table.name}_{column.name}"
                name = _plain(name, ":") if plain else name
                found.append((name, table, column.name))
    for matcher in of_name:
        found = list(itertools.compress(found, _matches([name for name, *_ in found], matcher)))
    if len(found) > METRICS_MAX:
        raise BadInput("matchers", f"{len(found)} metrics match, of at most {METRICS_MAX}: name them")
    return [Metric(name, table, field, _labels(table, plain)) for name, table, field in found]


def _plain(name: str, also: str = "") -> str:
    if name.isascii() and name.isidentifier():  # most are, and each question looks at the names of all tables
        return name
    return re.sub(f"[^A-Za-z0-9{also}]|^(?=[0-9])", "_", name)


def _labels(table: Table, plain: bool) -> dict[str, str]:
    """A name that is in the way of another is changed as Prometheus does it."""
    labels: dict[str, str] = {}
    taken = {NAME, *(column.name for column in table.schema.columns)}
    for tag in table.schema.tags:
        label = _plain(tag.name) if plain else tag.name
        while label == NAME or (label != tag.name and label in taken):
            label = f"exported_{label}"
        labels[tag.name] = label
        taken.add(label)
    return labels


def _matches(values: list[str], matcher: wire.LabelMatcher) -> list[bool]:
    """Of all values at once: Arrow compiles a pattern anew for each call."""
    match matcher.type:
        case wire.LabelMatcher.EQ:
            return [value == matcher.value for value in values]
        case wire.LabelMatcher.NEQ:
            return [value != matcher.value for value in values]
    if not compiles_quickly(_whole(matcher.value)):
        raise BadInput("matchers", "a pattern is too long once its repetitions are written out: shorten it")
    try:
        like = pc.match_substring_regex(pa.array(values, pa.string()), _whole(matcher.value))  # RE2, as in Prometheus
    except pa.ArrowInvalid as error:
        raise BadInput("matchers", f"{matcher.value!r} is no pattern: {error}") from error
    return [one is (matcher.type == wire.LabelMatcher.RE) for one in like.to_pylist()]


def _whole(pattern: str) -> str:
    """Patterns match whole values."""
    return f"^(?s:{pattern})$"


def sql_of(metric: Metric, query: wire.Query) -> str | None:
    """The query for the samples of one metric, series by series; None where none can match."""
    schema = metric.table.schema
    tags = {metric.labels[column.name]: as_text(column) for column in schema.tags}
    time = quoted(schema.time.name)
    wanted = [
        f"{quoted(metric.field)} IS NOT NULL",
        f"{time} >= to_timestamp_nanos({_nanoseconds(query.start_timestamp_ms)})",
        f"{time} <= to_timestamp_nanos({_nanoseconds(query.end_timestamp_ms)})",
    ]
    for matcher in query.matchers:
        if matcher.name == NAME:
            continue
        if matcher.name in tags:
            wanted.append(_condition(tags[matcher.name], matcher))
        elif not _matches([""], matcher)[0]:  # an absent label is an empty one
            return None
    columns = ", ".join([*(f"{label} AS {quoted(name)}" for name, label in tags.items()), time, quoted(metric.field)])
    order = ", ".join([*map(quoted, tags), time])
    table, condition = f"{quoted(metric.table.database)}.{quoted(metric.table.name)}", " AND ".join(wanted)
    return f"SELECT {columns} FROM {table} WHERE {condition} ORDER BY {order}"  # noqa: S608 - all in it is quoted


def _nanoseconds(time_ms: int) -> int:
    """Open ranges end at the first or last millisecond that there is."""
    return min(max(time_ms * MS_NS, I64_MIN), TIME_NS_MAX)


def _condition(tag: str, matcher: wire.LabelMatcher) -> str:
    if matcher.type == wire.LabelMatcher.EQ and matcher.value:
        return f"{tag} = {literal(matcher.value)}"  # as it is, so that it may lead to one region
    if matcher.type in (wire.LabelMatcher.EQ, wire.LabelMatcher.NEQ):
        operator, value = "=" if matcher.type == wire.LabelMatcher.EQ else "<>", matcher.value
    else:
        operator, value = "~" if matcher.type == wire.LabelMatcher.RE else "!~", _whole(for_engine(matcher.value))
    return f"coalesce({tag}, '') {operator} {literal(value)}"


def series_of(metric: Metric, rows: pa.Table) -> Iterator[wire.TimeSeries]:
    """The series of what `sql_of` asks for: its rows come sorted by their tags."""
    tags = [rows.column(i).combine_chunks() for i in range(rows.num_columns - 2)]
    times = rows.column(-2).combine_chunks().cast(pa.int64()).to_numpy()
    unit_ns = TIME_UNITS_NS[metric.table.schema.time.type]
    # Whole numbers above 2**53 are rounded: Prometheus has no others than floats.
    values = rows.column(-1).combine_chunks().cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
    begins = np.zeros(rows.num_rows, dtype=bool)
    begins[:1] = True
    for tag in tags:
        values_of_tag = np.asarray(tag.to_pylist(), dtype=object)
        begins[1:] |= values_of_tag[1:] != values_of_tag[:-1]
    bounds = [*np.flatnonzero(begins).tolist(), rows.num_rows]
    for start, end in itertools.pairwise(bounds):
        labels = {
            name: tag[start].as_py() for name, tag in zip(rows.column_names, tags, strict=False) if tag[start].as_py()
        }
        labels[NAME] = metric.name
        yield wire.TimeSeries(
            labels=[wire.Label(name=name, value=value) for name, value in sorted(labels.items())],
            samples=[
                wire.Sample(timestamp=time * unit_ns // MS_NS, value=value)
                for time, value in zip(times[start:end].tolist(), values[start:end].tolist(), strict=True)
            ],
        )
