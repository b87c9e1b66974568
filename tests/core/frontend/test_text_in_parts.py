"""Patterns and functions of text: regions compute those whose cost has a bound, and the answer is the same."""

import json

import pyarrow as pa
import pytest
from datafusion.substrait import Serde

from datanode_agent.engine.scanning import answer_of
from groundwork.core.errors import BadInput
from metasrv_frontend.query_engine.engine import QueryEngine
from tests.core.datanode.engine.test_answers import encoded, plan_of
from tests.core.frontend.test_query_engine import ask, in_parts, oracle, query, same
from tests.questions import plain

HOSTS = "|".join(rf"h{n}|web\-{n}\.example" for n in range(2, 200))
TEXTS = pa.table({"s": ["a"]})


def counted_by_regions(sql: str) -> bool:
    """Whether they send groups, and not rows."""
    [part] = QueryEngine(256 << 20).plan(query(sql)).split.parts
    told = json.loads(Serde.deserialize_bytes(part.plan).to_json()) if part.plan else None
    return told is not None and "aggregate" in told["relations"][0]["root"]["input"]


@pytest.mark.parametrize(
    ("condition", "for_duckdb"),
    [
        ("host ~ '^h[1-3]$'", "regexp_matches(host, '^h[1-3]$')"),
        ("msg ~ 't 1.$'", "regexp_matches(msg, 't 1.$')"),
        ("msg !~ 't 1.$'", "NOT regexp_matches(msg, 't 1.$')"),
        ("msg ~* '^T.*7'", "regexp_matches(msg, '^T.*7', 'i')"),
        ("msg !~* '^T.*7'", "NOT regexp_matches(msg, '^T.*7', 'i')"),
        (r"regexp_like(msg, ' \d{1,2}$')", r"regexp_matches(msg, ' \d{1,2}$')"),
        ("coalesce(msg, '') !~ '^(?s:t.+1)$'", "NOT regexp_full_match(coalesce(msg, ''), 't.+1')"),
        ("host LIKE '_1%'", "host LIKE '_1%'"),
        ("msg NOT ILIKE 'T%1_'", "msg NOT ILIKE 'T%1_'"),
        pytest.param(f"host ~ '^({HOSTS})$'", "host >= 'h2'", id="the values of a variable"),
        pytest.param(f"host ~ '^(?s:{HOSTS})$'", "host >= 'h2'", id="the same from Prometheus"),
    ],
)
@pytest.mark.slow
def test_patterns(condition: str, for_duckdb: str) -> None:
    """Regions match them. Null neither matches nor fails to."""
    for form in ("SELECT count(*) FROM cpu WHERE {}", "SELECT {} AS k, count(*) FROM cpu GROUP BY k"):
        sql = form.format(condition)
        found = in_parts(sql)
        assert counted_by_regions(sql) and found is not None
        assert plain(found) == plain(ask(sql)) == sorted(oracle(form.format(for_duckdb)), key=repr)


@pytest.mark.parametrize("column", ["host", "msg"])
@pytest.mark.parametrize(
    "function",
    [
        "substr({}, 1, 6)", "substr({}, 2)", "left({}, 6)", "left({}, n)", "right({}, 1)", "trim({})",
        "trim({}, 'th1')", "ltrim({}, 'th')", "rtrim({}, '12')", "split_part({}, '1', 2)", "strpos({}, '1')",
        "starts_with({}, left(msg, 6))", "ends_with({}, right(dc, 1))", "contains({}, '2')", "reverse({})",
    ],
)  # fmt: skip
def test_functions_of_text(function: str, column: str) -> None:
    """Of a tag, and of a field with nulls."""
    sql = f"SELECT {function.format(column)} AS k, count(*) FROM cpu GROUP BY k"
    assert counted_by_regions(sql)
    same(sql)


@pytest.mark.parametrize(
    "condition",
    [
        "{0} ~ {0}",
        "{0} ~ 'a[ab]{{1000}}c'",
        "{0} ~ '(a[ab]{{20}}){{20}}c'",
        "{0} ~ 'a{{20}}{{20}}.'",
        "{0} ~ '(?x)a{{1 000}}'",
        "{0} ~ '^(a|.{{1,1000}})$'",
        pytest.param("{0} !~* '" + "a." * 200 + "'", id="a long pattern"),
        pytest.param("{0} ~* '^(" + "|".join(map(str, range(3_000))) + ")$'", id="too many words"),
        "btrim({0}, {0}) = ''",
        "strpos({0}, right({0}, 9)) = 1",
        "{0} LIKE {0}",
        pytest.param("{0} LIKE '%a" + "_" * 300 + "c%'", id="a long LIKE"),
        pytest.param("{0} NOT ILIKE '%" + "a" * 300 + "c%'", id="a long ILIKE"),
    ],
)
def test_what_may_take_long_is_left_to_the_frontend(condition: str) -> None:
    """There it can be ended. A datanode that is asked for it all the same refuses."""
    assert not counted_by_regions(f"SELECT count(*) FROM cpu WHERE {condition.format('msg')}")
    with pytest.raises(BadInput, match="do not compute"):
        answer_of(encoded(plan_of(f"SELECT s FROM rows WHERE {condition.format('s')}", TEXTS)), TEXTS.schema)


def test_many_patterns_count_together() -> None:
    """Each of them alone would be matched."""
    matches = ", ".join(f"s ~ 'a.{{200}}{n}' AS c{n}" for n in range(10))
    with pytest.raises(BadInput, match="patterns"):
        answer_of(encoded(plan_of(f"SELECT {matches} FROM rows", TEXTS)), TEXTS.schema)
