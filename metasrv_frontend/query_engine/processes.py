"""Processes in which the engine runs queries, one query in one process at a time, so that any can be ended.

The engine offers no way to end each of its steps, nor to bound what each takes: a pattern, a cross join or repeat() may
go on for hours or fill the machine. The kernel offers both. A process is begun when all others are busy, and used
again. It is forked from one that has loaded the engine: that takes some milliseconds, and loading it half a second.
"""

import atexit
import contextlib
import functools
import os
import re
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path

import msgspec
import pyarrow as pa

from groundwork.core.ports import Workers
from groundwork.runtime.extras import ARROW_ALLOCATOR
from groundwork.runtime.handles import kill_process
from metasrv_frontend.core.pushdown import Planned, Split
from metasrv_frontend.core.results import Code, NoSuchTable, QueryFailed, TooBig
from metasrv_frontend.query_engine.answering import FOLDER
from metasrv_frontend.query_engine.wire import SIZE_BYTES, Answer, Query, Question, SystemQuestion, Wire
from metasrv_frontend.temporary import QueriesFolder

ENVIRONMENT = {
    # Memory that the C library sets aside counts against the limit of an engine, though it is not used.
    "MALLOC_ARENA_MAX": "2",
    # So does the stack of each thread, and the engine would begin one for each processor.
    "TOKIO_WORKER_THREADS": "2",
    # No thread is begun by loading a library: a fork copies only one.
    "OPENBLAS_NUM_THREADS": "1", "JE_ARROW_MALLOC_CONF": f"{ARROW_ALLOCATOR},background_thread:false",
}  # fmt: skip

PROGRAMS: dict[type[msgspec.Struct], str] = {
    Question: "metasrv_frontend.query_engine.engine",
    SystemQuestion: "metasrv_frontend.query_engine.system_tables",
}
PLANNED_MAX, PLANNED_BYTES_MAX = 256, 32 << 10  # plans that are kept, and the longest question of which one is
PLAN_BYTES_MAX = 128 << 10  # of one that is kept: it has what repeat() and others made of a short question
# Functions that a plan has already worked out: it holds for that moment alone.
TIME_OF_DAY = re.compile(rb"\b(now|today|current_|local)", re.IGNORECASE)
WHY_BYTES_MAX = 1_000  # of what a template says that cannot load its engine
TEMPLATE_S = 60  # how long a template may take to answer: it loads the engine first, perhaps from a slow disk
AnyQuestion = Question | SystemQuestion
Give = Callable[[bytes], Awaitable[None]]
NOT_BEGUN = "no engine could be begun for the query: the machine lacks memory, or may have no more processes; try again"


class _NotLoaded(OSError):
    """A template has ended by itself, or hangs, and why."""


class _Template:
    """A process that has loaded an engine, and is copied. It ends with this one, and its copies end with it."""

    def __init__(self, program: str) -> None:
        self._lock = threading.Lock()
        self._folder = QueriesFolder()
        self.folder = self._folder.path
        environment = {**os.environ, **ENVIRONMENT, FOLDER: str(self.folder or "")}
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(TEMPLATE_S)
        with theirs:
            self._process = subprocess.Popen(  # noqa: S603  # our own program
                [sys.executable, "-P", "-m", "metasrv_frontend.query_engine", program], stdin=theirs.fileno(),
                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=environment,
            )  # fmt: skip
        atexit.register(self.close)

    def copy(self, bytes_max: int) -> tuple[socket.socket, int]:
        """The connection to a new process, and a handle of it.

        Raises OSError where there is no template any more, QueryFailed where the machine has no room for a process.
        """
        ours, theirs = socket.socketpair()
        try:
            with theirs, self._lock:
                with contextlib.suppress(ConnectionError):  # it has ended, and may have said why
                    socket.send_fds(self._socket, [bytes_max.to_bytes(SIZE_BYTES)], [theirs.fileno()])
                try:
                    answer, handles, _, _ = socket.recv_fds(self._socket, WHY_BYTES_MAX, 1)
                except ConnectionError:
                    answer, handles = b"", []
                self._check(answer)
        except (TimeoutError, subprocess.TimeoutExpired) as error:
            ours.close()
            raise _NotLoaded(f"it did not answer within {TEMPLATE_S} s") from error
        except OSError:
            ours.close()
            raise
        if not handles:
            ours.close()
            raise QueryFailed(Code.RESOURCES_EXHAUSTED, NOT_BEGUN)
        return ours, handles[0]

    def _check(self, answer: bytes) -> None:
        if answer == b".":
            return
        if answer:
            raise _NotLoaded(answer.decode(errors="replace"))
        status = self._process.wait(TEMPLATE_S)  # it closes its connection only by ending
        if status == -signal.SIGKILL:
            raise ConnectionResetError("the engine's template was killed")
        raise _NotLoaded(signal.strsignal(-status) if status < 0 else f"it ended with status {status}")

    def close(self) -> None:
        """End it."""
        atexit.unregister(self.close)
        self._process.kill()
        self._process.wait()
        self._socket.close()
        self._folder.close()


class _Templates:
    """Of all programs, for this whole process; each is begun when it is first needed."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._made: dict[str, _Template] = {}

    def get(self, program: str) -> _Template:
        """That of a program."""
        with self._lock:
            return self._made.get(program) or self._made.setdefault(program, _Template(program))

    def copy(self, program: str, bytes_max: int) -> tuple[socket.socket, int]:
        """As of a template. One that was ended from outside is begun again. Raises OSError."""
        template = self.get(program)
        try:
            return template.copy(bytes_max)
        except OSError:
            with self._lock:
                if self._made.get(program) is template:
                    del self._made[program]
                    template.close()
            raise


_TEMPLATES = _Templates()


class _Process:
    """One of them. A thread asks it; any other may end it meanwhile."""

    def __init__(self, program: str, bytes_max: int) -> None:
        """Raises QueryFailed where none can be begun."""
        try:
            connection, self._handle = _TEMPLATES.copy(program, bytes_max)
        except OSError:  # somebody ended the template, such as the kernel for want of memory
            try:
                connection, self._handle = _TEMPLATES.copy(program, bytes_max)
            except _NotLoaded as error:
                said = f"the query engine cannot be loaded ({error}): check the frontend's installation and limits"
                raise QueryFailed(Code.INTERNAL, said) from error
            except OSError as error:
                raise QueryFailed(Code.RESOURCES_EXHAUSTED, NOT_BEGUN) from error
        self._wire = Wire(connection)

    def ask(self, question: AnyQuestion | None, parts: Sequence[bytes]) -> tuple[Answer, bytes]:
        """Its answer; without a question, the next one to the last. Raises QueryFailed where the query ended it."""
        try:
            if question is not None:
                self._wire.send(question, parts)
            answer = self._wire.receive(Answer)
            return answer, self._wire.read(answer.size)
        except (OSError, EOFError) as error:
            raise TooBig(
                Code.RESOURCES_EXHAUSTED,
                "the query ended the engine: it is too deep, or needs far more memory than query_bytes_max, "
                "or the host had no memory left for it",
            ) from error

    @property
    def lives(self) -> bool:
        """Whether it did when it was asked."""
        ended = select.poll()
        ended.register(self._handle)
        return not ended.poll(0)

    def kill(self) -> None:
        """End it at once: who asks it learns that."""
        with contextlib.suppress(ProcessLookupError):
            kill_process(self._handle)

    def close(self) -> None:
        """End it, and let go of it."""
        self.kill()
        os.close(self._handle)
        self._wire.close()


class _Turn:
    """One question at one process, which whoever asked may give up at any time: also between two answers to it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: _Process | None = None
        self._paused: _Process | None = None  # no thread reads its next answer
        self._given_up = False

    def begin(self, process: _Process) -> None:
        """From the thread: from now on that process works for it."""
        with self._lock:
            self._process = process
            if self._given_up:
                process.kill()

    def pause(self) -> None:
        """From the thread: it has more to say, and goes on saying it once somebody reads that."""
        with self._lock:
            process, self._process = self._process, None
            if process is not None and self._given_up:
                process.close()
            else:
                self._paused = process

    def resume(self) -> _Process:
        """From a thread: go on with the process that has more to say."""
        with self._lock:
            process, self._paused = self._paused, None
            if process is None:
                raise QueryFailed(Code.ENGINE_EXECUTE_QUERY, "the query was given up")
            return process

    def end(self) -> bool:
        """From the thread: whether the process may work for others now."""
        with self._lock:
            self._process = None
            return not self._given_up

    def give_up(self) -> None:
        """From the loop."""
        with self._lock:
            self._given_up = True
            if self._process is not None:
                self._process.kill()
            if self._paused is not None:
                self._paused.close()
                self._paused = None


class Engines:
    """See the module docstring. `workers` has a thread for each query that may run at once."""

    def __init__(self, bytes_max: int, rows_max: int, workers: Workers) -> None:
        self._bytes_max = bytes_max
        self._rows_max = rows_max
        self._workers = workers
        self._planned: dict[bytes, Planned] = {}
        self._idle: dict[type[msgspec.Struct], list[_Process]] = {
            kind: [] for kind in PROGRAMS
        }  # the last used is next

    @property
    def folder(self) -> Path | None:
        """For what does not fit into memory. It goes with this process, however that ends."""
        return _TEMPLATES.get(PROGRAMS[Question]).folder

    async def plan(self, query: Query) -> Planned:
        """What the query needs, and the columns of its result. Cancelled, it ends at once.

        Clients ask the same again, and many first for the columns: a plan depends on the question alone, but for the
        time of day. Raises QueryFailed, NoSuchTable.
        """
        question = Question(query)
        key = msgspec.msgpack.encode(msgspec.structs.replace(query, present_ns=0))
        planned = self._planned.pop(key, None)
        if planned is None:
            answer, _ = await self._ask(question, [])
            planned = Planned(answer.needs, answer.split, pa.ipc.read_schema(pa.py_buffer(answer.schema)))
            if len(msgspec.msgpack.encode(answer)) > PLAN_BYTES_MAX:
                return planned
        if len(key) <= PLANNED_BYTES_MAX and not TIME_OF_DAY.search(key):
            self._planned[key] = planned  # the last used is last
            if len(self._planned) > PLANNED_MAX:
                del self._planned[next(iter(self._planned))]
        return planned

    async def run(
        self, query: Query, data: Mapping[int, Sequence[Sequence[bytes] | Path]], arrow: bool, split: Split,
        disk_max: int = 0, give: Give | None = None,
    ) -> tuple[int, bytes]:  # fmt: skip
        """Run over each region's stream, in pieces or in a file: how many rows, and they as an Arrow stream or as JSON.

        What does not fit into memory may take `disk_max` bytes on the disk. With `give` the messages of the Arrow
        stream go there, one by one, and the engine waits for it.
        """
        regions: dict[int, list[int | str]] = {
            number: [str(one) if isinstance(one, Path) else sum(map(len, one)) for one in found]
            for number, found in data.items()
        }
        parts = [piece for found in data.values() for one in found if not isinstance(one, Path) for piece in one]
        question = Question(query, regions, split, arrow, give is not None, self._rows_max, disk_max)
        answer, body = await self._ask(question, parts, give)
        return answer.rows, body

    async def ask_system(self, question: SystemQuestion) -> tuple[int, bytes]:
        """Ask PostgreSQL's system tables: how many rows, and they as an Arrow stream. Raises QueryFailed."""
        answer, body = await self._ask(question, [])
        return answer.rows, body

    async def _ask(self, question: AnyQuestion, parts: list[bytes], give: Give | None = None) -> tuple[Answer, bytes]:
        turn = _Turn()
        try:
            answer, body = await self._workers.run(functools.partial(self._take_turn, turn, question, parts))
            parts.clear()  # the engine has them
            while answer.more and give is not None:
                await give(body)
                answer, body = await self._workers.run(functools.partial(self._take_turn, turn, question, None))
        finally:
            turn.give_up()
            parts.clear()  # an error would keep them; an engine that has not got all of them has just been ended
        if answer.missing is not None:
            raise NoSuchTable(answer.missing)
        if answer.refused is not None:
            raise (TooBig if answer.too_big else QueryFailed)(answer.refused, answer.message)
        return answer, body

    def _take_turn(self, turn: _Turn, question: AnyQuestion, parts: list[bytes] | None) -> tuple[Answer, bytes]:
        """The answer; without parts, the next one."""
        process = turn.resume() if parts is None else self._next(type(question))
        turn.begin(process)
        found = None
        try:
            found = process.ask(None if parts is None else question, parts or [])
        finally:
            if found is not None and found[0].more:
                turn.pause()
            elif turn.end() and found is not None and not found[0].worn:
                self._idle[type(question)].append(process)
            else:
                process.close()
        return found

    def _next(self, kind: type[msgspec.Struct]) -> _Process:
        """One that waits, or a new one. Where memory is short, the kernel ends those that wait first."""
        while True:
            try:
                process = self._idle[kind].pop()
            except IndexError:
                return _Process(PROGRAMS[kind], self._bytes_max)
            if process.lives:
                return process
            process.close()

    def close(self) -> None:
        """End those that nobody uses; the others end with their turns."""
        for idle in self._idle.values():
            while idle:
                idle.pop().close()
