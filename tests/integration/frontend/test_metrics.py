"""Metrics written by Prometheus' and OpenTelemetry's protocols come back, by SQL and as series."""

import struct
from pathlib import Path
from typing import Any

import cramjam
import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
    ExportMetricsServiceResponse,
)
from structlog.testing import capture_logs

from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from metasrv_frontend.core.samples import STALE
from metasrv_frontend.core.users import verifier_of
from tests.core.frontend.test_odd_metrics import POINT, request_of
from tests.integration.frontend.harness import World, cluster

SNAPPY = {"content-encoding": "snappy", "content-type": "application/x-protobuf"}
EQ, NEQ, RE, NRE = (getattr(wire.LabelMatcher, kind) for kind in ("EQ", "NEQ", "RE", "NRE"))
Labels = dict[str, str]


def series(labels: Labels, samples: list[tuple[int, float]]) -> wire.TimeSeries:
    """One series."""
    return wire.TimeSeries(
        labels=[wire.Label(name=name, value=value) for name, value in labels.items()],
        samples=[wire.Sample(timestamp=time, value=value) for time, value in samples],
    )


def packed(message: wire.WriteRequest | wire.ReadRequest) -> bytes:
    """As Prometheus sends it."""
    return bytes(cramjam.snappy.compress_raw(message.SerializeToString()))


async def read(w: World, *matchers: tuple[int, str, str], end_ms: int = 10**13) -> list[tuple[Labels, list[Any]]]:
    """The series that match, as a Prometheus server asks for them."""
    query = wire.Query(
        end_timestamp_ms=end_ms, matchers=[wire.LabelMatcher(type=t, name=n, value=v) for t, n, v in matchers]
    )
    answer = await w.http.post("/v1/prometheus/read", content=packed(wire.ReadRequest(queries=[query])), headers=SNAPPY)
    assert answer.status_code == 200, answer.text
    assert answer.headers["content-encoding"] == "snappy"
    (result,) = wire.ReadResponse.FromString(bytes(cramjam.snappy.decompress_raw(answer.content))).results
    return [
        ({label.name: label.value for label in found.labels}, [(s.timestamp, s.value) for s in found.samples])
        for found in result.timeseries
    ]


@pytest.mark.slow
async def test_what_prometheus_writes_it_reads_back(tmp_path: Path) -> None:
    """By every kind of matcher; an absent label is an empty one; the mark of a series' end keeps its bits."""
    up_a = {"__name__": "up", "job": "a", "instance": "x:1"}
    up_b = {"__name__": "up", "job": "b"}
    total = {"__name__": "http_requests_total", "job": "a", "code": "200"}
    async with cluster(tmp_path) as c:
        w = c.world
        sent = wire.WriteRequest(
            timeseries=[
                series(up_a, [(1_000, 1.0), (2_000, STALE)]),
                series(up_b, [(1_000, 0.0)]),
                series(total, [(1_500, 12.5)]),
                series({"job": "no name"}, [(1_000, 1.0)]),
            ]
        )
        answer = await w.http.post("/v1/prometheus/write", content=packed(sent), headers=SNAPPY)
        assert answer.status_code == 400  # which Prometheus does not send again
        assert "not written: 1 (series 4: the metric name" in answer.text
        assert await w.rows("SELECT job, greptime_value FROM http_requests_total") == [["a", 12.5]]
        [first, second] = await read(w, (EQ, "__name__", "up"))
        assert (first[0], second) == (up_a, (up_b, [(1_000, 0.0)]))
        assert [time for time, _ in first[1]] == [1_000, 2_000]
        assert struct.pack("<d", first[1][1][1]) == struct.pack("<d", STALE)
        for matcher, found in [
            ((EQ, "job", "a"), [up_a]), ((NEQ, "job", "a"), [up_b]), ((RE, "job", "b|c"), [up_b]),
            ((NRE, "job", "b|c"), [up_a]), ((EQ, "instance", ""), [up_b]), ((NEQ, "instance", ""), [up_a]),
            ((EQ, "nope", ""), [up_a, up_b]), ((RE, "nope", "x.*"), []), ((EQ, "job", "it's"), []),
        ]:  # fmt: skip
            assert [labels for labels, _ in await read(w, (EQ, "__name__", "up"), matcher)] == found, matcher
        assert [f[0] for f in await read(w, (RE, "__name__", "up|http.*"), (EQ, "job", "a"))] == [total, up_a]
        assert await read(w, (EQ, "__name__", "up"), end_ms=999) == []
        assert (await w.write('cpu,host=a usage_user=1.5,n=2i,big=9007199254740993i,s="x" 7000000')).status_code == 204
        assert [samples for _, samples in await read(w, (EQ, "__name__", "cpu_big"))] == [[(7, 2.0**53)]]
        assert await read(w, (EQ, "__name__", "cpu_n")) == [({"__name__": "cpu_n", "host": "a"}, [(7, 2.0)])]
        made = """CREATE TABLE own (id INT PRIMARY KEY, ts TIMESTAMP(3) TIME INDEX, v DOUBLE);
                INSERT INTO own VALUES (0, 1700000000123, 1.5), (7, 5, 2.5)"""
        assert (await w.sql(made)).status_code == 200
        zero = ({"__name__": "own_v", "id": "0"}, [(1_700_000_000_123, 1.5)])
        seven = ({"__name__": "own_v", "id": "7"}, [(5, 2.5)])
        for matcher, both in [((RE, "id", ".+"), [zero, seven]), ((EQ, "id", "7"), [seven]), ((EQ, "id", "x"), [])]:
            assert await read(w, (EQ, "__name__", "own_v"), matcher) == both


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["application/x-protobuf", "application/json"])
async def test_what_opentelemetry_sends_is_there(tmp_path: Path, kind: str) -> None:
    """Every kind of metric, with the attributes of its resource and scope."""
    text = {
        "resourceMetrics": [{
            "resource": {"attributes": [
                {"key": "service.name", "value": {"stringValue": "shop"}},
                {"key": "service.instance.id", "value": {"stringValue": "i-1"}},
            ]},
            "scopeMetrics": [{
                "scope": {"name": "lib"},
                "metrics": [
                    {"name": "queue.length", "unit": "{item}", "gauge": {"dataPoints": [
                        {"timeUnixNano": "1000", "asInt": "7",
                         "attributes": [{"key": "q.id", "value": {"intValue": "3"}}]}
                    ]}},
                    {"name": "http.requests", "sum": {"isMonotonic": True, "aggregationTemporality": 2, "dataPoints": [
                        {"timeUnixNano": "1000", "asDouble": 2.5}
                    ]}},
                    {"name": "http.duration", "unit": "ms", "histogram": {"aggregationTemporality": 1, "dataPoints": [
                        {"timeUnixNano": "1000", "count": "6", "sum": 9.5, "max": 4.5, "bucketCounts": ["1", "2", "3"],
                         "explicitBounds": [0.5, 10]}
                    ]}},
                    {"name": "old", "summary": {"dataPoints": [
                        {"timeUnixNano": "1000", "count": "2", "sum": 3,
                         "quantileValues": [{"quantile": 0.5, "value": 1}]}
                    ]}},
                    {"name": "", "gauge": {"dataPoints": [{"timeUnixNano": "1", "asInt": "1"}]}},
                ],
            }],
        }]
    }  # fmt: skip
    async with cluster(tmp_path) as c:
        request = json_format.ParseDict(text, ExportMetricsServiceRequest())
        body = json_format.MessageToJson(request).encode() if "json" in kind else request.SerializeToString()
        answer = await c.world.http.post("/v1/otlp/v1/metrics", content=body, headers={"content-type": kind})
        assert (answer.status_code, answer.headers["content-type"]) == (200, kind)
        told = ExportMetricsServiceResponse()
        if "json" in kind:
            json_format.Parse(answer.content, told)
        else:
            told.ParseFromString(answer.content)
        assert told.partial_success.rejected_data_points == 1
        rows = c.world.rows
        assert await rows("SELECT job, instance, otel_scope_name, q_id, greptime_value FROM queue_length") == [
            ["shop", "i-1", "lib", "3", 7.0]
        ]
        assert await rows("SELECT service_name, greptime_value FROM http_requests_total") == [["shop", 2.5]]
        assert await rows(
            "SELECT le, otlp_aggregation_temporality, greptime_value FROM http_duration_milliseconds_bucket "
            "ORDER BY greptime_value"
        ) == [["0.5", "delta", 1.0], ["10", "delta", 3.0], ["+Inf", "delta", 6.0]]
        for name, value in [("count", 6.0), ("sum", 9.5), ("max", 4.5)]:
            assert await rows(f"SELECT greptime_value FROM http_duration_milliseconds_{name}") == [[value]]
        assert await rows("SELECT quantile, greptime_value FROM old") == [["0.5", 1.0]]
        assert await rows("SELECT greptime_value FROM old_sum") == [[3.0]]


async def test_what_is_refused_counts_once_however_many_rows_it_has(tmp_path: Path) -> None:
    """A histogram has rows in several tables, and a series one for each sample."""
    point = {"timeUnixNano": 7, "sum": 1, "explicitBounds": [1, 2], "bucketCounts": [1, 2, 3]}
    unfit = point | {"attributes": [{"key": "greptime_timestamp", "value": {"stringValue": "x"}}]}
    sent = wire.WriteRequest(timeseries=[series({"__name__": "up", "greptime_timestamp": "x"}, [(1, 1.0), (2, 1.0)])])
    async with cluster(tmp_path) as c:
        body = request_of("histogram", [point, unfit]).SerializeToString()
        answer = await c.world.http.post("/v1/metrics", content=body)
        assert ExportMetricsServiceResponse.FromString(answer.content).partial_success.rejected_data_points == 1
        answer = await c.world.http.post("/v1/prometheus/write", content=packed(sent), headers=SNAPPY)
        assert answer.text.startswith("not written: 1 (series 1: ")


async def test_a_refusal_that_looks_like_success_is_logged(tmp_path: Path) -> None:
    """Python's exporter does not read an answer with 200, so nobody else would tell."""
    async with cluster(tmp_path) as c:
        with capture_logs() as logs:
            for points in ([POINT], [POINT, {"asInt": 1}]):
                await c.world.http.post("/v1/metrics", content=request_of("gauge", points).SerializeToString())
        said = [line["reason"] for line in logs if line["event"] == "data_points_refused"]
        assert said == ["not written: 1 (data point 2: it has no time); all others were"]


async def test_what_prometheus_3_may_send_is_refused_with_the_setting_to_change(tmp_path: Path) -> None:
    """It drops what is refused, and does not fall back to remote write 1.0. The frontend counted no such request."""
    async with cluster(tmp_path) as c:
        w = c.world
        second = {**SNAPPY, "content-type": "application/x-protobuf;proto=io.prometheus.write.v2.Request"}
        answer = await w.http.post("/v1/prometheus/write", content=packed(wire.WriteRequest()), headers=second)
        assert answer.status_code == 415
        assert 'frontend_requests_total{face="write",status="415"} 1.0' in (await w.http.get("/metrics")).text
        assert "`protobuf_message: prometheus.WriteRequest`" in answer.text
        native = series({"__name__": "took"}, [])
        native.histograms.add()
        sent = wire.WriteRequest(timeseries=[native, series({"__name__": "up"}, [(1_000, 1.0)])])
        answer = await w.http.post("/v1/prometheus/write", content=packed(sent), headers=SNAPPY)
        assert (answer.status_code, "`always_scrape_classic_histograms: true`" in answer.text) == (400, True)
        assert await w.rows("SELECT greptime_value FROM up") == [[1.0]]


async def test_remote_write_2_is_refused_also_where_its_content_type_does_not_name_it(tmp_path: Path) -> None:
    """It was read as a request without series, and acknowledged."""
    symbols = b"\x22\x00\x22\x08__name__\x22\x02up"
    one_sample = b"\x2a\x08\x0a\x02\x01\x02\x12\x02\x10\x05"
    async with cluster(tmp_path) as c:
        body = bytes(cramjam.snappy.compress_raw(symbols + one_sample))
        answer = await c.world.http.post("/v1/prometheus/write", content=body, headers=SNAPPY)
        assert answer.status_code == 415
        assert "nothing was written" in answer.text


async def test_bodies_that_are_none(tmp_path: Path) -> None:
    """They are refused by name, and remote write 2.0 is not taken for 1.0, which would read nothing in it."""
    async with cluster(tmp_path) as c:
        post = c.world.http.post
        junk = bytes(cramjam.snappy.compress_raw(b"\xff\xff\xff"))
        for path in ("write", "read"):
            assert (await post(f"/v1/prometheus/{path}", content=junk, headers=SNAPPY)).status_code == 400
        assert (await post("/v1/prometheus/write", content=b"\xff" * 9, headers=SNAPPY)).status_code == 415
        second = {**SNAPPY, "content-type": "application/x-protobuf;proto=io.prometheus.write.v2.Request"}
        assert (
            await post("/v1/prometheus/write", content=packed(wire.WriteRequest()), headers=second)
        ).status_code == 415
        for kind in ("application/json", "application/x-protobuf"):
            for body in (b"\xff\xff", b"[" * 100_000):
                answer = await post("/v1/metrics", content=body, headers={"content-type": kind})
                assert answer.status_code == 400, (kind, body[:9])
        deep = b'{"resourceMetrics": {"a": %b}}' % (b"[" * 300 + b"]" * 300)
        answer = await post("/v1/metrics", content=deep, headers={"content-type": "application/json"})
        assert (answer.status_code, "at most 200 levels" in answer.text) == (400, True)
        assert await c.world.rows("SHOW TABLES") == []


@pytest.mark.long
async def test_only_who_may_write_writes_metrics(tmp_path: Path) -> None:
    """Nobody else makes a database or a table by them, whatever the method and however the path is spelled."""
    secret = verifier_of("secret", b"0123456789abcdef")
    (tmp_path / "users").write_text(f"reader:ro={secret}\nwriter:wo={secret}\n")
    samples = packed(wire.WriteRequest(timeseries=[series({"__name__": "up"}, [(1, 1.0)])]))
    points = request_of("gauge", [POINT]).SerializeToString()
    doors = [
        ("/v1/prometheus/write", samples, SNAPPY),
        ("/v1/metrics", points, {}),
        ("/v1/otlp/v1/metrics", points, {}),
    ]
    async with cluster(tmp_path, users_file=str(tmp_path / "users")) as c:
        w = c.world

        async def statuses(method: str, auth: Any, end: str = "") -> list[int]:
            sent = (w.http.request(method, f"{p}{end}?db=new", content=b, headers=h, auth=auth) for p, b, h in doors)
            return [(await one).status_code for one in sent]

        w.http.auth = ("reader", "secret")
        for end in ("", "/", "%0A"):
            assert await statuses("POST", None, end) == [401] * 3
            assert await statuses("POST", ("reader", "secret"), end) == [403] * 3
        assert await statuses("POST", ("writer", "wrong")) == [401] * 3
        assert await statuses("GET", ("reader", "secret")) == [405] * 3
        assert ["new"] not in await w.rows("SHOW DATABASES")
        assert await statuses("POST", ("writer", "secret")) == [204, 200, 200]
        assert await w.rows("SHOW TABLES", db="new") == [["m"], ["up"]]


@pytest.mark.slow
async def test_a_read_of_many_metrics_is_bounded(tmp_path: Path) -> None:
    """Each metric was held to the limit of a query, and all of them together to none."""
    samples = [(time, 1.0) for time in range(100)]
    sent = wire.WriteRequest(
        timeseries=[series({"__name__": f"m{n}", "job": 20_000 * "a"}, samples) for n in range(20)]
    )
    async with cluster(tmp_path, query_bytes_max=32 << 20) as c:
        assert (await c.world.http.post("/v1/prometheus/write", content=packed(sent), headers=SNAPPY)).is_success
        assert len(await read(c.world, (RE, "__name__", "m[0-3]"))) == 4
        with pytest.raises(AssertionError, match="name fewer metrics"):
            await read(c.world, (RE, "__name__", "m.*"))


async def test_a_read_of_one_metric_that_is_too_large(tmp_path: Path) -> None:
    """It got 503, as if it could succeed later, with advice for those who write SQL."""
    sent = wire.WriteRequest(timeseries=[series({"__name__": "m", "job": 20_000 * "a"}, [(n, 1) for n in range(500)])])
    query = wire.Query(end_timestamp_ms=10**12, matchers=[wire.LabelMatcher(name="__name__", value="m")])
    async with cluster(tmp_path, query_bytes_max=8 << 20) as (w, _):
        assert (await w.http.post("/v1/prometheus/write", content=packed(sent), headers=SNAPPY)).is_success
        asked = packed(wire.ReadRequest(queries=[query]))
        answer = await w.http.post("/v1/prometheus/read", content=asked, headers=SNAPPY)
        assert answer.status_code == 400, answer.text
        assert "8,388,608 bytes (query_bytes_max)" in answer.text and answer.text.endswith("or a shorter time")


async def test_a_read_that_finds_no_memory_may_be_sent_again(tmp_path: Path) -> None:
    """Other queries hold all of `queries_bytes_max`. That is no fault of this read."""
    sent = wire.WriteRequest(timeseries=[series({"__name__": "m"}, [(1, 1)])])
    query = wire.Query(end_timestamp_ms=10**12, matchers=[wire.LabelMatcher(name="__name__", value="m")])
    asked = packed(wire.ReadRequest(queries=[query]))
    async with cluster(tmp_path, query_disk_bytes_max=0) as (w, _):
        assert (await w.http.post("/v1/prometheus/write", content=packed(sent), headers=SNAPPY)).is_success
        with w.frontend._queries.memory.share() as others:
            others.hold(2 * w.frontend._config.queries_bytes_max)
            answer = await w.http.post("/v1/prometheus/read", content=asked, headers=SNAPPY)
        assert answer.status_code == 503 and answer.text.endswith("(queries_bytes_max); ask again")


async def test_prometheus_2_gets_names_that_it_knows(tmp_path: Path) -> None:
    """For one tag with a dot, as Telegraf writes them of Docker, it dropped the whole answer."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("disk-io,a.b=x,c.d=y,c_d=z p99.9=1 1000000")).status_code == 204
        written = {"__name__": "disk-io_p99.9", "a.b": "x", "c.d": "y", "c_d": "z"}
        assert await read(w, (EQ, "a.b", "x")) == [(written, [(1, 1.0)])]
        w.http.headers["user-agent"] = "Prometheus/2.42.0"
        plain = {"__name__": "disk_io_p99_9", "a_b": "x", "exported_c_d": "y", "c_d": "z"}
        assert await read(w, (EQ, "__name__", "disk_io_p99_9"), (EQ, "a_b", "x")) == [(plain, [(1, 1.0)])]
