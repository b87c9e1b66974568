"""P1: what differs in OpenTelemetry, and has one name in a table, is kept apart."""

from typing import Any

from google.protobuf import json_format
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from metasrv_frontend.core.otlp import rows_of
from metasrv_frontend.core.refusals import Refusals
from metasrv_frontend.core.table_rows import TableRows


def attributes(pairs: dict[str, str]) -> dict[str, Any]:
    return {"attributes": [{"key": key, "value": {"stringValue": value}} for key, value in pairs.items()]}


def gauge(name: str, pairs: dict[str, str]) -> dict[str, Any]:
    return {"name": name, "gauge": {"dataPoints": [{"timeUnixNano": 7, "asInt": 1, **attributes(pairs)}]}}


def histogram(name: str, pairs: dict[str, str]) -> dict[str, Any]:
    point = {"timeUnixNano": 7, "count": 2, "explicitBounds": [1], "bucketCounts": [1, 1], **attributes(pairs)}
    return {"name": name, "histogram": {"dataPoints": [point]}}


def stored(metrics: list[Any], resource: Any = None, scope: Any = None) -> dict[str, TableRows]:
    """The rows of one request."""
    sent = {"resourceMetrics": [{"resource": resource, "scopeMetrics": [{"scope": scope, "metrics": metrics}]}]}
    return rows_of(json_format.ParseDict(sent, ExportMetricsServiceRequest()), Refusals())


def test_an_attribute_of_a_data_point_does_not_hide_that_of_its_resource() -> None:
    """Else two hosts that measure the same third one would write one series."""
    point = {"host_name": "db", "zone": "a", "job": "nightly"}
    tables = stored([gauge("m", point)], attributes({"host.name": "web", "zone": "a", "service.name": "shop"}))
    assert tables["m"].tags == {
        "host_name": ["db"], "resource_host_name": ["web"], "zone": ["a"], "job": ["nightly"], "service_name": ["shop"],
    }  # fmt: skip


def test_an_attribute_does_not_hide_the_name_of_its_scope() -> None:
    tables = stored([gauge("m", {})], scope={"name": "lib", **attributes({"name": "pool"})})
    assert tables["m"].tags == {"otel_scope_name": ["lib"], "exported_otel_scope_name": ["pool"]}


def test_an_attribute_that_gives_way_hides_no_other() -> None:
    tags = stored([histogram("m", {"le": "a", "exported_le": "b"})])["m_bucket"].tags
    assert (tags["exported_le"], tags["exported_exported_le"]) == (["b", "b"], ["a", "a"])


def test_metrics_that_get_one_name_stay_apart() -> None:
    """Each gets a tag that says what was sent, whichever comes first. A histogram has it in all its tables."""
    metrics = [gauge("a.b", {}), gauge("a_b", {}), histogram("x", {}), gauge("x.count", {})]
    metrics += [gauge("n", {}) | {"unit": unit} for unit in ("By", "bytes")]
    for tables in (stored(metrics), stored(metrics[::-1])):
        assert {name: set(rows.tags.get("otel_metric", ())) for name, rows in tables.items()} == {
            "a_b": {"gauge a.b", "gauge a_b"}, "n_bytes": {"gauge n By", "gauge n bytes"},
            "x_count": {"histogram x", "gauge x.count"}, "x_bucket": {"histogram x"},
        }  # fmt: skip


def test_metrics_that_share_no_table_get_no_tag() -> None:
    """Nor does one that is there twice. Micrometer sends such a gauge beside a histogram that has no maximum."""
    tables = stored([gauge("m", {"a": "1"}), gauge("m", {"a": "2"}), histogram("x", {}), gauge("x.max", {})])
    assert not any("otel_metric" in rows.tags for rows in tables.values())
