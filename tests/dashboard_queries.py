"""Nested queries with more of what dashboards write: buckets of time, frames, the first rows of groups, arithmetic."""

from collections.abc import Sequence

from tests.nested_queries import Kind, NestedQueries, Rows, Value

ORIGIN = "TIMESTAMP '2024-01-01'"
# In these, {0} and {1} are columns of one kind, and {2} is a constant of it.
COMPUTED: dict[Kind, list[Value]] = {
    "text": [Value("{0} || {1}", "text"), Value("concat({0}, {2})", "text"), Value("length({0})", "whole")],
    "whole": [
        *(Value(one, "whole") for one in ("-({0})", "{0} - {1}", "{0} * {1}", "{0} * 0", "{0} % 2", "abs({0})")),
        *(Value(one, "whole") for one in ("{2} - {0}", "{0}::int", "{0} * -1", "{0} - {0}", "greatest({0}, {1})")),
        Value("{0} * 0.5::double", "float"),
    ],
    "float": [Value(one, "float") for one in ("{2} - {0}", "{0} + {1}", "abs({0})", "floor({0})", "{0} / 2")],
    "time": [
        Value(f"date_bin(INTERVAL '2 seconds', {{0}}, {ORIGIN})", "time"),
        Value("date_trunc('second', {0})", "time"), Value("date_trunc('minute', {0})", "time"),
        Value("{0} - INTERVAL '1 second'", "time"), Value("extract(second FROM {0})::bigint", "whole"),
        Value("floor(extract(epoch FROM {0}) / 2)::bigint % 3", "whole"),
    ],
    "truth": [Value("NOT {0}", "truth"), Value("{0} AND {1}", "truth"), Value("{0} OR {1}", "truth")],
}  # fmt: skip
OF_ANY_KIND = ["nullif({0}, {2})", "coalesce({0}, {1})", "CASE {0} WHEN {2} THEN {1} ELSE {2} END"]
CONDITIONS = [
    "{0} BETWEEN {2} AND {3}", "{0} NOT BETWEEN {1} AND {2}", "{0} NOT IN ({2}, {3})", "{0} IN ({1}, {2})",
    "{0} IN ({2}, NULL)", "{0} NOT IN ({2}, NULL)", "{0} = {2} OR {0} = {3}", "{0} <> {2} AND {0} <> {3}",
    "{0} >= {2} AND {0} <= {3}", "{0} > {2} AND {0} > {3}", "{0} IN ({2}, {3}) AND {0} NOT IN ({3}, {4})",
    "{0} IN ({2}, {3}) AND {0} IN ({3}, {4})", "{0} = {2} AND {0} = {3}", "{0} NOT IN ({2}, {3}) OR {0} <> {4}",
]  # fmt: skip
OF_TEXTS = ["{0} LIKE 'a%'", "{0} LIKE '%'", "{0} NOT LIKE '%'", "{0} ILIKE 'A'", "{0} NOT LIKE '_'"]
AROUND = ["NOT {0}", "{0} IS NOT TRUE", "{0} IS FALSE", "{0} IS NULL", "CASE WHEN {0} THEN true ELSE false END"]
FRAMES = ["UNBOUNDED PRECEDING", "3 PRECEDING", "1 PRECEDING", "CURRENT ROW", "2 FOLLOWING", "UNBOUNDED FOLLOWING"]


class DashboardQueries(NestedQueries):
    """Of the same table."""

    def _query(self, depth: int) -> Rows:
        if self._chance(0.7):
            return super()._query(depth)
        form = self._random.choice([self._moving, self._moving, self._top_of_each, self._buckets, self._beside_total])
        sql, columns = form(self._from(depth))
        if self._chance(0.4):
            cut = self._random.choice(["", " LIMIT 1", " LIMIT 3", " LIMIT 5 OFFSET 2"])
            sql += f" ORDER BY {self._order([str(place + 1) for place in range(len(columns))])}{cut}"
        return Rows(sql, columns)

    def _moving(self, source: Rows) -> Rows:
        """The windows are sorted by all that is shown, so that the order of ties makes no difference."""
        shown = sorted(set(self._random.choices(source.columns, k=3)))
        apart = self._random.choice(["", f"PARTITION BY {self._random.choice(shown).sql} "])
        window = f"{apart}ORDER BY {self._order([one.sql for one in shown])}"
        calls = [self._call(self._random.choice(shown), window) for _ in range(self._random.randint(1, 2))]
        if self._chance(0.4):
            key, one = self._random.choices(shown, k=2)
            other = self._random.choice(["", f"PARTITION BY {key.sql}", f"ORDER BY {self._order([key.sql])}"])
            calls.append(Value(f"max({one.sql}) OVER ({other})", one.kind))
        return self._select([*shown, *calls], source)

    def _call(self, one: Value, window: str) -> Value:
        first = self._random.randrange(len(FRAMES) - 1)
        frame = f"{window} ROWS BETWEEN {FRAMES[first]} AND {self._random.choice(FRAMES[max(first, 1) :])}"
        names = ["min", "max", "first_value", "last_value", *["sum"] * (one.kind in ("whole", "float"))]
        steps = self._random.choice(["", ", 2", f", 1, {self._constant(one)}"])
        return self._random.choice([
            Value(f"{self._random.choice(['lag', 'lead'])}({one.sql}{steps}) OVER ({window})", one.kind),
            Value(f"{self._random.choice(names)}({one.sql}) OVER ({frame})", one.kind),
            Value(f"{self._random.choice(names)}({one.sql}) OVER ({frame})", one.kind),
            Value(f"nth_value({one.sql}, 2) OVER ({frame})", one.kind),
            Value(f"count({one.sql}) OVER ({frame})", "whole"),
            Value(f"{self._random.choice(['row_number()', 'dense_rank()', 'ntile(3)'])} OVER ({window})", "whole"),
        ])  # fmt: skip

    def _top_of_each(self, source: Rows) -> Rows:
        key, *shown = self._random.choices(source.columns, k=3)
        window = f"PARTITION BY {key.sql} ORDER BY {self._order(sorted({one.sql for one in shown}))}"
        rank = Value(f"{self._random.choice(['row_number', 'rank'])}() OVER ({window})", "whole")
        sql, columns = self._select([key, *shown, rank], source)
        chosen = f"{columns[-1].sql} {self._random.choice(['= 1', '<= 2', '> 1'])}"
        more = f" AND {self._condition(columns)}" if self._chance(0.4) else ""
        return Rows(f"SELECT * FROM ({sql}) {self._alias()} WHERE {chosen}{more}", columns)

    def _buckets(self, source: Rows) -> Rows:
        keys = [self._computed(source.columns), *self._random.choices(source.columns, k=self._random.randint(0, 2))]
        sql, columns = self._select([*keys, self._aggregate(source), self._aggregate(source)], source)
        return Rows(f"{sql} GROUP BY {', '.join(str(place + 1) for place in range(len(keys)))}", columns)

    def _beside_total(self, source: Rows) -> Rows:
        key, other = self._random.choice(source.columns), self._source(0)
        total, inner = self._aggregate(other), self._like(key, other)
        chosen = f"{inner} = {key.sql}" if inner and self._chance(0.5) else self._condition(other.columns)
        value = total._replace(sql=f"(SELECT {total.sql} FROM {other.sql} WHERE {chosen})")
        return self._select([*self._values(source), value], source)

    def _aggregate(self, source: Rows) -> Value:
        if self._chance(0.8):
            return super()._aggregate(source)
        one, key = self._random.choices(source.columns, k=2)
        order = self._order(sorted({one.sql, key.sql}))
        return Value(f"{self._random.choice(['first_value', 'last_value'])}({one.sql} ORDER BY {order})", one.kind)

    def _value(self, source: Rows) -> Value:
        return self._computed(source.columns) if self._chance(0.25) else super()._value(source)

    def _computed(self, columns: Sequence[Value]) -> Value:
        one = self._random.choice(columns)
        form = self._random.choice([*COMPUTED[one.kind], Value(self._random.choice(OF_ANY_KIND), one.kind)])
        other = self._like(one, Rows("", [*columns]))
        return form._replace(sql=f"({form.sql.format(one.sql, other, self._constant(one))})")

    def _comparison(self, columns: Sequence[Value]) -> str:
        columns = [*columns, self._computed(columns)] if self._chance(0.7) else [self._computed(columns)]
        found = super()._comparison(columns)
        if self._chance(0.3):
            one = self._random.choice(columns)
            form = self._random.choice(CONDITIONS + OF_TEXTS * (one.kind == "text"))
            constants = [self._constant(one) for _ in range(3)]
            found = f"({form.format(one.sql, self._like(one, Rows('', columns)), *constants)})"
        return f"({self._random.choice(AROUND).format(found)})" if self._chance(0.15) else found
