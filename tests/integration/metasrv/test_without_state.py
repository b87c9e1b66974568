"""After a power cut the first replica that is back has applied nothing. It must not show an empty cluster."""

import io
from pathlib import Path

import pytest
from rich.console import Console

from groundwork.core.errors import Unknown
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2
from metactl import views
from metasrv.api.dashboard import Summary
from metasrv.api.metrics import Metrics
from metasrv.api.operations import Admin
from metasrv.api.parts import Parts
from metasrv.api.status import StatusFace
from metasrv.api.tables import Catalog
from metasrv.core.cures import NO_STATE
from metasrv.core.machine import Machine
from tests.integration.metasrv.world import configs
from tests.sim.clock import SimClock
from tests.sim.solo import SoloConsensus


async def test_t22_a_replica_without_state_says_so(tmp_path: Path) -> None:
    """T22: an operator who reads "0 tables" is led towards a restore, or towards wiping a disk."""
    machine = Machine()
    parts = Parts(configs(tmp_path, 1)[0], SimClock(), machine, SoloConsensus(machine), Metrics())
    status = StatusFace(parts)
    admin = Admin(parts, status, Summary(parts, status))
    for asked in (
        Catalog(parts).ListTables(catalog_pb2.ListTablesRequest(), None),
        admin.Procedures(admin_pb2.ProceduresRequest(), None),
        anext(admin.Events(admin_pb2.EventsRequest(acts=True), None)),
        admin._explain(admin_pb2.ExplainRequest(node_id="dn-1")),
    ):
        with pytest.raises(Unknown, match=NO_STATE):
            await asked
    screen = Console(width=200, record=True, file=io.StringIO())
    screen.print(*views.status(status.local(), 0.0))
    shown = screen.export_text()
    assert NO_STATE in shown
    assert "0 tables" not in shown
