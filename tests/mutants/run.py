"""`make mutants`: plants each defect in a copy of the tree and runs the tests that should notice it.

Stops at the first test that fails, and prints who caught what. A defect that nobody catches is a finding: exit 1.
"""

import argparse
import compileall
import math
import os
import py_compile
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from queue import SimpleQueue
from typing import NamedTuple

from tests.effort import TIMED_OUT
from tests.mutants.mutant import ROOT, Mutant, load
from tests.services import ASKED_FOR

TEST_S, RUN_S, SEEDS = 30, 120, 500
SLOWER = 3  # a test hangs where it takes so many times as long as without the defect
_CAUGHT, _PASSED, _WRONG = "caught", "survived", "wrong"
_FAILED = re.compile(r"^(?:FAILED|ERROR) (tests/.+?)(?: - .*)?$", re.MULTILINE)
_SKIPPED = re.compile(r"^SKIPPED ", re.MULTILINE)


class Verdict(NamedTuple):
    """How one mutant fared."""

    mutant: Mutant
    how: str
    by: str
    took_s: float


def copy_tree(root: Path) -> None:
    """The sources as they are now, committed or not, compiled: by their hash, so a planted defect is never missed."""
    listed = subprocess.run(
        ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        check=True,
    ).stdout.decode()
    for name in filter(None, listed.split("\0")):
        source = ROOT / name
        if source.is_file():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_bytes(source.read_bytes())
    compileall.compile_dir(root, quiet=1, invalidation_mode=py_compile.PycInvalidationMode.CHECKED_HASH)


def ask(root: Path, command: list[str], limit_s: float) -> tuple[int | None, str]:
    """Run in the copy; exit code (None: it hung) and output. Whatever it started dies with it."""
    env = {
        **os.environ,
        "PYTHONPATH": str(root),
        "MUTANT_ROOT": str(root),
        "PYTHONDONTWRITEBYTECODE": "1",
        "METASRV_SEEDS": "20",
    }
    process = subprocess.Popen(
        command, cwd=root, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True, text=True
    )
    try:
        output, _ = process.communicate(timeout=limit_s)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        return None, process.communicate()[0]
    else:
        return process.returncode, output


def pytest_of(tests: tuple[str, ...], test_s: int = TEST_S) -> list[str]:
    """Those tests, in that order, up to the first that fails."""
    options = ["-q", "-x", "-p", "no:xdist", "-p", "no:cacheprovider", "-p", "tests.mutants.witness", "--tb=line"]
    return [sys.executable, "-m", "pytest", *options, f"--timeout={test_s}", *tests]


@contextmanager
def planted(root: Path, mutant: Mutant) -> Iterator[None]:
    """The copy has the defect meanwhile. Raises LookupError where its text is not there."""
    before = {edit.file: (root / edit.file).read_bytes() for edit in mutant.edits}
    try:
        for edit in mutant.edits:
            edit.apply(root)
        yield
    finally:
        for name, text in before.items():
            (root / name).write_bytes(text)


def judge(root: Path, mutant: Mutant, seeds: int, only_seeds: bool = False) -> Verdict:
    """Plant, ask, take out again. `only_seeds` asks the simulator alone: whether its checkers can fail."""
    began = time.monotonic()
    try:
        how, by = (_PASSED, "") if only_seeds else ask_tests(root, mutant)
        if how == _PASSED and seeds and (mutant.seeds or only_seeds):
            with planted(root, mutant):
                how, by = _ask_seeds(root, seeds)
    except LookupError as error:
        how, by = _WRONG, str(error)
    return Verdict(mutant, how, by, time.monotonic() - began)


def ask_tests(root: Path, mutant: Mutant, test_s: int = TEST_S, run_s: float = RUN_S) -> tuple[str, str]:
    """A test that runs out of time has caught the defect only if it is much quicker without it, here and now."""
    with planted(root, mutant):
        code, output = ask(root, pytest_of(mutant.by, test_s), run_s)
    failed = _FAILED.search(output)
    if code == 0:
        return _PASSED, "some of its tests were skipped here" if _SKIPPED.search(output) else ""
    if code is not None and not (code == 1 and failed):
        return _WRONG, output[-2000:]
    if failed and code is not None and TIMED_OUT not in output:
        return _CAUGHT, failed.group(1)
    late, limit_s = ((failed.group(1),), test_s) if failed and code is not None else (mutant.by, run_s)
    began = time.monotonic()
    if ask(root, pytest_of(late, 10 * TEST_S), 10 * RUN_S)[0] != 0:
        return _WRONG, f"{late[0]} does not pass without the defect either"
    needs_s = math.ceil(SLOWER * (time.monotonic() - began))
    if needs_s <= limit_s:
        return _CAUGHT, f"{late[0]} (hangs)"
    return ask_tests(root, mutant, max(test_s, 2 * needs_s), max(run_s, 4 * needs_s))


def _ask_seeds(root: Path, seeds: int) -> tuple[str, str]:
    """One after another, up to the first that goes wrong, for as long as the tests of a defect may take."""
    until_s = time.monotonic() + RUN_S
    for seed in range(1, seeds + 1):
        code, _ = ask(root, [sys.executable, "-m", "tests.sim.run", "--seed", str(seed)], RUN_S)
        if code is None:
            return _WRONG, f"python -m tests.sim.run --seed {seed} did not end within {RUN_S} s, which proves nothing"
        if code != 0:
            return _CAUGHT, f"python -m tests.sim.run --seed {seed}"
        if time.monotonic() > until_s:
            break
    return _PASSED, ""


def check_unchanged(root: Path, mutants: list[Mutant]) -> str:
    """Every catcher passes on the tree as it is, or failing would prove nothing. What is wrong, or an empty string."""
    tests = tuple(dict.fromkeys(test for mutant in mutants for test in mutant.by))
    code, output = ask(root, [word for word in pytest_of(tests, 10 * TEST_S) if word != "-x"], 20 * RUN_S)
    return "" if code == 0 else "\n".join(_FAILED.findall(output)) or output[-4000:]


def judged(mutants: list[Mutant], roots: list[Path], seeds: int, only_seeds: bool) -> Iterator[Verdict]:
    """In their order. Each copy of the tree has one defect at a time."""
    free = SimpleQueue[Path]()
    for root in roots:
        free.put(root)

    def in_a_free_copy(mutant: Mutant) -> Verdict:
        root = free.get()
        try:
            return judge(root, mutant, seeds, only_seeds)
        finally:
            free.put(root)

    with ThreadPoolExecutor(len(roots)) as threads:
        yield from threads.map(in_a_free_copy, mutants)


def main() -> None:
    """The command."""
    parser = argparse.ArgumentParser(prog="python -m tests.mutants.run")
    parser.add_argument(
        "names", nargs="*", help="only areas of these names, and defects whose name contains one of them"
    )
    parser.add_argument("--seeds", type=int, default=SEEDS, help="of the simulator, where no test fails")
    parser.add_argument("--only-seeds", action="store_true", help="ask the simulator instead of the tests")
    parser.add_argument("--no-baseline", action="store_true", help="trust that the tests pass on the unchanged tree")
    parser.add_argument("--jobs", type=int, default=max(1, len(os.sched_getaffinity(0)) - 1), help="defects at once")
    options = parser.parse_args()
    mutants = [m for m in load() if not options.names or any(n == m.area or n in m.name for n in options.names)]
    for service in sorted({m.service for m in mutants if m.service} - set(ASKED_FOR)):
        print(
            f"those of {service} are left out: METASRV_SERVICES_ASKED={service} make mutants ARGS={service} plants them"
        )
        mutants = [m for m in mutants if m.service != service]
    if not mutants:
        parser.error(f"no planted defect and no area is called {' or '.join(options.names)}: see tests/mutants/planted")
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="mutants-") as folder:
        roots = [Path(folder, str(number)) for number in range(min(max(1, options.jobs), len(mutants)))]
        for root in roots:
            copy_tree(root)
        wrong = "" if options.no_baseline else check_unchanged(roots[0], mutants)
        if wrong:
            sys.exit(f"the tests do not pass on the unchanged tree, so nothing can be proved:\n{wrong}")
        verdicts = []
        for one in judged(mutants, roots, options.seeds, options.only_seeds):
            verdicts.append(one)
            print(f"{one.how:8} {one.took_s:5.1f} s  {one.mutant.name}: {one.by}", flush=True)
    caught = sum(v.how == _CAUGHT for v in verdicts)
    print(f"\n{caught} of {len(verdicts)} caught in {time.monotonic() - began:.0f} s")
    sys.exit(0 if caught == len(verdicts) else 1)


if __name__ == "__main__":
    main()
