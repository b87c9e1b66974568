"""Requests to change a database, and what is told of all of them."""

import msgspec

from groundwork.core.database import View
from groundwork.core.errors import BadInput, Refused
from groundwork.core.wire import database_to_wire, view_from_wire
from groundwork.protos.metasrv.v1 import catalog_pb2, types_pb2
from metasrv.core.commands import (
    Command,
    CreateDatabase,
    CreateView,
    DropDatabase,
    DropEmptyDatabase,
    DropView,
    SetDatabaseOptions,
)
from metasrv.core.replicated.state import ClusterState

VIEWS_BYTES_MAX = 8 << 20  # they travel in one message, and those of a database in one slice of a snapshot


def databases_told(state: ClusterState) -> list[types_pb2.Database]:
    """All databases, by name."""
    return [database_to_wire(database) for _, database in sorted(state.databases.items())]


def change_of(request: catalog_pb2.DatabaseRequest) -> Command:
    """The command that a request asks for. Raises BadInput."""
    name, request_id = request.name, request.request_id
    match request.WhichOneof("change"):
        case "create":
            return CreateDatabase(name=name, ttl_ms=request.create.ttl_ms, request_id=request_id)
        case "set_options":
            return SetDatabaseOptions(name=name, ttl_ms=request.set_options.ttl_ms, request_id=request_id)
        case "drop":
            return DropDatabase(name=name, request_id=request_id)
        case "drop_empty":
            return DropEmptyDatabase(name=name, request_id=request_id)
        case "create_view":
            made = request.create_view
            view = view_from_wire(made.view)
            return CreateView(database=name, view=view, replace=made.replace, request_id=request_id)
        case "drop_view":
            return DropView(database=name, name=request.drop_view.name, request_id=request_id)
    raise BadInput("change", "the request names no change that this program knows")


def why_not(state: ClusterState, command: Command) -> Refused | None:
    """Where nothing is done: what is to be made is there already or too large, or what is to go is gone."""
    match command:
        case CreateDatabase(name=name) if name in state.databases:
            return Refused("exists", f"there is a database {name!r} already")
        case DropDatabase() | DropEmptyDatabase() | SetDatabaseOptions() if command.name not in state.databases:
            return Refused("not_found", f"there is no database {command.name!r}")
        case CreateView(database=name) | DropView(database=name) if name not in state.databases:
            return Refused("no_database", f"there is no database {name!r}: create it first")
        case CreateView(database=name, view=view) if state.table_named(view.name, name):
            return Refused("exists", f"there is a table {view.name!r} already")
        case CreateView(database=name, view=view, replace=False) if state.databases[name].view(view.name):
            return Refused("exists", f"there is a view {view.name!r} already")
        case CreateView(database=name, view=view) if _bytes_with(state, name, view) > VIEWS_BYTES_MAX:
            return Refused("conflict", f"all views together would take over {VIEWS_BYTES_MAX >> 20} MiB: drop some")
        case DropView(database=name, name=view_name) if not state.databases[name].view(view_name):
            return Refused("not_found", f"there is no view {view_name!r} in {name}")
    return None


def _bytes_with(state: ClusterState, database: str, new: View) -> int:
    """What all views take in a snapshot, once that one is among them."""
    views = ((one.name, view) for one in state.databases.values() for view in one.views)
    return len(msgspec.msgpack.encode([new, *(view for at, view in views if (at, view.name) != (database, new.name))]))
