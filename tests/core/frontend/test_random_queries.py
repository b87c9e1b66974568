"""Random questions, planned once: over all rows, and in parts that regions compute, they have DuckDB's answer."""

import random

import pyarrow as pa
import pytest

from metasrv_frontend.core.session import Session
from tests.core.frontend.test_query_engine import ROWS, ask, in_parts
from tests.effort import SEEDS
from tests.questions import Questions, oracle, plain

FIELDS = {"n": "BIGINT", "v": "DOUBLE", "ok": "BOOLEAN", "msg": "STRING"}


@pytest.mark.slow
@pytest.mark.more
@pytest.mark.parametrize("zone", ["UTC", "Europe/Oslo"])
def test_any_question(zone: str) -> None:
    """Whoever computes, and wherever its reader is."""
    rows = pa.Table.from_batches([ROWS["cpu"]])
    times = rows["ts"].cast(pa.timestamp("us", "UTC"))
    rows = rows.set_column(rows.column_names.index("ts"), "ts", times)
    asked = [Questions(random.Random(seed), "cpu", ["host", "dc"], FIELDS).one() for seed in range(2 * SEEDS)]
    for question, right in zip(asked, oracle(rows, "cpu", asked, zone), strict=True):
        for found in (ask(question, Session(zone=zone)), in_parts(question, Session(zone=zone))):
            assert found is None or plain(found) == right, question
