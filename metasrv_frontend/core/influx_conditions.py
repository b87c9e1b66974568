"""The WHERE of InfluxQL, as SQL."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from groundwork.core.errors import BadInput
from groundwork.core.table import TIME_MIN, ColumnRole, Table
from metasrv_frontend.core.go_patterns import for_engine
from metasrv_frontend.core.influx_words import Words, span_ns
from metasrv_frontend.core.influx_zones import Zone
from metasrv_frontend.core.sql.quoting import as_text, literal, quoted

_COMPARISONS = {"=": "=", "!=": "<>", "<>": "<>", "<": "<", ">": ">", "<=": "<=", ">=": ">=", "=~": "~", "!~": "!~"}
_CHAIN_MAX = 32


class Condition(NamedTuple):
    """What stands behind WHERE, and the first and the last time that it allows; "" where it names none."""

    sql: str
    since: str
    until: str
    range_ns: tuple[int, int]  # about the same as numbers, and until now where it names no end; only with a zone


@dataclass
class _Bounds:
    """The comparisons of time that were found, each as a sign, SQL and nanoseconds, and how times are read."""

    zone: Zone | None
    now_ns: int
    found: list[tuple[str, str, int]] = field(default_factory=list)


def condition_of(
    words: Words, table: Table, earlier_ns: int = 0, zone: Zone | None = None, now_ns: int = 0
) -> Condition:
    """As SQL, in which time begins so much earlier. Raises BadInput.

    As in InfluxDB, each bound of time holds for all rows, also on the other side of an OR.
    """
    bounds = _Bounds(zone, now_ns)
    try:
        rest = _either(words, table, bounds) if words.next.text else ""
    except RecursionError as error:
        raise BadInput("q", "the condition is too deep: put fewer brackets into each other") from error
    if words.next.text:
        raise BadInput("q", f"AND or OR is expected where {words.next.text!r} is")
    pieces, since, until = [f"({rest})"] if rest else [], [], []
    for sign, given, _ in bounds.found:
        moment = f"{given} - INTERVAL '{earlier_ns} nanoseconds'" if earlier_ns and ">" in sign else given
        pieces.append(f"{quoted(table.schema.time.name)} {sign} {moment}")
        if "<" not in sign:
            since.append(f"{moment} + INTERVAL '1 nanosecond'" if sign == ">" else moment)
        if ">" not in sign:
            until.append(f"{moment} - INTERVAL '1 nanosecond'" if sign == "<" else moment)
    first, last = f"greatest({', '.join(since)})" if since else "", f"least({', '.join(until)})" if until else ""
    since_ns = max((time_ns for sign, _, time_ns in bounds.found if "<" not in sign), default=TIME_MIN)
    until_ns = min((time_ns for sign, _, time_ns in bounds.found if ">" not in sign), default=now_ns)
    return Condition(" AND ".join(pieces), first, last, (since_ns - earlier_ns, until_ns))


def _either(words: Words, table: Table, bounds: _Bounds) -> str:
    """Comparisons with AND and OR between them. Those of time go to `bounds` instead."""
    sides: list[list[str]] = [[]]
    while True:
        if words.took("("):
            inner = _either(words, table, bounds)
            words.expect(")")
            sides[-1].append(inner and f"({inner})")
        else:
            sides[-1].append(_comparison(words, table, bounds))
        if words.took("OR"):
            sides.append([])
        elif not words.took("AND"):
            return " OR ".join(" AND ".join(filter(None, side)) for side in sides if any(side))


def _comparison(words: Words, table: Table, bounds: _Bounds) -> str:
    token, sign = words.take(), words.take()
    if token.kind not in ("name", "word") or not sign.is_word(*_COMPARISONS):
        raise BadInput("q", f"a comparison such as \"host\" = 'a' is expected where {token.text!r} is")
    if token.text.lower() == "time":
        if not sign.is_word("=", "<", "<=", ">", ">="):
            raise BadInput("q", f"time cannot be compared by {sign.text}: write =, <, <=, > or >=")
        bounds.found.append((sign.text, *_moment(words, bounds.zone, bounds.now_ns)))
        return ""
    known, column = table.schema.column(token.text), quoted(token.text)
    is_text = words.next.kind in ("text", "pattern") or (known is not None and known.type == "string")
    if known is None and token.text == "_name":
        column = literal(table.name)
    elif known is None:
        column = "''" if is_text else "NULL"
    elif known.role is ColumnRole.TAG and is_text and not (sign.is_word("=") and words.next.text):
        column = f"coalesce({as_text(known)}, '')"  # an absent tag is an empty one
    return f"{column} {_COMPARISONS[sign.text]} {_value(words)}"


def _value(words: Words) -> str:
    minus = "-" if words.took("-") else ""
    token = words.take()
    match token.kind:
        case "text":
            return literal(token.text)
        case "pattern":
            return literal(for_engine(token.text))
        case "number":
            return minus + token.text
        case _ if token.is_word("TRUE", "FALSE"):
            return token.text
    raise BadInput("q", f"a value is expected where {token.text} is; text has single quotes, as in 'a'")


def _moment(words: Words, zone: Zone | None, now_ns: int) -> tuple[str, int]:
    """A time: `now() - 1h`, a string, or a number of nanoseconds or of another unit.

    As SQL, and with a zone also in nanoseconds.
    """
    time_ns = now_ns
    if words.took("NOW", "(", ")"):
        base = "now()"
    elif words.next.kind == "text" and zone:
        time_ns = zone.read(words.take().text)
        base = f"to_timestamp_nanos({time_ns})"
    elif words.next.kind == "text":
        base = f"to_timestamp_nanos({literal(words.take().text)})"
    else:
        token = words.take()
        if token.kind not in ("number", "span"):
            raise BadInput("q", f"a time is expected where {token.text!r} is")
        whole_ns = span_ns(token.text) if token.kind == "span" else token.text.partition(".")[0]
        base = f"to_timestamp_nanos({whole_ns})"
        if zone:
            time_ns = span_ns(token.text) if token.kind == "span" else Words([token]).whole()
    parts = [base]
    while words.next.is_word("+", "-"):
        sign, by_ns = words.take().text, words.span_ns()
        parts.append(f"{sign} INTERVAL '{by_ns} nanoseconds'")
        time_ns += by_ns if sign == "+" else -by_ns
    return " ".join(parts), time_ns


def any_of(conditions: Sequence[str]) -> str:
    """Their OR, in groups: a chain of hundreds is too deep to be read."""
    if len(conditions) <= _CHAIN_MAX:
        return " OR ".join(conditions)
    return any_of([f"({any_of(conditions[at : at + _CHAIN_MAX])})" for at in range(0, len(conditions), _CHAIN_MAX)])
