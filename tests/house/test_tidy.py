"""The shape of the source tree: small files, small functions, no leftovers."""

import ast
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[2]
FILE_LINES_MAX = 400
FUNCTION_LINES_MAX = 60
WITHOUT_BUCKET = (
    "datanode_agent/main.py", "datanode_agent/release.py", "metactl/commands/dashboard.py",
    "metactl/commands/doctor.py", "metactl/last_site.py",
)  # fmt: skip
# In a pattern: an escape, a class, the beginning of a group, or its end with a repeat that gives nothing back.
_OF_GROUPS = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\((?:\?>)?|\)(?:(?:[*+?]|\{[\d,]+\})\+)?", re.DOTALL)


def _sources() -> list[Path]:
    listed = subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.py"],
        cwd=ROOT, capture_output=True, text=True, check=True,
    ).stdout.split()  # fmt: skip
    return [ROOT / name for name in listed if "_pb2" not in name and (ROOT / name).exists()]


def _untidy(text: str) -> Iterator[str]:
    if text.count("\n") > FILE_LINES_MAX:
        yield f"over {FILE_LINES_MAX} lines: split it by subject"
    if "asyncio." + "wait_for(" in text:
        yield "asyncio." + "wait_for swallows a cancellation on Python 3.11: asyncio.timeout"
    for marker in ("TO" + "DO", "FIX" + "ME", "X" + "XX"):
        if marker in text:
            yield f"{marker}: do it, or write an issue"
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            docstring = ast.get_docstring(node) or ""
            lines = (node.end_lineno or 0) - node.lineno + 1 - (docstring.count("\n") + 1 if docstring else 0)
            if lines > FUNCTION_LINES_MAX:
                yield f"{node.name} has {lines} lines, of at most {FUNCTION_LINES_MAX}: split it by step"


def test_files_are_tidy() -> None:
    """No file over 400 lines, no function over 60 (its docstring aside), no leftover markers."""
    sources = _sources()
    assert len(sources) > 20, "a check of nothing would always pass"
    assert [f"{path.relative_to(ROOT)}: {why}" for path in sources for why in _untidy(path.read_text())] == []


def test_what_may_use_a_bucket_runs_on_uvloop() -> None:
    """A thread of the S3 client wakes asyncio's own loop by a socket. If Python ends meanwhile, the process aborts."""
    found = [str(path.relative_to(ROOT)) for path in _sources() if "asyncio." + "run(" in path.read_text()]
    assert sorted(name for name in found if not name.startswith(("tests/", "benchmarks/"))) == sorted(WITHOUT_BUCKET)


def test_no_program_takes_a_failing_disk_for_a_missing_file() -> None:
    """Path.exists does, from Python 3.14 on. Use exists() of groundwork.runtime.disk."""
    found = [str(path.relative_to(ROOT)) for path in _sources() if ".exists()" in path.read_text()]
    assert [name for name in found if not name.startswith(("tests/", "benchmarks/", "docs/"))] == []


def _repeats_plain_group(pattern: str) -> bool:
    opened = []
    for part in _OF_GROUPS.findall(pattern):
        if part.startswith("("):
            opened.append(part)
        elif part.startswith(")"):
            beginning = opened.pop() if opened else ""
            if part != ")" and beginning != "(?>":
                return True
    return False


def _texts(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.JoinedStr):
        yield "".join(str(part.value) if isinstance(part, ast.Constant) else "x" for part in node.values)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str | bytes):
        yield node.value if isinstance(node.value, str) else node.value.decode("latin-1")
    else:
        for child in ast.iter_child_nodes(node):
            yield from _texts(child)


def test_a_group_with_a_possessive_repeat_is_atomic() -> None:
    """Else Python 3.11.2, which Debian 12 has, keeps what the last attempt matched before it failed."""
    assert _repeats_plain_group(r"1(?:e[)]\)(\d))?+") and not _repeats_plain_group(r"1(?>e[)]\)(\d))?+")
    others = (path for path in _sources() if path != Path(__file__))
    found = [text for path in others for text in _texts(ast.parse(path.read_text())) if _repeats_plain_group(text)]
    assert found == []


def test_untidy_files_are_noticed() -> None:
    """Each rule can fail."""
    long = "def f() -> None:\n" + "    pass\n" * 61
    texts = ["\n" * 401, "asyncio." + "wait_for(x, 1)", "# TO" + "DO", long]
    assert [len(list(_untidy(text))) for text in (*texts, "pass\n")] == [1, 1, 1, 1, 0]
