"""What a fragment of a query makes of rows (groundwork/core/fragments.py): the only door to DataFusion here."""

import json
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from datafusion import DataFrame, RuntimeEnvBuilder, SessionConfig, SessionContext
from datafusion.substrait import Consumer, Plan, Serde

from datanode_agent.core.deciding import Decisive, decisive
from datanode_agent.core.grouping import grouping_of, takes_all
from datanode_agent.engine.answers import (
    COMPUTED_BYTES,
    POOL_BYTES,
    RESULT_BYTES,
    SPELLED_BYTES,
    Found,
    NotComputed,
    messages,
)
from datanode_agent.engine.merge import plain_bytes_beyond, stacked
from datanode_agent.engine.runs import Runs, deciding_rows
from datanode_agent.engine.sst import cut
from groundwork.core.arrow import in_zone
from groundwork.core.errors import BadInput
from groundwork.core.fragments import (
    FRAGMENT_BYTES_MAX,
    ROWS,
    check_fragment,
    functions_of,
    literal_bytes,
    take_zone,
    uses_of,
    values_of,
    work_of,
)

VALUE_BYTES = 32  # about what a value takes whose length is unknown
BATCH_ROWS = 8_192  # to so many the engine joins batches, unless it is told fewer
FRAGMENTS_KEPT = 64
# Nothing interrupts a run of the engine, and flushes and other scans need the same workers. So a run has about so
# many steps (groundwork/core/patterns.py), which take a second or two at the worst, and so many batches.
RUN_STEPS, RUN_BATCHES_MAX = 1 << 28, 1 << 10


class _Checked(NamedTuple):
    """A fragment that may run here, over rows of one schema."""

    plan: Plan
    counts: bool
    values: int  # that it computes of each row, or copies: groups and sorts do so for each use of a column
    value_bytes: int  # that one of them may take, whatever is in the row
    decides: Decisive | None
    schema: pa.Schema  # of its results
    runs: Runs | None  # where it adds up rows that lie side by side
    rows: pa.Schema  # that it is computed of: its times may have a zone
    config: SessionConfig
    by_key: bool  # one row of each key decides, whatever else is in it
    run_bytes: int  # of the rows of one run, spelled out; and of one value for each of them


@lru_cache(maxsize=FRAGMENTS_KEPT)
def _checked(fragment: bytes, rows: pa.Schema) -> _Checked:
    """All regions of a table get the same, and questions come back. Raises BadInput for one that is not known here."""
    try:
        plan = Serde.deserialize_bytes(fragment)
        told = json.loads(plan.to_json(), parse_float=str)  # the engine reads floats back exactly only in quotes
        counts, decides, zone = check_fragment(told), decisive(told), take_zone(told)
        config = SessionConfig().with_target_partitions(1)
        if zone:
            plan, rows = Plan.from_json(json.dumps(told)), in_zone(rows, zone)
            config = config.set("datafusion.execution.time_zone", zone)
        results = _over(rows.empty_table(), plan, SessionContext(config), 1).schema()
        grouping = (
            None
            if decides or zone
            else grouping_of(told, frozenset(f.name for f in rows if pa.types.is_integer(f.type)))
        )
        runs = Runs(grouping, rows, results) if grouping else None
        return _Checked(
            plan,
            counts,
            values_of(told["relations"]) + max(0, uses_of(told["relations"]) - len(rows)),
            max(VALUE_BYTES, literal_bytes(told["relations"], functions_of(told))),
            decides,
            results,
            runs if runs and runs.possible else None,
            rows,
            config,
            decides is not None and bool(decides.keys) and takes_all(told),
            int(RUN_STEPS / max(1, work_of(told["relations"], functions_of(told)))),
        )
    except BadInput:
        raise
    except Exception as error:  # the engine's are of this class
        raise BadInput("fragment", f"the engine here cannot run it: {' '.join(str(error).split())}") from error


def _over(rows: pa.Table, plan: Plan, session: SessionContext, batch_rows: int) -> DataFrame:
    """A fragment, ready to run over some rows."""
    batches = rows.to_batches(max_chunksize=batch_rows) or [pa.RecordBatch.from_pylist([], rows.schema)]
    session.register_record_batches(ROWS, [batches])
    return session.create_dataframe_from_logical_plan(Consumer.from_substrait_plan(session, plan))


class Computed:
    """What a fragment makes of them. Raises BadInput for one that is not known here."""

    def __init__(self, fragment: bytes, rows: pa.Schema) -> None:
        if len(fragment) > FRAGMENT_BYTES_MAX:
            raise BadInput("fragment", f"{len(fragment):,} bytes; at most {FRAGMENT_BYTES_MAX:,}")
        checked = _checked(fragment, rows)
        self._plan, self.counts, self._values, self._value_bytes = checked[:4]
        decides, self.schema, self._runs, self._rows, self._config, by_key, self._run_bytes = checked[4:]
        self.found = Found(decides, rows.names) if decides else None
        self._by_key = decides if by_key else None
        self._joins_rows = BATCH_ROWS
        self._held: list[pa.Table] = []
        self._added: list[pa.Table] = []  # up already: a row for each run
        self._held_bytes = self._work_bytes = 0

    @cached_property
    def _session(self) -> SessionContext:
        """Made for the first run. A region may have no rows for the engine, and then it needs none."""
        runtime = RuntimeEnvBuilder().with_disk_manager_disabled().with_greedy_memory_pool(POOL_BYTES)
        return SessionContext(self._config, runtime)

    def portions(self, rows: pa.Table) -> list[pa.Table]:
        """See Answer."""
        count = max(1, self._run_bytes // self._value_bytes)
        parts = cut(rows, min(SPELLED_BYTES, self._run_bytes))
        return [part.slice(at, count) for part in parts for at in range(0, max(1, part.num_rows), count)]

    def take(self, rows: pa.Table) -> list[bytes]:
        """See Answer."""
        rows = self._named(rows)
        if self._by_key is not None:
            rows = deciding_rows(rows, self._by_key)
        added = self._runs.of(rows) if self._runs else None
        (self._held if added is None else self._added).append(rows if added is None else added)
        self._held_bytes += rows.nbytes if added is None else added.get_total_buffer_size()
        if added is None:
            size = plain_bytes_beyond(rows, self._run_bytes // 8)
            if rows.num_rows == 1 and size > self._run_bytes:
                raise NotComputed(f"it may take too long for a row of {size:,} bytes")
            self._work_bytes += max(size, rows.num_rows * self._value_bytes)
        return self.rest() if self._held_bytes >= COMPUTED_BYTES or 2 * self._work_bytes >= self._run_bytes else []

    def _named(self, rows: pa.Table) -> pa.Table:
        """With the names and zones that the fragment has for them."""
        rows = rows.rename_columns(self._rows.names)
        for place, field in enumerate(self._rows):
            if pa.types.is_timestamp(field.type) and field.type.tz is not None:
                rows = rows.set_column(place, field, rows.column(place).cast(field.type))
        return rows

    def rest(self) -> list[bytes]:
        """See Answer. Raises NotComputed."""
        held, added = self._held, self._added
        self._held, self._added, self._held_bytes, self._work_bytes = [], [], 0, 0
        joined = messages(self._runs.joined(added)) if self._runs and added else []
        return [*joined, *(self._run(stacked(held)) if held else [])]

    def _run(self, rows: pa.Table) -> list[bytes]:
        """The engine, over some rows."""
        found: list[pa.RecordBatch] = []
        size, batch_rows = 0, self._batch_rows(rows)
        if rows.num_rows > RUN_BATCHES_MAX * batch_rows:
            raise NotComputed(f"some values are so long that it could take only {batch_rows:,} rows at a time")
        if self._joins_rows != min(batch_rows, BATCH_ROWS):
            self._joins_rows = min(batch_rows, BATCH_ROWS)
            self._session.sql(f"SET datafusion.execution.batch_size = {self._joins_rows}")
        try:
            for item in _over(rows, self._plan, self._session, batch_rows).execute_stream():
                found.append(item.to_pyarrow())
                size += found[-1].nbytes
                if size > RESULT_BYTES:
                    break
        except BaseException as error:
            # The engine's are of the class Exception, but for its panics, whose class cannot be imported.
            if not isinstance(error, Exception) and type(error).__name__ != "PanicException":
                raise
            raise NotComputed(" ".join(str(error).split())) from error
        finally:
            self._session.deregister_table(ROWS)  # else the session would keep the rows until the next run
        if size > RESULT_BYTES:
            raise NotComputed(f"of {rows.nbytes:,} bytes of rows it makes more than {RESULT_BYTES:,}")
        results = pa.Table.from_batches(found, found[0].schema if found else self.schema).cast(self.schema)
        if self.found is not None:
            self.found.add(results)
        return messages(results)

    def _batch_rows(self, rows: pa.Table) -> int:
        """The engine's pool does not count what it computes of one batch, so that is what bounds a batch.

        Raises NotComputed where one row may take more.
        """
        room = POOL_BYTES // max(1, self._values)
        # A text of a dictionary is there once, and is computed for each of its rows.
        looked_at = (c for c in rows.columns if rows.nbytes > room or pa.types.is_dictionary(c.type))
        longest = max([self._value_bytes, *(_longest(chunk) for column in looked_at for chunk in column.chunks)])
        if longest > room:
            raise NotComputed(f"it makes {self._values:,} values of a row, and each may have {longest:,} bytes")
        return room // longest


def _longest(values: Any) -> int:
    """The bytes of the longest text among them; 0 for what is neither text nor bytes."""
    values = values.dictionary if pa.types.is_dictionary(values.type) else values
    return pc.max(pc.binary_length(values)).as_py() or 0 if values.type in (pa.string(), pa.binary()) else 0
