"""How programs load their libraries, and what they say where one is missing."""

import gc
import subprocess
import sys

import pytest

from groundwork.runtime.extras import brought_by, quick_imports


def test_a_missing_library_is_told_with_the_extra_that_brings_it(capsys: pytest.CaptureFixture[str]) -> None:
    """One line, and the exit status of bad input."""
    with pytest.raises(SystemExit) as ended, brought_by("datanode"):
        raise ModuleNotFoundError("no", name="pyarrow")
    assert ended.value.code == 2
    said = capsys.readouterr().err
    assert said.count("\n") == 1 and said.endswith("pip install 'metasrv[datanode]' brings it\n")


def test_quick_imports_leave_nothing_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """Inside there is no rich; afterwards it can be imported, and garbage is collected again."""
    for name in [name for name in sys.modules if name.partition(".")[0] == "rich"]:
        monkeypatch.delitem(sys.modules, name)
    with quick_imports():
        with pytest.raises(ImportError):
            import rich
        assert not gc.isenabled()
    import rich

    assert rich.__name__ == "rich" and gc.isenabled()


def test_arrow_has_the_allocator_that_is_asked_of_it() -> None:
    """On ARM it had not. It complained at each start, and took one that keeps what is free."""
    script = "import groundwork.runtime.extras, pyarrow; print(pyarrow.default_memory_pool().backend_name)"
    told = subprocess.run([sys.executable, "-c", script], env={}, capture_output=True, text=True, check=True)
    assert told.stdout in ("jemalloc\n", "system\n") and not told.stderr


@pytest.mark.parametrize(
    ("program", "not_yet"),
    [("metasrv.main", ["numpy", "obstore", "pyarrow"]), ("datanode_agent.service", ["datafusion", "obstore"])],
)
@pytest.mark.slow
def test_a_program_loads_what_it_needs_when_it_needs_it(program: str, not_yet: list[str]) -> None:
    """A query engine takes as much memory as all that an idle datanode does besides."""
    script = f"import {program}, sys; print(sorted(sys.modules.keys() & {not_yet}))"
    told = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    assert told.stdout == "[]\n"
