"""An answer is no more certain than the truth."""

import pytest

from groundwork.core.errors import NotLeader, Unknown
from tests.integration.agent.replica import replica
from tests.integration.frontend.harness import frontend_of, world

MADE = "CREATE TABLE t (ts TIMESTAMP TIME INDEX)"


async def test_p1_a_leader_that_was_replaced_does_not_say_which_table_has_a_name() -> None:
    """P1: the next leader had renamed it, and TRUNCATE emptied the archive in place of the new table."""

    async def no_majority() -> int:
        raise NotLeader(None)

    async with world() as w:
        assert (await w.sql(MADE)).is_success
        w.replica.consensus.confirm = no_majority  # type: ignore[method-assign]
        with pytest.raises(Unknown, match="leader"):
            await w.frontend.routes.widen_table("t", (), deadline_ms=1_000)


@pytest.mark.slow
async def test_p1_an_error_says_which_statements_have_run() -> None:
    """P1: it advised to send the same request again, whose DROP then took the table that its RENAME had kept."""
    async with world() as w:
        sql = {"sql": f"{MADE}; SHOW TABLES; INSERT INTO t VALUES (1)"}
        answer = await w.http.post("/v1/sql", data=sql, headers={"x-deadline-ms": "2000"})
        assert (answer.status_code, "retry-after" in answer.headers) == (503, False)
        assert "statement 3 of 3. Those before it have run" in answer.text and "can be sent again" not in answer.text
        assert "have run" not in (await w.sql("SHOW TABLES; DROP TABLE other")).text
        assert (await w.sql("DROP TABLE t, public.t")).is_success, "it was dropped, and then not found"


async def test_a_table_can_be_made_once_a_datanode_is_back() -> None:
    """So the answer is one after which clients ask again."""
    async with replica(lease_ms=60_000) as one, frontend_of(one) as w:
        assert (await w.sql(MADE)).status_code == 503


async def test_an_answer_that_cannot_be_sent_says_that_its_statements_have_run() -> None:
    """It only advised to ask in another way, so the changes were sent again."""
    async with world() as w:
        sql = {"sql": "CREATE DATABASE lab; SELECT INTERVAL '1 day' AS i", "format": "parquet"}
        answer = await w.http.post("/v1/sql", data=sql)
        assert (answer.status_code, "All statements have run" in answer.text) == (400, True)
