"""DataFusion: plans a query over empty tables, then runs it over what was read for it. In a process of its own.

Whatever a query does, it does it there: one that does not end, goes too deep or takes all memory costs a frontend no
more than that process. Queries only: no DDL, no DML, no settings, no files. Memory is bounded by a pool,
behind which sorts and groups go to the disk, and by the kernel for what the pool does not count.

All rows of a query are one partition. Several would sort each by itself, and the first ones would leave the others no
memory, not even for what they need to go to the disk.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain

import pyarrow as pa
from datafusion import DataFrame, LogicalPlan, RuntimeEnvBuilder, SessionConfig, SessionContext, SQLOptions, col, lit
from datafusion.catalog import Catalog, Schema
from msgspec.structs import replace

from groundwork.core.arrow import arrow_schema, in_zone
from groundwork.core.table import DATABASE, Table
from metasrv_frontend.core.optimizer_rules import DROPS_KEYS, MOVES_CONDITIONS, ORDERS_JOINS, harmful_rules
from metasrv_frontend.core.pushdown import TIME_MIN, Planned, Split, needs_of_plan
from metasrv_frontend.core.results import (
    Code,
    NoSuchTable,
    QueryFailed,
    TooBig,
    arrow_stream,
    check_rows,
    messages,
    records,
    sent_schema,
)  # fmt: skip
from metasrv_frontend.core.rows import padded
from metasrv_frontend.core.session import CATALOG, STORED, UTC, Session, TableName
from metasrv_frontend.core.spelled_out import spelled_bytes
from metasrv_frontend.core.sql.quoting import quoted
from metasrv_frontend.query_engine.answering import BESIDE_BYTES, begin, data_bytes, make_own_folder
from metasrv_frontend.query_engine.present import hold_the_present
from metasrv_frontend.query_engine.splitting import frame_of, register, split
from metasrv_frontend.query_engine.wire import Answer, Query, Question, Wire

_NO_TABLE = re.compile(r"table '(?:greptime\.|stored\.)?(.+?)\.(.+)' not found")
_IN_STORED = re.compile(rf"(?<=[ ']){STORED}\.(?=[^ ]+\.[^ ]+\.)")  # before a column's name: people do not write it
_NO_COLUMN = re.compile(r"No field named")
# For what PostgreSQL answers and the engine refuses in words of its own: what to write instead.
_ADVICE = {
    r"Interval\(MonthDayNano\) [*/] ": "write one number times an interval of one unit, as in n * INTERVAL '2 days'",
    r"OuterReferenceColumn": "write a join, or DISTINCT ON (host) ... ORDER BY host, ts DESC for the newest rows",
    r"Timestamp\([^()]*\)(?: [+-]|,) Utf8": "give the text its type, as in INTERVAL '1 hour' or TIMESTAMP '2024-01-01'",
}  # fmt: skip
# A sort goes to the disk by batches, and needs memory for several: a batch has a row for so many bytes of the pool.
BYTES_A_ROW, BATCH_ROWS_MIN, BATCH_ROWS_MAX = 128 << 10, 1_024, 8_192
Bytes = bytes | pa.Buffer
Regions = Mapping[int, Sequence[Sequence[pa.RecordBatch]]]  # by table id, or by part: of each region its batches
ROWS_ONLY = Split()


class QueryEngine:
    """See the module docstring. Every query gets a session of its own."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._batch_rows = min(max(bytes_max // BYTES_A_ROW, BATCH_ROWS_MIN), BATCH_ROWS_MAX)
        self._disk_max = 0  # of the query that runs
        allow_nothing = SQLOptions().with_allow_ddl(False).with_allow_dml(False)
        self._options = allow_nothing.with_allow_statements(False)

    def plan(self, query: Query) -> Planned:
        """What the query needs, and the columns of its result. Raises QueryFailed, NoSuchTable."""
        try:
            session = self._session(query, {})
            frame = self._frame(session, query)
            plan = frame.optimized_logical_plan()
            needs = needs_of_plan(plan, query.tables, query.session.database, lambda: self._as_joins(plan, query))
            explains = plan.display().startswith(("Explain", "Analyze"))
            [run] = plan.inputs() if explains else [plan]
            # Before it is optimized, a CASE or a UNION has the type of its first part.
            columns = (frame if explains else session.create_dataframe_from_logical_plan(plan)).schema()
            return Planned(needs, split(session, run, query, self._context(zone=query.session.zone), explains), columns)
        except BaseException as error:
            if not _is_the_engines(error):
                raise
            raise _typed(error, query.session) from error

    def run(self, query: Query, data: Regions, parts: Split = ROWS_ONLY, disk_max: int = 0) -> pa.Table:
        """The whole result, where it is no bigger than it may be. Raises QueryFailed."""
        batches, size = [], 0
        for batch in self.batches(query, data, parts, disk_max):
            batches.append(batch)
            size += spelled_bytes(batch)
            self._check_size(size)
        return pa.Table.from_batches(batches)

    def batches(
        self, query: Query, data: Regions, parts: Split = ROWS_ONLY, disk_max: int = 0
    ) -> Iterator[pa.RecordBatch]:
        """Run over what each region sent: results of its part, or rows. One batch at least, which may be empty.

        Raises QueryFailed.
        """
        self._disk_max = disk_max
        data = {number: [[batch for region in regions for batch in region]] for number, regions in data.items()}
        try:
            frame = self._finishing(query, data, parts) if parts.parts else self._whole(query, data)
            empty = True
            for item in frame.execute_stream():
                empty = False
                yield item.to_pyarrow()
            if empty:
                schema = frame.schema()
                yield pa.RecordBatch.from_arrays([pa.nulls(0, field.type) for field in schema], schema=schema)
        except BaseException as error:
            if not _is_the_engines(error):
                raise
            raise _typed(error, query.session) from error

    def _whole(self, query: Query, data: Regions) -> DataFrame:
        return self._frame(self._session(query, data), query)

    def _frame(self, session: SessionContext, query: Query) -> DataFrame:
        """Plan the query without those rules of the optimizer that would change its answer."""
        frame = session.sql_with_options(query.sql, self._options)
        written = frame.logical_plan()
        harmful = harmful_rules(written.display_indent(), lambda: self._with_all_totals(written, query))
        for rule in harmful:
            session.remove_optimizer_rule(rule)
        return session.sql_with_options(query.sql, self._options) if harmful else frame

    def _with_all_totals(self, plan: LogicalPlan, query: Query) -> str | None:
        """The text of the optimized plan, with the totals whose values nobody reads still in it."""
        optimized = _optimized_without("optimize_projections", plan, self._context(zone=query.session.zone))
        return None if optimized is None else optimized.display_indent()

    def _as_joins(self, plan: LogicalPlan, query: Query) -> LogicalPlan | None:
        """With its subqueries as joins, where the engine can do that. No outer condition gets into them."""
        session = self._context(zone=query.session.zone)
        session.sql("SET datafusion.optimizer.enable_physical_uncorrelated_scalar_subquery = false")
        return _optimized_without(MOVES_CONDITIONS, plan, session)

    def _finishing(self, query: Query, data: Regions, parts: Split) -> DataFrame:
        """The rest of a query, over the results of its parts."""
        session = self._context(zone=query.session.zone)
        for rule in (MOVES_CONDITIONS, DROPS_KEYS, ORDERS_JOINS):  # the plan has had them, unless they do harm
            session.remove_optimizer_rule(rule)
        register(session, parts.parts, [data.get(number, ()) for number in range(len(parts.parts))])
        frame = frame_of(session, parts.rest)
        if query.analyzes:
            session.register_view("answer", frame)
            return session.sql("EXPLAIN ANALYZE SELECT * FROM answer")
        return frame

    def answers(self, question: Question, streams: Mapping[int, Sequence[Bytes]]) -> Iterator[tuple[Answer, bytes]]:
        """What the other end is told, and the result behind it: whole, or a message with each answer."""
        try:
            if question.regions is None:
                planned = self.plan(question.query)
                yield Answer(planned.needs, planned.split, planned.schema.serialize().to_pybytes()), b""
                return
            data = {number: _batches(regions) for number, regions in streams.items()}
            if question.flows:
                batches = map(self._checked, self.batches(question.query, data, question.split, question.disk_max))
                first = next(batches)
                for message in messages(sent_schema(first.schema), chain([first], batches)):
                    yield Answer(size=len(message), more=True), message
                yield Answer(), b""
                return
            result = self.run(question.query, data, question.split, question.disk_max)
            if not question.arrow:
                check_rows(result.num_rows, question.rows_max)
            body = arrow_stream(result) if question.arrow else records(result)
            self._check_size(len(body))
            yield Answer(rows=result.num_rows, size=len(body)), body
        except NoSuchTable as error:
            yield Answer(missing=error.table), b""
        except QueryFailed as error:
            yield Answer(refused=error.code, message=str(error), too_big=isinstance(error, TooBig)), b""

    def _checked(self, batch: pa.RecordBatch) -> pa.RecordBatch:
        """One of an answer that flows may be as large as it is, but not stand for much more."""
        if (size := spelled_bytes(batch)) > 2 * batch.nbytes:
            self._check_size(size)
        return batch

    def _check_size(self, size: int) -> None:
        if size > self._bytes_max:
            raise TooBig(
                Code.RESOURCES_EXHAUSTED,
                f"the answer is bigger than {self._bytes_max} bytes (query_bytes_max): add a LIMIT",
            )

    def _context(self, database: str = DATABASE, zone: str = UTC) -> SessionContext:
        runtime = RuntimeEnvBuilder().with_greedy_memory_pool(self._bytes_max)
        runtime = runtime.with_disk_manager_os() if self._disk_max else runtime.with_disk_manager_disabled()
        config = SessionConfig().with_default_catalog_and_schema(CATALOG, database).with_information_schema(False)
        # People count on the order of a subquery, as PostgreSQL keeps it, also for a LIMIT behind it.
        config = config.set("datafusion.sql_parser.enable_subquery_sort_elimination", "false")
        # With this optimization, ORDER BY min(v) LIMIT n may drop the first group where another group has a NaN.
        config = config.set("datafusion.optimizer.enable_topk_aggregation", "false")
        config = config if zone == UTC else config.set("datafusion.execution.time_zone", zone)
        session = SessionContext(config.with_target_partitions(1).with_batch_size(self._batch_rows), runtime)
        if self._disk_max:
            session.sql(f"SET datafusion.runtime.max_temp_directory_size = '{self._disk_max >> 10}K'")
        return session

    def _session(self, query: Query, data: Regions) -> SessionContext:
        database, zone = query.session.database, query.session.zone
        session = self._context(database, zone)
        hold_the_present(session, query)
        found: dict[tuple[str, str], list[list[pa.RecordBatch]]] = {}
        for table in query.tables:
            schema = arrow_schema(table.schema) if zone == UTC else in_zone(arrow_schema(table.schema), zone)
            partitions = [[padded(batch, schema) for batch in part] for part in data.get(table.table_id, ()) if part]
            found[table.database, table.name] = partitions or [[pa.RecordBatch.from_pylist([], schema=schema)]]
        for name, stream in query.system.items():
            rows = pa.ipc.open_stream(stream).read_all()
            found[_split(name)] = [rows.to_batches() or [pa.RecordBatch.from_pylist([], schema=rows.schema)]]
        for schema_name in {*(name for name, _ in found), *(view.database for view in query.views)} - {database}:
            session.catalog(CATALOG).register_schema(schema_name, Schema.memory_schema(session))
        for (schema_name, name), partitions in found.items():
            session.register_record_batches(f"{quoted(schema_name)}.{quoted(name)}", partitions)
        if query.expired_at_ms:
            _keep_expired_apart(session, query.tables, query.expired_at_ms)
        for view in query.views:
            frame = session.sql_with_options(view.sql, self._options)
            session.register_view(f"{quoted(view.database)}.{quoted(view.name)}", frame)
        return session


def _optimized_without(rule: str, plan: LogicalPlan, session: SessionContext) -> LogicalPlan | None:
    """A plan that is only looked at. None where the engine fails at it, which is no reason to refuse the query."""
    session.remove_optimizer_rule(rule)
    try:
        return session.create_dataframe_from_logical_plan(plan).optimized_logical_plan()
    except BaseException as error:
        if not _is_the_engines(error):
            raise
        return None


def _keep_expired_apart(session: SessionContext, tables: Sequence[Table], now_ms: int) -> None:
    """Each table is in STORED with all its rows, and under its usual name without those that have expired."""
    session.register_catalog_provider(STORED, Catalog.memory_catalog(session))
    for database in {table.database for table in tables}:
        session.catalog(STORED).register_schema(database, Schema.memory_schema(session))
    for table in tables:
        name, time = f"{quoted(table.database)}.{quoted(table.name)}", table.schema.time.name
        rows = session.table(name)
        session.register_view(f"{STORED}.{name}", rows)
        if table.ttl_ms:
            first = pa.scalar(max(table.expires_below(now_ms), TIME_MIN), rows.schema().field(time).type)
            session.deregister_table(name)
            session.register_view(name, rows.filter(col(quoted(time)) >= lit(first)))


def _split(name: str) -> tuple[str, str]:
    schema, _, table = name.partition(".")
    return schema, table


def _stream(wire: Wire, told: int | str) -> Bytes:
    """So many bytes that come next, or those of a file, which the kernel reads as they are needed."""
    return wire.read(told) if isinstance(told, int) else pa.memory_map(told).read_buffer()


def _batches(regions: Sequence[Bytes]) -> list[list[pa.RecordBatch]]:
    """The rows of each region, looked at where they are."""
    return [list(pa.ipc.open_stream(stream)) for stream in regions]


def _is_the_engines(error: BaseException) -> bool:
    """Its errors are of the class Exception, but for its panics, whose class cannot be imported."""
    return isinstance(error, Exception) or type(error).__name__ == "PanicException"


def _typed(error: BaseException, session: Session) -> QueryFailed:
    # One line, and of a chain of causes the last: where it is wrong, not through which rule it was found.
    text = " ".join(str(error).rpartition("\ncaused by\n")[2].split())
    missing = _NO_TABLE.search(text)
    if missing:
        return NoSuchTable(TableName("" if missing[1] == session.database else missing[1], missing[2]))
    kind, code = QueryFailed, Code.ENGINE_EXECUTE_QUERY
    if "can't spawn worker thread" in text:
        code = Code.RESOURCES_EXHAUSTED
        text = "the engine got no thread for the query: the machine lacks memory, or may have no more; try again"
    elif "failed to allocate memory" in text:
        kind, code = TooBig, Code.RESOURCES_EXHAUSTED
        text = "the query needs far more memory than query_bytes_max, or the host had none left for it: narrow it"
    elif not isinstance(error, Exception):
        text = f"the engine has a defect with this query ({text}): write it in another way"
    elif _NO_COLUMN.search(text):
        code, text = Code.TABLE_COLUMN_NOT_FOUND, _IN_STORED.sub("", text)
    elif "ParserError" in text:
        code = Code.INVALID_SYNTAX
    elif "Resources exhausted" in text:
        kind, code = TooBig, Code.RESOURCES_EXHAUSTED
        text += "; the query needs more memory than query_bytes_max: narrow it, or raise the limit"
    elif "during the spilling process" in text:
        kind, code = TooBig, Code.RESOURCES_EXHAUSTED
        text = "the query needs more than query_bytes_max in memory and query_disk_bytes_max on the disk: narrow it"
    elif "not supported" in text or "during planning" in text or "type_coercion" in text:
        code = Code.PLAN_QUERY
    advice = [said for words, said in _ADVICE.items() if re.search(words, text)]
    return kind(code, "; ".join([text, *advice]))


def main() -> None:
    """Answer one question after another, until the frontend is gone."""
    bytes_max, wire = begin()
    engine, at_first = QueryEngine(bytes_max), data_bytes()
    while True:
        try:
            question = wire.receive(Question)
            sizes = question.regions or {}
            streams = {name: [_stream(wire, told) for told in regions] for name, regions in sizes.items()}
        except EOFError:
            return
        make_own_folder()
        for answer, body in engine.answers(question, streams):
            worn = not answer.more and data_bytes() > at_first + max(bytes_max, BESIDE_BYTES)
            wire.send(replace(answer, worn=worn), [body])
