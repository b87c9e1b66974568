"""The words of InfluxQL: a text is cut into them, and each statement is read from left to right."""

import re
from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

import msgspec

from groundwork.core.errors import BadInput

UNITS_NS = {
    "ns": 1, "u": 1_000, "µ": 1_000, "us": 1_000, "ms": 10**6, "s": 10**9, "m": 60 * 10**9, "h": 3_600 * 10**9,
    "d": 86_400 * 10**9, "w": 604_800 * 10**9,
}  # fmt: skip
_TOKEN = re.compile(
    r"""\s*(?:
        '(?P<text>(?:[^'\\]|\\.)*)' | "(?P<name>(?:[^"\\]|\\.)*)" | (?P<span>(?:\d+(?:ns|us|ms|[uµsmhdw]))+)(?!\w)
        | (?P<number>\d+(?:\.\d+)?) | (?P<word>[A-Za-z_][\w]*) | (?P<sign><=|>=|!=|<>|=~|!~|[-+*/%=<>(),.;])
        | \$(?P<parameter>\w+)
    )""",
    re.VERBOSE,
)
_COMMENT = re.compile(r"\s*+(?:--[^\r\n]*|/\*.*?(?:\*/|(?P<open>\Z)))", re.DOTALL)
_PATTERN = re.compile(r"\s*/((?:[^/\\]|\\.)*)/")
_ONE_NAME = re.compile(
    r"\^((?>[^\\^$.|?*+()\[\]{}]|\\[^a-zA-Z0-9])++)\$"
)  # so Grafana writes a variable with one value
# "host"::tag, as Grafana writes it: no name is both a tag and a field here. `::integer` would change a value.
_KIND = re.compile(r"::(?:tag|field|float|string|boolean)\b", re.IGNORECASE)
DIGITS_MAX = 19
BOUND_CHARACTERS_MAX = 1 << 20  # a value counts each time that it is named
_QUOTED = ("text", "name")


class Token(NamedTuple):
    """A word of a statement. `kind` is a group's name of the pattern above, or `pattern`."""

    kind: str
    text: str

    def is_word(self, *words: str) -> bool:
        """Whether it is one of these keywords or signs."""
        return self.kind in ("word", "sign") and self.text.upper() in words


class Words:
    """The words of one statement, read from left to right."""

    def __init__(self, tokens: Sequence[Token]) -> None:
        self._tokens = tokens
        self._at = 0

    @property
    def next(self) -> Token:
        """The next one, which stays; an empty sign at the end."""
        return self._tokens[self._at] if self._at < len(self._tokens) else Token("sign", "")

    def take(self) -> Token:
        """The next one."""
        token = self.next
        self._at += 1
        return token

    def took(self, *words: str) -> bool:
        """Whether these come next; then they are taken."""
        found = [token.text.upper() for token in self._tokens[self._at : self._at + len(words)]]
        if found != list(words) or self.next.kind not in ("word", "sign"):
            return False
        self._at += len(words)
        return True

    def expect(self, word: str) -> None:
        """Take this word. Raises BadInput where another comes."""
        if not self.took(word):
            raise BadInput("q", f"{word} is expected before {self.next.text!r}")

    def name(self) -> str:
        """A name, quoted or not."""
        token = self.take()
        if token.kind not in ("name", "word"):
            raise BadInput("q", f"a name is expected where {token.text!r} is")
        return token.text

    def number(self) -> str:
        """A number."""
        token = self.take()
        if token.kind != "number":
            raise BadInput("q", f"a number is expected where {token.text!r} is")
        return token.text

    def whole(self) -> int:
        """A whole number."""
        return _int(self.number().partition(".")[0])

    def last_words(self) -> slice:
        """The rows that LIMIT and OFFSET leave: all with LIMIT 0. Raises BadInput where anything else follows."""
        limit = self.whole() if self.took("LIMIT") else 0
        offset = self.whole() if self.took("OFFSET") else 0
        self.end("tz() stands at the very end of a SELECT" if self.next.is_word("TZ") else "ask in SQL")
        return slice(offset, offset + limit if limit else None)

    def zone(self) -> str | None:
        """The name in a `tz()` at the end, which is taken away; None where there is none. Raises BadInput."""
        last = Words(self._tokens[-4:])
        if not last.took("TZ", "("):
            return None
        name = last.take()
        if name.kind != "text" or not last.took(")"):
            raise BadInput("q", "tz() takes the name of a zone in single quotes, as in tz('Europe/Oslo')")
        self._tokens = self._tokens[:-4]
        return name.text

    def end(self, cure: str = "ask in SQL") -> None:
        """Raises BadInput where anything follows."""
        if self._at < len(self._tokens):
            raise BadInput("q", f"{self.next.text!r} is not known here: {cure}")

    def condition(self) -> "Words":
        """Those up to the end of a condition, which are taken."""
        start = self._at
        while self._at < len(self._tokens) and not self.next.is_word("GROUP", "ORDER", "LIMIT", "OFFSET", "FILL"):
            self._at += 1
        return Words(self._tokens[start : self._at])

    def span_ns(self) -> int:
        """A length of time, such as 10s or 1h30m."""
        token = self.take()
        if token.kind != "span":
            raise BadInput("q", f"a length of time such as 10m is expected where {token.text!r} is")
        return span_ns(token.text)

    def signed_span_ns(self) -> int:
        """A length of time that may have a sign, such as -15m."""
        if self.took("-"):
            return -self.span_ns()
        self.took("+")
        return self.span_ns()

    def names(self) -> list[str]:
        """The parts of one name: a database, a retention policy, a measurement."""
        parts = [self.name()]
        while self.took("."):
            parts.append(self.name() if not self.next.is_word(".") else "")
        return parts


def tokens_of(text: str) -> list[Token]:
    """The words of a text. Raises BadInput."""
    found: list[Token] = []
    text, at = text.rstrip(), 0
    while at < len(text):
        if comment := _COMMENT.match(text, at):
            if comment.lastgroup:
                raise BadInput("q", "a comment has no end: close it with */")
            at = comment.end()
            continue
        match = None
        if found and found[-1].is_word("=~", "!~", "SELECT", "(", ","):  # nothing is divided behind these
            match = _PATTERN.match(text, at)
            if match:
                found.append(Token("pattern", match[1].replace("\\/", "/")))
        elif found and found[-1].is_word("FROM", ".") and (match := _PATTERN.match(text, at)):
            found.append(Token("name", _measurement(match[1])))
        if match is None:
            match = _TOKEN.match(text, at)
            if match is None or match.lastgroup is None:
                raise BadInput("q", f"{text[at : at + 20]!r} is not understood")
            word = match[match.lastgroup]
            found.append(Token(match.lastgroup, _unescaped(word) if match.lastgroup in _QUOTED else word))
        at = match.end()
        if found[-1].kind in ("name", "word") and (kind := _KIND.match(text, at)):
            at = kind.end()
    return found


def _measurement(pattern: str) -> str:
    """The only name that it matches. Raises BadInput."""
    found = _ONE_NAME.fullmatch(pattern)
    if found is None:
        raise BadInput(
            "q", "behind FROM, a pattern may only spell out one name, as /^cpu$/ does: ask for each by itself"
        )
    return re.sub(r"\\(.)", r"\1", found[1])


def with_values(tokens: list[Token], params: str) -> list[Token]:
    """Each `$name` gives way to its value, of a JSON object. A text stays one word. Raises BadInput."""
    if all(token.kind != "parameter" for token in tokens):
        return tokens
    try:
        values = msgspec.json.decode(params or "null", type=dict[str, str | bool | int | float] | None) or {}
    except msgspec.MsgspecError as error:
        raise BadInput("params", f"give an object of texts, numbers, true and false: {error}") from error
    found, characters = [], 0
    for token in tokens:
        if token.kind != "parameter":
            found.append(token)
            continue
        if token.text not in values:
            raise BadInput("params", f"${token.text} has no value: give it one")
        found += _written(values[token.text])
        characters += len(found[-1].text)
        if characters > BOUND_CHARACTERS_MAX:
            raise BadInput("params", f"the values have more than {BOUND_CHARACTERS_MAX:,} characters: name fewer")
    return found


def _written(value: str | float) -> list[Token]:
    if isinstance(value, str):
        return [Token("text", value)]
    if isinstance(value, bool):
        return [Token("word", str(value))]
    number = Token("number", f"{Decimal(str(abs(value))):f}")
    return [Token("sign", "-"), number] if value < 0 else [number]


def _unescaped(word: str) -> str:
    return re.sub(r"\\(.)", lambda escape: "\n" if escape[1] == "n" else escape[1], word)


def span_ns(text: str) -> int:
    """A length of time: 10s, 1h30m. Raises BadInput for one that no time can have."""
    return sum(_int(count) * UNITS_NS[unit] for count, unit in re.findall(r"(\d+)(ns|us|ms|[uµsmhdw])", text))


def _int(digits: str) -> int:
    if len(digits) > DIGITS_MAX:
        raise BadInput("q", f"{digits[:DIGITS_MAX]}... is larger than any number here")
    return int(digits)
