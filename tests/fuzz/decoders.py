"""Every decoder that faces the network, with good input for it, from which broken input is made."""

import gzip
import random
import struct
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import cramjam
import pyarrow as pa
from google.protobuf import json_format
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.protos.flight.v1 import sql_pb2
from groundwork.protos.prometheus.v1 import remote_pb2
from metasrv_frontend.bodies import unsnap, unzip
from metasrv_frontend.core import flight_sql, flight_values
from metasrv_frontend.core.influxql import Selection, statements
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.postgres.binary_copying import BinaryPieces
from metasrv_frontend.core.postgres.binary_copying import read_rows as read_binary
from metasrv_frontend.core.postgres.copying import Pieces, read_rows
from metasrv_frontend.core.postgres.expression_types import Relations
from metasrv_frontend.core.postgres.messages import Bind, Parse, read_first, read_message
from metasrv_frontend.core.postgres.parameter_types import parameter_types
from metasrv_frontend.core.postgres.parameters import bound, is_empty, literal, parameters
from metasrv_frontend.core.postgres.quoted_numbers import with_plain_numbers
from metasrv_frontend.core.prometheus import metrics_of, sql_of
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.session import Session
from metasrv_frontend.core.sql import text as sql
from metasrv_frontend.core.sql.aligned import Aligned
from metasrv_frontend.core.sql.column_names import with_unique_names
from metasrv_frontend.core.sql.meanings import with_usual_meanings
from metasrv_frontend.core.sql.spellings import with_engine_names
from metasrv_frontend.core.sql.statements import CopyForm
from metasrv_frontend.core.sql.whole_times import with_whole_times
from metasrv_frontend.protocols.otlp import JSON, PROTOBUF
from metasrv_frontend.protocols.otlp import _rows as otlp_rows
from metasrv_frontend.protocols.prometheus import _decoded
from metasrv_frontend.protocols.prometheus import _rows as prometheus_rows

Decoder = tuple[Sequence[bytes], Callable[[bytes], Any]]
LINES = b"""cpu,host=a,dc=x v=1,n=2i,s="a \\"b\\"" 1700000000000000000
my\\ mem,t\\==\\, u=18446744073709551615u,f=t
# remark
cpu,host=b v=-1e5,n=3i 5"""
SAMPLES = remote_pb2.WriteRequest(
    timeseries=[
        remote_pb2.TimeSeries(
            labels=[remote_pb2.Label(name="__name__", value=f"up_{n}"), remote_pb2.Label(name="job", value="a")],
            samples=[remote_pb2.Sample(value=1.5, timestamp=1_700_000_000_000 + n)],
        )
        for n in range(4)
    ]
).SerializeToString()
QUESTION = remote_pb2.ReadRequest(
    queries=[
        remote_pb2.Query(
            start_timestamp_ms=1,
            end_timestamp_ms=1_700_000_000_000,
            matchers=[
                remote_pb2.LabelMatcher(name="__name__", value="cpu_usage"),
                remote_pb2.LabelMatcher(name="host", value="a.*|b", type=remote_pb2.LabelMatcher.RE),
            ],
        )
    ]
).SerializeToString()
POINTS = ExportMetricsServiceRequest()
for kind in ("gauge", "sum", "histogram", "exponential_histogram", "summary"):
    metric = POINTS.resource_metrics.add().scope_metrics.add().metrics.add(name=f"a.{kind}", unit="ms")
    point = getattr(metric, kind).data_points.add(time_unix_nano=1_700_000_000_000_000_000)
    point.attributes.add(key="host").value.string_value = "a"
POINTS.resource_metrics[2].scope_metrics[0].metrics[0].histogram.data_points[0].bucket_counts.extend([1, 2])
EXPONENTIAL = POINTS.resource_metrics[3].scope_metrics[0].metrics[0].exponential_histogram.data_points[0]
EXPONENTIAL.positive.bucket_counts.append(1)
EXPONENTIAL.scale = -(1 << 31)
QL = b"""SELECT mean("v") AS m FROM "db"."rp"."cpu" WHERE time > now() - 1h AND host::tag =~ /a.*/ GROUP BY time(1m)"""
CHANGES = b"""SELECT non_negative_derivative(last(usage), 1s) * 8 AS "up", host FROM cpu
WHERE time >= 1700000000000ms AND host = 'a' GROUP BY time(10s, 1s), host fill(none) ORDER BY time DESC"""
ZONED = b"SELECT sum(v) FROM cpu WHERE time > '2024-03-31 02:30:00' - 1d GROUP BY time(1d, 6h) tz('Europe/Berlin')"
CREATED = Path(__file__).parents[1] / "core/frontend/statements/create_table.sql"
SQL = [
    b"INSERT INTO cpu (host, ts, usage) VALUES ('a''b', '2024-01-01 00:00:00', 1.5), ('b', 5, NULL)",
    b"INSERT INTO cpu VALUES ('a', now() - INTERVAL '1 day', -1e5 * 2, DEFAULT)",
    b"SELECT host, max(usage) FROM cpu AS \"c\" WHERE ts > 1700000000000 AND host IN ('a', $1) GROUP BY 1; SELECT 1",
    b"ALTER TABLE a.cpu ADD COLUMN idle DOUBLE DEFAULT 1 COMMENT 'x'; ALTER TABLE cpu SET 'ttl' = '7d'",
    b"DELETE FROM cpu WHERE host = 'a' /* all */ AND ts BETWEEN 1 AND 2; SHOW TABLES LIKE '%pu' -- end",
    b"SELECT ts, avg(v) RANGE '5m' FILL LINEAR AS v FROM cpu WHERE ts > 5 ALIGN '1m' TO '2024-01-01' BY (host) FILL -1",
    *(line.encode() for line in CREATED.read_text().splitlines() if line.upper().startswith("CREATE")),
]
CPU = Table(
    table_id=1,
    name="cpu",
    schema=Schema(
        1,
        (
            Column("host", "string", ColumnRole.TAG),
            Column("ts", "timestamp_ms", ColumnRole.TIME),
            Column("usage", "float64", ColumnRole.FIELD),
        ),
    ),
    partitions=1,
    partition_columns=(),
)


def _text(value: str) -> bytes:
    return value.encode() + b"\0"


def _message(letter: bytes, body: bytes) -> bytes:
    return letter + struct.pack(">I", len(body) + 4) + body


MESSAGES = [
    struct.pack(">II", 41, 3 << 16) + _text("user") + _text("ann") + _text("database") + _text("public") + b"\0",
    _message(b"Q", _text("SELECT 1")),
    _message(b"P", _text("s") + _text("SELECT * FROM cpu WHERE host = $1 LIMIT $2") + struct.pack(">HII", 2, 25, 0)),
    _message(b"B", _text("") + _text("s") + struct.pack(">HHHHi", 2, 0, 1, 2, 1) + b"a" + struct.pack(">iqH", 8, 5, 0)),
    _message(b"D", b"S" + _text("s")),
    _message(b"E", _text("") + struct.pack(">i", 0)),
]
VALUES = [  # a PostgreSQL type, and a binary value of it
    struct.pack(">Ii", 23, 5),
    struct.pack(">Id", 701, 1.5),
    struct.pack(">Iq", 1114, 700_000_000_000_000),
    struct.pack(">IhhHhhh", 1700, 2, 0, 0, 2, 12, 3400),
    struct.pack(">I", 25) + b"it's",
]
ROWS = pa.record_batch({"a": [1, None, 3], "b": ["x", "", None], "c": pa.array(["x", "y", "x"]).dictionary_encode()})


def _stream() -> bytes:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, ROWS.schema) as stream:
        stream.write_batch(ROWS)
    return sink.getvalue().to_pybytes()


COMMANDS = [
    flight_sql.packed(sql_pb2.CommandStatementQuery(query="SELECT 1")),
    flight_sql.packed(
        sql_pb2.CommandPreparedStatementQuery(
            prepared_statement_handle=flight_values.handle_of(flight_values.Prepared("SELECT $1", [["1"]]))
        )
    ),
    flight_sql.packed(sql_pb2.CommandGetTables(db_schema_filter_pattern="%", table_types=["TABLE"])),
]

COPIED = [
    b"tann\t2024-01-01\\t\t\\N\nb\\\\b\t\\x41\\101\t1.5\n\\.\nrest",
    b'c"a ""b""\n",2024-01-01,\nb,,1.5\n',
]
ROW = struct.pack(">hi1siqid", 3, 1, b"a", 8, 700_000_000_000_000, 8, 1.5)


def _rows(parse: Callable[[bytes, Refusals], dict[str, Any]], body: bytes) -> None:
    """Whatever is taken is whole: as many times, series and values as rows."""
    for table in parse(body, Refusals()).values():
        rows = len(table.row_series)
        assert rows == len(table.times_ns) == len(table.lines) > 0
        assert all(len(field.values) == rows for field in table.fields.values())
        assert all(len(values) == table.series for values in table.tags.values())


def _select(body: bytes) -> None:
    for statement in statements(body.decode(errors="replace")):
        if statement.what == "SELECT":
            Selection(statement.rest).select(CPU)


def _values(body: bytes) -> None:
    rows = flight_values.rows_of([body], 1 << 16)
    list(flight_values.in_parts(flight_values.Prepared("SELECT $100"), rows))


def _read(body: bytes) -> None:
    for query in _decoded(remote_pb2.ReadRequest(), body).queries:
        for found in metrics_of([CPU], query.matchers):
            sql_of(found, query)


def _statements(body: bytes) -> None:
    for statement in sql.statements(body.decode(errors="replace")):
        statement.names()
        if statement.verb in sql.QUERIES:
            with_whole_times(statement, {"ts": "timestamp_ms"})
            with_engine_names(statement)
            with_plain_numbers(statement.text, Relations([CPU], (), Session()))
            with_unique_names(with_usual_meanings(statement.text, [CPU]))
            if statement.names() >= {"range", "align"}:
                Aligned(statement).sql(CPU.schema, "UTC")
        else:
            sql.parse(statement)


def _postgres(body: bytes) -> None:
    if body[:1] == b"\0":
        read_first(body[4:])
        return
    message = read_message(body[:1], body[5:])
    if isinstance(message, Parse) and not is_empty(message.sql):
        parameter_types(sql.statements(message.sql), parameters(message.sql) % 100, Relations((), (), Session()))
    if isinstance(message, Bind):
        bound("SELECT $1, $2", ["NULL"] * len(message.values))


def _copied(body: bytes) -> None:
    form = CopyForm(True, ",", "") if body[:1] == b"c" else CopyForm()
    pieces = Pieces(form.csv)
    for text in (pieces.add(body[1:]), pieces.rest()):
        if text:
            read_rows(text, form, ["host", "ts", "usage"])


def _copied_binary(body: bytes) -> None:
    pieces = BinaryPieces(len(CPU.schema.columns))
    for rows in (pieces.add(body), pieces.rest()):
        read_binary(rows, CPU.schema.columns)


def _command(body: bytes) -> None:
    command = flight_sql.unpacked(body)
    if isinstance(command, sql_pb2.CommandPreparedStatementQuery):
        list(flight_values.kept(command.prepared_statement_handle).texts())


DECODERS: dict[str, Decoder] = {
    "line protocol": ([LINES], partial(_rows, lambda body, refusals: parse_lines(body, refusals=refusals))),
    "remote write": ([SAMPLES], partial(_rows, prometheus_rows)),
    "remote read": ([QUESTION], _read),
    "OpenTelemetry": ([POINTS.SerializeToString()], partial(_rows, lambda body, r: otlp_rows(body, PROTOBUF, r))),
    "OpenTelemetry in JSON": (
        [json_format.MessageToJson(POINTS, indent=None).encode()],
        partial(_rows, lambda body, r: otlp_rows(body, JSON, r)),
    ),
    "InfluxQL": ([QL, CHANGES, ZONED], _select),
    "SQL": (SQL, _statements),
    "PostgreSQL messages": (MESSAGES, _postgres),
    "PostgreSQL values": (VALUES, lambda body: literal(body[4:], int.from_bytes(body[:4], "big"), True)),
    "COPY": (COPIED, _copied),
    "binary COPY": ([b"PGCOPY\n\xff\r\n\0" + bytes(8) + ROW * 3 + b"\xff\xff"], _copied_binary),
    "Flight SQL": (COMMANDS, _command),
    "Arrow rows": ([_stream()], _values),
    "snappy": ([bytes(cramjam.snappy.compress_raw(LINES * 3))], lambda body: unsnap(body, 10_000)),
    "gzip": ([gzip.compress(LINES * 3, mtime=0)], lambda body: unzip(body, 10_000)),
}


def broken(name: str, seed: int) -> bytes:
    """Good input of a decoder, with some bytes changed, taken out, repeated, or put elsewhere."""
    chance = random.Random(seed)
    made = bytearray(chance.choice(DECODERS[name][0]))
    for _ in range(chance.randint(1, 4)):
        at, size = chance.randrange(len(made) + 1), chance.randint(1, 12)
        match chance.randrange(4):
            case 0:
                made[at : at + 1] = chance.randbytes(1)
            case 1:
                del made[at : at + size]
            case 2:
                made[at:at] = made[at : at + size] * chance.randint(1, 50)
            case _:
                made[at:at] = chance.choice([b'"', b"\\", b"\n", b"=", b" ", b",", b"\0", b"\xff", b"(", b"9" * 30])
    return bytes(made)
