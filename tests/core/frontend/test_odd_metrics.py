"""Metrics of OpenTelemetry and Prometheus that cost far more than their size, or could not be stored as meant."""

from typing import Any

import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from metasrv_frontend.core import otlp, prometheus, samples
from metasrv_frontend.core.refusals import Refusals, TooCostly

POINT = {"timeUnixNano": 7, "asInt": 1}
MANY = 101


def request_of(kind: str, points: list[Any], resource: Any = (), name: str = "m") -> ExportMetricsServiceRequest:
    """Of one metric. `resource` has pairs of a name and a value."""
    attributes = [{"key": key, "value": {"stringValue": value}} for key, value in resource]
    scope = {"metrics": [{"name": name, kind: {"dataPoints": points}}]}
    sent = {"resourceMetrics": [{"resource": {"attributes": attributes}, "scopeMetrics": [scope]}]}
    return json_format.ParseDict(sent, ExportMetricsServiceRequest())


@pytest.mark.parametrize(
    ("kind", "point"),
    [
        ("exponentialHistogram", {"positive": {"bucketCounts": [1] * MANY}}),
        ("exponentialHistogram", {"negative": {"bucketCounts": [1] * MANY}}),
        ("histogram", {"explicitBounds": [1] * MANY, "bucketCounts": [1] * (MANY + 1)}),
        ("summary", {"quantileValues": [{}] * MANY}),
    ],
)
def test_the_buckets_of_a_data_point_are_bounded(kind: str, point: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each takes a byte or two of a body, and hundreds in memory before the first of them is counted as a sample."""
    monkeypatch.setattr(otlp, "BUCKETS_MAX", MANY - 1)
    with pytest.raises(TooCostly, match="buckets or quantiles"):
        otlp.rows_of(request_of(kind, [{"timeUnixNano": 7, **point}]), Refusals())


@pytest.mark.parametrize(
    ("limit", "said", "sent"),
    [
        ("SAMPLES_MAX", "samples", request_of("gauge", [POINT] * MANY)),
        ("SAMPLES_MAX", "samples", request_of("gauge", [{}] * MANY)),
        ("LABELS_MAX", "labels in all", request_of("gauge", [POINT] * 10, [(f"a{n}", "") for n in range(10)])),
        ("LABEL_CHARACTERS_MAX", "characters", request_of("gauge", [POINT], name="m" * 300)),
        ("LABEL_CHARACTERS_MAX", "characters", request_of("gauge", [POINT], [("a" * 300, "x")])),
    ],
    ids=["taken", "refused", "empty labels", "long metric", "long label"],
)
def test_what_is_refused_or_empty_counts_too(
    limit: str, said: str, sent: ExportMetricsServiceRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each data point gets all that its resource and its metric have: the work is the product of the two."""
    monkeypatch.setattr(samples, limit, MANY - 1)
    with pytest.raises(TooCostly, match=said):
        otlp.rows_of(sent, Refusals())


@pytest.mark.parametrize(
    ("kind", "good", "bad", "reason"),
    [
        ("gauge", POINT, {"asInt": 2}, "it has no time"),
        (
            "histogram",
            {"timeUnixNano": 7, "explicitBounds": [1], "bucketCounts": [1, 2]},
            {"timeUnixNano": 8, "explicitBounds": [1], "bucketCounts": [1, 2, 3]},
            "it must have one bucket more than it has bounds",
        ),
    ],
)
def test_a_data_point_is_stored_as_it_was_meant_or_refused(kind: str, good: Any, bad: Any, reason: str) -> None:
    """P1: those without a time would replace each other, and a bucket without a bound would be left out."""
    refusals = Refusals()
    tables = otlp.rows_of(request_of(kind, [good, bad]), refusals)
    assert ({time for rows in tables.values() for time in rows.times_ns}, refusals.listed) == ({7}, [(2, reason)])


def test_a_series_with_two_labels_of_one_name_is_refused() -> None:
    """P1: without one of them it would be another series, and replace the samples of that."""
    labels = [wire.Label(name="__name__", value="m"), wire.Label(name="a", value="1"), wire.Label(name="a", value="2")]
    series = [wire.TimeSeries(labels=some, samples=[wire.Sample(timestamp=1)]) for some in (labels, labels[:2])]
    refusals = Refusals()
    tables = prometheus.rows_of(wire.WriteRequest(timeseries=series), refusals)
    assert (tables["m"].tags, [refusal.line for refusal in refusals.listed]) == ({"a": ["1"]}, [1])


def test_attributes_that_json_has_no_number_for_stay_apart() -> None:
    """P1: as one tag, their data points would replace one another."""
    odd = ["Infinity", "-Infinity", "NaN"]
    points = [POINT | {"attributes": [{"key": "d", "value": {"doubleValue": value}}]} for value in odd]
    assert list(otlp.rows_of(request_of("gauge", points), Refusals())["m"].tags["d"]) == odd


@pytest.mark.parametrize("step", [1, -1])
def test_the_order_of_two_attributes_with_one_label_makes_no_other_series(step: int) -> None:
    sent = request_of("gauge", [POINT], [("a.b", "y"), ("a_b", "x")][::step])
    assert otlp.rows_of(sent, Refusals())["m"].tags["a_b"] == ["y;x"]
