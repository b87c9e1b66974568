"""For all tests: a time-out ends them, gRPC's core writes no lines of its own, and a logged traceback is plain text.

gRPC reads its setting when it is first imported. A traceback drawn by rich, with the values of every frame, takes so
long that it starves the event loop that a whole cluster shares in one test process.
"""

import asyncio
import gc
import inspect
import json
import os
import random
import resource
import signal
import sys
import syslog
import zlib
from collections import Counter
from collections.abc import Callable, Coroutine, Generator, Iterator
from pathlib import Path
from typing import Any

import pytest
import pytest_timeout
import structlog
from hypothesis import HealthCheck, find, settings, strategies

from tests.effort import LONG, TIMED_OUT

AGAIN_S = 5.0
# Whoever runs the tests may have a real cluster, and these name it.
OF_A_REAL_CLUSTER = ("METASRV_ADDR", "METASRV_CLUSTER_ID", "METASRV_ACCESS_TOKEN", "METASRV_TLS_", "METASRV_FRONTEND",
                     "METACTL_", "BACKUP_")  # fmt: skip
os.environ.setdefault("GRPC_VERBOSITY", "NONE")
# As the programs do it. A shell allows 1,024 open files, and a test process keeps one for each port that it was given.
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
# No example fails because other work takes the processors.
settings.register_profile("busy", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy")
structlog.configure(
    processors=[
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.dev.ConsoleRenderer(colors=False, exception_formatter=structlog.dev.plain_traceback),
    ]
)


def pytest_runtest_logstart() -> None:
    """Servers log past sys.stdout, where a test may collect what a command prints. Each test gets this anew."""
    structlog.configure(logger_factory=structlog.WriteLoggerFactory(sys.__stdout__))


def pytest_sessionstart() -> None:
    """The collector of garbage rests while the test modules are loaded: nearly all that they make stays."""
    gc.disable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Each worker loads the files in an order of its own, so in a fresh clone it finds most of them compiled."""
    report = yield
    if isinstance(collector, pytest.Directory) and (worker := os.environ.get("PYTEST_XDIST_WORKER")):
        random.Random(worker + collector.nodeid).shuffle(report.result)
    return report


def pytest_collection_finish() -> None:
    """The collector passes over the test modules and what they loaded, as it does in the programs."""
    # At its first use Hypothesis asks the collector who keeps its random generator. A freeze would hide the answer.
    find(strategies.none(), lambda _: True, settings=settings(database=None))
    gc.collect()
    gc.freeze()
    gc.enable()


def pytest_unconfigure() -> None:
    """In the end it may have them: DuckDB reports each of its types that is left as a leak."""
    gc.unfreeze()


class TimedOut(KeyboardInterrupt):
    """A test took too long. An event loop keeps all other exceptions of its tasks to itself, and turns on."""


def _where_tasks_wait() -> list[str]:
    """A line for each place. The stack of an event loop shows only that it is idle."""
    try:
        tasks = asyncio.all_tasks()
    except RuntimeError:  # no event loop runs
        return []
    places = {" > ".join(_awaits(task.get_coro())) for task in tasks}
    return [f"a task waits at {place}" for place in sorted(places) if place]


def _awaits(work: object) -> Iterator[str]:
    while inspect.iscoroutine(work) and work.cr_frame is not None:
        yield f"{Path(work.cr_code.co_filename).name}:{work.cr_frame.f_lineno}"
        work = work.cr_await


def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> bool | None:
    """As the plugin does it, but with that exception; and again, should the test not end for it."""
    if settings.method != "signal":
        return None

    def ring(_number: int, _frame: object) -> None:
        pytest_timeout.dump_stacks(item.config.get_terminal_writer())
        raise TimedOut("\n".join([f"{TIMED_OUT} {settings.timeout:g} s", *_where_tasks_wait()]))

    def cancel() -> None:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, signal.SIG_DFL)

    item.cancel_timeout = cancel  # type: ignore[attr-defined]  # the plugin calls it
    signal.signal(signal.SIGALRM, ring)
    signal.setitimer(signal.ITIMER_REAL, settings.timeout, AGAIN_S)
    return True


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """The collector rests while a report reads the source of a failed test.

    It may end objects that a test left behind, whose warnings have source read, too. Python 3.11 cannot parse while it
    parses: instead of what failed, pytest showed an error of its own.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


@pytest.fixture(scope="session", autouse=True)
def own_context(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """No test finds the cluster of whoever runs it, by the environment or by what `metactl dev up` wrote down."""
    for name in [name for name in os.environ if name.startswith(OF_A_REAL_CLUSTER)]:
        del os.environ[name]
    context = tmp_path_factory.getbasetemp() / "context.json"
    os.environ["METACTL_CONTEXT"] = str(context)
    return context


@pytest.fixture(autouse=True)
def _no_earlier_context(own_context: Path) -> None:
    own_context.unlink(missing_ok=True)


@pytest.fixture
def host_acts(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """What commands in this process tell the system log."""
    acts: list[Any] = []
    monkeypatch.setattr(syslog, "syslog", lambda _, line: acts.append(json.loads(line)))
    return acts


@pytest.fixture
def run_async() -> Callable[[Coroutine[Any, Any, None]], None]:
    """How an async test is run. A folder may have another way, such as virtual time."""
    return asyncio.run


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an async test."""
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    given = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    pyfuncitem._request.getfixturevalue("run_async")(test(**given))
    return True


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Files that wait and files that compute take turns; what takes longer is left to `make test-long`."""
    items.sort(key=lambda item: zlib.crc32(item.nodeid.split("::")[0].encode()))
    if not LONG:
        for item in items:
            if item.get_closest_marker("long"):
                item.add_marker(pytest.mark.skip(reason="it takes longer: make test-long"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """One line for each reason why tests were left out. `-rs` names the tests."""
    reasons = Counter(report.longrepr[2] for report in terminalreporter.stats.get("skipped", ()))
    for reason, count in reasons.most_common():
        terminalreporter.line(f"SKIPPED [{count}] {reason.removeprefix('Skipped: ')}")


def _fails_alone(item: pytest.Item) -> Iterator[None]:
    """It is this test that fails: nobody wants the whole run to end."""
    try:
        return (yield)
    except TimedOut as late:
        item.cancel_timeout()  # type: ignore[attr-defined]  # see above
        pytest.fail(str(late))


pytest_runtest_setup = pytest_runtest_call = pytest_runtest_teardown = pytest.hookimpl(wrapper=True)(_fails_alone)
