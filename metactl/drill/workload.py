"""Writers that use nothing but the public interface of a database.

They do so with as little as possible: on the machine of a drill, what a writer takes is missing in the recovery.

Each region has a sender of its own, so that a region that does not answer holds up no other and a region's time of
recovery is its own. A sender sends one batch at a time; a batch whose outcome is unknown is sent again as it was, to
another frontend where the one it used went away.

An overwrite brings back a row that was lost. So the first row of a batch is left alone: it shows if the batch is gone.
"""

import contextlib
import functools
import queue
import random
import threading
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from groundwork.core.errors import MetasrvError
from groundwork.core.table import Table
from groundwork.runtime.clock import boottime_ms
from metactl.drill.clients import Connection, Database, RefusedForGood, Unanswered
from metactl.drill.inputs import Paths, Processes, sample
from metactl.drill.ledger import Ledger, RegionLedger, Row
from metactl.drill.timeline import Ack

RETRY_PAUSE_S = 0.05
BATCH_ROWS_MAX = 1_000
RECENT_ROWS_MAX = 64
MICROSECOND_NS = 1_000
BULK_AT_ONCE = 6
OVERWRITE_EVERY = 50  # of the bulk rows, one in so many is written again with a new value


class WorkloadFailed(MetasrvError):
    """The database refused a batch for good: this is no drill any more."""


class Sender:
    """The one who writes to a region."""

    def __init__(self, ledger: RegionLedger, connection: Connection, load: "Workload", seed: int) -> None:
        self.ledger = ledger
        self.queue: queue.Queue[list[Row] | None] = queue.Queue(maxsize=2)  # None wakes it where it shall stop
        self.unanswered = False  # whether its last batch was not acknowledged
        self._connection = connection
        self._load = load
        self._random = random.Random(seed)  # noqa: S311 - which rows to overwrite is no secret
        self._recent: deque[Row] = deque(maxlen=RECENT_ROWS_MAX)

    def bulk(self, rows: Sequence[Row]) -> None:
        """Send many rows in batches, then some of them again with new values."""
        for start in range(0, len(rows), BATCH_ROWS_MAX):
            self.send(list(rows[start : start + BATCH_ROWS_MAX]))
        again = [row._replace(size=row.size + 1) for row in rows[::OVERWRITE_EVERY]]
        if again:
            self.send(again)

    def live(self) -> None:
        """Send what the samplers offer until the workload stops."""
        while (batch := self.queue.get()) is not None and not self._load.stopping.is_set():
            if len(batch) == 1:  # the first row is never overwritten, and another one shall be
                batch.append(batch[0]._replace(time_ns=batch[0].time_ns + MICROSECOND_NS))
            rows = batch + self._overwrites()
            if rows:
                self.send(rows)

    def _overwrites(self) -> list[Row]:
        """A new value for one row that was acknowledged not long ago."""
        if not self._recent:
            return []
        old = self._random.choice(self._recent)
        self._recent.remove(old)
        return [old._replace(size=old.size + 1)]

    def send(self, batch: list[Row]) -> None:
        """Attempt a batch until it is acknowledged, or until the workload stops (then its outcome is unknown)."""
        self.ledger.attempt(batch)
        self.unanswered, tries = True, 0
        while not self._load.stopped.is_set():
            sent_ms = boottime_ms()
            tries += 1
            try:
                self._connection.write(batch)
            except Unanswered as error:
                self._again(str(error))
                continue
            except RefusedForGood as refused:
                self._load.fail(f"a batch was refused: {refused}")
                return
            if self._load.stopped.is_set():
                return  # the books are closed: what comes now counts as unknown
            self.ledger.acknowledge(batch)
            self.unanswered = False
            self._load.acks.append(Ack(sent_ms, boottime_ms(), self.ledger.region_id, len(batch)))
            if tries == 1:  # else an attempt may still be under way, and would undo a newer value
                self._recent.extend(batch[1:3])
            return

    def _again(self, why: str) -> None:
        self._load.retries += 1
        self._load.complaint = why
        self._load.stopped.wait(RETRY_PAUSE_S)

    def close(self) -> None:
        """Close its connection."""
        self._connection.close()


class Workload:
    """All writers of one table, with the ledger of what they did."""

    def __init__(self, table: Table, database: Database, writers: int, seed: int) -> None:
        self.table = table
        self.ledger = Ledger(table.region_ids)
        self.acks: list[Ack] = []
        self.retries = 0
        self.complaint = ""  # why the last attempt had to be made again
        self.failure: str | None = None
        self.stopping = threading.Event()
        self.stopped = threading.Event()
        self._writers = min(writers, len(table.region_ids))
        self._senders = {
            region_id: Sender(
                self.ledger.regions[region_id], database.connect(index % self._writers), self, seed + index
            )
            for index, region_id in enumerate(table.region_ids)
        }
        self._threads: list[threading.Thread] = []
        self._processes = Processes()

    def fail(self, message: str) -> None:
        """Stop everything: a writer met what must not happen."""
        self.failure = self.failure or message
        self._end()
        self.stopped.set()

    def _end(self) -> None:
        self.stopping.set()
        for sender in self._senders.values():
            with contextlib.suppress(queue.Full):  # then it wakes anyway
                sender.queue.put_nowait(None)

    def check(self) -> None:
        """Raise WorkloadFailed when a writer has failed."""
        if self.failure:
            raise WorkloadFailed(self.failure)

    def sender(self, region_id: int) -> Sender:
        """The one sender of a region, for a caller who drives it by himself."""
        return self._senders[region_id]

    def bulk_load(self, rows: Sequence[Row]) -> None:
        """Write many rows, a region's rows by its own sender, and wait until all are acknowledged."""
        by_region: dict[int, list[Row]] = {region_id: [] for region_id in self.table.region_ids}
        for row in rows:
            by_region[self.table.region_of({"path": row.path, "suffix": row.suffix})].append(row)
        with ThreadPoolExecutor(BULK_AT_ONCE, thread_name_prefix="bulk") as pool:
            for done in [pool.submit(self._senders[region_id].bulk, mine) for region_id, mine in by_region.items()]:
                done.result()
        self.check()

    def start_live(self, interval_s: float, processes_max: int | None = None) -> None:
        """Begin to sample and send, each writer the regions that are its own."""
        for region_id, sender in self._senders.items():
            self._run(sender.live, f"send-{region_id:x}")
        for number in range(self._writers):
            regions = list(self.table.region_ids[number :: self._writers])
            self._run(functools.partial(self._sample, number, regions, interval_s, processes_max), f"sample-{number}")

    def offer(self, region_ids: Sequence[int]) -> None:
        """Overwrite a row in each of these regions now: a recovery may be over before their next samples are due."""
        for region_id in region_ids:
            with contextlib.suppress(queue.Full):  # then there is something to send already
                self._senders[region_id].queue.put_nowait([])

    def _run(self, work: Callable[[], None], name: str) -> None:
        thread = threading.Thread(target=work, name=name, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _sample(self, number: int, region_ids: list[int], interval_s: float, processes_max: int | None) -> None:
        paths = Paths(f"w{number}", self.table.region_of)
        self.stopping.wait(interval_s * number / self._writers)
        while not self.stopping.is_set():
            began_ms = boottime_ms()
            for region_id, rows in sample(paths, region_ids, self._processes.recent()[:processes_max]).items():
                with contextlib.suppress(queue.Full):  # a region that does not answer is not sampled
                    self._senders[region_id].queue.put_nowait(rows)
                self.stopping.wait(interval_s / 2 / len(region_ids))
            self.stopping.wait(max(0.0, interval_s - (boottime_ms() - began_ms) / 1000))

    def stop(self, grace_s: float = 5.0) -> None:
        """Let every sender finish its batch; one that cannot within the grace leaves it with an unknown outcome."""
        self._end()
        give_up_ms = boottime_ms() + grace_s * 1000
        for thread in self._threads:
            thread.join(max(0.0, (give_up_ms - boottime_ms()) / 1000))
        self.stopped.set()
        for thread in self._threads:
            thread.join(1.0)
        for sender in self._senders.values():
            sender.close()
