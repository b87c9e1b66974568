"""What people write in queries and the engine has in other words: functions of TimescaleDB, and some of PostgreSQL."""

import re
import string
from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from itertools import pairwise

from sqlglot import Token, TokenType

from groundwork.core.table import DECIMAL_DIGITS_MAX
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.meanings import check_words
from metasrv_frontend.core.sql.quoting import literal, quoted
from metasrv_frontend.core.sql.rewrites import Change
from metasrv_frontend.core.sql.text import Statement, as_name
from metasrv_frontend.core.sql.values import TIME_WITH_ZONE

# From where spans are counted, as in TimescaleDB: a Monday, so that weeks begin with one.
MONDAY = "TIMESTAMP '2000-01-03'"
_DIGITS_BEHIND = 10  # the point, of a NUMERIC that does not say
_DIGITS_WITH_ROOM = 18  # behind the point: so any BIGINT has room before it
_WIDTH_WORDS = 6  # INTERVAL '1 month' has two
_MONTHS = re.compile(r"[1-9]0*+(?:\.0*+)?\s*+(?:mon|y|decade|centur|millenni)")  # not '0 months 7 days'
_CLOCK = re.compile(r"((?>[+-]?\d++ [a-z]++ )*+)([+-]?)(\d++):([0-5]\d)(?::([0-5]\d(?:\.\d{1,9})?))?", re.ASCII)
_BARE_NUMBER = re.compile(r"[+-]?\d++")
_SERIES_WORDS_MAX = 100
_ALIASES = (TokenType.VAR, TokenType.IDENTIFIER)
_TAKE_SPANS = (["time_bucket", "("], ["date_bin", "("])
_NAMES = frozenset({TokenType.STRING, TokenType.IDENTIFIER})
_ONE_TEXT = [TokenType.L_PAREN, TokenType.STRING, TokenType.R_PAREN]  # Trino writes ESCAPE so
_FLOAT = re.compile(r"(?:\d*+\.\d*+|\d{19,}+|\d++(?=[eE]))(?:[eE][+-]?\d\d?)?")
_DAY = re.compile(r"\d{4}-\d\d-\d\d")
_HEX = re.compile(r"\\x(?>[0-9a-fA-F]{2})*+")
_TIME = re.compile(rf"{TIME_WITH_ZONE}\Z")
_LONG = re.compile(r"-?\d{0,38}+(?:\.\d{11,38}+|(?:\.\d{0,38}+)?(?<=\d)[eE][+-]?\d\d?)")
_ARRAY = re.compile(r'\{(?>(?:\s*+"(?>[^"\\]|\\.)*+"\s*+|[^",{}\\]++)(?:,(?!\})|(?=\})))*+\}', re.DOTALL)
_LIST_TYPE = r"\w+(?: \w+){0,3}(?: \( \d+ \))? \[ \]"
_CAST_OF_LIST = re.compile(rf"(?::: {_LIST_TYPE})?")  # as in `$1::int[]`
_TO_LIST = re.compile(rf"(?:\) )*(?:::|as) {_LIST_TYPE}", re.IGNORECASE)
_CAST_WORDS = 11  # one more than that may have
_ELEMENT = re.compile(r'\s*+"((?>[^"\\]|\\.)*+)"\s*+|([^",{}\\]++)', re.DOTALL)
# The parts of a time as PostgreSQL's to_char names them, the longer ones first, and as the engine does.
_PARTS = {
    "YYYY": "%Y", "MONTH": "%B", "HH24": "%H", "HH12": "%I", "IYYY": "%G", "DDD": "%j", "MON": "%b", "DAY": "%A",
    "YY": "%y", "MM": "%m", "DD": "%d", "DY": "%a", "HH": "%I", "MI": "%M", "SS": "%S", "MS": "%3f", "US": "%6f",
    "AM": "%p", "PM": "%p", "IW": "%V", "TZ": "%Z", "Q": "%q", "FMDD": "%-d", "FMMM": "%-m", "FMMONTH": "%B",
    "FMDAY": "%A",
}  # fmt: skip
# Text in quotes, one of those parts, or one that the engine lacks.
_PART = re.compile(rf'"([^"]*)"|(?!SSSS)({"|".join(_PARTS)})|SSSS|FM|FF\d|TH(?!H)|WW|ID|CC|RM|OF|[DJWY]', re.IGNORECASE)

_ISO_PATTERN = re.compile(r"YYYY-MM-DD(?: HH24:MI:SS(?:\.US)?)?")


class _Bracket:
    """One pair: the places of its words, and of the commas right inside."""

    def __init__(self) -> None:
        self.end = -1
        self.commas: list[int] = []


def with_engine_names(statement: Statement) -> str:
    """The same query in the words of the engine. Raises Unsupported."""
    check_words(statement)
    words = statement.words
    brackets = _brackets(words)
    changes: list[Change] = []
    reads = any(word.token_type is TokenType.FROM for word in words)
    for place, word in enumerate(words[:-1]):
        if word.token_type is TokenType.SELECT and words[place + 1].token_type is TokenType.FROM:
            changes.append((word.end + 1, word.end + 1, " 1"))
        if word.token_type in (TokenType.LIMIT, TokenType.OFFSET) and _is_count(count := words[place + 1]):
            changes.append((count.start, count.end + 1, f" {count.text} "))
        if word.token_type is TokenType.COLLATE and _is_by_bytes(words, place):
            changes.append((word.start, words[place + 1].end + 1, " "))
        if word.token_type is TokenType.NUMBER and _FLOAT.fullmatch(word.text):
            changes += _as_text(words, place)
        if word.token_type is TokenType.STRING and "\\" in word.text:
            changes += _as_bytes(words, place)
        if word.token_type is TokenType.STRING and _TIME.match(word.text) and _cast_of(words, place) == "date":
            changes.append((word.start, word.end + 1, f"'{word.text[:10]}'"))  # else it is the day in UTC
        if word.token_type in (TokenType.STRING, TokenType.NUMBER) and _LONG.fullmatch(word.text):
            changes += _with_digits(words, place, _DIGITS_WITH_ROOM if reads else DECIMAL_DIGITS_MAX)
        inside = brackets.get(place + 1)
        if word.token_type is TokenType.ESCAPE and [w.token_type for w in words[place + 1 : place + 4]] == _ONE_TEXT:
            changes += [(one.start, one.end + 1, " ") for one in (words[place + 1], words[place + 3])]
        change = _CHANGES.get(word.text.lower()) if word.token_type not in _NAMES else None
        if change is not None and inside is not None and inside.end > 0:
            changes += change(words, place, inside)
    changes += [*_clock_spans(words), *_series(words, brackets), *_fetches(words, brackets)]
    changes.sort()
    _check_lists(words, changes)
    sql, at, parts = statement.sql, words[0].start, []
    for start, stop, put in changes:
        parts += [sql[at:start], put]
        at = stop
    return "".join([*parts, sql[at : words[-1].end + 1]])


def _clock_spans(words: Sequence[Token]) -> Iterator[Change]:
    for at, word in enumerate(words):
        if word.token_type is TokenType.STRING and _CLOCK.fullmatch(word.text):
            before = [one.text.lower() for one in words[max(0, at - 2) : at]]
            if before[-1:] == ["interval"] or _cast_of(words, at) == "interval" or before in _TAKE_SPANS:
                yield word.start, word.end + 1, literal(_with_units(word.text))


def _fetches(words: Sequence[Token], brackets: dict[int, _Bracket]) -> Iterator[Change]:
    """`FETCH FIRST 5 ROWS ONLY`, as Hibernate writes it, is `LIMIT 5`. Without a number it is one row."""
    for at, word in enumerate(words[:-3]):
        if word.token_type is TokenType.FETCH and words[at + 1].text.lower() in ("first", "next"):
            last = brackets[at + 2].end if at + 2 in brackets else at + 2
            for rows, put in ((at + 2, "LIMIT 1"), (last + 1, "LIMIT")):
                if [one.text.lower() for one in words[rows : rows + 2]] in (["row", "only"], ["rows", "only"]):
                    yield word.start, words[at + 1].end + 1, put
                    if _is_count(count := words[at + 2]):
                        yield count.start, count.end + 1, f" {count.text} "
                    yield words[rows].start, words[rows + 1].end + 1, " "


def _with_units(span: str) -> str:
    """PostgreSQL writes an interval as `1 day 01:30:00`, and so do some clients. The engine wants each unit named."""
    if (found := _CLOCK.fullmatch(span)) is None:
        return span
    days, sign, *parts = found.groups(default="0")
    units = zip(parts, ("hours", "minutes", "seconds"), strict=True)
    return days + " ".join(f"{sign.strip('+')}{count} {unit}" for count, unit in units)


def _check_lists(words: Sequence[Token], changes: Sequence[Change]) -> None:
    """Of `'{a,b}'::text[]` the engine makes a list with one text. Raises Unsupported where that is left to it."""
    for at, word in enumerate(words):
        if word.token_type is TokenType.STRING and word.text[:1] == "{":
            is_cast = _TO_LIST.match(" ".join(one.text for one in words[at + 1 : at + 12]))
            last = bisect(changes, (word.start + 1,)) - 1
            if is_cast and (last < 0 or changes[last][1] <= word.start):
                raise Unsupported("a list can only stand in = ANY ($1) and <> ALL ($1), with a cast such as ::text[]")


def _is_count(word: Token) -> bool:
    """Whether it is a whole number in quotes: node-postgres sends every value as text."""
    return word.token_type is TokenType.STRING and word.text.isascii() and word.text.isdecimal()


def _is_by_bytes(words: Sequence[Token], at: int) -> bool:
    """Whether this is the COLLATE of `'a' COLLATE "C"` or `a COLLATE "C"`. The engine knows no other order."""
    kinds = [word.token_type for word in words[max(0, at - 1) : at + 2]]
    follows_a_value = kinds[0] in (TokenType.STRING, TokenType.IDENTIFIER, TokenType.VAR)
    return follows_a_value and kinds[1:] == [TokenType.COLLATE, TokenType.IDENTIFIER] and words[at + 1].text == "C"


def _as_text(words: Sequence[Token], at: int) -> list[Change]:
    """A number that is cast to a decimal would be a float first. As text it keeps all its digits."""

    def kinds(start: int, count: int) -> list[TokenType]:
        return [word.token_type for word in words[max(0, start) : start + count]]

    first = at - 1 if kinds(at - 2, 2) == [TokenType.L_PAREN, TokenType.DASH] else at
    opened = kinds(first - 1, 1) == [TokenType.L_PAREN]
    is_given = kinds(first - 2, 1) in ([TokenType.VAR], [TokenType.IDENTIFIER])  # to a function
    around = opened and kinds(at + 1, 1) == [TokenType.R_PAREN] and not is_given
    if first < at and not around and kinds(at + 1, 1) == [TokenType.DCOLON]:
        first = at
    behind = kinds(at + 1 + around, 2)
    is_all = kinds(first - 1 - around, 1) == [TokenType.L_PAREN]
    if behind == [TokenType.DCOLON, TokenType.DECIMAL] or (is_all and behind == [TokenType.ALIAS, TokenType.DECIMAL]):
        return [(words[first].start, words[at].end + 1, f" '{'-' * (at - first)}{Decimal(words[at].text):f}'")]
    return []


def _cast_of(words: Sequence[Token], at: int) -> str:
    """The type that this word is cast to, where that has one word and no digits; else nothing."""
    first = at - (words[at].token_type is TokenType.NUMBER and words[at - 1].token_type is TokenType.DASH)
    before = [word.text.lower() for word in words[max(0, first - 2) : first]]
    behind = [*(word.text.lower() for word in words[at + 1 : at + 5]), "", "", ""]
    is_given = first > 1 and words[first - 2].token_type in (TokenType.VAR, TokenType.IDENTIFIER)  # to a function
    if before[-1:] == ["("] and behind[0] == ")" and not is_given:
        del behind[0]
    if before[-1:] == ["timestamptz"] or before == ["time", "zone"]:  # it has a type already
        return ""
    is_cast = behind[0] == "::" or (behind[0] == "as" and before == ["cast", "("])
    return behind[1] if is_cast and behind[2] not in ("(", "[") else ""


def _with_digits(words: Sequence[Token], at: int, most: int) -> list[Change]:
    """JDBC writes `'0.123456789012'::numeric`. Without its digits that type has ten behind the point."""
    if _cast_of(words, at) not in ("numeric", "decimal"):
        return []
    if any(one.token_type in (TokenType.STAR, TokenType.SLASH) for one in words[max(0, at - 3) : at + 5]):
        return []  # with more digits, a product or a quotient might not fit
    word, text = words[at], format(Decimal(words[at].text), "f")
    whole, _, part = text.lstrip("-0").partition(".")
    changes = [(word.start, word.end + 1, f"'{text}'")] if word.token_type is TokenType.STRING else []
    if _DIGITS_BEHIND < (behind := min(most, len(part.rstrip("0")))) <= DECIMAL_DIGITS_MAX - len(whole):
        end = next(one.end + 1 for one in words[at + 2 : at + 4] if one.text.lower() in ("numeric", "decimal"))
        changes.append((end, end, f"({DECIMAL_DIGITS_MAX}, {behind})"))
    return changes


def _as_bytes(words: Sequence[Token], at: int) -> list[Change]:
    r"""psycopg writes bytes as `'\x61'::bytea`. To the engine those are four. Raises Unsupported."""
    if _cast_of(words, at) != "bytea":
        return []
    if not _HEX.fullmatch(words[at].text):
        raise Unsupported(r"bytes with escapes are not supported: write all in hexadecimal, as '\x00ff'::bytea")
    return [(words[at].start, words[at].end + 1, f" decode('{words[at].text[2:]}', 'hex')")]


def _brackets(words: Sequence[Token]) -> dict[int, _Bracket]:
    """By the place of the opening one."""
    found: dict[int, _Bracket] = {}
    opened: list[_Bracket] = []
    for place, word in enumerate(words):
        if word.token_type is TokenType.L_PAREN:
            found[place] = _Bracket()
            opened.append(found[place])
        elif word.token_type is TokenType.R_PAREN and opened:
            opened.pop().end = place
        elif word.token_type is TokenType.COMMA and opened:
            opened[-1].commas.append(place)
    return found


def _bucket(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """`time_bucket('1 week', ts)` is `date_bin(INTERVAL '1 week', ts, a Monday)`. Months begin with their first."""
    found = [(words[place].start, words[place].end + 1, "date_bin")]
    width = words[place + 2 : min([*inside.commas, place + 2 + _WIDTH_WORDS])]
    if len(width) == 1 and width[0].token_type is TokenType.STRING:
        found.append((width[0].start, width[0].start, "INTERVAL "))
    span = " ".join(word.text.lower() for word in width)
    if len(inside.commas) == 1 and not _MONTHS.search(span):
        end = words[inside.end].start
        found.append((end, end, f", {MONDAY}"))
    return found


def _exists(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """`SELECT EXISTS (...)` counts up to one. As a condition it stays."""
    if words[place - 1].token_type not in (TokenType.SELECT, TokenType.COMMA):
        return []
    start, end, rest = words[place + 1].start, words[inside.end].end + 1, words[inside.end + 1 :]
    if place == 1 and (not rest or (len(rest) == 2 and rest[0].token_type is TokenType.ALIAS)):  # all of the query:
        # Datanodes can do their part of it then.
        told = "exists" if not rest else rest[1].text if rest[1].token_type in _NAMES else rest[1].text.lower()
        before = f"count(*) > 0 AS {quoted(told)} FROM (SELECT 1 FROM "  # noqa: S608  # it only reads
        return [(words[place].start, start, before), (end, words[-1].end + 1, " LIMIT 1)")]
    last = inside.end + 1 == len(words) or words[inside.end + 1].token_type in (TokenType.COMMA, TokenType.FROM)
    name = ' AS "exists"' if last and words[place - 1].token_type is TokenType.SELECT else ""
    before = "(SELECT count(*) > 0 FROM (SELECT 1 FROM "
    return [(words[place].start, start, before), (end, end, f" LIMIT 1)){name}")]


def _by_time(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """`last(v, ts)` is `last_value(v ORDER BY ts)`."""
    if len(inside.commas) != 1:
        return []
    name, comma = words[place], words[inside.commas[0]]
    return [(name.end + 1, name.end + 1, "_value"), (comma.start, words[inside.commas[0] + 1].start, " ORDER BY ")]


def _from_unixtime(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """The engine's own gives the time of day in UTC without a zone, which is then taken for one of the session's."""
    return [] if inside.commas else [(words[place].start, words[place].end + 1, "to_timestamp_seconds")]


def _series(words: Sequence[Token], brackets: dict[int, _Bracket]) -> Iterator[Change]:
    """Of each `generate_series` that stands for a table."""
    texts = [*(word.text.lower() for word in words), "", "", ""]
    if "generate_series" not in texts:
        return
    alone = Counter(text for text, behind in pairwise(texts) if behind != ".")
    values = (at for at, text in enumerate(texts) if text == "value" and texts[at - 1] != "as")
    with_value = {texts[at - 2] if texts[at - 1] == "." else "" for at in values}  # the tables that it is asked of
    for at in _behind_from(words):
        if texts[at] == "generate_series" and at + 1 in brackets and (end := brackets[at + 1].end) > 0:
            yield from _typed_series(words, at, brackets[at + 1])
            named = end + 1 + (texts[end + 1] == "as")
            is_name = named < len(words) and (named > end + 1 or words[named].token_type in _ALIASES)
            # PostgreSQL calls its column as its table. That is done where the query uses it so, and not as `value`.
            if is_name and texts[named + 1] != "(" and alone[texts[named]] > 1 and not with_value & {"", texts[named]}:
                yield words[named].end + 1, words[named].end + 1, f" ({quoted(as_name(words[named]))})"


def _behind_from(words: Sequence[Token]) -> Iterator[int]:
    """The places of the words that follow the FROM of a SELECT, outside of further brackets."""
    is_behind = [False]  # for each open bracket
    for at, word in enumerate(words):
        if word.token_type is TokenType.L_PAREN:
            is_behind.append(False)
        elif word.token_type is TokenType.R_PAREN and len(is_behind) > 1:
            is_behind.pop()
        elif word.token_type is TokenType.SELECT:
            is_behind[-1] = False
        elif word.token_type is TokenType.FROM:
            is_behind[-1] |= words[at - 1].token_type is not TokenType.DISTINCT
        elif is_behind[-1]:
            yield at


def _typed_series(words: Sequence[Token], place: int, inside: _Bracket) -> Iterator[Change]:
    """The engine wants a type for each end of a series of times, and for its step."""
    if len(inside.commas) != 2 or inside.end - place > _SERIES_WORDS_MAX:
        return
    borders = [place + 1, *inside.commas, inside.end]
    first, last, step = (words[before + 1 : behind] for before, behind in pairwise(borders))
    for end, other in ((first, last), (last, first)):
        if _is_text(end) and _DAY.match(end[0].text):
            yield end[0].start, end[0].start, f" {_type_beside(other, end[0].text)} "
    if _is_text(step) and not _BARE_NUMBER.fullmatch(step[0].text):
        yield step[0].start, step[0].end + 1, f" INTERVAL {literal(_with_units(step[0].text))}"


def _type_beside(other: Sequence[Token], time: str) -> str:
    """Both ends need one type, or one of them is read in UTC."""
    said = {word.text.lower() for word in other}
    if "timestamp" in said and "zone" not in said:
        return "TIMESTAMP"
    return "DATE" if said & {"date", "current_date"} and _DAY.fullmatch(time) else "TIMESTAMPTZ"


def _is_text(words: Sequence[Token]) -> bool:
    return len(words) == 1 and words[0].token_type is TokenType.STRING


def _to_char(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """`to_char(ts, 'YYYY-MM')` is `to_char(ts, '%Y-%m')`."""
    last = inside.end - (3 if words[inside.end - 2].token_type is TokenType.DCOLON else 1)  # before ::text
    form = words[last]
    if form.token_type is not TokenType.STRING or "%" in form.text or inside.commas[-1:] != [last - 1]:
        return []
    return [(form.start, form.end + 1, literal(_PART.sub(_part, form.text)))]


def _from_text(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """Superset writes each bound as `to_timestamp('...', 'YYYY-MM-DD HH24:MI:SS.US')`, or with `to_date`.

    Other patterns are left to be refused: the engine reads some of their parts otherwise than PostgreSQL.
    """
    return _to_char(words, place, inside) if _ISO_PATTERN.fullmatch(words[inside.end - 1].text) else []


def _part(found: re.Match[str]) -> str:
    if found.lastindex is None:
        raise Unsupported(f'{found[0]} in the pattern of to_char is not supported: write extract(), or text in "..."')
    return _PARTS[found[2].upper()] if found[2] else found[1]


def _listed(words: Sequence[Token], place: int, inside: _Bracket) -> list[Change]:
    """`= ANY ('{a,b}')`, as clients send a list, is `IN ('a', 'b')`. `<> ALL` is `NOT IN`."""
    more = int(words[place + 2].token_type is TokenType.L_PAREN and words[inside.end - 1].text == ")")  # from JDBC
    before, told = words[place - 1], words[place + 2 + more]
    is_any = words[place].text.lower() == "any"
    if before.token_type is not (TokenType.EQ if is_any else TokenType.NEQ) or told.token_type is not TokenType.STRING:
        return []
    cast = " ".join(word.text for word in words[place + 3 + more : min(inside.end - more, place + 4 + _CAST_WORDS)])
    if (values := values_of_list(told.text)) is None or not _CAST_OF_LIST.fullmatch(cast):
        return []
    if values:
        put = f"{'IN' if is_any else 'NOT IN'} ({', '.join(values)})"
    else:  # false or true, and not null
        put = f"IN (NULL) {'IS' if is_any else 'IS NOT'} TRUE"
    apart = " " if words[place - 2].end + 1 == before.start else ""
    return [(before.start, words[inside.end].end + 1, apart + put)]


def values_of_list(text: str) -> list[str] | None:
    """Those of `{a,b}`, as SQL; None where it is no list.

    All are text, which the engine reads as the column's type: beside a number it would make a column of text numbers.
    """
    if _ARRAY.fullmatch(text) is None:
        return None
    return [_value(quoted, plain.strip(string.whitespace)) for quoted, plain in _ELEMENT.findall(text)]


def _value(quoted: str, plain: str) -> str:
    if plain.upper() == "NULL":
        return "NULL"
    return literal(plain or re.sub(r"\\(.)", r"\1", quoted, flags=re.DOTALL))


_CHANGES: dict[str, Callable[[Sequence[Token], int, _Bracket], list[Change]]] = {
    "time_bucket": _bucket, "exists": _exists, "first": _by_time, "last": _by_time, "to_char": _to_char,
    "any": _listed, "all": _listed, "from_unixtime": _from_unixtime, "to_timestamp": _from_text, "to_date": _from_text,
}  # fmt: skip
