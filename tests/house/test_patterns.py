"""No pattern of a module takes time that grows with the square of its text. While Python matches, no thread runs.

Each pattern gets texts that are made of its own parts: what leads to a repeat, a part many times, and a wrong end.
"""

import importlib
import itertools
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]
PACKAGES = ("metasrv_frontend", "groundwork", "metasrv", "datanode_agent", "sitestore", "metasrv_backup")
HARMLESS = {
    "metasrv_frontend.query_engine.engine._NO_TABLE": "in the process of a query, which is ended at its deadline",
    "metasrv_frontend.query_engine.splitting._FORGOTTEN": "the same",
    "metasrv_frontend.query_engine.splitting._ZONE": "the same",
    "metasrv_frontend.core.optimizer_rules._NO_NAME": "the same",
    "metasrv_frontend.core.sql.spellings._ELEMENT": "only for a text that is known to be a list",
    "groundwork.runtime.config._LOGIN": "for the operator's own file",
    "groundwork.objects.s3._NO_CONNECTION": "for the errors of a library",
}
SHORT, NOTICED_S = 2_000, 0.0003  # what is quicker for so many characters is not looked at again
TIMES, SLOWER_MAX = 8, 28  # a text of 8 times the length takes 8 times as long, or 64 times
_CATEGORIES = {"CATEGORY_DIGIT": "1", "CATEGORY_SPACE": " "}
_PARSER: Any = importlib.import_module("re._parser")


def _patterns() -> Iterator[tuple[str, re.Pattern[Any], str]]:
    """Each with the way it is used. One that is handed on counts as searched for."""
    texts = {path: path.read_text() for package in PACKAGES for path in (ROOT / package).rglob("*.py")}
    for path, text in texts.items():
        module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for name, found in vars(importlib.import_module(module)).items() if "re.compile(" in text else ():
            if isinstance(found, re.Pattern):
                users = text if name.startswith("_") else "".join(one for one in texts.values() if name in one)
                for use in set(re.findall(rf"\b{name}\.(match|fullmatch|search|sub|split|find)", users)) or {"search"}:
                    yield f"{module}.{name}", found, use if use.endswith(("match", "search")) else "findall"


def _example(parsed: Any, before: str, choice: int, heads: set[str], parts: set[str]) -> str:
    """About what it matches. On the way it collects what leads to a repeat, and the parts."""
    text = ""
    for code, of in parsed:
        kind, one = str(code), ""
        if kind in ("LITERAL", "RANGE"):
            one = chr(of if kind == "LITERAL" else of[0])
        elif kind in ("ANY", "NOT_LITERAL", "NEGATE", "CATEGORY"):
            one = _CATEGORIES.get(str(of), "a")
        elif kind in ("IN", "BRANCH"):
            ways = [[member] for member in of] if kind == "IN" else of[1]
            one = [_example(way, before + text, choice, heads, parts) for way in ways][choice % len(ways)]
        elif kind in ("SUBPATTERN", "ATOMIC_GROUP"):
            one = _example(of[-1] if kind == "SUBPATTERN" else of, before + text, choice, heads, parts)
        elif kind.endswith("_REPEAT"):
            one = _example(of[2], before + text, choice, heads, parts) * max(of[0], 1 - choice)
            if of[1] > SHORT:
                heads.add(before + text)
                parts.add(before + text)
        parts.add(one if not one.isalpha() or len(one) > 1 else "aA"[one.isupper()])
        text += one
    return text


def _taken_s(use: Callable[[Any], object], text: str | bytes) -> float:
    start_s = time.thread_time()
    use(text)
    return time.thread_time() - start_s


def _slow_text(pattern: re.Pattern[Any], how: str) -> tuple[str, str] | None:
    """The beginning of one, and the part that it repeats."""
    heads: set[str] = set()
    parts: set[str] = set()
    parsed, use = _PARSER.parse(pattern.pattern, pattern.flags), getattr(pattern, how)
    for choice in (0, 1):
        _example(parsed, "", choice, heads, parts)
    for head, part in itertools.product(sorted(heads and heads | {""}), sorted(parts - {""})):
        texts: list[Any] = [head + part * (size // len(part)) + "\1" for size in (SHORT, SHORT * TIMES)]
        short, long = (text.encode() if isinstance(pattern.pattern, bytes) else text for text in texts)
        if _taken_s(use, short) > NOTICED_S:  # other work only makes it slower, so the quickest of some times counts
            limit_s = SLOWER_MAX * max(NOTICED_S, min(_taken_s(use, short) for _ in range(5)))
            if all(_taken_s(use, long) > limit_s for _ in range(5)):
                return head, part
    return None


def test_no_pattern_goes_back_and_forth() -> None:
    """Let a repeat give nothing back, or let a search begin only where a word does."""
    found = [(name, how, _slow_text(pattern, how)) for name, pattern, how in _patterns() if name not in HARMLESS]
    assert len(found) > 100
    assert [one for one in found if one[-1]] == []


def test_such_a_pattern_is_noticed() -> None:
    """The check can fail."""
    assert _slow_text(re.compile(r"SET \w+\s*(?:=|\s+TO)"), "match")
    assert not _slow_text(re.compile(r"SET \w+(?:\s*+=|\s++TO)"), "match")
