"""`metactl drill watch`: writers with a ledger against any database, while its user pulls plugs.

Each connection writes new rows and overwrites some that were acknowledged. In the end everything is read back and held
against the ledger, as in the demo.
"""

import datetime
import secrets
from dataclasses import dataclass
from typing import NamedTuple

from rich.console import Console

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.runtime.clock import boottime_ms
from metactl.drill import lines
from metactl.drill.clients import Database, RefusedForGood, Unanswered
from metactl.drill.ledger import Ledger, Row
from metactl.drill.silence import SHORT_MS, News, gaps, silences
from metactl.drill.verify import check
from metactl.drill.waiting import DrillFailed, until
from metactl.drill.watch_report import Report, rows_a_second
from metactl.drill.watching import Narrator
from metactl.drill.workload import Workload

INTERVAL_S = 0.25
ROWS_EACH_TIME = 24  # of all connections together
ROWS_MAX = 2_000_000  # the ledger is in memory
SECOND_NS = 10**9
WINDOW_NS = 30 * SECOND_NS  # so much is read back at once
EXAMPLES_MAX = 100_000
SCHEMA = Schema(1, (Column("path", "string", ColumnRole.TAG), Column("at", "timestamp_us", ColumnRole.TIME)))


@dataclass(frozen=True)
class Options:
    """What it is told. `seconds` 0: until end() is called."""

    target: str
    connections: int = 8
    seconds: float = 0.0
    timeout_s: float = 5.0
    patience_s: float = 600.0  # how long it waits in the end until the database can be read


def database_at(target: str, table: str, timeout_s: float) -> Database:
    """What an address means. Raises BadInput."""
    if target.startswith(("http://", "https://")):
        return lines.at_url(target, table, timeout_s)
    if target.startswith(("postgres://", "postgresql://")) or "=" in target:
        from metactl.drill.postgres import Postgres  # loads a library that nothing else needs

        return Postgres(target, table, timeout_s)
    raise BadInput("--target", "give http://HOST:PORT for line protocol, or postgresql://USER@HOST:PORT/DATABASE")


class Written(NamedTuple):
    """What was written and when, in milliseconds of the boot clock."""

    load: Workload
    began: datetime.datetime
    began_ms: float
    ended_ms: float
    silent: dict[int, float]  # the connections that were not answered again, and until when they were waited for


class Watch:
    """One run against one database."""

    def __init__(self, options: Options, console: Console) -> None:
        name = f"drill_{_now():%Y%m%d_%H%M%S}_{secrets.token_hex(3)}"  # two may begin in one second
        self._table = Table(1, name, SCHEMA, ("path",), options.connections)
        self._options = options
        self._database = database_at(options.target, self._table.name, options.timeout_s)
        self._said = self._database.said
        self._narrator = Narrator(console)
        self._last: dict[int, float] = {}
        self._news = News()
        self.heard = 0  # batches that were acknowledged
        self.ended = False

    def end(self) -> None:
        """Write no more, and read back. May be called by a signal."""
        self.ended = True

    def run(self) -> Report:
        """All of it. Raises a MetasrvError where it proves nothing."""
        return self.judge(self.write())

    def write(self) -> Written:
        """Write until it is told to end. Raises DrillFailed where the database takes nothing."""
        try:
            self._database.prepare()
        except (Unanswered, RefusedForGood) as error:
            raise DrillFailed(f"nothing was written: {error}") from error
        load = Workload(self._table, self._database, 1, seed=1)
        try:
            load.start_live(INTERVAL_S, ROWS_EACH_TIME)
            self._wait_for_all(load)
            began, began_ms = _now(), boottime_ms()
            self._narrator.origin_ms = began_ms
            self._last = dict.fromkeys(self._table.region_ids, began_ms)
            self._narrator.line("writing", f"{self._options.connections} connections write into table "
                                f"{self._table.name} of {self._said}: pull the plug; Ctrl-C reads back")  # fmt: skip
            until("it is over", lambda: self._over(load, began_ms), lambda: self._tell(load), float("inf"))
        finally:
            ended_ms, self.ended = boottime_ms(), True  # the next Ctrl-C gives up
            load.stop()
        if load.failure is not None:
            self._narrator.line("refused", load.failure)
        answered = {ack.region_id for ack in load.acks if ack.at_ms > ended_ms - SHORT_MS}
        silent = dict.fromkeys(set(self._table.region_ids) - answered, ended_ms)
        silent |= {one: boottime_ms() for one in self._table.region_ids if load.sender(one).unanswered}
        return Written(load, began, began_ms, max(ended_ms, load.acks[-1].at_ms), silent)

    def _wait_for_all(self, load: Workload) -> None:
        """The first write may have to make the table: what that takes is no silence."""

        def answered() -> bool:
            return len({ack.region_id for ack in load.acks}) == self._options.connections

        try:
            until("every connection is answered", lambda: answered() or load.failure is not None or self.ended)
        except DrillFailed as error:
            raise DrillFailed(f"{error}: {load.complaint}") from error
        if not answered():
            raise DrillFailed(load.failure or f"ended before every connection was answered: {load.complaint}")

    def judge(self, written: Written) -> Report:
        """Read everything back, and hold it against the ledger. Raises DrillFailed where it cannot be read."""
        load, began, began_ms, ended_ms, silent = written
        verdict = check(load.ledger, self._read_back(load.ledger), EXAMPLES_MAX)
        acks = [ack for ack in load.acks if ack.at_ms >= began_ms]
        waits = gaps(acks, self._table.region_ids, began_ms, ended_ms, silent)
        return Report(
            target=self._said,
            table=self._table.name,
            began=began.isoformat(timespec="milliseconds"),
            seconds=round((ended_ms - began_ms) / 1000, 1),
            connections=self._options.connections,
            acked=verdict.acked,
            read=verdict.read,
            lost=verdict.lost,
            wrong=verdict.wrong,
            repeated=load.retries,
            longest_gap_ms=round(max(until_ms - since_ms for since_ms, until_ms, _ in waits), 1),
            silences=silences(waits, began_ms),
            rows_a_second=rows_a_second(acks, began_ms, ended_ms),
            findings=verdict.examples,
            refused=load.failure or "",
            silent_at_end=len(silent),
        )

    def _over(self, load: Workload, began_ms: float) -> bool:
        enough = 0 < self._options.seconds * 1000 <= boottime_ms() - began_ms
        return enough or self.ended or load.failure is not None or load.ledger.acked_rows >= ROWS_MAX

    def _tell(self, load: Workload) -> None:
        """Say when connections fall silent, and when all are answered again."""
        heard = len(load.acks)
        for ack in load.acks[self.heard : heard]:
            self._last[ack.region_id] = ack.at_ms
        self.heard = heard
        now_ms = boottime_ms()
        silent = sum(now_ms - last_ms > SHORT_MS for last_ms in self._last.values())
        if not self._news.look(now_ms, silent):
            return
        if silent:
            self._narrator.line("silent", f"{silent} of {len(self._last)} connections have had no answer for a second")
        else:
            self._narrator.line("answers", "all connections are answered again")

    def _read_back(self, ledger: Ledger) -> list[Row]:
        """Every row, as soon as the database answers."""
        times = [key[2] for region in ledger.regions.values() for key, _ in region]
        found: list[Row] = []
        since_ns = min(times) // SECOND_NS * SECOND_NS  # some read a number in a question as a float
        connection = self._database.connect(0)
        complaint = ""

        def took() -> bool:
            nonlocal complaint
            try:
                found.extend(list(connection.read(since_ns, since_ns + WINDOW_NS)))
            except Unanswered as error:
                if not complaint:
                    self._narrator.line("waiting", f"it cannot be read yet, Ctrl-C gives up: {error}")
                complaint = str(error)
                return False
            return True

        try:
            while since_ns <= max(times):
                until("it can be read", took, deadline_s=self._options.patience_s)
                since_ns += WINDOW_NS
        except (DrillFailed, RefusedForGood) as error:
            raise DrillFailed(
                f"{ledger.acked_rows:,} rows were acknowledged, and cannot be read back: {error} {complaint}"
            ) from error
        finally:
            connection.close()
        self._narrator.line("read back", f"{len(found):,} rows")
        return found


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)
