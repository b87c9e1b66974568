"""InfluxQL, as far as dashboards and clients of InfluxDB 1 speak it: what they send at start, and simple SELECTs.

What is not translated is refused by name, never guessed: SQL is there for it.
"""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from groundwork.core.errors import BadInput
from groundwork.core.table import COLUMNS_MAX, TIME_MAX, TIME_UNITS_NS, ColumnRole, Table
from metasrv_frontend.core.influx_conditions import any_of, condition_of
from metasrv_frontend.core.influx_order import order_of
from metasrv_frontend.core.influx_refusals import check_column
from metasrv_frontend.core.influx_words import UNITS_NS, Token, Words, tokens_of, with_values
from metasrv_frontend.core.influx_zones import Zone, step_sql
from metasrv_frontend.core.samples import VALUE
from metasrv_frontend.core.session import zone_of
from metasrv_frontend.core.sql.quoting import as_text, quoted

_AGGREGATES = {
    "mean": "avg({0})", "sum": "sum({0})", "count": "count({0})", "min": "min({0})", "max": "max({0})",
    "median": "median({0})", "stddev": "stddev({0})", "spread": "(max({0}) - min({0}))",
    "first": "first_value({0} ORDER BY {time}, {0} DESC) FILTER (WHERE {0} IS NOT NULL)",
    "last": "last_value({0} ORDER BY {time}, {0}) FILTER (WHERE {0} IS NOT NULL)",
    "percentile": "array_element(array_sort(array_agg({0}) FILTER (WHERE {0} IS NOT NULL)), "
    "CAST(floor(count({0}) * {1} / 100.0 + 0.5) AS BIGINT))",  # the value of the nearest rank
}  # fmt: skip
# Those that pick one point, and by which order it is the first. Where one is alone, all else is of that point, too.
# Of several points at one time, `first` and `last` both pick the greatest value.
_SELECTORS = {
    "first": "{time}, {0} DESC", "last": "{time} DESC, {0} DESC", "min": "{0}, {time}", "max": "{0} DESC, {time}",
}  # fmt: skip
# Those that look at earlier values, too: by how much one is more, how much that is in a unit of time, and of several.
_CHANGES = {
    "difference": "{more}", "non_negative_difference": "CASE WHEN {more} >= 0 THEN {more} END",
    "derivative": "{rate}", "non_negative_derivative": "CASE WHEN {rate} >= 0 THEN {rate} END",
    "cumulative_sum": "sum({value}) OVER ({order} ROWS UNBOUNDED PRECEDING)",
    "moving_average": "CASE WHEN count({value}) OVER ({few}) = {count} THEN avg({value}) OVER ({few}) END",
}  # fmt: skip
WORDS_MAX = 5_000  # between SELECT and FROM: nothing else is served while they are translated
FILL_DIGITS_MAX = 400  # more than any float has. The SQL repeats them for each function
STEP_NS_MAX = 106_653 * UNITS_NS["d"]  # 292 years: nanoseconds count some months more
EPOCH = "to_timestamp_nanos(0)"
_FILLS = ("null", "none", "previous", "linear")


class Statement(NamedTuple):
    """`what` is its keywords, such as SHOW TAG KEYS; the rest has not been looked at."""

    what: str
    rest: Words


class Select(NamedTuple):
    """A SELECT as SQL, whose result has the tags that it is grouped by, the time, and these columns."""

    table: Table
    sql: str
    tags: tuple[str, ...]
    columns: tuple[str, ...]
    step_ns: int  # from one time to the next; 0: they are as they were written
    fill: str  # what a time without rows has: null, none, previous, linear, or a number
    down: bool  # the latest time comes first
    rows: slice  # of each series, by LIMIT and OFFSET
    # Where anything is filled, the SQL of one row: the first and the last time that WHERE allows, each null where the
    # rows say that, and what each column is in a step without rows.
    frame_sql: str
    zone: Zone | None  # of tz()
    runs: Sequence[range]  # the beginnings of its steps, which differ in length; none without a zone


KINDS = (
    "CREATE DATABASE", "DROP DATABASE", "SHOW DATABASES", "SHOW MEASUREMENTS", "SHOW RETENTION POLICIES",
    "SHOW TAG KEYS", "SHOW FIELD KEYS", "SHOW TAG VALUES", "SELECT",
)  # fmt: skip


def statements(text: str, params: str = "") -> list[Statement]:
    """The statements of a text. Raises BadInput for one that is not known."""
    found = []
    tokens: list[Token] = []
    for token in [*with_values(tokens_of(text), params), Token("sign", ";")]:
        if not token.is_word(";"):
            tokens.append(token)
        elif tokens:
            words = Words(tokens)
            kind = next((kind for kind in KINDS if words.took(*kind.split())), None)
            if kind is None:
                known = ", ".join(KINDS)
                raise BadInput("q", f"{tokens[0].text!r} begins no statement that is known here ({known}): ask in SQL")
            found.append(Statement(kind, words))
            tokens = []
    return found


class Selection:
    """Turns the rest of one SELECT into SQL. Its measurement comes first: `measurement` is where to look it up."""

    def __init__(self, words: Words) -> None:
        self._items: list[list[Token]] = [[]]
        depth = 0
        for _ in range(WORDS_MAX):
            if words.took("FROM"):
                break
            token = words.take()
            if not token.text and token.kind == "sign":
                raise BadInput("q", "SELECT without FROM")
            depth += token.is_word("(") - token.is_word(")")
            if token.is_word(",") and not depth:
                self._items.append([])
            else:
                self._items[-1].append(token)
        else:
            raise BadInput("q", f"there are more than {WORDS_MAX:,} words before FROM: ask for fewer columns")
        self._calls = [call for tokens in self._items for call in _calls_in(tokens)]
        self._fields = {field for _, field in self._calls}
        self._changes = [function for function, _ in self._calls if function in _CHANGES]
        self._order, self._unit_ns = "", 0  # of their rows, and the unit of time
        self._first: dict[str, str] = {}  # what is worked out before a row is compared with another, and its name
        if words.next.is_word("("):
            raise BadInput("q", "a subquery is not known in InfluxQL here: ask in SQL")
        self.measurement = words.names()
        if words.next.is_word(","):
            raise BadInput("q", "several measurements in one SELECT are not known here: ask for each by itself")
        self._zone = "" if (zone := words.zone()) is None else zone_of(zone)
        self._words = words

    def select(self, table: Table, now_ns: int = 0) -> Select:
        """The SQL, over the measurement's table. tz() needs `now_ns`. Raises BadInput for what is not translated."""
        words, schema, zone = self._words, table.schema, Zone(self._zone) if self._zone else None
        self._spell_out(table)
        where = words.condition() if words.took("WHERE") else Words(())
        tags, step_ns, offset_ns = self._groups(table) if words.took("GROUP", "BY") else ([], 0, 0)
        earlier_ns = step_ns if self._looks_back() else 0
        condition, since, until, range_ns = condition_of(where, table, earlier_ns, zone, now_ns)
        runs = zone.steps(step_ns, offset_ns, *range_ns) if zone and step_ns else []
        fill = self._fill() if words.took("FILL") else "null"
        keys = [f"_tag_{place}" for place in range(len(tags))]  # a column may have the same name
        partition = f"PARTITION BY {', '.join(keys)} " if keys else ""
        self._order = f"{partition}ORDER BY _time"
        self._unit_ns = step_ns or UNITS_NS["s"]
        columns = self._columns(table, tags, fill)
        grouped = self._is_grouped(step_ns)
        shown = _time(table, step_ns, offset_ns, runs)
        if grouped and not step_ns:
            shown = self._point(table).format(shown) or since or EPOCH
        # A row is there where it has one of the fields.
        of_tags = {quoted(tag.name): as_text(tag) for tag in schema.tags}
        fields = [_column(field, table) for _, field in self._calls] or [sql for _, sql in columns]
        there = any_of([_has_value(sql, table) for sql in fields if sql not in of_tags]) or "FALSE"
        condition = f"({condition}) AND ({there})" if condition else there
        condition = _within_its_years(condition, table, since, until)
        if step_ns and not until:  # steps end now, whatever is stored of the future
            condition = f"({condition}) AND {quoted(schema.time.name)} <= now()"
        named = [f"{sql} AS {quoted(name)}" for name, sql in columns]
        first = [f"{sql} AS {name}" for sql, name in self._first.items()] or named
        by = [quoted(tag) if quoted(tag) in of_tags else "''" for tag in tags]  # no row has it: it is empty in all
        of_series = [f"{of_tags.get(sql, sql)} AS {key}" for sql, key in zip(by, keys, strict=True)]
        order = order_of(words)
        ties = {} if self._calls or tags else order.ties(table)  # with tags, each page is cut from the same rows
        what = ", ".join([*of_series, f"{shown} AS _time", *first, *(f"{sql} AS {tie}" for tie, sql in ties.items())])
        sql = f"SELECT {what} FROM {quoted(table.database)}.{quoted(table.name)} WHERE {condition}"  # noqa: S608 - all is quoted
        if grouped and (tags or step_ns):
            sql += f" GROUP BY {', '.join([*by, *([shown] if step_ns else [])])}"
        elif grouped:
            sql += " HAVING count(*) > 0"  # of nothing there is no row, not even of nulls
        if self._changes:
            if fill not in ("null", "none"):
                raise BadInput("q", f"fill({fill}) beside {', '.join(self._changes)} is not known here: ask in SQL")
            fill = "none"
            there = any_of([f"{quoted(name)} IS NOT NULL" for name, _ in columns])
            sql = f"SELECT {', '.join([*keys, '_time', *named])} FROM ({sql})"  # noqa: S608
            sql = f"SELECT * FROM ({sql}) WHERE {there} OR _time IS NULL"  # noqa: S608 - that step is refused later
        names = tuple(name for name, _ in columns)
        sql, rows = order.sorted(sql, keys, names, [*ties]), order.rows
        if not tags and not step_ns:  # else they count in each series, and once it is filled
            sql += ("" if rows.stop is None else f" LIMIT {rows.stop - rows.start}") + f" OFFSET {rows.start}"
            rows = slice(None)
        filled = fill != "none" if step_ns else grouped and fill not in _FILLS
        frame_sql = self._frame(table, tags, fill, since, until) if filled else ""
        return Select(table, sql, tuple(tags), names, step_ns, fill, order.down, rows, frame_sql, zone, runs)

    def _spell_out(self, table: Table) -> None:
        """A lone `count(*)`, `first(*)` or `last(*)` means that function of each field. These take any type."""
        call, *others = self._items
        if others or [one.text for one in call[1:]] != ["(", "*", ")"] or not call[0].is_word("COUNT", "FIRST", "LAST"):
            return
        function, named = call[0].text.lower(), Token("word", "AS")
        if fields := sorted(one.name for one in table.schema.columns if one.role is ColumnRole.FIELD):
            self._calls = [(function, name) for name in fields]
            self._items = [
                [*call[:2], Token("name", name), call[3], named, Token("name", f"{function}_{name}")] for name in fields
            ]

    def _is_grouped(self, step_ns: int) -> bool:
        """Whether a function makes one value of many rows. Raises BadInput where that and the steps do not fit."""
        grouped = any(function in _AGGREGATES for function, _ in self._calls)
        if step_ns and not grouped:
            raise BadInput("q", "GROUP BY time() needs a function that makes one value of a step, such as mean()")
        if grouped and self._changes and not step_ns:
            raise BadInput("q", f"{self._changes[0]}() of a function compares steps: add GROUP BY time()")
        return grouped

    def _looks_back(self) -> bool:
        """Whether each function needs the step before the first: InfluxDB reads it for those, and for no others."""
        return "cumulative_sum" not in self._changes and 0 < 2 * len(self._changes) == len(self._calls)

    def _frame(self, table: Table, tags: Sequence[str], fill: str, since: str, until: str) -> str:
        """What has a beginning and no end lasts until now."""
        bounds = (f"CAST({bound or 'NULL'} AS BIGINT)" for bound in (since, until or (since and "now()")))
        empty = (sql for _, sql in self._columns(table, tags, fill, empty=True))
        return "SELECT " + ", ".join(f"{sql} AS _{place}" for place, sql in enumerate([*bounds, *empty]))

    def _fill(self) -> str:
        self._words.expect("(")
        minus = "-" if self._words.took("-") else ""
        token = self._words.take()
        self._words.expect(")")
        if token.kind != "number" and (minus or token.text.lower() not in _FILLS):
            raise BadInput("q", f"fill({minus}{token.text}) is not known here: {', '.join(_FILLS)} or a number is")
        if len(token.text) > FILL_DIGITS_MAX:
            raise BadInput("q", f"the number of fill() has at most {FILL_DIGITS_MAX} digits")
        return minus + token.text.lower()

    def _groups(self, table: Table) -> tuple[list[str], int, int]:
        """The tags to group by, and the step of time and where it begins."""
        words, tags, step_ns, offset_ns = self._words, [], 0, 0
        while True:
            if words.took("*"):
                tags += [tag.name for tag in table.schema.tags]
            elif words.took("TIME", "("):
                step_ns = words.span_ns()
                offset_ns = words.signed_span_ns() if words.took(",") else 0
                words.expect(")")
                if step_ns <= 0:
                    raise BadInput("q", "time() takes a length of time such as 10s")
                if step_ns > STEP_NS_MAX:
                    raise BadInput("q", "a step has at most 292 years: take a shorter one")
                offset_ns %= step_ns
            else:
                tags.append(words.name())
            if len(tags) > COLUMNS_MAX:
                raise BadInput("q", f"GROUP BY takes at most {COLUMNS_MAX:,} tags: name fewer")
            if not words.took(","):
                return tags, step_ns, offset_ns

    def _point(self, table: Table) -> str:
        """The SQL of what `{}` is at the one point that the one function picks; empty where none picks one."""
        if len(self._calls) != 1 or self._calls[0][0] not in _SELECTORS:
            return ""
        function, name = self._calls[0]
        order = _SELECTORS[function].format(_column(name, table), time=quoted(table.schema.time.name))
        return "first_value({} ORDER BY " + order.replace("{", "{{").replace("}", "}}") + ")"

    def _columns(self, table: Table, tags: Sequence[str], fill: str, empty: bool = False) -> list[tuple[str, str]]:
        """Name and SQL of each column; `empty`: in a step without rows. Each function is filled before arithmetic."""
        found: list[tuple[str, str, bool]] = []
        nothing = "CAST(NULL AS DOUBLE)" if fill in _FILLS else f"({fill})"
        point = nothing if empty else self._point(table) or "{}"
        for tokens in self._items:
            if len(found) > COLUMNS_MAX:
                raise BadInput("q", f"a SELECT has at most {COLUMNS_MAX:,} columns: ask for fewer")
            if _is_time(tokens, table):
                continue  # each answer begins with it
            check_column(tokens, table, _AGGREGATES, _CHANGES)
            words = Words(tokens)
            if words.took("*"):
                words.end()
                apart = (table.schema.time.name, *tags)
                names = sorted(column.name for column in table.schema.columns if column.name not in apart)
                found += [(name, point.format(quoted(name)), False) for name in names]
                continue
            name, sql, calls = "", "", len(_calls_in(tokens))
            while words.next.text and not words.took("AS"):
                token = words.take()
                if token.kind == "word" and words.took("("):
                    token = token._replace(text=token.text.lower())
                    function = token.text
                    call = self._call(function, words, table)
                    if function == "count" and fill != "null" and not self._changes:
                        call = f"nullif({call}, 0)"
                    if empty:
                        call = "0" if (function, fill) == ("count", "null") else nothing
                    elif fill not in _FILLS and calls > 1:
                        call = f"coalesce({call}, CAST({fill} AS DOUBLE))"
                    sql += call
                elif token.kind in ("name", "word"):
                    sql += self._worked_out(point.format(_column(token.text, table)))
                elif token.kind == "number" or token.is_word("+", "-", "*", "/", "%", "(", ")"):
                    as_floats = token.text == "/" or (empty and token.text == "%")  # with a fraction, and also by 0
                    sql += f" * 1.0 {token.text} " if as_floats else f" {token.text} "
                    continue
                else:
                    raise BadInput("q", f"{token.text!r} is not known in a column: ask in SQL")
                name = f"{name}_{token.text}" if name else token.text
            if is_given := bool(words.next.text):
                name = words.name()
            if words.next.text:
                raise BadInput("q", f"a comma or FROM is expected where {words.next.text!r} is")
            found.append((name, sql, is_given))
        return _numbered(found)

    def _worked_out(self, sql: str) -> str:
        """Rows are compared with each other once they are worked out: then this is a column of them."""
        return self._first.setdefault(sql, f"_first_{len(self._first)}") if self._changes else sql

    def _call(self, function: str, words: Words, table: Table) -> str:
        if function in _CHANGES:
            return self._change(function, words, table)
        name = words.name()
        argument = ""
        if function == "percentile":
            words.expect(",")
            argument = words.number()
        words.expect(")")
        time = quoted(table.schema.time.name)
        return self._worked_out(_AGGREGATES[function].format(_column(name, table), argument, time=time))

    def _change(self, function: str, words: Words, table: Table) -> str:
        token = words.take()
        if token.kind == "word" and token.text.lower() in _AGGREGATES and words.took("("):
            value = self._call(token.text.lower(), words, table)
        else:
            value = self._worked_out(_column(token.text, table))
        unit_ns, count = self._unit_ns, 1
        if function == "moving_average":
            words.expect(",")
            count = max(1, words.whole())
        elif words.took(","):
            unit_ns = words.span_ns()
        words.expect(")")
        columns = (table.schema.column(field) for field in self._fields)
        if any(column and column.type.startswith("uint") for column in columns):
            value = f"CAST({value} AS DOUBLE)"  # which can be less than nothing
        more = f"({value} - lag({value}) OVER ({self._order}))"
        passed = f"(CAST(_time AS BIGINT) - lag(CAST(_time AS BIGINT)) OVER ({self._order}))"
        few = f"{self._order} ROWS BETWEEN {count - 1} PRECEDING AND CURRENT ROW"
        rate = f"{more} * {float(unit_ns)} / {passed}"
        sql = _CHANGES[function].format(more=more, rate=rate, value=value, order=self._order, few=few, count=count)
        return f"({sql})"


def _calls_in(tokens: Sequence[Token]) -> list[tuple[str, str]]:
    """Each function, and its field: none where it takes another function, though a field may have that name."""
    fours = zip(tokens, tokens[1:], tokens[2:], [*tokens[3:], Token("sign", "")], strict=False)
    return [
        (one.text.lower(), "" if after.is_word("(") else field.text)
        for one, sign, field, after in fours
        if one.kind == "word" and sign.is_word("(")
    ]


def _is_time(tokens: Sequence[Token], table: Table) -> bool:
    """Whether a column is the time, perhaps under another name. A tag or a field may be called so, too."""
    if len(tokens) != 1 and not (len(tokens) == 3 and tokens[1].is_word("AS")):
        return False
    return tokens[0].text.lower() == "time" and table.schema.column(tokens[0].text) in (None, table.schema.time)


def _numbered(columns: list[tuple[str, str, bool]]) -> list[tuple[str, str]]:
    """A name that is taken gets a number. One that is given by AS is kept for its column, also for a later one."""
    found, numbers, given = {"time": ""}, Counter[str](), {name for name, _, is_given in columns if is_given}
    for name, sql, is_given in columns:
        free = name
        while free in found or (free in given and not (is_given and free == name)):
            numbers[name] += 1
            free = f"{name}_{numbers[name]}"
        found[free] = sql
    return [*found.items()][1:]


def _column(name: str, table: Table) -> str:
    return quoted(name) if table.schema.column(name) else "CAST(NULL AS DOUBLE)"


def _has_value(sql: str, table: Table) -> str:
    """Prometheus ends a series with a NaN. InfluxDB stores none, and one would spoil its whole step."""
    samples = (c for c in table.schema.columns if c.type == "float64" and VALUE in (c.name, c.stored_name))
    return f"NOT isnan({sql})" if any(sql == quoted(c.name) for c in samples) else f"{sql} IS NOT NULL"


def _within_its_years(condition: str, table: Table, since: str, until: str) -> str:
    """InfluxQL counts nanoseconds. A table with a coarser unit may have other times, which would wrap around."""
    if TIME_UNITS_NS[table.schema.time.type] == 1 or (since and until):
        return condition
    time = quoted(table.schema.time.name)
    return f"({condition}) AND {time} >= TIMESTAMP '1677-09-22 00:00:00' AND {time} < TIMESTAMP '2262-04-11 00:00:00'"


def _time(table: Table, step_ns: int, offset_ns: int, runs: Sequence[range]) -> str:
    """Of a row, or of the step that it is in; in nanoseconds, whatever the table keeps."""
    name, unit_ns = quoted(table.schema.time.name), TIME_UNITS_NS[table.schema.time.type]
    if unit_ns == 1 and not step_ns:
        return name
    time_ns = f"CAST({name} AS BIGINT)" + (f" * {unit_ns}" if unit_ns > 1 else "")
    if step_ns:
        of_all_times = range(offset_ns - step_ns, TIME_MAX, step_ns)  # one that begins before 1970 goes back for ever
        time_ns = step_sql(runs or [of_all_times], f"CAST({name} AS BIGINT)", unit_ns)
    return f"arrow_cast({time_ns}, 'Timestamp(ns)')"  # datanodes compute casts, and not to_timestamp_nanos
