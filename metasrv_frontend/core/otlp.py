"""OpenTelemetry's metrics as rows, under the names and labels that Prometheus gives them.

A table a metric, its unit and kind in the name (`http.server.duration` in `ms` is `http_server_duration_milliseconds`).
Every attribute is a tag: those of the resource and the scope, too, since nothing that was sent is thrown away. A
histogram becomes the tables `_bucket`, `_sum` and `_count`, and `_min` and `_max` where it has them.
"""

import base64
import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any

import msgspec
import numpy as np
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.metrics.v1 import metrics_pb2 as wire

from groundwork.core.table import NAME_BYTES_MAX
from metasrv_frontend.core.refusals import Refusals, TooCostly
from metasrv_frontend.core.samples import STALE, Samples
from metasrv_frontend.core.table_rows import TableRows

Series = tuple[str, dict[str, str], float]  # what its name ends in, the labels of its own, its value
BUCKETS_MAX = 100_000  # of one data point: they are all in memory at once
# Letters of all alphabets stay: without them, names that have no others would be the same.
_WORDS = re.compile(r"(?:[^\w:]|_)+")
_WORDS_OF_UNITS = re.compile(r"[^a-zA-Z0-9:]+")
_NOT_IN_LABELS = re.compile(r"\W")
_UNITS = {
    "d": "days", "h": "hours", "min": "minutes", "s": "seconds", "ms": "milliseconds", "us": "microseconds",
    "ns": "nanoseconds", "By": "bytes", "KiBy": "kibibytes", "MiBy": "mebibytes", "GiBy": "gibibytes",
    "TiBy": "tibibytes", "kBy": "kilobytes", "KBy": "kilobytes", "MBy": "megabytes", "GBy": "gigabytes",
    "TBy": "terabytes", "m": "meters", "V": "volts", "A": "amperes", "J": "joules", "W": "watts", "g": "grams",
    "Cel": "celsius", "Hz": "hertz", "1": "", "%": "percent",
}  # fmt: skip
_PER = {"s": "second", "m": "minute", "min": "minute", "h": "hour", "d": "day", "w": "week", "mo": "month", "y": "year"}


def rows_of(request: ExportMetricsServiceRequest, refusals: Refusals) -> dict[str, TableRows]:
    """The data points by table. One that is refused is known by its number in the request, from 1."""
    found = Samples(refusals)
    number = 0
    for resource in request.resource_metrics:
        of_resource = _labels(resource.resource.attributes)
        origin = _origin(of_resource)
        for scope in resource.scope_metrics:
            common = _scope_labels(scope)
            for metric, name, apart in _named(scope.metrics):
                for point, series in _points(metric):
                    number += 1
                    if wrong := _wrong(point, series):
                        found.refuse(number, wrong)
                        continue
                    of_scope = _over(common, apart) if apart else common  # only here, where its labels are counted
                    of_point = _over(_unlike(_labels(point.attributes), of_scope), of_scope)
                    labels = origin | _over(_unlike(of_resource, of_point), of_point, "resource_")
                    for end, own, value in series:
                        if not found.add(number, name + end, _over(labels, own), (point.time_unix_nano,), (value,)):
                            break
    return found.tables


def _named(metrics: Sequence[wire.Metric]) -> Iterator[tuple[wire.Metric, str, dict[str, str]]]:
    """The metrics of one scope with their names. Those that share a table get a label that tells them apart."""
    named = [(metric, metric_name(metric), _as_sent(metric)) for metric in metrics if metric.WhichOneof("data")]
    tables = {(name + end, sent) for metric, name, sent in named for end in _ends(metric)}
    senders = Counter(table for table, _ in tables)
    sharing = {sent for table, sent in tables if senders[table] > 1}
    for metric, name, sent in named:
        yield metric, name, {"otel_metric": sent} if sent in sharing else {}


def _as_sent(metric: wire.Metric) -> str:
    return f"{metric.WhichOneof('data')} {metric.name} {metric.unit}".rstrip()


def _ends(metric: wire.Metric) -> list[str]:
    """What the names of its tables end in."""
    match metric.WhichOneof("data"):
        case "histogram" | "exponential_histogram" as kind:
            points = getattr(metric, kind).data_points
            had = (f"_{name}" for name in ("sum", "min", "max") if any(point.HasField(name) for point in points))
            return ["_bucket", "_count", *had]
        case "summary":
            return ["", "_count", "_sum"]
        case _:
            return [""]


def _unlike(labels: dict[str, str], known: dict[str, str]) -> dict[str, str]:
    """Without those that only repeat a known one."""
    if labels.keys().isdisjoint(known):
        return labels
    return {name: value for name, value in labels.items() if known.get(name) != value}


def _over(below: dict[str, str], above: dict[str, str], prefix: str = "exported_") -> dict[str, str]:
    """The labels of both. One that would be hidden gets the prefix, as often as it takes to make a free name."""
    labels = below | above
    if len(labels) == len(below) + len(above):
        return labels
    for name in sorted(below.keys() & above.keys()):
        free = prefix + name
        while free in labels and len(free) <= NAME_BYTES_MAX:  # a longer one is refused
            free = prefix + free
        labels[free] = below[name]
    return labels


def _wrong(point: wire.NumberDataPoint | wire.HistogramDataPoint, series: Sequence[Series]) -> str:
    """Why a data point cannot be stored as it was meant; "" where it can."""
    if not series:
        return "it has no value"
    if not point.time_unix_nano:
        return "it has no time"  # it would replace the one before it, at the beginning of 1970
    if isinstance(point, wire.HistogramDataPoint):
        buckets, bounds = len(point.bucket_counts), len(point.explicit_bounds)
        if buckets not in (0, bounds + 1):
            return "it must have one bucket more than it has bounds"
    return ""


def metric_name(metric: wire.Metric) -> str:
    """The name that Prometheus gives a metric."""
    words = [word for word in _WORDS.split(metric.name) if word]
    unit, _, per = metric.unit.partition("/")
    for word in (_unit_word(unit, _UNITS), "per" if _unit_word(per, _PER) else "", _unit_word(per, _PER)):
        if word and word not in words:
            words.append(word)
    last = ""
    if metric.WhichOneof("data") == "sum" and metric.sum.is_monotonic:
        last = "total"
    elif metric.WhichOneof("data") == "gauge" and metric.unit == "1":
        last = "ratio"
    if last:
        words = [*(word for word in words if word != last), last]
    name = "_".join(words)
    return f"_{name}" if name[:1].isdigit() else name


def _unit_word(unit: str, words: Mapping[str, str]) -> str:
    """What is in braces is a remark: `{packets}`."""
    unit = unit.strip()
    return "" if "{" in unit else words.get(unit, "_".join(filter(None, _WORDS_OF_UNITS.split(unit))))


def _origin(of_resource: Mapping[str, str]) -> dict[str, str]:
    """`job` and `instance`, by which Prometheus knows where a series is from. They only repeat other labels."""
    service, space = of_resource.get("service_name", ""), of_resource.get("service_namespace")
    job = f"{space}/{service}" if space and service else service
    return {"job": job, "instance": of_resource.get("service_instance_id", "")}


def _scope_labels(metrics: wire.ScopeMetrics) -> dict[str, str]:
    scope = metrics.scope
    named = {"otel_scope_name": scope.name, "otel_scope_version": scope.version}
    own = {f"otel_scope_{name}": value for name, value in _labels(scope.attributes).items()}
    return _over(_unlike(own, named), {name: value for name, value in named.items() if value})


def _labels(attributes: Iterable[KeyValue]) -> dict[str, str]:
    values: dict[str, list[tuple[str, str]]] = {}
    for attribute in attributes:
        name = _NOT_IN_LABELS.sub("_", attribute.key)
        if name[:1].isdigit() or (name.startswith("_") and not name.startswith("__")):
            name = f"key_{name.lstrip('_')}"
        values.setdefault(name, []).append((attribute.key, _text(attribute.value)))
    # `a.b` and `a_b` are one label, whichever comes first.
    return {name: ";".join(text for _, text in sorted(pairs)) for name, pairs in values.items()}


def _text(value: AnyValue) -> str:
    match value.WhichOneof("value"):
        case "string_value":
            return value.string_value
        case None:
            return ""
        case _:
            plain = _plain(value)
            return plain if isinstance(plain, str) else msgspec.json.encode(plain).decode()


def _plain(value: AnyValue) -> object:
    match value.WhichOneof("value"):
        case "array_value":
            return [_plain(one) for one in value.array_value.values]
        case "kvlist_value":
            return {pair.key: _plain(pair.value) for pair in value.kvlist_value.values}
        case "bytes_value":
            return base64.b64encode(value.bytes_value).decode()
        case "double_value" if not math.isfinite(value.double_value):  # as JSON, all three would be null
            return str(value.double_value).replace("inf", "Infinity").replace("nan", "NaN")
        case None:
            return None
        case kind:
            return getattr(value, kind)


def _points(metric: wire.Metric) -> Iterator[tuple[wire.NumberDataPoint | wire.HistogramDataPoint, list[Series]]]:
    """Each data point, and the series that it is a sample of."""
    kind = metric.WhichOneof("data")
    if kind is None:
        return
    data = getattr(metric, kind)
    delta = getattr(data, "aggregation_temporality", 0) == wire.AGGREGATION_TEMPORALITY_DELTA
    own = {"otlp_aggregation_temporality": "delta"} if delta else {}
    series_of: dict[str, Callable[[Any], Iterator[Series]]] = {
        "gauge": _number, "sum": _number, "histogram": _histogram, "exponential_histogram": _exponential,
        "summary": _summary,
    }  # fmt: skip
    for point in data.data_points:
        ended = point.flags & wire.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK
        yield point, [(end, own | labels, STALE if ended else value) for end, labels, value in series_of[kind](point)]


def _number(point: wire.NumberDataPoint) -> Iterator[Series]:
    if kind := point.WhichOneof("value"):
        yield "", {}, float(getattr(point, kind))
    elif point.flags & wire.DATA_POINT_FLAGS_NO_RECORDED_VALUE_MASK:
        yield "", {}, STALE


def _histogram(point: wire.HistogramDataPoint) -> Iterator[Series]:
    _check_buckets(len(point.explicit_bounds))
    bounds = [*point.explicit_bounds, float("inf")] if point.bucket_counts else []
    yield from _distribution(point, zip(bounds, point.bucket_counts, strict=False))


def _exponential(point: wire.ExponentialHistogramDataPoint) -> Iterator[Series]:
    """Bucket i ends at 2 to the power of (i + 1) / 2**scale: the classic buckets with the same ends."""
    _check_buckets(len(point.negative.bucket_counts) + len(point.positive.bucket_counts))
    below = _buckets(point.scale, point.negative.offset, point.negative.bucket_counts)
    above = _buckets(point.scale, point.positive.offset + 1, point.positive.bucket_counts)
    middle = (point.zero_threshold, point.zero_count)
    yield from _distribution(point, [*((-end, n) for end, n in reversed(below)), middle, *above, (float("inf"), 0)])


def _buckets(scale: int, first: int, counts: Sequence[int]) -> list[tuple[float, int]]:
    with np.errstate(all="ignore"):  # a scale that no float can hold ends in infinity
        ends = np.exp2(np.arange(first, first + len(counts)) * np.exp2(-float(scale)))
    return list(zip(ends.tolist(), counts, strict=True))


def _distribution(
    point: wire.HistogramDataPoint | wire.ExponentialHistogramDataPoint, buckets: Iterable[tuple[float, int]]
) -> Iterator[Series]:
    ends, counts = zip(*buckets, strict=True) if (buckets := list(buckets)) else ((), ())
    for end, count in zip(ends, accumulate(counts), strict=True):
        yield "_bucket", {"le": _decimal(end)}, float(count)
    yield "_count", {}, float(point.count)
    for name in ("sum", "min", "max"):
        if point.HasField(name):
            yield f"_{name}", {}, getattr(point, name)


def _summary(point: wire.SummaryDataPoint) -> Iterator[Series]:
    _check_buckets(len(point.quantile_values))
    for quantile in point.quantile_values:
        yield "", {"quantile": _decimal(quantile.quantile)}, quantile.value
    yield "_count", {}, float(point.count)
    yield "_sum", {}, point.sum


def _check_buckets(count: int) -> None:
    if count > BUCKETS_MAX:
        raise TooCostly(f"a data point with more than {BUCKETS_MAX} buckets or quantiles")


def _decimal(number: float) -> str:
    """As Prometheus writes it in a label: 0.5, 10, +Inf."""
    return "+Inf" if number == float("inf") else np.format_float_positional(number, trim="-")
