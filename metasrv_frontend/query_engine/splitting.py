"""Plans what regions compute of a query, and what is left to do here (metasrv_frontend/core/cutting.py cuts).

Where the engine cannot take a part of its own plan back, or would answer with other types, there is no split: the query
runs over the rows, as any other.
"""

import functools
import json
import re
from collections.abc import Sequence

import pyarrow as pa
from datafusion import DataFrame, LogicalPlan, SessionContext
from datafusion.substrait import Consumer, Plan, Producer, Serde

from groundwork.core.arrow import arrow_schema, in_zone
from groundwork.core.fragments import FRAGMENT_BYTES_MAX, ROWS, Json, read_below
from groundwork.core.table import Table
from metasrv_frontend.core.cutting import Cut, cut
from metasrv_frontend.core.pushdown import Part, Split
from metasrv_frontend.core.rows import padded
from metasrv_frontend.core.session import UTC
from metasrv_frontend.query_engine.wire import Query

WHY_MAX = 200
# What Substrait does not carry, or the engine does not write into it, as the engine's own text of a plan says it:
# NOT IN beside null, nulls that are left out, and in windows DISTINCT, FILTER and frames that a distance bounds.
_WHOLE_RANGE = r"(?:UNBOUNDED PRECEDING|CURRENT ROW) AND (?:UNBOUNDED FOLLOWING|CURRENT ROW)"
_FORGOTTEN = re.compile(
    rf"null_aware|IGNORE NULLS|WindowAggr: .*?(?:DISTINCT|FILTER \(|RANGE BETWEEN (?!{_WHOLE_RANGE}))"
)
# With more than a hundred within each other the engine takes minutes to tell a plan; with thirty it reads it no more.
OPERATORS_MAX = 60
TOLD_MAX = 100_000
_OPERATOR = re.compile(r" (?:AND|OR|[-+*/%&|]+) ")
SCHEMAS_KEPT = 256
_COMPARED = re.compile(r'[<>=] Timestamp\w+\(-?\d+, Some\("[^"]*"\)\)')  # a time to which the zone does not matter
_INTERVAL_NS = re.compile(r"nanoseconds: -?(\d{1,19})")  # what an interval has beside its months and days
INTERVAL_NS_MAX = ((1 << 31) - 1) * 10**9  # Substrait has 32 bits for its seconds, and the engine lets them wrap around
_ZONE = re.compile(r'Timestamp\w*\([-\w]+, (?:Some\()?"([^"]*)"')  # of a type or a time, as AT TIME ZONE makes them


def split(session: SessionContext, plan: LogicalPlan, query: Query, here: SessionContext, explains: bool) -> Split:
    """How regions share the work of an optimized plan, or why they do not. `here` is an empty session.

    What the regions do is also told in words where somebody `explains` the plan.
    """
    told, zone = plan.display_indent(), query.session.zone
    made = _COMPARED.sub("", told)
    if lost := {one for one in (zone, *_ZONE.findall(made)) if one != UTC and one in made}:
        return Split(why=f"plans lose the zone of a time that is made ({min(lost)[:WHY_MAX]}) as they travel")
    if any(int(ns) > INTERVAL_NS_MAX for ns in _INTERVAL_NS.findall(told)):
        return Split(why="plans lose an interval of more than 68 years in hours, minutes or seconds as they travel")
    forgotten = _FORGOTTEN.search(told)
    if forgotten:
        return Split(why=f"plans lose this as they travel: {forgotten[0][-WHY_MAX:]}")
    if len(told) > TOLD_MAX or len(_OPERATOR.findall(told)) > OPERATORS_MAX:
        return Split(why=f"it has more than {OPERATORS_MAX} operators, or {TOLD_MAX:,} characters")
    try:
        return _split(session, plan, query, here, explains)
    except BaseException as error:  # EXPLAIN tells it
        # The engine's are of the class Exception, but for its panics, whose class cannot be imported.
        if not isinstance(error, Exception) and type(error).__name__ != "PanicException":
            raise
        return Split(why=" ".join(f"{type(error).__name__} {error}".split())[:WHY_MAX])


def _split(session: SessionContext, plan: LogicalPlan, query: Query, here: SessionContext, explains: bool) -> Split:
    by_id = {table.table_id: table for table in query.tables}
    known = {(table.database, table.name): table.table_id for table in query.tables}

    def resolve(names: list[str]) -> int | None:
        *above, name = names
        return known.get((above[-1] if above else query.session.database, name))

    # Floats stay text: the engine reads a number of JSON up to one bit off, and the same digits in quotes exactly.
    rest, cuts = cut(json.loads(Producer.to_substrait_plan(plan, session).to_json(), parse_float=str), resolve)
    parts = tuple(_part(one, by_id[one.table_id], here, query.session.zone, explains) for one in cuts)
    register(here, parts, [[] for _ in parts])
    for number, one in enumerate(cuts):
        one.read["baseSchema"] = _told(here.table(f"cut_{number}").schema())
    if any(len(part.plan) > FRAGMENT_BYTES_MAX for part in parts):
        return Split(why=f"a part of it has more than {FRAGMENT_BYTES_MAX} bytes")
    apart = len(cuts) == 1 and not cuts[0].merge and "read" in rest["relations"][0]["root"]["input"]
    found = Split(encoded(rest), parts, apart=apart)
    frame = frame_of(here, found.rest)
    frame.execution_plan()  # the engine accepts some joins from Substrait that it cannot run; this raises for them
    types, whole = frame.schema(), session.create_dataframe_from_logical_plan(plan).schema()
    return found if types.equals(whole) else Split(why=f"the parts would come to {types}, not {whole}")


@functools.lru_cache(maxsize=SCHEMAS_KEPT)
def _told(columns: pa.Schema) -> Json:
    """The columns of a table, as plans name them."""
    session = SessionContext()
    _register_rows(session, columns)
    plan = json.loads(Producer.to_substrait_plan(session.table(ROWS).logical_plan(), session).to_json())
    found: Json = read_below(plan["relations"][0]["root"]["input"])["baseSchema"]
    return found


def _register_rows(session: SessionContext, columns: pa.Schema) -> None:
    """Let a fragment be planned over rows of these columns."""
    session.deregister_table(ROWS)
    session.register_record_batches(ROWS, [[pa.RecordBatch.from_pylist([], schema=columns)]])


def _part(one: Cut, table: Table, session: SessionContext, zone: str, explains: bool) -> Part:
    stored = arrow_schema(table.schema) if zone == UTC else in_zone(arrow_schema(table.schema), zone)
    rows = pa.schema([stored.field(name) for name in one.columns])
    if one.plan is None:
        return Part(one.table_id, tuple(one.columns), b"", rows.serialize().to_pybytes(), "", "")
    _register_rows(session, rows)
    plan = encoded(one.plan)
    frame = frame_of(session, plan)
    told = frame.optimized_logical_plan().display_indent() if explains else ""
    if zone != UTC:
        read_below(one.plan["relations"][0]["root"]["input"])["namedTable"]["names"].append(zone)
        plan = encoded(one.plan)
    return Part(one.table_id, tuple(one.columns), plan, frame.schema().serialize().to_pybytes(), one.merge, told)


def encoded(plan: Json) -> bytes:
    """As it travels."""
    return Plan.from_json(json.dumps(plan)).encode()


def frame_of(session: SessionContext, plan: bytes) -> DataFrame:
    """A plan that can be run."""
    return session.create_dataframe_from_logical_plan(
        Consumer.from_substrait_plan(session, Serde.deserialize_bytes(plan))
    )


def register(
    session: SessionContext, parts: Sequence[Part], data: Sequence[Sequence[Sequence[pa.RecordBatch]]]
) -> None:
    """Let the rest of a plan read what the regions have sent for each part."""
    for number, (part, regions) in enumerate(zip(parts, data, strict=True)):
        schema = pa.ipc.read_schema(pa.py_buffer(part.schema))
        batches = [list(batches) for batches in regions if batches] or [[pa.RecordBatch.from_pylist([], schema=schema)]]
        if not part.plan:  # a datanode may know already that a column is wider
            batches = [[padded(batch, schema) for batch in region] for region in batches]
        name, sent = f"cut_{number}", f"sent_{number}"
        session.register_record_batches(sent if part.merge else name, batches)
        if part.merge:
            session.register_view(name, session.sql(part.merge.format(table=sent)))
