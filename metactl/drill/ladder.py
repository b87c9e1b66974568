"""`metactl drill ladder`: each way to run this database loses what it may lose, while writers keep a ledger."""

import contextlib
import shutil
import tempfile
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import NamedTuple, TypeVar

import psutil
from rich.console import Console

from groundwork.runtime.clock import boottime_ms
from metactl.drill import demo, picture
from metactl.drill.inputs import TABLE, create_table_sql, files_under
from metactl.drill.ledger import Ledger
from metactl.drill.lines import LineProtocol
from metactl.drill.single import Single
from metactl.drill.sql import read_back, run_sql
from metactl.drill.timeline import Course
from metactl.drill.verify import check
from metactl.drill.waiting import DrillFailed, go_on, until
from metactl.drill.watch import Options, Watch
from metactl.local.layout import StoreKind
from metactl.render import bytes_text
from metactl.requests import a_second

ROWS = 20_000  # each solution has so many first: files of this machine
ROWS_AT_ONCE = 1_000
REGIONS = 20
WRITES_S = 3.0  # before and after each loss
BATCHES = 20
LOOK_S = 0.5
BLOCK_BYTES = 512  # the unit of st_blocks
QUIET = Console(quiet=True)
T = TypeVar("T")


class Fall(NamedTuple):
    """What one loss cost. `lost` rows are missing, or went back; it took `since_s` to write them."""

    acked: int
    lost: int
    away_ms: float
    costs: "Costs"
    course: Course
    since_s: float = 0.0


class Costs:
    """The most that there was at one time within a block: processes that this one started, their memory, their disk."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.processes = self.memory_bytes = self.disk_bytes = 0
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._look, name="costs", daemon=True)

    def _look(self) -> None:
        while not self._over.wait(LOOK_S):
            with contextlib.suppress(psutil.NoSuchProcess):  # the next look counts
                found = psutil.Process().children(recursive=True)
                self.memory_bytes = max(self.memory_bytes, sum(process.memory_info().rss for process in found))
                self.processes = max(self.processes, len(found))
            self.disk_bytes = max(self.disk_bytes, _disk_bytes(self._folder))

    def __enter__(self) -> "Costs":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()


def _disk_bytes(folder: Path) -> int:
    """What the files below it take, without logs for people."""
    found = 0
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):  # deleted since it was listed
            found += 0 if path.suffix == ".log" else path.lstat().st_blocks * BLOCK_BYTES
    return found


class Rung(NamedTuple):
    """One solution. `keeps`: whether it promises to lose nothing."""

    name: str
    burns: str
    choose: str
    fall: Callable[[Path], Fall]
    keeps: bool = True


def _load(address: str) -> Ledger:
    """The rows that a cluster of the demo has, too."""
    run_sql(address, create_table_sql(TABLE, REGIONS))
    rows = list(files_under(demo.Options.input_folder, ROWS))
    with closing(LineProtocol([address], TABLE).connect(0)) as connection:
        for at in range(0, len(rows), ROWS_AT_ONCE):
            connection.write(rows[at : at + ROWS_AT_ONCE])
    ledger = Ledger([0])
    ledger.regions[0].attempt(rows)
    ledger.regions[0].acknowledge(rows)
    return ledger


def _missing(address: str, loaded: Ledger) -> int:
    """How many of them are gone, or not as they were written."""
    verdict = check(loaded, read_back(address, TABLE))
    return verdict.lost + verdict.wrong


def _writes(watch: Watch, running: Future[T]) -> None:
    """Wait until it is answered, and for a while longer."""
    wanted = watch.heard + BATCHES
    until("the writers are answered", lambda: watch.heard >= wanted or running.done())
    go_on(WRITES_S, lambda: None)
    if running.done():  # it was not told to end
        running.result()
        raise DrillFailed("the writers were refused for good")


def on_a_disk(folder: Path) -> Fall:
    """The process is killed, and started again."""
    options = ("--data", str(folder / "data"))
    return _restarted(folder, options, options, lambda: None)


def on_a_store(folder: Path) -> Fall:
    """The machine is gone with its disk, and another one goes on."""
    first, second = (("--data", str(folder / name), "--store", str(folder / "store")) for name in ("a", "b"))
    return _restarted(folder, first, second, lambda: shutil.rmtree(folder / "a"))


def _restarted(folder: Path, first: Sequence[str], second: Sequence[str], burn: Callable[[], None]) -> Fall:
    with closing(Single(folder)) as single, ThreadPoolExecutor(1) as pool:
        port = ("--port", str(single.port))
        single.start(*first, *port)
        loaded = _load(single.address)
        watch = Watch(Options(f"http://{single.address}", patience_s=30), QUIET)
        written = pool.submit(watch.write)
        try:
            with Costs(folder) as costs:
                requests = a_second(single.pages, lambda: _writes(watch, written))
            struck_ms = boottime_ms()
            single.kill()
            burn()
            single.start(*second, *port)
            _writes(watch, written)
        finally:
            watch.end()
        last = written.result()
        report = watch.judge(last)
        lost = report.lost + report.wrong + _missing(single.address, loaded)
        course = Course(last.load.acks, struck_ms, requests)
        return Fall(loaded.acked_rows + report.acked, lost, report.longest_gap_ms, costs, course)


def from_a_backup(folder: Path) -> Fall:
    """Everything is gone at once, but for the place of the backups that are taken all the time."""
    kept = folder / "backups"
    with closing(Single(folder)) as single, ThreadPoolExecutor(1) as pool:
        port = ("--port", str(single.port))
        single.start("--data", str(folder / "a"), *port)
        loaded = _load(single.address)
        watch = Watch(Options(f"http://{single.address}", patience_s=30), QUIET)
        written = pool.submit(watch.write)
        try:
            _writes(watch, written)
            with Costs(folder) as costs, single.beside("backup", "follow", str(kept)):
                until("there is a backup", lambda: any(kept.glob("backups/*")) or written.done())
                requests = a_second(single.pages, lambda: _writes(watch, written))
                single.kill()
                lost_ms = boottime_ms()
        finally:
            watch.end()
        last = written.result()
        shutil.rmtree(folder / "a")
        began_ms = boottime_ms()  # until now the drill has waited for its own writers to give up
        single.start("--data", str(folder / "b"), *port)
        single.command("restore", str(kept), "--yes")
        away_ms = boottime_ms() - began_ms
        report = watch.judge(last)
        if missing := _missing(single.address, loaded):
            raise DrillFailed(f"the restore lacks {missing:,} rows that were written before the first backup")
        lost = report.lost + report.wrong
        since_s = lost / report.acked * (lost_ms - last.began_ms) / 1000
        course = Course(last.load.acks, lost_ms, requests)
        return Fall(loaded.acked_rows + report.acked, lost, away_ms, costs, course, since_s)


def of_sites(stores: StoreKind) -> Callable[[Path], Fall]:
    """A site is lost with its disk: the demo, smaller."""

    def fall(folder: Path) -> Fall:
        options = demo.Options(
            regions=REGIONS, rows_max=ROWS, duration_s=2 * WRITES_S, folder=folder, stores=stores, requests=True
        )
        with Costs(folder) as costs:
            drill = demo.Drill(options, QUIET)
            found = drill.run()
        return Fall(found.acked, found.lost + found.wrong, found.rto_ms_max, costs, drill.course)

    return fall


RUNGS = (
    Rung("standalone on a disk", "the process, not the disk", "you begin, or a nightly backup is enough", on_a_disk),
    Rung("standalone on a shared store", "the machine with its disk",
         "there is S3 or a shared folder, and somebody who starts it elsewhere", on_a_store),
    Rung("two sites and a witness", "one site", "nobody should have to do anything, and the third host is small",
         of_sites("pair")),
    Rung("three sites", "one site", "the same, and all three have disks", of_sites("sites")),
    Rung("restore from a backup", "everything", "always, beside any of the others", from_a_backup, False),
)  # fmt: skip
COLUMNS = ("solution", "what may burn", "lost", "away", "processes", "memory", "disk", "requests", "choose it when")


def climb(console: Console, drawn: Path) -> bool:
    """All of them, one after the other: a table in Markdown, and a picture. Whether each kept what it promises."""
    falls = []
    for rung in RUNGS:
        console.print(f"{rung.name}: {rung.burns} burns ...", markup=False)
        with tempfile.TemporaryDirectory(prefix="metasrv-ladder-") as folder:
            falls.append(rung.fall(Path(folder)))
    console.print()
    for cells in (COLUMNS, ("---",) * len(COLUMNS), *map(_cells, RUNGS, falls)):
        console.print(f"| {' | '.join(cells)} |", markup=False, soft_wrap=True)
    drawn.parent.mkdir(parents=True, exist_ok=True)
    courses = {rung.name: (fall.course, fall.away_ms) for rung, fall in zip(RUNGS, falls, strict=True)}
    drawn.write_text(picture.compare(courses))
    console.print(f"\npicture: {drawn}", markup=False, soft_wrap=True)
    return all(fall.lost == 0 or not rung.keeps for rung, fall in zip(RUNGS, falls, strict=True))


def _cells(rung: Rung, fall: Fall) -> tuple[str, ...]:
    lost = f"{fall.lost:,} of {fall.acked:,} rows"
    if fall.since_s:
        lost += f": the last {fall.since_s:.1f} s"
    return (rung.name, rung.burns, lost, f"{fall.away_ms / 1000:.1f} s", str(fall.costs.processes),
            bytes_text(fall.costs.memory_bytes), bytes_text(fall.costs.disk_bytes),
            f"{fall.course.requests_a_second:.1f}/s", rung.choose)  # fmt: skip
