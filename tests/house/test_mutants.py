"""The list of planted defects does not rot: fragments are found once, and catchers exist."""

import ast
import re
from collections.abc import Iterator
from functools import cache

from tests.mutants.mutant import ROOT, Mutant, load

MUTANTS = load()
_NEEDS = re.compile(r'^pytestmark = (?:.*\n +)*?.*skipif\("(\w+)" not in ASKED_FOR', re.MULTILINE)


def test_there_are_enough() -> None:
    """A check that cannot fail proves nothing: at least 25 defects, each with a name of its own and a rule."""
    assert len({m.name for m in MUTANTS}) == len(MUTANTS) >= 25
    assert all(m.rule and m.by for m in MUTANTS)


def test_every_planted_defect_can_be_planted() -> None:
    """Each fragment is in its file exactly once, changes something, and leaves Python that compiles; catchers exist."""
    assert [f"{mutant.name}: {why}" for mutant in MUTANTS for why in _rotten(mutant)] == []


def test_a_defect_names_the_service_that_its_tests_need() -> None:
    """Else they are skipped, and it survives each run that has no such service."""
    needed = ((mutant, {_service_of(test.partition("::")[0]) for test in mutant.by}) for mutant in MUTANTS)
    assert [mutant.name for mutant, services in needed if not services & {"", mutant.service}] == []


@cache
def _service_of(path: str) -> str:
    """Without which all tests of this file are skipped; "" where there is none."""
    found = _NEEDS.search((ROOT / path).read_text()) if path.endswith(".py") else None
    return found[1] if found else ""


def _rotten(mutant: Mutant) -> Iterator[str]:
    changed: dict[str, str] = {}
    for edit in mutant.edits:
        text = changed.get(edit.file) or (ROOT / edit.file).read_text()
        if text.count(edit.find) != 1 or edit.find == edit.put:
            yield f"{edit.file} has changed: bring the planted defect in line with it"
        changed[edit.file] = text.replace(edit.find, edit.put)
    for name, text in changed.items():
        try:
            compile(text, name, "exec")
        except SyntaxError as error:
            yield f"{name}: {error}"
    for test in mutant.by:
        path, _, name = test.partition("::")
        if name and re.sub(r"\[.*", "", name) not in _functions(path):
            yield f"{path} has no test {name}"


@cache
def _functions(path: str) -> frozenset[str]:
    functions = (ast.FunctionDef, ast.AsyncFunctionDef)
    return frozenset(
        node.name for node in ast.walk(ast.parse((ROOT / path).read_text())) if isinstance(node, functions)
    )
