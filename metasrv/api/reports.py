"""Agents' reports from the wire into commands."""

import msgspec
from google.protobuf.unknown_fields import UnknownFieldSet

from groundwork.core.ids import NAME_CHARS_MAX, region_text
from groundwork.core.reports import RegionFailed, Report
from groundwork.core.wire import report_from_wire
from groundwork.protos.metasrv.v1 import nodes_pb2

REPORTS_MAX = 2_000  # in one command
TEXT_BYTES_MAX = (
    500  # so that the longest reports fit in one command: one that is too large is refused with all of them
)
NAME_MAX = 64
_WRITER = msgspec.msgpack.Encoder()
_READER: msgspec.msgpack.Decoder[Report] = msgspec.msgpack.Decoder(Report)


def reports_from_wire(
    request: nodes_pb2.ReportRequest,
) -> tuple[list[Report], list[nodes_pb2.ReportRefused]]:
    """Those of one request that this release knows, and its answer to each of the others (a newer agent's).

    What is not known never gets into the log, so no replica has to stop for it (0009).
    """
    known, refused = [], []
    for index, told in enumerate(request.regions):
        report = report_from_wire(request.sender, told)
        if isinstance(report, RegionFailed):
            kind, message = _short(report.kind, NAME_MAX), _short(report.message, TEXT_BYTES_MAX)
            report = msgspec.structs.replace(report, kind=kind, message=message)
        wrong = _wrong_in(report) if report is not None else ""
        if report is not None and not wrong:
            known.append(report)
            continue
        newer = UnknownFieldSet(told)
        what = f"field {newer[0].field_number}, which this release does not know" if len(newer) else "nothing"
        message = f"the report of region {region_text(told.region_id)} says {wrong or what}: it counts for nothing"
        kind = "bad_report" if wrong else "unknown_report"
        refused.append(nodes_pb2.ReportRefused(index=index, kind=kind, message=message))
    return known, refused


def _wrong_in(report: Report) -> str:
    """What no replica would read in it, or an empty string: in a command it would take all others down with it."""
    try:
        _READER.decode(_WRITER.encode(report))
    except msgspec.MsgspecError as error:
        return f"what is out of bounds ({error})"
    if isinstance(report, RegionFailed) and report.lane and len(report.lane.node_id) > NAME_CHARS_MAX:
        return "a lane of no datanode"  # it would stay in the state
    return ""


def _short(text: str, bytes_max: int) -> str:
    return text.encode()[:bytes_max].decode(errors="ignore")
