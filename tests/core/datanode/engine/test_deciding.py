"""Which questions some rows decide: of all others every row is read."""

import pyarrow as pa
import pytest

from datanode_agent.core.deciding import Decisive, decisive
from tests.core.datanode.engine.test_answers import plan_of

ROWS = pa.table({"host": ["a"], "ts": [1], "v": [1.0]})
BY_HOST = "FROM rows GROUP BY host"


@pytest.mark.parametrize(
    ("sql", "told"),
    [
        (f"SELECT host, last_value(v ORDER BY ts) {BY_HOST}", Decisive(True, "ts", ("host",))),
        (f"SELECT host, first_value(v ORDER BY ts DESC), max(ts), max(1) {BY_HOST}", Decisive(True, "ts", ("host",))),
        (f"SELECT host, min(ts) {BY_HOST}", Decisive(False, "ts", ("host",))),
        (f"SELECT host, first_value(v ORDER BY host, ts DESC) {BY_HOST}", Decisive(True, "ts", ("host",))),
        (f"SELECT host, first_value(v ORDER BY host DESC, ts) {BY_HOST}", Decisive(False, "ts", ("host",))),
        (f"SELECT host, first_value(v ORDER BY host, v, ts) {BY_HOST}", Decisive(False, "v", ("host",))),
        (f"SELECT host, first_value(v ORDER BY v + 1, ts) {BY_HOST}", None),
        (f"SELECT host, first_value(v ORDER BY host) {BY_HOST}", None),
        ("SELECT v FROM rows WHERE v > 1 ORDER BY ts DESC LIMIT 3", Decisive(True, "ts", enough=3)),
        ("SELECT ts FROM rows ORDER BY ts LIMIT 3", Decisive(False, "ts", enough=3)),
        ("SELECT v + 1 FROM rows WHERE v > 1 LIMIT 3", Decisive(True, None, enough=3)),
        (f"SELECT host, last_value(v ORDER BY ts), count(*) {BY_HOST}", None),
        (f"SELECT host, last_value(v ORDER BY ts), max(v) {BY_HOST}", None),
        (f"SELECT host, min(ts), max(ts) {BY_HOST}", None),
        (f"SELECT host, max(ts) FILTER (WHERE v > 1) {BY_HOST}", None),
        ("SELECT upper(host), max(ts) FROM rows GROUP BY upper(host)", None),
        ("SELECT max(ts) FROM rows", None),
        ("SELECT ts FROM rows ORDER BY ts LIMIT 3 OFFSET 1", None),
        ("SELECT ts FROM rows ORDER BY ts + 1 LIMIT 3", None),
        (f"SELECT host, max(v) {BY_HOST} LIMIT 3", None),
    ],
)
def test_what_decides(sql: str, told: Decisive | None) -> None:
    """Read off the plan."""
    plan = plan_of(sql, ROWS)
    relation = plan["relations"][0]["root"]
    while "project" in relation["input"]:  # datanodes get what is below the last names
        relation["input"] = relation["input"]["project"]["input"]
    assert decisive(plan) == told
