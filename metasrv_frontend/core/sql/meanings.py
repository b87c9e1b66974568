"""Queries that the engine would answer otherwise than PostgreSQL, without a word: they are written anew, or refused.

A query is parsed for that only where its text has the words of such a case. One that cannot be parsed stays as it is,
unless it has a subquery to check.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from itertools import pairwise, takewhile

from sqlglot import Token, TokenType, exp

from groundwork.core.table import Column, Table
from metasrv_frontend.core.sql.column_names import with_sort_keys_apart
from metasrv_frontend.core.sql.correlated import with_safe_subqueries
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.misread import check_conditions
from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.passed_over import check_clauses
from metasrv_frontend.core.sql.quantified import with_subqueries_apart
from metasrv_frontend.core.sql.quoting import HIDDEN, quoted
from metasrv_frontend.core.sql.rewrites import Change, changed, tree_of, with_comparisons
from metasrv_frontend.core.sql.scopes import Readable
from metasrv_frontend.core.sql.text import Statement, as_name, statements

# By a word, or by two that follow each other.
_MISREAD: dict[tuple[TokenType, ...], str] = {
    (TokenType.CARET,): "^ is not supported: write power(a, b)",
    (TokenType.SIMILAR_TO,): "SIMILAR TO is not supported: write LIKE, or ~ with a regular expression",
    (TokenType.TABLE_SAMPLE,): "TABLESAMPLE is not supported: write WHERE random() < 0.1",
    (TokenType.INTO,): "INTO within a query is not supported: write CREATE TABLE ... AS, or begin with INSERT INTO",
    (TokenType.INTERSECT, TokenType.ALL): "INTERSECT ALL is not supported: leave out ALL, or compare counts",
    (TokenType.EXCEPT, TokenType.ALL): "EXCEPT ALL is not supported: leave out ALL, or compare counts",
}
_OUTER_JOIN = re.compile(r"\b(?:left|right|full)\s+(?:outer\s+)?join\b", re.IGNORECASE)
_BY_NAMES = re.compile(r"\b(?:using|natural)\b", re.IGNORECASE)
_SPAN = r"interval\b(?:\s*+'[^']*+')?\s*+\w*+"
_COMPARED_SPAN = re.compile(
    rf"(?:(?:[<>=]|between|\bin)[\s(-]*+|::\s*+|\bas\s++){_SPAN}|{_SPAN}[\s)]*+[<>=]", re.IGNORECASE
)
_DISTINCT_FROM = re.compile(r"\bdistinct\s*+(?:from\b|--|/\*)", re.IGNORECASE)
_TO_TIMESTAMP = re.compile(r"\bto_timestamp\s*+\(", re.IGNORECASE)
_EPOCH = re.compile(r"epoch", re.IGNORECASE)
_EXTRACT = re.compile(r"\b(?:extract|date_part)\s*+\([\s']*+(?:epoch|hour|mi|second)", re.IGNORECASE)
_SHORT_STEP = re.compile(  # as Grafana writes $__timeGroup
    rf'{HIDDEN}|\bfloor\((?P<epoch>extract\(epoch\sfrom\s(?>[\w.]|"[^"]*+")++\))/0\.(?P<digits>\d{{1,6}})\)',
    re.DOTALL | re.IGNORECASE | re.VERBOSE,
)
_DIFFERENCE = re.compile(r"-(?!\s*+(?:\d|interval\b))", re.IGNORECASE)
PART_OF_DAY = re.compile(r"hour|min|sec|\d\s*+(?:h|hrs?|m|[mun]?s)\b|\.", re.IGNORECASE)
_BACKSLASH = re.compile(r"\\[\\xuU]")  # in a regular expression: itself, or perhaps its number
_ODD_SPAN = re.compile(r"(?:::|\bas|(?:[-+*(,<>=]|\b(?:select|between|and|then|else))\s*+-)\s*+interval", re.IGNORECASE)
_BARE_NUMBER = re.compile(r"\s*+[+-]?[\d.]++\s*+")
_BEFORE_SIGN = frozenset({*"+-*(,<>=", "<=", ">=", "<>", "!=", "select", "between", "and", "then", "else"})
_WITHIN_MAX = 8  # calls of `extract` within one for the hour: each of those may copy its text
_SPAN_WORDS = 8  # behind a day: two intervals, as in `- INTERVAL '1' DAY + INTERVAL '8' HOUR`


def check_words(statement: Statement) -> None:
    """Raises Unsupported for a word that the engine takes for something else, or passes over."""
    kinds = [word.token_type for word in statement.words]
    named = {at + 1 for at, kind in enumerate(kinds) if kind in (TokenType.DOT, TokenType.ALIAS)}
    kinds = [TokenType.VAR if kind is TokenType.INTO and at in named else kind for at, kind in enumerate(kinds)]
    present = {*zip(kinds), *pairwise(kinds)}
    for misread, said in _MISREAD.items():
        if misread in present:
            raise Unsupported(said)
    check_clauses(statement.words)
    if TokenType.WINDOW in kinds:
        _check_windows(statement.words)


def _check_windows(words: Sequence[Token]) -> None:
    """In `OVER (w ORDER BY ts)` the engine passes over `w`, and so over its PARTITION BY."""
    opened = [place for place in range(2, len(words) - 1) if words[place].token_type is TokenType.L_PAREN]
    names = {words[place - 2].text.lower() for place in opened if words[place - 1].token_type is TokenType.ALIAS}
    for before, first in ((words[place - 1], words[place + 1]) for place in opened):
        if before.token_type in (TokenType.OVER, TokenType.ALIAS) and first.text.lower() in names:
            raise Unsupported(
                f"a window that builds on another one is not supported: write all of it, or OVER {first.text} alone"
            )


def with_usual_meanings(sql: str, tables: Collection[Table], readable: Readable | None = None) -> str:
    """The same query over these tables, as the engine gets it right. Raises Unsupported."""
    columns = [column for table in tables for column in table.schema.columns]
    check_conditions(sql)
    sql = with_safe_subqueries(sql, readable or Readable(tables))
    sql = with_subqueries_apart(sql)
    sql = with_sort_keys_apart(sql)
    if _ODD_SPAN.search(sql):
        sql = changed(sql, _plain_spans(statements(sql)[0].words))
    if _DISTINCT_FROM.search(sql):
        sql = _with_brackets(sql)
    if _BY_NAMES.search(sql) and _OUTER_JOIN.search(sql) and (tree := tree_of(sql)):
        sql = changed(sql, [change for select in tree.find_all(exp.Select) for change in _joined(select)])
    if _EPOCH.search(sql):
        sql = _SHORT_STEP.sub(_in_microseconds, sql)
    if _EXTRACT.search(sql) and _DIFFERENCE.search(sql) and (tree := tree_of(sql)):
        stored = {one.name for one in columns} - {one.alias for one in tree.find_all(exp.Alias) if one.find(exp.Sub)}
        calls, subtracts = tree.find_all(exp.Extract, exp.Anonymous), may_subtract_times(tree)
        sql = changed(sql, [change for call in calls for change in _extracted(sql, call, stored, subtracts)])
    if _TO_TIMESTAMP.search(sql) and (tree := tree_of(sql)):
        floats = {one.name for one in columns if "float" in one.type}
        sql = changed(sql, [change for call in tree.find_all(exp.Anonymous) for change in _rounded(call, floats)])
    if _COMPARED_SPAN.search(sql):
        sql = with_comparisons(sql, partial(_spans, sql))
    if "~" in sql or "regexp_like" in sql.lower():
        sql = changed(sql, _kept_patterns(statements(sql)[0].words))
    return _with_times_of_days(sql, columns)


def _plain_spans(words: Sequence[Token]) -> Iterator[Change]:
    """To the engine a bare number that is cast is months, and a minus before INTERVAL counts for one part only."""
    for first, before, word, behind in zip(words, words[1:], words[2:], words[3:], strict=False):
        kinds = before.token_type, word.token_type, behind.token_type
        in_cast = (first.token_type, kinds[1]) == (TokenType.L_PAREN, TokenType.ALIAS)
        is_cast = kinds[0] is TokenType.STRING and (kinds[1] is TokenType.DCOLON or in_cast)
        if is_cast and kinds[2] is TokenType.INTERVAL and _BARE_NUMBER.fullmatch(before.text):
            yield before.end, before.end, " seconds"
        is_sign = kinds[0] is TokenType.DASH and first.text.lower() in _BEFORE_SIGN
        if is_sign and kinds[1:] == (TokenType.INTERVAL, TokenType.STRING) and len(behind.text.split()) > 2:
            yield from ((word.start, word.start, " CAST("), (behind.end + 1, behind.end + 1, " AS INTERVAL) "))


def _with_brackets(sql: str) -> str:
    if tree := tree_of(sql):
        mixed = {id(select) for select in tree.find_all(exp.Select) if _joins_by_equal(select) or _lacks_keys(select)}
        found = tree.find_all(exp.NullSafeEQ, exp.NullSafeNEQ)
        return changed(sql, [put for one in found for put in _apart(one, id(one.parent_select) in mixed)])
    if (TokenType.DISTINCT, TokenType.FROM) in pairwise(word.token_type for word in statements(sql)[0].words):
        raise Unsupported("IS DISTINCT FROM is not supported in this query: write (a = b) IS NOT TRUE, and IS NULL")
    return sql


def _joins_by_equal(select: exp.Select) -> bool:
    """Whether it may have a key to join by, in which null is not equal to null."""
    joins = select.args.get("joins") or []
    return any(join.args.get("using") or join.method for join in joins) or (
        bool(joins) and any(map(_has_columns, _equalities(select)))
    )


def _equalities(select: exp.Select) -> Iterator[exp.EQ]:
    """Its own, and those in a WHERE of other queries, which the engine may move into it."""
    yield from select.find_all(exp.EQ)
    if select.parent:
        wheres = select.root().find_all(exp.Where)
        yield from filter(_may_move, (one for where in wheres for one in where.find_all(exp.EQ)))


def _may_move(equality: exp.EQ) -> bool:
    """One between two tables stays where it is, unless they are joined by a key as well."""
    joins = (equality.parent_select and equality.parent_select.args.get("joins")) or ()
    has_key = any(join.args.get("on") or join.args.get("using") or join.method for join in joins)
    return has_key or len({column.table.lower() for column in equality.find_all(exp.Column)} - {""}) < 2


def _lacks_keys(select: exp.Select) -> bool:
    """Whether some of its joins have a key that may be null, and others have none. These make null unequal in all."""
    joins = [join for join in select.find_all(exp.Join) if join.parent_select is select]
    return len({_has_null_key(join.args.get("on")) for join in joins}) > 1


def _has_null_key(condition: exp.Expr | None) -> bool:
    """Whether it holds only where two columns are not distinct."""
    if condition is None:
        return False
    condition = condition.unnest()
    parts = condition.flatten() if isinstance(condition, exp.And) else [condition]
    return any(isinstance(part, exp.NullSafeEQ) and _has_columns(part) for part in parts)


def _has_columns(compared: exp.Expr) -> bool:
    return all(side.find(exp.Column) for side in compared.iter_expressions())


def _apart(compared: exp.Expr, beside_keys: bool) -> Iterator[Change]:
    """Brackets around IS DISTINCT FROM: the engine takes an AND or OR behind it for a part of its right side.

    It also treats null alike in all keys of the joins of one SELECT. So IS TRUE keeps it from being one beside others.
    """
    left, right = compared.this.meta.get("place"), compared.expression.meta.get("place")
    if left and right:
        is_key = beside_keys and _has_columns(compared) and compared.find_ancestor(exp.Join, exp.Where)
        before, behind = (" ((", ") IS TRUE) ") if is_key else (" (", ") ")
        yield from ((left[0], left[0], before), (right[1], right[1], behind))
    elif isinstance(compared.find_ancestor(exp.Func, exp.Connector, exp.Paren, exp.Select), exp.Connector):
        raise Unsupported("IS DISTINCT FROM beside another comparison is not supported: write that in brackets")


def _joined(select: exp.Select) -> Iterator[Change]:
    """Of the two columns that an outer join has by one name, the engine may show the one that is null."""
    joins = select.args.get("joins") or []
    by_names = [join for join in joins if join.args.get("using") or join.method == "NATURAL"]
    if not (select.args.get("from_") and any(join.side for join in by_names)):
        return
    to_right = [join for join in by_names if join.side in ("RIGHT", "FULL")]
    _check_shared(select, to_right)
    stars = [column for column in select.expressions if isinstance(column, exp.Star)]
    if not stars:
        return
    sources = [_name_of(source) for source in (select.args["from_"].this, *(join.this for join in joins))]
    plain = len(stars) == 1 and not any(stars[0].args.values())
    if to_right or any(join.method for join in by_names) or not (plain and all(sources)):
        raise _ambiguous("*")
    twice = ["", *(", ".join(map(quoted, _shared(join))) for join in joins)]
    put = [f"{one}.* EXCLUDE ({names})" if names else f"{one}.*" for one, names in zip(sources, twice, strict=True)]
    end = stars[0].meta["end of column"]
    yield end - 1, end, f" {', '.join(put)} "


def _shared(join: exp.Join) -> list[str]:
    return [name_of(name) for name in join.args.get("using") or ()]


def _check_shared(select: exp.Select, joins: Sequence[exp.Join]) -> None:
    """A shared name without a table's is the left column to the engine. In ORDER BY it may be one of the result."""
    shared, natural = {name for join in joins for name in _shared(join)}, any(join.method for join in joins)
    results = set(select.named_selects)
    for column in select.find_all(exp.Column):
        if column.table or not (natural or name_of(column.this) in shared) or column.parent_select is not select:
            continue
        sorts = isinstance(column.parent, exp.Ordered) and column.parent.parent is select.args.get("order")
        if not (sorts and column.name in results):
            raise _ambiguous(column.name)


def _name_of(source: exp.Expr) -> str:
    """By which a query knows a table or a subquery; "" where it has none."""
    alias = source.args.get("alias")
    parts = [alias.this] if alias else source.parts if isinstance(source, exp.Table) else []
    return ".".join(quoted(name_of(part)) for part in parts if isinstance(part, exp.Identifier))


def _ambiguous(column: str) -> Unsupported:
    return Unsupported(
        f"{column} without a table's name is not supported behind this outer join with USING or NATURAL: "
        "say of which table it is, as in coalesce(a.host, b.host)"
    )


def _in_microseconds(found: re.Match[str]) -> str:
    """No float is 0.1, so a time at the beginning of such a step would often fall into the one before."""
    if not found["epoch"]:
        return found[0]
    return f"floor(round({found['epoch']} * 1e6) / {int(found['digits'].ljust(6, '0'))})"


def may_subtract_times(tree: exp.Expr) -> bool:
    """Whether it takes away anything but numbers and intervals."""
    return not all(one.expression.is_number or is_span(one.expression) for one in tree.find_all(exp.Sub))


def _extracted(sql: str, call: exp.Expr, stored: set[str], subtracts: bool) -> Iterator[Change]:
    """Of the difference of two times the engine gives all in the unit that is asked for: 90 minutes, and not 30.

    It also cuts its epoch to whole seconds. Of an interval it does neither, but there all days count among the hours.

    A `stored` column is no difference, and stays as it is: dashboards ask for its epoch in millions of rows.
    """
    if not call.find(exp.Sub) and all(name_of(column.this) in stored for column in call.find_all(exp.Column)):
        return
    part, *given = [call.this, call.expression] if isinstance(call, exp.Extract) else call.expressions or [call]
    named = isinstance(call, exp.Extract) or call.name.lower() == "date_part"
    if not (named and given and "place" in given[0].meta) or given[0].is_string:
        return
    unit, (start, stop) = part.name.lower().removesuffix("s"), given[0].meta["place"]
    if unit == "epoch" or (subtracts and unit in ("minute", "second", "millisecond", "microsecond")):
        yield from ((start, start, " ("), (stop, stop, ") + INTERVAL '0 seconds'"))
    elif subtracts and unit == "hour" and "call" in call.meta and len(_EXTRACT.findall(sql, start, stop)) < _WITHIN_MAX:
        is_difference = f"starts_with(arrow_typeof(cast_to_type(NULL, {sql[start:stop]})), 'Duration')"
        start, stop = call.meta["call"]
        yield start, start, " CAST("  # the call stays first, since its column is named after it
        yield stop, stop, f" % CASE WHEN {is_difference} THEN 24 ELSE {1 << 31} END AS INT) "


def _rounded(call: exp.Anonymous, floats: set[str]) -> Iterator[Change]:
    """The engine makes .000999936 of to_timestamp(1700000000.001), and a column cuts that to the millisecond before."""
    if call.name.lower() == "to_timestamp" and len(call.expressions) == 1 and "end" in call.meta:
        [given] = call.expressions
        if "place" in given.meta and _is_float(given, floats):
            (start, stop), named = given.meta["place"], call.meta["end"] + 1
            yield named, named, "_micros"
            yield from ((start, start, "CAST(round(("), (stop, stop, ") * 1e6) AS BIGINT)"))


def _is_float(value: exp.Expr, floats: set[str]) -> bool:
    """Whether it plainly is one, or arithmetic with one."""
    arithmetic = (exp.Add, exp.Sub, exp.Mul, exp.Div, exp.Neg, exp.Paren)
    return any(
        (isinstance(part, exp.Literal) and part.is_number and not part.is_int)
        or (isinstance(part, exp.Column) and name_of(part.this) in floats)
        or (isinstance(part, exp.Cast) and part.to.is_type(*exp.DataType.REAL_TYPES))
        for part in value.walk(prune=lambda part: not isinstance(part, arithmetic))
    )


def _spans(sql: str, compared: exp.Expr) -> Change | None:
    """To the engine an interval of one day is longer than any number of hours, and than any difference of times."""
    sides = list(compared.iter_expressions())
    if not any(map(is_span, sides)) or not all("place" in side.meta for side in sides):
        return None
    places = sorted(side.meta["place"] for side in sides)
    start, stop = places[0][0], compared.meta.get("stop", places[-1][1])
    seconds = [(a - start, b - start, f" date_part('epoch', CAST({sql[a:b]} AS INTERVAL)) ") for a, b in places]
    return start, stop, changed(sql[start:stop], seconds)


def is_span(side: exp.Expr) -> bool:
    """Whether it is made of intervals alone."""
    side = side.unnest()
    if isinstance(side, exp.Add | exp.Sub | exp.Neg):
        return all(map(is_span, side.iter_expressions()))
    return isinstance(side, exp.Interval) or (isinstance(side, exp.Cast) and side.to.is_type("interval"))


def _kept_patterns(words: Sequence[Token]) -> Iterator[Change]:
    """The engine makes LIKE of a simple regular expression, and takes a backslash for an escape then.

    It leaves one alone that begins with an empty group. Each gets that, unless it is a text and plainly has no
    backslash: those stay fast. `.*` gets it too, since it would be false of null.
    """
    before_pattern: list[bool] = []  # of each open bracket: whether its next comma is
    for place, word in enumerate(words[:-1]):
        kind = word.token_type
        follows = kind in (TokenType.TILDE, TokenType.IRLIKE)
        if kind in (TokenType.L_PAREN, TokenType.L_BRACKET):
            before_pattern.append(words[place - 1].text.lower() == "regexp_like")
        elif kind in (TokenType.R_PAREN, TokenType.R_BRACKET):
            del before_pattern[-1:]
        elif kind is TokenType.COMMA and before_pattern:
            follows, before_pattern[-1] = before_pattern[-1], False
        if follows and not _is_safe(*words[place + 1 : place + 3]):
            yield word.end + 1, word.end + 1, " '()' || "


def _is_safe(first: Token, second: Token | None = None) -> bool:
    """Of the pattern that begins with these words."""
    goes_on = second is not None and second.token_type in (TokenType.DPIPE, TokenType.DCOLON)
    return first.token_type is TokenType.STRING and not (goes_on or first.text == ".*" or _BACKSLASH.search(first.text))


def _with_times_of_days(sql: str, columns: Sequence[Column]) -> str:
    """To the engine a day and some hours are a day: so the day is made a time first."""
    days = {one.name for one in columns if one.type == "date"} - {one.name for one in columns if one.type != "date"}
    lower = sql.lower()
    if "interval" not in lower or not (days or "date" in lower):
        return sql
    words = statements(sql)[0].words
    ends = [
        words[place - 1].end + 1
        for place in range(2, len(words))
        if _is_day(words[place - 2], words[place - 1], days) and _adds_hours(words[place : place + _SPAN_WORDS])
    ]
    return changed(sql, [(end, end, "::TIMESTAMP(6)") for end in ends])


def _is_day(before: Token, word: Token, days: set[str]) -> bool:
    """Whether `current_date`, `DATE '...'`, `::date`, `CAST(... AS DATE)` or a column of days ends with this word."""
    if word.token_type in (TokenType.STRING, TokenType.R_PAREN):
        return before.token_type is TokenType.DATE
    name = as_name(word)
    return name in days or word.token_type is TokenType.CURRENT_DATE or (before.text, name) == ("::", "date")


def _adds_hours(words: Sequence[Token]) -> bool:
    """Whether these begin with intervals that are added or taken away, and that are not all whole days."""
    if words[0].token_type not in (TokenType.PLUS, TokenType.DASH):
        return False
    kinds = (TokenType.PLUS, TokenType.DASH, TokenType.INTERVAL, TokenType.STRING, TokenType.DCOLON, TokenType.VAR)
    spans = " ".join(word.text for word in takewhile(lambda word: word.token_type in kinds, words))
    return "interval" in spans.lower() and PART_OF_DAY.search(spans) is not None
