"""What a regular expression costs: the engine never goes back in a text, but may try all of a pattern at each byte.

So the cost of a byte grows with the pattern as it is when its repetitions are written out. Here that is estimated from
above, in steps, without parsing it. A step takes up to 10 ms for a megabyte of text that was made to be slow.
"""

import math
import re

PATTERN_CHARACTERS_MAX = 8 << 10  # the engine compiles it again for each batch of rows
COMPILED_STEPS_MAX = 10_000
SHORT_CHARACTERS_MAX = 200
LIST_CHARACTERS_MAX, LIST_OPERATORS_MAX = 256 << 10, 3_000  # of a pattern without counts, such as a list of hosts
_OPERATOR = re.compile(r"[?*+]|\\[pP]")
_ESCAPE = re.compile(r"\\[pPx]\{[\w^]*+\}|\\.", re.DOTALL)  # each stands for one character
_COUNT = re.compile(r"\{([0-9]{1,4})(?:,([0-9]{0,4}))?\}")
_NO_COUNT = re.compile(r"\{(?![0-9]++(?:,[0-9]*+)?\})")  # such a brace stands for itself
_BEHIND_ONE = re.compile(r"(?<=[\w\].])")  # character, or class of them
# As Grafana writes the chosen values of a variable, ^(a|b)$, and as they come from Prometheus, ^(?s:a|b)$.
_WORDS = re.compile(r"\^\((?:\?s?:)?(?:[\w :/@=,|-]|\\[^\w\s])*\)\$")


def compiles_at_once(pattern: str) -> bool:
    """Whether it is so simple that the event loop may compile it. On a worker it would wait behind writes."""
    return len(pattern) <= SHORT_CHARACTERS_MAX and "{" not in pattern and "\\p" not in pattern.lower()


def compiles_quickly(pattern: str) -> bool:
    """Whether Arrow may be given it. Nothing interrupts its compiler, and some patterns take seconds."""
    plain = _NO_COUNT.sub("x", _ESCAPE.sub("x", pattern))
    if "{" not in plain:
        return len(pattern) <= LIST_CHARACTERS_MAX and len(_OPERATOR.findall(pattern)) <= LIST_OPERATORS_MAX
    return steps_of_pattern(plain) <= COMPILED_STEPS_MAX


def steps_of_pattern(pattern: str) -> float:
    """At most so many for a byte of text; infinite where that is not known."""
    if len(pattern) > PATTERN_CHARACTERS_MAX:
        return math.inf
    if _WORDS.fullmatch(pattern):
        return 1  # whole words are looked up, as those behind IN are
    counts = list(_COUNT.finditer(pattern))
    if len(counts) != pattern.count("{"):
        return math.inf
    steps, times = float(len(pattern)), 1.0
    for count in counts:
        most = max(1, int(count[1]), int(count[2] or 0))
        if _BEHIND_ONE.match(pattern, count.start()):
            steps += most
        else:
            times *= most
    return steps * times
