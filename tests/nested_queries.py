"""Random queries within each other, with joins, totals, windows and set operations. Each has one right answer."""

import random
from collections.abc import Sequence
from typing import Literal, NamedTuple

Kind = Literal["text", "whole", "float", "time", "truth"]


class Value(NamedTuple):
    """An expression, or the name of a column."""

    sql: str
    kind: Kind


class Rows(NamedTuple):
    """A query, or what stands behind FROM, and the columns that it offers."""

    sql: str
    columns: list[Value]


STORED = [
    Value("host", "text"), Value("dc", "text"), Value("ts", "time"), Value("v", "float"), Value("n", "whole"),
    Value("ok", "truth"), Value("msg", "text"),
]  # fmt: skip
CONSTANTS: dict[Kind, list[str]] = {
    "text": ["'a'", "'b'", "'x'", "''"],
    "whole": ["0", "1", "2"],
    "float": ["0.5::double", "2::double"],
    "time": [f"TIMESTAMP '2024-01-01 00:00:0{second}'" for second in range(6)],
    "truth": ["true", "false"],
}
COMPUTED: dict[Kind, list[Value]] = {
    "text": [Value("upper({})", "text")],
    "whole": [Value("{} + 1", "whole"), Value("{}::double", "float"), Value("{}::varchar", "text")],
    "float": [Value("{} * 2", "float"), Value("floor({})::bigint", "whole")],
    "time": [Value("{} + INTERVAL '1 second'", "time")],
    "truth": [Value("{}::int", "whole")],
}
# Some are those of the table, and some are those that the frontend gives to the parts of a query.
NAMES = ["host", "dc", "ts", "n", "v", "msg", "a", "b", "key_0", "column_0", "value_0"]


class NestedQueries:
    """Of the table `cpu`, which has the columns STORED."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)
        self._aliases = 0
        self._named: Rows | None = None  # the query of WITH

    def one(self) -> str:
        """A query."""
        before = ""
        if self._chance(0.25):
            first = self._query(0)
            before, self._named = f"WITH w AS ({first.sql}) ", first._replace(sql="w")
        return before + self._query(self._random.choice([0, 1, 1, 1, 2])).sql

    def _query(self, depth: int) -> Rows:
        forms = [self._plain, self._grouped, self._first_of_each, self._windows, self._combined]
        [form] = self._random.choices(forms, [35, 30, 7, 8, 20])
        sql, columns = form(self._from(depth))
        if self._chance(0.3):
            cut = self._random.choice(["", " LIMIT 3", " LIMIT 10", " LIMIT 5 OFFSET 2", " OFFSET 3"])
            sql += f" ORDER BY {self._order([str(place + 1) for place in range(len(columns))])}{cut}"
        return Rows(sql, columns)

    def _plain(self, source: Rows) -> Rows:
        return self._select(self._values(source), source, self._random.choice(["", "", "DISTINCT "]))

    def _grouped(self, source: Rows) -> Rows:
        keys = self._random.choices(source.columns, k=self._random.randint(0, 2))
        aggregates = [self._aggregate(source) for _ in range(self._random.randint(1, 2))]
        label = [Value("'a'", "text")] if self._chance(0.2) else []
        sql, columns = self._select([*label, *keys, *aggregates], source)
        if keys:
            sets = ["ROLLUP ({})", "CUBE ({})"] if len(set(keys)) == len(keys) else []  # the engine refuses the others
            groups = self._random.choice(["{}"] * 4 + sets)
            sql += f" GROUP BY {groups.format(', '.join(key.sql for key in keys))}"
        if self._chance(0.2):
            sql += f" HAVING {self._comparison([*keys, Value('count(*)', 'whole')])}"
        return Rows(sql, columns)

    def _first_of_each(self, source: Rows) -> Rows:
        key, *shown = self._random.choices(source.columns, k=3)
        sql, columns = self._select(shown, source, f"DISTINCT ON ({key.sql}) ")
        order = self._order(sorted({one.sql for one in shown}))
        return Rows(f"SELECT * FROM ({sql} ORDER BY {key.sql}, {order}) {self._alias()}", columns)

    def _windows(self, source: Rows) -> Rows:
        counted, apart, key = (one.sql for one in self._random.choices(source.columns, k=3))
        function = self._random.choice(["rank()", "count(*)", f"count({counted})"])
        window = f"{self._random.choice(['', f'PARTITION BY {apart} '])}ORDER BY {self._order([key])}"
        return self._select([*self._values(source), Value(f"{function} OVER ({window})", "whole")], source)

    def _combined(self, source: Rows) -> Rows:
        (sql, columns), other = self._select(self._values(source), source), self._from(0)
        alike = [Value(self._like(one, other) or self._constant(one), one.kind) for one in columns]
        how = self._random.choice(["UNION ALL", "UNION ALL", "UNION", "EXCEPT", "INTERSECT"])
        return Rows(f"SELECT * FROM ({sql} {how} {self._select(alike, other).sql}) {self._alias()}", columns)

    def _select(self, values: Sequence[Value], source: Rows, distinct: str = "") -> Rows:
        named = list(zip(values, self._random.sample(NAMES, len(values)), strict=True))
        shown = ", ".join(f"{value.sql} AS {name}" for value, name in named)
        return Rows(f"SELECT {distinct}{shown} FROM {source.sql}", [Value(name, value.kind) for value, name in named])

    def _from(self, depth: int) -> Rows:
        """With its WHERE."""
        rows = self._source(depth)
        for _ in range(self._random.choice([0, 0, 0, 0, 1, 1, 2] if depth else [0, 0, 0, 1])):
            rows = self._joined(rows, self._source(depth - 1))
        conditions = [self._condition(rows.columns)] if self._chance(0.5) else []
        if depth and self._chance(0.15):
            conditions.append(self._by_subquery(self._random.choice(rows.columns), self._source(depth - 1)))
        return rows._replace(sql=f"{rows.sql} WHERE {' AND '.join(conditions)}") if conditions else rows

    def _source(self, depth: int) -> Rows:
        rows = Rows("cpu", STORED)
        if self._named and self._chance(0.4):
            rows = self._named
        elif depth > 0 and self._chance(0.8):
            inner = self._query(depth - 1)
            rows = inner._replace(sql=f"({inner.sql})")
        alias = self._alias()
        return Rows(f"{rows.sql} {alias}", [Value(f"{alias}.{name}", kind) for name, kind in rows.columns])

    def _joined(self, left: Rows, right: Rows) -> Rows:
        columns, conditions = left.columns + right.columns, []
        for key in self._random.choices(left.columns, k=self._random.randint(1, 2)):
            if other := self._like(key, right):
                sign = self._random.choice(["=", "=", "=", "IS NOT DISTINCT FROM", "<"])
                conditions.append(f"({key.sql} {sign} {other})")
        if not conditions or self._chance(0.4):
            conditions.append(self._condition(columns))
        side = self._random.choice(["INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL"])
        return Rows(f"{left.sql} {side} JOIN {right.sql} ON {' AND '.join(conditions)}", columns)

    def _by_subquery(self, outer: Value, source: Rows) -> str:
        inner, chosen = self._like(outer, source) or self._constant(outer), self._condition(source.columns)
        return self._random.choice([
            f"{outer.sql} IN (SELECT {inner} FROM {source.sql})",
            f"{outer.sql} NOT IN (SELECT {inner} FROM {source.sql} WHERE {chosen})",
            f"EXISTS (SELECT 1 FROM {source.sql} WHERE {inner} = {outer.sql})",
            f"NOT EXISTS (SELECT 1 FROM {source.sql} WHERE {inner} = {outer.sql} AND {chosen})",
            f"{outer.sql} = (SELECT max({inner}) FROM {source.sql})",
            f"1 > (SELECT count(*) FROM {source.sql} WHERE {inner} = {outer.sql})",
        ])  # fmt: skip

    def _condition(self, columns: Sequence[Value]) -> str:
        if self._chance(0.65):
            return self._comparison(columns)
        return f"({self._comparison(columns)} {self._random.choice(['AND', 'OR'])} {self._comparison(columns)})"

    def _comparison(self, columns: Sequence[Value]) -> str:
        one, sign = self._random.choice(columns), self._random.choice(["=", "=", "<", ">=", "<>", ">", "<="])
        constant = self._constant(one)
        behind = self._random.choice([
            *[f"{sign} {constant}"] * 3, f"{sign} {self._like(one, Rows('', [*columns]))}", "IS NULL", "IS NOT NULL",
            f"IN ({constant}, {self._constant(one)})", f"IS DISTINCT FROM {constant}",
        ])  # fmt: skip
        return f"({one.sql} {behind})"

    def _values(self, source: Rows) -> list[Value]:
        return [self._value(source) for _ in range(self._random.randint(1, 3))]

    def _value(self, source: Rows) -> Value:
        one = self._random.choice(source.columns)
        if self._chance(0.6):
            return one
        form, condition = self._random.choice(COMPUTED[one.kind]), self._comparison(source.columns)
        return self._random.choice([
            Value(form.sql.format(one.sql), form.kind), Value(self._constant(one), one.kind), Value(condition, "truth"),
            Value(f"coalesce({one.sql}, {self._constant(one)})", one.kind),
            Value(f"CASE WHEN {condition} THEN {one.sql} END", one.kind),
        ])  # fmt: skip

    def _aggregate(self, source: Rows) -> Value:
        sql, kind = self._value(source)
        choices = [Value(one, "whole") for one in ("count(*)", f"count({sql})", f"count(DISTINCT {sql})")]
        choices += [Value(f"min({sql})", kind), Value(f"max({sql})", kind)]
        if kind in ("whole", "float"):
            choices += [Value(f"sum({sql})", kind), Value(f"sum(DISTINCT {sql})", kind)]
        one = self._random.choice(choices)
        if self._chance(0.15):
            return one._replace(sql=f"{one.sql} FILTER (WHERE {self._comparison(source.columns)})")
        return one

    def _order(self, keys: Sequence[str]) -> str:
        """By all of them, so that no LIMIT may choose among rows that differ."""
        ways = ["ASC NULLS FIRST", "ASC NULLS LAST", "DESC NULLS FIRST", "DESC NULLS LAST"]
        return ", ".join(f"{key} {self._random.choice(ways)}" for key in self._random.sample(keys, len(keys)))

    def _like(self, value: Value, rows: Rows) -> str:
        """A column of the same kind; empty where there is none."""
        return self._random.choice([one.sql for one in rows.columns if one.kind == value.kind] or [""])

    def _constant(self, like: Value) -> str:
        return self._random.choice(CONSTANTS[like.kind])

    def _alias(self) -> str:
        self._aliases += 1
        return f"q{self._aliases}"

    def _chance(self, share: float) -> bool:
        return self._random.random() < share
