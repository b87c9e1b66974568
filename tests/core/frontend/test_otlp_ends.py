"""A data point of OpenTelemetry that says that its series has ended is no measurement."""

import math

import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from metasrv_frontend.core.otlp import rows_of
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.samples import VALUE


@pytest.mark.parametrize("kind", ["gauge", "sum", "histogram", "exponentialHistogram", "summary"])
def test_a_point_without_a_recorded_value_is_no_zero(kind: str) -> None:
    """A count of zero would look like a counter that began again."""
    metric = {"name": "m", kind: {"dataPoints": [{"timeUnixNano": "7", "flags": 1}]}}
    sent = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}
    tables = rows_of(json_format.ParseDict(sent, ExportMetricsServiceRequest()), Refusals())
    values = [value for rows in tables.values() for value in rows.fields[VALUE].values]
    assert values and all(isinstance(value, float) and math.isnan(value) for value in values)


def test_a_point_that_lacks_its_value_is_refused() -> None:
    """A zero that was sent is taken."""
    metric = {"name": "m", "gauge": {"dataPoints": [{"timeUnixNano": "7"}, {"timeUnixNano": "8", "asInt": "0"}]}}
    sent, refusals = {"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}, Refusals()
    tables = rows_of(json_format.ParseDict(sent, ExportMetricsServiceRequest()), refusals)
    assert (list(tables["m"].times_ns), refusals.listed) == ([8], [(1, "it has no value")])


def test_series_that_differ_stay_apart() -> None:
    """Also by letters that Prometheus would leave out, or by an attribute that has the name of a bucket's bound."""

    def point(key: str, value: str) -> dict[str, object]:
        return {"timeUnixNano": "7", "attributes": [{"key": key, "value": {"stringValue": value}}]}

    gauge = {"dataPoints": [point(key, "1") | {"asInt": "1"} for key in ("вход", "улица")]}
    buckets = {"dataPoints": [point("le", value) | {"bucketCounts": ["1"]} for value in "ab"]}
    metrics = [{"name": "печь.жар", "unit": "Cel", "gauge": gauge}, {"name": "m", "histogram": buckets}]
    sent = {"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}
    tables = rows_of(json_format.ParseDict(sent, ExportMetricsServiceRequest()), Refusals())
    assert set(tables["печь_жар_celsius"].tags) == {"вход", "улица"}
    assert set(tables["m_bucket"].tags) == {"le", "exported_le"}
