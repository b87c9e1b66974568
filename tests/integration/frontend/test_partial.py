"""A write of which a part cannot be done: a line that is bad, or a region that does not take its rows."""

from pathlib import Path
from typing import Any

import grpc.aio

from groundwork.protos.datanode.v1 import datanode_pb2
from tests.integration.frontend.harness import cluster


async def test_p1_good_lines_are_written_and_the_others_named(tmp_path: Path) -> None:
    """P1: a bad line and a conflict cost themselves alone. The answer is one that clients do not send again."""
    async with cluster(tmp_path) as c:
        assert (await c.world.write("m,t=a v=1 1")).status_code == 204
        lines = [
            "m,t=a v=2i 2",
            "m,t=a v=oops 3",
            'm,t=a v="x" 4',
            "n,t=a,new=b v=5,w=6 5",
            "m,t=a,new=b v=6,w=1i 6",
        ]
        for path in ("/write", "/api/v2/write", "/api/v3/write_lp?precision=nanosecond"):
            answer = await c.world.write("\n".join(lines), path)
            assert answer.status_code == 400
            body = answer.json()
            assert body["error"].startswith("partial write of line protocol occurred: not written: 2 (line 2: ")
            assert body["message"] == body["error"]
            assert [(d["line_number"], d["original_line"]) for d in body["data"]] == [(2, lines[1]), (3, lines[2])]
            assert "'oops'" in body["data"][0]["error_message"]
            assert "field type conflict" in body["data"][1]["error_message"]
        assert await c.world.rows("SELECT v, w FROM m ORDER BY v") == [[1.0, None], [2.0, None], [6.0, 1]]
        assert await c.world.rows("SELECT new, v, w FROM n") == [["b", 5.0, 6.0]]


async def test_p1_one_region_missing_is_no_success(tmp_path: Path) -> None:
    """P1: every region has its rows, or the answer is an error that names those that have not."""
    async with cluster(tmp_path) as c:
        assert (await c.world.write("good,t=a v=1 1\nbad,t=a v=1 1")).status_code == 204
        bad = c.world.frontend.routes.table("bad")
        assert bad is not None
        wire = c.nodes["dn-1"].wire

        async def before(request: datanode_pb2.WriteRequest, context: "grpc.aio.ServicerContext[Any, Any]") -> None:
            if [w.region_id for w in request.writes] == list(bad.region_ids):
                wire.refuse_writes = [datanode_pb2.RegionOutcome(outcome=datanode_pb2.READ_ONLY, message="damaged")]

        wire.refuse_writes = [datanode_pb2.RegionOutcome(outcome=datanode_pb2.NO_LEASE)]  # then each travels alone
        wire.before_write = before
        answer = await c.world.write("good,t=a v=2 2\nbad,t=a v=2 2")
        assert answer.status_code == 503
        assert answer.json()["regions_undone"] == 1
        assert answer.json()["regions"][0]["table"] == "bad"
        assert await c.world.rows("SELECT count(*) FROM good") == [[2]]
        assert await c.world.rows("SELECT count(*) FROM bad") == [[1]]


async def test_a_table_that_did_not_get_its_rows_is_not_called_done_in_part(tmp_path: Path) -> None:
    """It is dropped again, so whoever repeats the statement risks nothing."""
    async with cluster(tmp_path) as c:
        making = "CREATE TABLE made AS SELECT now() AS ts, 1 AS v"
        c.nodes["dn-1"].wire.refuse_writes = [datanode_pb2.RegionOutcome(outcome=datanode_pb2.READ_ONLY)]
        assert "the new table is dropped again" in (await c.world.sql(making)).json()["error"]
        assert (await c.world.sql(making)).status_code == 200
        assert await c.world.rows("SELECT v FROM made") == [[1]]
