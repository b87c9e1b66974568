"""Bodies of metrics that would take far more memory than their size are refused before they are read."""

import cProfile
from collections.abc import Callable
from typing import Any

import pytest
from google.protobuf import json_format

from groundwork.core.errors import BadInput
from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from metasrv_frontend.core import density
from metasrv_frontend.core.refusals import Refusals, TooCostly
from metasrv_frontend.protocols import otlp, prometheus
from tests.core.frontend.test_odd_metrics import request_of

MANY = 1_000
EMPTY = b"\x0a\x00" * MANY
Door = Callable[[bytes, Refusals], Any]


@pytest.fixture(autouse=True)
def nothing_to_spare(monkeypatch: pytest.MonkeyPatch) -> None:
    """So a small body is judged as a large one is."""
    monkeypatch.setattr(density, "SPARE_MAX", 0)


def as_protobuf(body: bytes, refusals: Refusals) -> Any:
    """The rows of OpenTelemetry."""
    return otlp._rows(body, otlp.PROTOBUF, refusals)


def as_json(body: bytes, refusals: Refusals) -> Any:
    """The rows of OpenTelemetry."""
    return otlp._rows(body, otlp.JSON, refusals)


def points(kind: str, *given: Any) -> bytes:
    """A body of OpenTelemetry."""
    return request_of(kind, list(given)).SerializeToString()


DENSE: dict[str, tuple[Door, bytes]] = {
    "series": (prometheus._rows, EMPTY),
    "series with longer tags": (prometheus._rows, b"\x8a\x00\x80\x00" * MANY),
    "unknown fields with long tags": (prometheus._rows, b"\xf8\x00\x00" * MANY),
    "samples": (prometheus._rows, wire.WriteRequest(timeseries=[{"samples": [{}] * MANY}]).SerializeToString()),
    "resources": (as_protobuf, EMPTY),
    "data points": (as_protobuf, points("histogram", *[{}] * MANY)),
    "values": (as_protobuf, points("gauge", {"attributes": [{"value": {"arrayValue": {"values": [{}] * MANY}}}]})),
    "buckets": (as_protobuf, points("exponentialHistogram", {"positive": {"bucketCounts": [0] * MANY}})),
    "objects": (as_json, b'{"resourceMetrics":[' + b"{ },    " * MANY + b"{}]}"),
    "numbers": (as_json, b'{"other":[' + b"0," * MANY + b"0]}"),
}


@pytest.mark.parametrize("name", DENSE)
def test_a_body_of_empty_messages_is_refused(name: str) -> None:
    """At whatever depth they are."""
    door, body = DENSE[name]
    with pytest.raises(TooCostly, match="messages that are empty"):
        door(body, Refusals())


def test_what_says_something_is_taken_however_short_its_names_are() -> None:
    """Each series has one sample without a value, and labels of a few letters."""
    labels = {"__name__": "up", "job": "a", "cpu": "0"}
    series = {"labels": [{"name": n, "value": v} for n, v in labels.items()], "samples": [{"timestamp": 1 << 40}]}
    attributes = [{"key": "cpu", "value": {"intValue": 0}}, {"key": "os", "value": {"stringValue": "a"}}]
    request = request_of("gauge", [{"timeUnixNano": 7, "asInt": 0, "attributes": attributes}] * 100, name="up")
    for door, body in (
        (prometheus._rows, wire.WriteRequest(timeseries=[series] * 100).SerializeToString()),
        (as_protobuf, request.SerializeToString()),
        (as_json, json_format.MessageToJson(request, indent=None).replace(" ", "").encode()),
    ):
        assert len(door(body, Refusals())["up"].times_ns) == 100


@pytest.mark.parametrize("head", [b"\x7b\x7c", b"\x78" + b"\xff" * 11, b"\x0a\x01\x0a\x00"])
def test_what_cannot_be_weighed_is_not_read(head: bytes) -> None:
    """Else a group, which the library passes over, would hide all that follows it."""
    with pytest.raises(BadInput, match="it is no WriteRequest"):
        prometheus._rows(head + EMPTY, Refusals())


@pytest.mark.parametrize(
    ("name", "value"), [("a", "\N{GRINNING FACE}" * 16_385), ("_metasrv_a", "x")], ids=["value", "name"]
)
def test_a_later_series_of_a_metric_is_checked_too(name: str, value: str) -> None:
    """Though names are looked at only where they are new, and values only where they may be long."""
    series = [
        {"labels": [{"name": "__name__", "value": "m"}, label], "samples": [{"timestamp": 1 << 40}]}
        for label in ({"name": "a", "value": "short"}, {"name": name, "value": value})
    ]
    refusals = Refusals()
    prometheus._rows(wire.WriteRequest(timeseries=series).SerializeToString(), refusals)
    assert [refusal.line for refusal in refusals.listed] == [2]


@pytest.mark.parametrize("number", [b"1e308", b"9" * 100])
def test_other_threads_run_while_numbers_are_read(number: bytes) -> None:
    """They get their turn whenever a function in Python is called, and never within the parser itself."""
    with cProfile.Profile(builtins=False) as profile:
        assert as_json(b'{"unknown": [%s]}' % b",".join([number] * MANY), Refusals()) == {}
    assert sum(function.callcount for function in profile.getstats()) >= MANY


@pytest.mark.parametrize("body", [b"5", b"\xff", b'{"a long key": 1, "a long key": 2}', b'{"resourceMetrics": 5}'])
def test_json_of_another_shape_is_bad_input(body: bytes) -> None:
    """Whatever the library raises for it."""
    with pytest.raises(BadInput, match="it is no ExportMetricsServiceRequest"):
        as_json(body, Refusals())
