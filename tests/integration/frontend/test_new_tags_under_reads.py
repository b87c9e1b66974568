"""A row with a tag that its table got during a read is not given out as one of another series."""

from pathlib import Path

import cramjam

from groundwork.protos.prometheus.v1 import remote_pb2 as wire
from tests.integration.frontend.harness import Cluster, cluster


async def tag_comes_before_the_scan(one: Cluster) -> None:
    assert (await one.world.write("t,h=a v=1 1000000")).is_success

    async def write() -> None:
        one.nodes["dn-1"].wire.before_scan = None
        assert (await one.world.write("t,h=a,dc=x v=99 2000000")).is_success

    one.nodes["dn-1"].wire.before_scan = write


async def test_remote_read_gives_the_new_label(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        await tag_comes_before_the_scan(one)
        query = wire.Query(end_timestamp_ms=9, matchers=[wire.LabelMatcher(name="__name__", value="t_v")])
        body = bytes(cramjam.snappy.compress_raw(wire.ReadRequest(queries=[query]).SerializeToString()))
        answer = await one.world.http.post("/v1/prometheus/read", content=body, headers={"content-encoding": "snappy"})
        (result,) = wire.ReadResponse.FromString(bytes(cramjam.snappy.decompress_raw(answer.content))).results
        found = [([label.value for label in s.labels], [at.value for at in s.samples]) for s in result.timeseries]
        assert sorted(found) == [(["t_v", "a"], [1]), (["t_v", "x", "a"], [99])]


async def test_influxql_groups_by_the_new_tag(tmp_path: Path) -> None:
    async with cluster(tmp_path) as one:
        await tag_comes_before_the_scan(one)
        answer = await one.world.http.get("/query", params={"q": "SELECT sum(v) FROM t GROUP BY *"})
        found = {series["values"][0][1]: series["tags"] for series in answer.json()["results"][0]["series"]}
        assert found == {1: {"h": "a", "dc": ""}, 99: {"h": "a", "dc": "x"}}
