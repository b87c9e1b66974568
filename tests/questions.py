"""Random questions over one table, in words that metasrv and DuckDB both know, and DuckDB's answers to them."""

import math
import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import duckdb
import numpy as np
import pyarrow as pa

BEGIN_S = 1_704_067_200  # 2024-01-01
SECONDS = [0, 1, 2, 3, 59, 60, 61, 600, 3_599, 3_600, 7_300, 90_000]  # of rows behind it: files are cut between them
HOSTS = ["h1", "h2", "h3", "ü", None]
SITES = ["a", "b", None]
WORDS = ["", "a", "abc", "b%", "Ü", "it's"]
TYPES = {"INT": pa.int32(), "BIGINT": pa.int64(), "DOUBLE": pa.float64(), "STRING": pa.string(), "BOOLEAN": pa.bool_()}
NUMBERS = ("INT", "BIGINT", "DOUBLE")
Answer = list[tuple[Any, ...]]


def value(chance: random.Random, kind: str) -> Any:
    """One that a field of that type may have; doubles add up exactly, in any order."""
    if chance.random() < 0.2:
        return None
    if kind == "STRING":
        return chance.choice(WORDS)
    if kind == "BOOLEAN":
        return chance.random() < 0.5
    number = chance.randrange(-20, 20)
    return number / 8 if kind == "DOUBLE" else number


def literal(value: Any) -> str:
    """As SQL has it."""
    if value is None:
        return "NULL"
    return "'" + value.replace("'", "''") + "'" if isinstance(value, str) else str(value)


class Questions:
    """They name the tags and fields that the table has at that time. The time column is `ts`."""

    def __init__(self, chance: random.Random, table: str, tags: Sequence[str], fields: Mapping[str, str]) -> None:
        self._chance, self._table, self._tags, self._fields = chance, table, [*tags], fields
        self._order = ", ".join(f"{tag} NULLS FIRST" for tag in tags)

    def one(self) -> str:
        """Any of them."""
        shapes: list[Callable[[], str]] = [
            self._rows, self._first, self._groups, self._groups, self._ends, self._joined, self._below, self._running,
            self._counted, self._one_of_each,
        ]  # fmt: skip
        return self._chance.choice(shapes)()

    def condition(self, deep: int = 2, of: str = "") -> str:
        """Of one row."""
        if deep and self._chance.random() < 0.6:
            left, right = self.condition(deep - 1, of), self.condition(deep - 1, of)
            return self._chance.choice([f"({left} AND {right})", f"({left} OR {right})", f"NOT ({left})"])
        compared = self._chance.choice(["<", "<=", ">", ">=", "=", "<>"])
        tag, number = of + self._chance.choice(self._tags), of + self._of_type(*NUMBERS)
        return self._chance.choice([
            f"{of}ts {compared} {self._time()}",
            f"{of}ts BETWEEN {self._time()} AND {self._time()}",
            f"{of}{self._tags[0]} = {literal(self._chance.choice(HOSTS[:4]))}",
            f"{tag} IN ('h1', 'a', 'ü')",
            f"{tag} IS {self._chance.choice(['', 'NOT '])}NULL",
            f"{tag} {compared} 'h2'",
            f"{number} {compared} {self._chance.randrange(-9, 9)}",
            f"{number} IS NULL",
            f"{of}{self._of_type('STRING')} LIKE '{self._chance.choice(['a%', '%b_', ''])}'",
            f"{of}{self._of_type('BOOLEAN')}",
            f"regexp_like({tag}, '{self._chance.choice(['^h[12]$', '^.$', '[ac]'])}')",
        ])  # fmt: skip

    def _time(self) -> str:
        at = np.datetime64(BEGIN_S + self._chance.choice(SECONDS) + self._chance.choice([0, 0, 1]), "s")
        return f"'{at}'".replace("T", " ")

    def _where(self) -> str:
        return f" WHERE {self.condition()}" if self._chance.random() < 0.7 else ""

    def _of_type(self, *kinds: str) -> str:
        return self._chance.choice([name for name, kind in self._fields.items() if kind in kinds])

    def _expression(self) -> str:
        number = self._of_type(*NUMBERS)
        return self._chance.choice([
            "ts", *self._tags, *self._fields, number, f"{number} + 1", f"abs({number}) * 2", f"coalesce({number}, 0)",
            f"CASE WHEN {self.condition(0)} THEN {number} END", f"upper({self._of_type('STRING')})", self._bin(),
            f"substr({self._chance.choice(self._tags)}, 1, 1)",
        ])  # fmt: skip

    def _bin(self) -> str:
        return f"date_bin(INTERVAL '{self._chance.choice(['1 minute', '1 hour', '1 day'])}', ts)"

    def _aggregate(self) -> str:
        number, any_one = self._of_type(*NUMBERS), self._chance.choice([*self._tags, *self._fields, "ts"])
        found = self._chance.choice([
            "count(*)", f"count({any_one})", f"count(DISTINCT {any_one})", f"sum({number})", f"avg({number})",
            f"min({any_one})", f"max({any_one})", "max(ts)", f"sum({number} + 1)",
            f"{self._chance.choice(['stddev', 'stddev_pop', 'var_samp', 'var_pop'])}({number})",
        ])  # fmt: skip
        found = f"{found} FILTER (WHERE {self.condition(1)})" if self._chance.random() < 0.2 else found
        # Engines differ in the last digits. With a little more, none of these values lies halfway between two others.
        return f"round({found} + 0.0000003, 6)" if found.startswith(("stddev", "var")) else found

    def _listed(self, make: Callable[[], str], most: int = 4) -> str:
        return ", ".join(f"{make()} AS c{n}" for n in range(self._chance.randint(1, most)))

    def _rows(self) -> str:
        distinct = self._chance.choice(["", "", "DISTINCT "])
        return f"SELECT {distinct}{self._listed(self._expression)} FROM {self._table}{self._where()}"

    def _first(self) -> str:
        way, number = self._chance.choice(["", " DESC"]), self._of_type(*NUMBERS)
        first = self._chance.choice(["", "", f"{number}{way} NULLS LAST, "])
        ends = f"LIMIT {self._chance.randint(1, 9)}{self._chance.choice(['', '', ' OFFSET 2'])}"
        keys = ", ".join(["ts", *self._tags])
        return (
            f"SELECT {keys}, {self._listed(self._expression, 2)} FROM {self._table}{self._where()} "
            f"ORDER BY {first}ts{way}, {self._order} {ends}"
        )

    def _groups(self) -> str:
        keys = self._chance.sample(
            [*self._tags, self._bin(), f"{self._of_type(*NUMBERS)} > 0"], self._chance.randint(0, 3)
        )
        told = "".join(f"{key} AS k{n}, " for n, key in enumerate(keys))
        groups = f" GROUP BY {', '.join(keys)}" if keys else ""
        having = " HAVING count(*) > 1" if keys and self._chance.random() < 0.2 else ""
        return f"SELECT {told}{self._listed(self._aggregate)} FROM {self._table}{self._where()}{groups}{having}"

    def _ends(self) -> str:
        """The first or last values of each series."""
        name, way = self._chance.choice(["first_value", "last_value"]), self._chance.choice(["", "", " DESC"])
        keys = ", ".join(self._tags)
        told = self._listed(lambda: f"{name}({self._chance.choice([*self._fields])} ORDER BY ts{way})", 3)
        more = self._chance.choice(["", "", ", max(ts) AS last", ", count(*) AS n"])
        return f"SELECT {keys}, {told}{more} FROM {self._table}{self._where()} GROUP BY {keys}"

    def _one_of_each(self) -> str:
        """The first or last row of each series, or of each value of some tags."""
        tags = self._chance.sample(self._tags, self._chance.randint(1, len(self._tags)))
        keys, others = ", ".join(tags), "".join(f", {tag} NULLS FIRST" for tag in self._tags if tag not in tags)
        way, number = self._chance.choice(["", " DESC", " DESC"]), self._of_type(*NUMBERS)
        first = self._chance.choice(["", "", "", f"{number} NULLS LAST, "])
        told = self._listed(lambda: self._chance.choice(["ts", *self._fields]), 3)
        return (
            f"SELECT DISTINCT ON ({keys}) {keys}, {told} FROM {self._table}"
            f"{self._where()} ORDER BY {keys}, {first}ts{way}{others}"
        )

    def _joined(self) -> str:
        left, right = self._of_type(*NUMBERS), self._of_type(*NUMBERS)
        kind = self._chance.choice(["", "LEFT "])
        return (
            f"SELECT a.ts AS c0, a.{self._tags[0]} AS c1, a.{left} AS c2, b.{right} AS c3 FROM {self._table} a "
            f"{kind}JOIN {self._table} b ON a.{self._tags[0]} = b.{self._tags[0]} AND a.ts = b.ts "
            f"AND {self.condition(0, 'b.')} WHERE {self.condition(1, 'a.')}"
        )

    def _below(self) -> str:
        number, tag = self._of_type(*NUMBERS), self._chance.choice(self._tags)
        return f"SELECT {self._listed(self._expression)} FROM {self._table} WHERE " + self._chance.choice([
            f"{number} >= (SELECT avg({number}) FROM {self._table}{self._where()})",
            f"{tag} IN (SELECT {tag} FROM {self._table}{self._where()})",
            f"{tag} NOT IN (SELECT {tag} FROM {self._table} WHERE {tag} IS NOT NULL AND {self.condition(1)})",
        ])  # fmt: skip

    def _running(self) -> str:
        number, tag = self._of_type(*NUMBERS), self._chance.choice(self._tags)
        return (
            f"SELECT ts, {', '.join(self._tags)}, sum({number}) OVER (PARTITION BY {tag} ORDER BY ts, {self._order} "
            f"ROWS BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW) AS c0 FROM {self._table}{self._where()}"
        )

    def _counted(self) -> str:
        """Any rows may be the first ones, but so many."""
        some = f"SELECT {self._of_type(*NUMBERS)} FROM {self._table}{self._where()} LIMIT {self._chance.randint(1, 20)}"
        return f"SELECT count(*) AS c0 FROM ({some}) AS few"


def oracle(rows: pa.Table, name: str, questions: Sequence[str], zone: str = "UTC") -> list[Answer]:
    """DuckDB's answers over all rows, where text means times of that zone."""
    with duckdb.connect() as connection:
        connection.execute(f"SET TimeZone='{zone}'")
        begin = "TIMESTAMPTZ '1970-01-01 00:00:00+00'"
        connection.execute(f"CREATE MACRO date_bin(step, t) AS time_bucket(step, CAST(t AS TIMESTAMPTZ), {begin})")
        connection.execute("CREATE MACRO regexp_like(text, pattern) AS regexp_matches(text, pattern)")
        connection.register(name, rows)
        words = [asked.replace("first_value(", "first(").replace("last_value(", "last(") for asked in questions]
        return [plain(connection.sql(asked).to_arrow_table()) for asked in words]


def plain(table: pa.Table) -> Answer:
    """Rows in one order; times as nanoseconds, numbers without their types."""
    columns = []
    for column in table.columns:
        if pa.types.is_temporal(column.type):
            column = column.cast(pa.timestamp("ns")).cast(pa.int64())
        columns.append([_number(one) for one in column.to_pylist()])
    return sorted(zip(*columns, strict=True), key=repr)


def _number(value: Any) -> Any:
    if value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, float):
        return None if math.isnan(value) else float(f"{value:.9g}") + 0.0  # which has no sign
    return int(value)
