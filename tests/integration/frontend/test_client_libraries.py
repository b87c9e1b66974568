"""InfluxDB's own client libraries for Python, of three generations, as people use them: every field comes back."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from influxdb import InfluxDBClient as ClientV1
from influxdb_client import InfluxDBClient as ClientV2
from influxdb_client import Point
from influxdb_client.client.write_api import SYNCHRONOUS
from influxdb_client.rest import ApiException
from influxdb_client_3 import InfluxDBClient3 as ClientV3
from influxdb_client_3.exceptions import InfluxDBPartialWriteError

from tests.clients.works import works
from tests.integration.frontend.harness import cluster

FIELDS: dict[str, Any] = {"v": 1.5, "n": 7, "on": True, "text": 'say "hi", \\ = me'}
TIME_NS = 1_700_000_000_000_000_000
POINT = {"measurement": "my cpu", "tags": {"host name": "a,b"}, "time": TIME_NS, "fields": FIELDS}
WEEK = {"type": "expire", "everySeconds": 604_800}
pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")  # of the libraries' own code


def use_v1(port: int) -> None:
    """It makes its database first, writes, and asks with InfluxQL."""
    client = ClientV1("127.0.0.1", port, database="v1")
    assert client.ping() == "v1.8.10"
    client.create_database("v1")
    assert {"name": "v1"} in client.get_list_database()
    assert client.write_points([POINT, {**POINT, "tags": {"other": "x"}}], tags={"dc": "x"})
    (row,) = client.query('SELECT * FROM "my cpu" WHERE "host name" = \'a,b\'').get_points()
    assert not row.pop("other")
    assert row == {"time": "2023-11-14T22:13:20Z", "host name": "a,b", "dc": "x", **FIELDS}
    client.close()
    works("influxdb", "makes a database, writes points, asks in InfluxQL")


def use_v2(port: int) -> None:
    """A bad line raises, and the good one beside it is there."""
    with ClientV2(url=f"http://127.0.0.1:{port}", token="t", org="o", enable_gzip=True) as client:
        assert client.ping()
        assert client.health().status == "pass"
        with client.write_api(write_options=SYNCHRONOUS) as api:
            api.write(bucket="v2", record=Point.from_dict(POINT))
            with pytest.raises(ApiException) as refused:
                api.write(bucket="v2", record=["other v=1 1", "other v=oops 2"])
            assert (refused.value.status, "'oops'" in str(refused.value.body)) == (400, True)
        buckets = client.buckets_api()
        made = buckets.create_bucket(bucket_name="made")
        assert {bucket.name for bucket in buckets.find_buckets_iter()} == {"made", "public", "v1", "v2"}
        for again, status in (({"bucket_name": "made"}, 422), ({"bucket_name": "b/a", "retention_rules": WEEK}, 400)):
            with pytest.raises(ApiException) as refused:
                buckets.create_bucket(**again)
            assert refused.value.status == status
        buckets.create_bucket(bucket_name="week/autogen", retention_rules=WEEK)
        assert buckets.find_bucket_by_name("week").retention_rules[0].every_seconds == 7 * 86_400
        buckets.delete_bucket(made)
        assert buckets.find_bucket_by_name("made") is None
        assert buckets.find_bucket_by_name("v2").id != made.id
    works("influxdb-client", "writes points, is told of lines that are refused, makes, finds and deletes buckets")


def use_v3(port: int) -> None:
    """By its default path and by the new one, which names the lines that are refused."""
    with ClientV3(host=f"http://127.0.0.1:{port}", database="v3", token="t") as client:
        assert client.get_server_version() == "v1.8.10"
        client.write(POINT)
    with ClientV3(host=f"http://127.0.0.1:{port}", database="v3", token="t", write_use_v2_api=False) as client:
        with pytest.raises(InfluxDBPartialWriteError) as refused:
            client.write(["other v=1 1", "other v=oops 2"])
        assert [(line.line_number, line.original_line) for line in refused.value.line_errors] == [(2, "other v=oops 2")]
    works("influxdb3-python", "writes points by both of its paths, is told of lines that are refused")


async def test_every_field_that_a_library_sends_is_read_back(tmp_path: Path) -> None:
    """Each writes to a database of its own, by the paths that it has by default."""
    async with cluster(tmp_path) as c:
        for name, use in [("v1", use_v1), ("v2", use_v2), ("v3", use_v3)]:
            await asyncio.to_thread(use, c.world.http.base_url.port or 0)
            rows = await c.world.rows(f'SELECT v, n, "on", text FROM {name}."my cpu" WHERE "host name" = \'a,b\'')
            assert rows == [list(FIELDS.values())], name
            if name != "v1":
                assert await c.world.rows(f"SELECT v FROM {name}.other") == [[1.0]]
