"""Questions with patterns, over real datanodes: of this release, and of one that matches none."""

from pathlib import Path

import pytest

from datanode_agent.engine import computing
from groundwork.core import fragments
from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from tests.integration.frontend.harness import cluster
from tests.integration.frontend.test_influx_query import ask
from tests.integration.frontend.test_metrics import EQ, RE, SNAPPY, packed, read

LINES = "\n".join(f"m{f',host=h{n}' if n else ''} v=1 {n}" for n in range(30))


async def test_regions_match_patterns(tmp_path: Path) -> None:
    """Also those of InfluxQL, for which an absent tag is an empty one."""
    async with cluster(tmp_path) as c:
        assert (await c.world.write(LINES)).status_code == 204
        assert await c.world.rows("SELECT count(*) FROM m WHERE host !~ '^h1.$'") == [[19]]
        asked = {"db": "public", "q": "SELECT count(v) FROM m WHERE host !~ /^h1.$/"}
        answer = await c.world.http.get("/v1/influxdb/query", params=asked)
        assert answer.json()["results"][0]["series"][0]["values"][0][1] == 20
        assert all(b"regex_not_match" in scan.fragment for scan in c.nodes["dn-1"].wire.scans)


async def test_a_datanode_that_knows_no_patterns_sends_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As one of release 0.3.0 does: it refuses the fragment, and is asked again without one."""
    monkeypatch.setattr(fragments, "MATCHES", frozenset())  # the frontend plans in another process
    computing._checked.cache_clear()
    async with cluster(tmp_path) as c:
        assert (await c.world.write(LINES)).status_code == 204
        assert await c.world.rows("SELECT count(*) FROM m WHERE host ~ '^h1.$'") == [[10]]
        scans = c.nodes["dn-1"].wire.scans
        assert scans[0].fragment and not scans[-1].fragment


@pytest.mark.slow
async def test_a_backslash_in_a_pattern_is_one(tmp_path: Path) -> None:
    """In a view, in InfluxQL, for Prometheus, and where rows are deleted."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("m,p=C:\\d v=1 1\nm,p=c-d v=2 2")).status_code == 204
        await w.sql(r"CREATE VIEW drives AS SELECT v FROM m WHERE p ~ '^C:\\'")
        assert await w.rows("SELECT v FROM drives") == [[1]]
        assert (await ask(w, r"SELECT v FROM m WHERE p =~ /\\d$/", epoch="ns"))[0]["values"] == [[1, 1]]
        found = await read(w, (EQ, "__name__", "m_v"), (RE, "p", r"(?i)c:\\d|.*\\"))
        assert [labels["p"] for labels, _ in found] == ["C:\\d"]
        await w.write("n,p=é v=1 1\nn,p=e v=1 1")  # to Prometheus, letters are those of ASCII
        assert [labels["p"] for labels, _ in await read(w, (EQ, "__name__", "n_v"), (RE, "p", r"\w"))] == ["e"]
        await w.sql(r"DELETE FROM m WHERE p ~* '\\d$'")
        assert await w.rows("SELECT p FROM m") == [["c-d"]]
        await w.write("m,p=C-e v=3 3\nm,p=f v=4 4")
        await w.sql("DELETE FROM m WHERE p ~ '^c' OR p !~ '-'")
        assert await w.rows("SELECT p FROM m") == [["C-e"]]


@pytest.mark.slow
async def test_many_slow_patterns_end_at_the_deadline(tmp_path: Path) -> None:
    """They were compiled on the event loop, one after the other, and stopped the whole frontend."""
    slow, soon = "x{0,1000}" * 9, {"x-deadline-ms": "1000"}
    matcher = wire.LabelMatcher(type=RE, name="__name__", value=slow)
    async with cluster(tmp_path) as (w, _):
        assert (await w.write(LINES)).status_code == 204
        body = packed(wire.ReadRequest(queries=[wire.Query(matchers=[matcher] * 33)]))
        assert "at most 32" in (await w.http.post("/v1/prometheus/read", content=body, headers=SNAPPY)).text
        body = packed(wire.ReadRequest(queries=[wire.Query(matchers=[matcher])] * 300))
        late = await w.http.post("/v1/prometheus/read", content=body, headers=SNAPPY | soon)
        assert "the deadline was over" in late.text
        asked = {"q": f"SHOW MEASUREMENTS WITH MEASUREMENT =~ /{slow}/;" * 300}
        assert "the deadline was over" in (await w.http.post("/query", data=asked, headers=soon)).text
