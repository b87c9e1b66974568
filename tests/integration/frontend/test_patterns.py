"""Questions with patterns, over real datanodes: of this release, and of one that matches none."""

from pathlib import Path

import pytest

from datanode_agent.engine import computing
from groundwork.core import fragments
from tests.integration.frontend.harness import cluster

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
