"""What one request of a client may ask for, and how much is said of what is wrong with it, has limits."""

import time
import tracemalloc

import msgspec
import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.protos.prometheus.v1.remote_pb2 import LabelMatcher
from metasrv_frontend.core import influx_results, prometheus
from metasrv_frontend.core.influxql import Selection, statements
from metasrv_frontend.core.refusals import LISTED_MAX, TEXT_BYTES_MAX, Refusals, texts_of
from metasrv_frontend.core.sql import inserts, text
from metasrv_frontend.core.sql.errors import BadValue
from metasrv_frontend.core.sql.statements import Insert
from metasrv_frontend.core.users import USERS_MAX, read_users, verifier_of
from tests.core.frontend.test_line_protocol import outcome

CPU = Table(
    1, "cpu", Schema(1, (Column("time", "timestamp_ns", ColumnRole.TIME), Column("v", "float64", ColumnRole.FIELD)))
)


def test_a_dashboard_of_short_steps_over_a_long_time() -> None:
    """Two rows a year apart are few, and filled by the second they are thirty million."""
    (statement,) = statements("SELECT mean(v) FROM cpu WHERE time > 0 GROUP BY time(1s)")
    select = Selection(statement.rest).select(CPU)

    def answer(room: influx_results.Room, *seconds: int) -> list[int]:
        times = pa.array([second * 10**9 for second in seconds], pa.timestamp("ns"))
        found = pa.table({"time": times, "mean": [1.0] * len(seconds)})
        frame = pa.table({"since": [0], "until": [None], "mean": [None]})
        (series,) = influx_results.series_of(select, found, frame, 10**9, room)
        return [time for time, _ in series["values"]]

    with pytest.raises(BadInput, match="longer steps"):
        answer(influx_results.Room(100, filled=20), 0, 10)
    for room, said in (influx_results.Room(100, filled=20), "longer steps"), (influx_results.Room(10), "fewer"):
        assert answer(room, 0, 9) == list(range(10))
        with pytest.raises(BadInput, match=said):  # a further statement of the same request
            answer(room, 0)


def test_rows_that_a_limit_leaves_out_do_not_become_values() -> None:
    """The newest row of each host took a gigabyte for each million rows of the table."""
    tagged = Table(1, "cpu", Schema(1, (Column("host", "string", ColumnRole.TAG), *CPU.schema.columns)))
    (statement,) = statements("SELECT v FROM cpu GROUP BY host LIMIT 2 OFFSET 1")
    hosts, numbers = [None, *100_000 * ["a"], "b", "b"], range(100_003)
    found = pa.table(
        {"host": pa.array(hosts, pa.string_view()), "time": pa.array(numbers, pa.timestamp("ns")), "v": numbers}
    )
    select = Selection(statement.rest).select(tagged)
    tracemalloc.start()
    try:
        series = list(influx_results.series_of(select, found, None, 1, influx_results.Room(3)))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert [(one["tags"]["host"], one["values"]) for one in series] == [("a", [[2, 2], [3, 3]]), ("b", [2 * [100_002]])]
    assert peak < 60 * len(hosts)


def test_an_answer_of_many_series_takes_little_more_than_its_text() -> None:
    """The last values of a million series took 1.5 GB. Some series here lie across the end of a slice of rows."""
    tagged = Table(1, "cpu", Schema(1, (Column("host", "string", ColumnRole.TAG), *CPU.schema.columns)))
    (statement,) = statements("SELECT v FROM cpu GROUP BY host")
    select, numbers = Selection(statement.rest).select(tagged), range(15_000)
    hosts = [f"h{number // 3:04}" for number in numbers]
    found = pa.table({"host": hosts, "time": pa.array(numbers, pa.timestamp("ns")), "v": numbers})
    tracemalloc.start()
    try:
        series = influx_results.series_of(select, found, None, 1, influx_results.Room(15_000))
        text = influx_results.as_json(series, 1 << 20)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert text is not None
    assert [(one["tags"]["host"], one["values"]) for one in msgspec.json.decode(text)] == [
        (hosts[first], [[at, at] for at in range(first, first + 3)]) for first in numbers[::3]
    ]
    assert peak < 3 * len(text)


@pytest.mark.parametrize(
    ("q", "said"),
    [
        pytest.param(f"SELECT {'v + ' * 3_000}v FROM cpu", "words before FROM", id="words"),
        pytest.param(f"SELECT {'*, ' * 2_000}v FROM cpu", "1,000 columns", id="columns"),
        pytest.param(f"SELECT v FROM cpu GROUP BY {'a, ' * 2_000}a", "1,000 tags", id="tags"),
    ],
)
def test_a_select_of_influxql_with_very_many_columns(q: str, said: str) -> None:
    """It is translated on the loop: 3,000 columns stopped the frontend for seconds."""
    with pytest.raises(BadInput, match=said):
        Selection(statements(q)[0].rest).select(CPU)


@pytest.mark.slow
def test_a_long_text_of_influxql() -> None:
    """Its words are read one after the other, and each once."""
    start_s = time.process_time()
    (statement,) = statements(f"SELECT {'a ' * 400_000}FROM b")
    assert statement.what == "SELECT"
    assert time.process_time() - start_s < 10


def test_a_pattern_that_every_metric_matches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each metric is a query of its own."""
    monkeypatch.setattr(prometheus, "METRICS_MAX", 3)
    tables = [Table(n, f"cpu{n}", CPU.schema) for n in range(4)]
    matchers = [LabelMatcher(type=LabelMatcher.RE, name="__name__", value="cpu.*")]
    assert len(prometheus.metrics_of(tables[:3], matchers)) == 3
    with pytest.raises(BadInput, match="name them"):
        prometheus.metrics_of(tables, matchers)


def test_a_pattern_that_takes_long_to_compile() -> None:
    """It is compiled once for all metrics, and refused where even that takes seconds."""
    tables, start_s = [Table(n, f"cpu{n}", CPU.schema) for n in range(200)], time.process_time()
    assert not prometheus.metrics_of(tables, [LabelMatcher(type=LabelMatcher.RE, name="__name__", value=r"\p{L}{400}")])
    with pytest.raises(BadInput, match="shorten it"):
        prometheus.metrics_of([CPU], [LabelMatcher(type=LabelMatcher.RE, name="__name__", value="x{0,1000}" * 100)])
    with pytest.raises(BadInput, match="shorten it"):
        prometheus.metrics_of([CPU], [LabelMatcher(type=LabelMatcher.RE, name="__name__", value="x?" * 40_000)])
    assert prometheus.metrics_of([CPU], [LabelMatcher(type=LabelMatcher.RE, name="__name__", value=r"[^{}]+|\{id\}")])
    chosen = "|".join(f"host{n}.example.org" for n in range(2_000))  # as a dashboard writes a long list
    assert prometheus.metrics_of(
        [CPU], [LabelMatcher(type=LabelMatcher.RE, name="__name__", value=f"({chosen}|cpu).*")]
    )
    assert time.process_time() - start_s < 5


def test_an_insert_of_many_expressions(monkeypatch: pytest.MonkeyPatch) -> None:
    """Plain values are cheap, and each expression is a column of a query."""
    monkeypatch.setattr(inserts, "EXPRESSIONS_MAX", 2)
    row = "(1 + 1, 5)"
    few, many = map(
        text.parse, text.statements(f"INSERT INTO t VALUES {row}, {row}; INSERT INTO t VALUES {row}, {row}, {row}")
    )
    assert isinstance(few, Insert)
    assert isinstance(many, Insert)
    assert len(inserts.expressions(few)) == 2
    with pytest.raises(BadValue, match="at most 2"):
        inserts.expressions(many)


def test_what_is_said_of_bad_lines() -> None:
    """An answer is not longer than its request: some lines are shown, each by its beginning, and all are counted."""
    refusals = Refusals()
    for line in range(1, 3 * LISTED_MAX):
        refusals.add(line, "bad")
    assert (len(refusals.listed), refusals.count) == (LISTED_MAX, 3 * LISTED_MAX - 1)
    assert texts_of(b"x" * 2 * TEXT_BYTES_MAX, [1]) == {1: "x" * TEXT_BYTES_MAX}


def test_a_file_of_too_many_users() -> None:
    """All of them are in memory, and the file is read again with each change."""
    secret = verifier_of("right", b"0123456789abcdef")
    lines = [f"user{n}={secret}" for n in range(USERS_MAX + 1)]
    assert len(read_users("\n".join(lines[1:]))) == USERS_MAX
    with pytest.raises(BadInput, match="10001 users"):
        read_users("\n".join(lines))


def test_a_line_without_a_blank_costs_no_more_than_its_own_bytes() -> None:
    """Each such line copied all the rest of its body: 800 KB of them kept a frontend busy for half a minute."""
    body = b"a\\b\n" + b"#%s\n" % (b"x" * 1_000) * 2_000
    tracemalloc.start()
    try:
        _, refused = outcome(body, exact_only=True)
        _, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert refused == [1]
    assert most < len(body) / 2
