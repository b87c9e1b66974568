"""The attributes of a scope cost time only for data points, whose labels are counted."""

import time

from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from metasrv_frontend.core.otlp import rows_of
from metasrv_frontend.core.refusals import RefusalsOnce


def test_many_attributes_and_many_metrics_without_points() -> None:
    """All attributes were copied for each metric."""
    request = ExportMetricsServiceRequest()
    scope = request.resource_metrics.add().scope_metrics.add()
    for number in range(50_000):
        scope.scope.attributes.add(key=f"k{number}")
        scope.metrics.add(name="m").gauge.SetInParent()
    start_s = time.process_time()
    assert rows_of(request, RefusalsOnce()) == {}
    assert time.process_time() - start_s < 4
