"""The questions that dashboards and clients of InfluxDB 1 ask, over rows that were written by line protocol."""

from pathlib import Path
from typing import Any

import pytest

from metasrv_frontend.protocols.influx_query import TAGS_IN_QUERY_MAX
from tests.integration.frontend.harness import World, cluster

LINES = """cpu,host=a,dc=x v=1,n=1i 1000000000
cpu,host=a,dc=x v=3 3000000000
cpu,host=b v=5 1000000000
cpu,host=b v=7,note="it's" 13000000000
mem,host=a used=1 1000000000"""


async def ask(w: World, q: str, **parameters: str) -> Any:
    """The one result of a statement, without its number."""
    answer = await w.http.get("/query", params={"q": q, **parameters})
    assert answer.status_code == 200, answer.text
    (result,) = answer.json()["results"]
    assert result.pop("statement_id") == 0
    return result.get("series", result.get("error", []))


@pytest.mark.slow
async def test_what_clients_send_at_start(tmp_path: Path) -> None:
    """Telegraf creates its database before it writes; dashboards list what there is."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = await w.http.post("/query", data={"q": 'CREATE DATABASE "telegraf"'})
        assert (made.status_code, made.json()) == (200, {"results": [{"statement_id": 0}]})
        assert "POST" in (await ask(w, "DROP DATABASE telegraf"))
        assert (await w.write(LINES, "/write", params={"db": "telegraf"})).status_code == 204
        assert (await w.write("other v=1 1", "/api/v2/write", params={"bucket": "new/autogen"})).status_code == 204
        db = {"db": "telegraf"}
        for q, values in [
            ("SHOW DATABASES", [["new"], ["public"], ["telegraf"]]),
            ("SHOW MEASUREMENTS", [["cpu"], ["mem"]]),
            ("SHOW MEASUREMENTS ON new", [["other"]]),
            ("SHOW MEASUREMENTS WITH MEASUREMENT =~ /^c.u$/ LIMIT 5", [["cpu"]]),
            ("SHOW MEASUREMENTS LIMIT 0 OFFSET 1", [["mem"]]),
            ("""SHOW MEASUREMENTS WHERE "host"::tag = 'b' OR v > 6 LIMIT 100""", [["cpu"]]),
            ("SHOW TAG KEYS WHERE host = 'b'", [["host"]]),
            ("SHOW TAG KEYS LIMIT 1 OFFSET 1", [["dc"]]),
            ("SHOW FIELD KEYS FROM cpu LIMIT 1", [["v", "float"]]),
            ("SHOW TAG VALUES FROM cpu WITH KEY = host LIMIT 1", [["host", "a"]]),
            ('SHOW TAG KEYS FROM "cpu"', [["host"], ["dc"]]),
            ("SHOW FIELD KEYS FROM cpu", [["v", "float"], ["n", "integer"], ["note", "string"]]),
            ('SHOW TAG VALUES FROM "cpu" WITH KEY = "host"', [["host", "a"], ["host", "b"]]),
            ("""SHOW TAG VALUES FROM "cpu" WITH KEY = "host" WHERE "dc" =~ /^x$/""", [["host", "a"]]),
            ("SHOW TAG VALUES FROM cpu WITH KEY IN (host, dc) WHERE dc = 'x'", [["host", "a"], ["dc", "x"]]),
        ]:
            assert [found["values"] for found in await ask(w, q, **db)] == [values], q
        assert "=~ or !~ is expected" in await ask(w, "SHOW MEASUREMENTS WITH MEASUREMENT != cpu", **db)
        assert (await ask(w, "SHOW RETENTION POLICIES ON telegraf"))[0]["values"][0][:2] == ["autogen", "0s"]
        await w.http.post("/query", data={"q": "CREATE DATABASE short WITH DURATION 3d REPLICATION 1"})
        months = await w.http.post("/query", data={"q": "CREATE DATABASE half WITH DURATION 6m"})
        assert "at least 1h" in months.text
        assert (await ask(w, "SHOW RETENTION POLICIES ON short"))[0]["values"][0][1] == "72h0m0s"


@pytest.mark.slow
async def test_selects(tmp_path: Path) -> None:
    """Aggregates by time and tag with gaps filled, conditions, and rows as they are."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write(LINES, "/write", params={"db": "telegraf"})).status_code == 204
        db = {"db": "telegraf", "epoch": "s"}
        mean = """SELECT mean("v") FROM "cpu" WHERE time >= 0ms and time <= 20s GROUP BY time(4s), "host" fill({})"""
        a, b = ({"name": "cpu", "tags": {"host": host}, "columns": ["time", "mean"]} for host in "ab")
        assert await ask(w, mean.format("null"), **db) == [
            {**a, "values": [[0, 2.0], *([second, None] for second in (4, 8, 12, 16, 20))]},
            {**b, "values": [[0, 5.0], [4, None], [8, None], [12, 7.0], [16, None], [20, None]]},
        ]  # fmt: skip
        assert await ask(w, mean.format("none"), **db) == [a | {"values": [[0, 2]]}, b | {"values": [[0, 5], [12, 7]]}]
        assert (await ask(w, mean.format("0"), **db))[1]["values"][1] == [4, 0.0]
        for q, columns, values in [
            ('SELECT "v", host FROM "telegraf"."autogen"."cpu" WHERE host =~ /^b/ ORDER BY time DESC LIMIT 1',
             ["v", "host"], [[13, 7.0, "b"]]),
            ("SELECT note FROM cpu WHERE note = 'it\\'s'", ["note"], [[13, "it's"]]),
            *((f"SELECT n FROM cpu{limit}", ["n"], [[1, 1]]) for limit in ("", " LIMIT 0")),
            ("SELECT last(v), count(v) AS many FROM cpu WHERE dc = ''", ["last", "many"], [[0, 7.0, 2]]),
            ("SELECT max(v) - min(v) AS \"range\" FROM cpu", ["range"], [[0, 6.0]]),
            ("SELECT mean(v) FROM cpu WHERE time >= 3s AND time > 1s", ["mean"], [[3, 5.0]]),
            # One that picks a point has its time, and what stands beside it is of that point, too.
            ("SELECT last(v) FROM cpu", ["last"], [[13, 7.0]]),
            ("SELECT last(n) AS n, host FROM cpu", ["n", "host"], [[1, 1, "a"]]),
            ("SELECT first(v) * 2 AS v FROM cpu WHERE time > 1s", ["v"], [[3, 6.0]]),
            ("SELECT max(v) FROM cpu WHERE host = 'a'", ["max"], [[3, 3.0]]),
            ("SELECT min(v) FROM cpu", ["min"], [[1, 1.0]]),
            ("SELECT first(v), last(n) FROM cpu WHERE host = 'a'", ["first", "last"], [[0, 1.0, 1]]),
            ("SELECT * FROM mem", ["host", "used"], [[1, "a", 1.0]]),
        ]:  # fmt: skip
            (found,) = await ask(w, q, **db)
            assert (found["columns"], found["values"]) == (["time", *columns], values), q
        assert (await ask(w, "SELECT used FROM mem", db="telegraf"))[0]["values"] == [["1970-01-01T00:00:01Z", 1.0]]
        latest = await ask(w, 'SELECT last("v") FROM cpu GROUP BY "host"', **db)
        assert [one["values"] for one in latest] == [[[3, 3.0]], [[13, 7.0]]]
        last = "SELECT last(v) FROM cpu WHERE host = 'b' GROUP BY time(4s) fill({})"
        assert (await ask(w, last.format("linear"), **db))[0]["values"][1] == [4, pytest.approx(5 + 2 / 3)]
        for changes, values in [
            ("derivative(mean(v), 2s)", [[12, 1 / 3]]),
            ("non_negative_derivative(mean(v), 2s) * 3", [[12, 1.0]]),
            ("non_negative_difference(max(v))", [[12, 2.0]]),
            ("cumulative_sum(max(v)), moving_average(max(v), 2)", [[0, 5.0, None], [12, 12.0, 6.0]]),
            ("-1 * difference(max(v)), mean(v)", [[0, None, 5.0], [12, -2.0, 7.0]]),
        ]:
            (found,) = await ask(w, f"SELECT {changes} FROM cpu WHERE host = 'b' GROUP BY time(4s), host", **db)
            assert found["values"] == values, changes
        newest = await ask(w, "SELECT * FROM cpu GROUP BY host ORDER BY time DESC LIMIT 1", **db)
        assert [one["values"][0][0] for one in newest] == [3, 13] and all(len(one["values"]) == 1 for one in newest)
        assert newest[0]["columns"] == ["time", "dc", "n", "note", "v"]
        (named,) = await ask(w, "SELECT host, v FROM cpu WHERE host = 'a' GROUP BY host OFFSET 1", **db)
        assert named["values"] == [[3, "a", 3.0]]
        second = "SELECT mean(v) FROM cpu WHERE host = 'b' GROUP BY time(4s) LIMIT 2 OFFSET 1"
        assert (await ask(w, second, **db))[0]["values"] == [[4, None], [8, None]]
        panel = """SELECT non_negative_derivative(mean("v"), 1s) *8 FROM "cpu" WHERE ("host"::tag =~ /^(a|b)$/) AND
            time >= 0ms and time <= 20000ms GROUP BY time(4s), "host"::tag fill(null) ORDER BY time ASC"""
        assert [one["values"] for one in await ask(w, panel, **db)] == [[[12, pytest.approx(4 / 3)]]]
        raw = await ask(w, "SELECT non_negative_derivative(v) AS up FROM cpu GROUP BY host", **db)
        assert [one["values"] for one in raw] == [[[3, 1.0]], [[13, 1 / 6]]]
        for nothing in ("SELECT v FROM nothing", "SELECT last(v) FROM cpu WHERE host = 'c'", "SELECT mean(x) FROM cpu"):
            assert await ask(w, nothing, **db) == [], nothing


async def test_values_that_are_sent_beside_the_query(tmp_path: Path) -> None:
    """As the first examples of the libraries for Python and JavaScript do. No value becomes a part of the statement."""
    async with cluster(tmp_path) as c:
        await c.world.write(LINES)
        q = "SELECT v FROM cpu WHERE note = $note AND v > $least AND time < $end"
        values = """{"note": "it's", "least": -1e-7, "end": 13000000001}"""
        assert (await ask(c.world, q, params=values, epoch="s"))[0]["values"] == [[13, 7]]
        assert await ask(c.world, q, params=values.replace("it's", "x' OR v > 0 OR note = 'x")) == []
        large = '{"note": "%s"}' % ("x" * 2_000)
        for text, params in ((q, "{}"), (q, "[1]"), ("SELECT v FROM cpu WHERE " + 600 * "note = $note OR ", large)):
            refused = await c.world.http.post("/query", data={"q": text, "params": params})
            assert (refused.status_code, refused.json()["error"][:7]) == (400, "params:")


async def test_times_count_to_the_nanosecond(tmp_path: Path) -> None:
    """Whole numbers, which a float would round by up to 128 ns, and lengths of time."""
    async with cluster(tmp_path) as c:
        w, at = c.world, 1_700_000_000_000_000_001
        assert (await w.write(f"cpu v=1 {at}\ncpu v=2 {at + 1}", "/write")).status_code == 204
        for bound in (f"{at + 1}", "'2023-11-14T22:13:20.000000001Z' + 1ns", f"{at + 1}ns"):
            (found,) = await ask(w, f"SELECT v FROM cpu WHERE time >= {bound}", epoch="ns")
            assert found["values"] == [[at + 1, 2.0]], bound


async def test_a_table_that_counts_milliseconds(tmp_path: Path) -> None:
    """As SQL makes them, and Prometheus writes them: times are the same in answers."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = "CREATE TABLE t (ts TIMESTAMP(3) TIME INDEX, v DOUBLE); INSERT INTO t VALUES (61000, 1), (62000, 4)"
        assert (await w.sql(made)).status_code == 200
        for q, values in [
            ("SELECT v FROM t WHERE time > 61s", [[62, 4.0]]),
            ("SELECT mean(v) FROM t GROUP BY time(1m)", [[60, 2.5]]),
            ("SELECT last(v) FROM t", [[62, 4.0]]),
            ("SELECT difference(v) FROM t", [[62, 3.0]]),
            ("SELECT derivative(mean(v)) FROM t WHERE time >= 62s GROUP BY time(1s)", [[62, 3.0]]),  # by the one before
            ("SELECT cumulative_sum(max(v)) FROM t WHERE time >= 62s GROUP BY time(1s)", [[62, 4.0]]),
        ]:
            (found,) = await ask(w, q, epoch="s")
            assert found["values"] == values, q


async def test_what_is_refused(tmp_path: Path) -> None:
    """By name."""
    async with cluster(tmp_path) as c:
        w, db = c.world, {"db": "telegraf"}
        assert (await w.write(LINES, "/write", params=db)).status_code == 204
        assert "integral() is not known here" in await ask(w, "SELECT integral(v) FROM cpu", **db)
        assert "text has single quotes" in await ask(w, 'SELECT v FROM cpu WHERE host = "a"', **db)
        for q, why in [
            ("SELECT mean(v) FROM cpu GROUP BY time(1s) fill(x)", "fill(x) is not known"),
            ("SELECT difference(mean(v)) FROM cpu GROUP BY time(1s) fill(0)", "fill(0) beside difference"),
            ("SELECT percentile(v, x) FROM cpu", "a number is expected"),
            ("SELECT v FROM cpu LIMIT x", "a number is expected"),
            ("SHOW FIELD KEYS WHERE host = 'a'", "'WHERE' is not known"),
            ("SHOW TAG KEYS FROM cpu, mem", "',' is not known"),
            ("SHOW MEASUREMENTS WITH MEASUREMENT =~ /(/", "is no pattern"),
            ("SHOW MEASUREMENTS LIMIT x", "a number is expected"),
            (f"SELECT v FROM cpu LIMIT {'9' * 5_000}", "larger than any number"),
        ]:
            assert why in await ask(w, q, **db), q
        refused = await w.http.get("/query", params={"q": "GRANT ALL TO x"})
        assert (refused.status_code, "ask in SQL" in refused.json()["error"]) == (400, True)


async def test_rows_of_years_that_nanoseconds_cannot_count_are_left_out(tmp_path: Path) -> None:
    """A table of SQL may have them. They were shown under times of other centuries."""
    async with cluster(tmp_path) as c:
        made = """CREATE TABLE t (ts TIMESTAMP TIME INDEX, v DOUBLE);
            INSERT INTO t VALUES ('1500-01-01 00:00:00', 1), ('2020-01-01 00:00:00', 2), ('9999-12-31 00:00:00', 4)"""
        assert (await c.world.sql(made)).status_code == 200
        [series] = await ask(c.world, "SELECT v FROM t")
        assert series["values"] == [["2020-01-01T00:00:00Z", 2]]
        [series] = await ask(c.world, "SELECT sum(v) FROM t WHERE time > 0 GROUP BY time(1d) fill(none)")
        assert series["values"] == [["2020-01-01T00:00:00Z", 2]]


async def test_a_name_without_its_quotes_changes_no_other_database(tmp_path: Path) -> None:
    """`DROP DATABASE prod-test` dropped `prod`."""
    async with cluster(tmp_path) as c:
        w = c.world
        whole = 'CREATE DATABASE prod WITH DURATION 1d REPLICATION 1 SHARD DURATION 1h NAME "a"'
        assert (await w.http.post("/query", data={"q": whole})).json() == {"results": [{"statement_id": 0}]}
        for q in ("DROP DATABASE prod-test", 'DROP DATABASE prod ""', "CREATE DATABASE my-db"):
            (result,) = (await w.http.post("/query", data={"q": q})).json()["results"]
            assert "nothing was changed" in result["error"], q
        assert (await ask(w, "SHOW DATABASES"))[0]["values"] == [["prod"], ["public"]]
        for q in ("SELECT v FROM cpu", "SHOW RETENTION POLICIES"):
            assert "database not found: prud" in await ask(w, q, db="prud"), q


async def test_tags_that_are_no_text(tmp_path: Path) -> None:
    """SQL makes them. 0 and false were taken for absent."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = """CREATE TABLE t (ts TIMESTAMP TIME INDEX, shard INT, v DOUBLE, PRIMARY KEY (shard));
            INSERT INTO t VALUES (1000, 0, 1), (1000, 1, 2), (1000, 2, 4); CREATE DATABASE other"""
        assert (await w.sql(made)).status_code == 200
        grouped = await ask(w, "SELECT sum(v), shard FROM t WHERE shard =~ /^(0|1)$/ GROUP BY shard")
        assert [one["tags"] for one in grouped] == [{"shard": "0"}, {"shard": "1"}]
        assert (await ask(w, "SELECT sum(v) FROM t WHERE shard != 1"))[0]["values"][0][1] == 5
        (listed,) = await ask(w, "SHOW TAG VALUES FROM public.autogen.t WITH KEY = shard", db="other")
        assert listed["values"] == [["shard", "0"], ["shard", "1"], ["shard", "2"]]


@pytest.mark.slow
async def test_comments_and_rows_of_one_time(tmp_path: Path) -> None:
    """Two minus signs begin a comment, but not in a text or a pattern. A running sum takes one row after another."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("m,h=a--b v=1,w=9 1\nm,h=c v=2 2\nm,h=d v=2 2", "/write")).status_code == 204
        for q, values in [
            ("SELECT sum(v)\n-- + sum(w)\nFROM m -- all", [5.0]),
            ("/* a\nb */ SELECT sum(v) /* + 1 */ FROM m WHERE h = 'a--b' AND h =~ /a--b/", [1.0]),
            ("SELECT cumulative_sum(v) FROM m", [1.0, 3.0, 5.0]),
        ]:
            (found,) = await ask(w, q)
            assert [value for _, value in found["values"]] == values, q
        assert "no end" in (await w.http.get("/query", params={"q": "SELECT v FROM m /* WHERE"})).text


async def test_a_name_that_means_another_database(tmp_path: Path) -> None:
    """Writes and questions go to the same one, and no way makes a database that they would pass by."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("m v=1 1", "/write", params={"db": "greptime-prod"})).status_code == 204
        assert len(await ask(w, "SELECT v FROM m", db="greptime-prod")) == 1
        for answer in (
            await w.sql('CREATE DATABASE "greptime-x"'),
            await w.http.post("/query", data={"q": 'CREATE DATABASE "greptime-x"'}),
            await w.http.post("/api/v2/buckets", json={"name": "greptime-x"}),
            await w.write("tables v=1 1", "/write", params={"db": "information_schema"}),
        ):
            assert "choose another name" in answer.text
        assert (await ask(w, "SHOW DATABASES"))[0]["values"] == [["prod"], ["public"]]


async def test_nothing_runs_after_a_statement_that_failed(tmp_path: Path) -> None:
    """The copy was refused, and the original was dropped."""
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("m v=1 1", "/write", params={"db": "old"})).status_code == 204
        move = "SELECT * INTO new..m FROM m GROUP BY *; DROP DATABASE old"
        _, dropped = (await w.http.post("/query", data={"q": move, "db": "old"})).json()["results"]
        assert dropped["error"].startswith("not executed")
        assert len(await ask(w, "SELECT v FROM m", db="old")) == 1
        assert (await w.http.post("/query", files={"q": b"SHOW DATABASES"})).status_code == 400, "it ran nothing"


async def test_who_deletes_a_retention_policy_does_not_drop_its_database(tmp_path: Path) -> None:
    """The bucket `prod/scratch` had the id of `prod`."""
    async with cluster(tmp_path) as c:
        w = c.world
        made = (await w.http.post("/api/v2/buckets", json={"name": "prod/scratch"})).json()
        assert (await w.write("m v=1 1", "/write", params={"db": "prod"})).status_code == 204
        (found,) = (await w.http.get("/api/v2/buckets?name=prod/scratch")).json()["buckets"]
        nothing = {"links": {"self": "/api/v2/buckets"}, "buckets": []}
        assert (await w.http.get("/api/v2/buckets?name=/scratch")).json() == nothing
        for bucket in (made, found):
            assert (await w.http.delete(f"/api/v2/buckets/{bucket['id']}")).status_code == 404
        assert len(await ask(w, "SELECT v FROM m", db="prod")) == 1


async def test_a_bucket_as_the_client_for_go_makes_it(tmp_path: Path) -> None:
    """Without a rule it sends null."""
    async with cluster(tmp_path) as c:
        made = await c.world.http.post("/api/v2/buckets", json={"name": "go", "orgID": "1", "retentionRules": None})
        assert (made.status_code, made.json()["retentionRules"][0]["everySeconds"]) == (201, 0)


@pytest.mark.slow
async def test_tag_values_of_many_tables(tmp_path: Path) -> None:
    """One query reads many tables, and datanodes still send each value once: also under a long condition."""
    names = [f"m{number:02}" for number in range(TAGS_IN_QUERY_MAX + 1)]
    async with cluster(tmp_path) as c:
        w, scans = c.world, c.nodes["dn-1"].wire.scans
        lines = (f"{name},host={host} v=1 {at}" for name in names for at, host in enumerate((name, "a", "a")))
        assert (await w.write("\n".join(lines), "/write")).status_code == 204
        made = """CREATE TABLE n (ts TIMESTAMP TIME INDEX, host INT, dc STRING, v DOUBLE, PRIMARY KEY (host, dc));
            INSERT INTO n VALUES (1, 7, 'x', 1), (1, 0, NULL, 1)"""
        assert (await w.sql(made)).status_code == 200
        expected = [(name, [["host", "a"], ["host", name]]) for name in names]
        expected.append(("n", [["host", "0"], ["host", "7"], ["dc", "x"]]))
        for where, queries in (("", 2), ("WHERE v > 0", 2), ("WHERE v > 0 AND v < 2 AND v != 0.3 AND v != 0.4", 3)):
            scans.clear()
            found = await ask(w, f"SHOW TAG VALUES WITH KEY IN (host, dc) {where}")
            assert [(one["name"], one["values"]) for one in found] == expected
            assert len({scan.question for scan in scans}) == queries
            assert all(scan.fragment for scan in scans)
        found = await ask(w, "SHOW TAG VALUES WITH KEY IN (host, dc) LIMIT 1 OFFSET 2")
        assert [(one["name"], one["values"]) for one in found] == [("n", [["dc", "x"]])]
        last = names[-1]
        for q, shown, queries in (
            ("SHOW MEASUREMENTS WHERE host = 'a' LIMIT 2 OFFSET 1", [("measurements", [["m01"], ["m02"]])], 1),
            (f"SHOW MEASUREMENTS WHERE host =~ /{last}|^7/", [("measurements", [[last], ["n"]])], 2),
            (f"SHOW TAG KEYS WHERE host =~ /{last}|^0/", [(last, [["host"]]), ("n", [["host"]])], 3),
        ):
            scans.clear()
            assert [(one["name"], one["values"]) for one in await ask(w, q)] == shown
            assert len({scan.question for scan in scans}) == queries
            assert all(scan.fragment for scan in scans)


@pytest.mark.slow
@pytest.mark.parametrize("bytes_max", [400_000, 1_000_000], ids=["to read", "to sort"])
async def test_tables_that_are_too_much_for_one_query_are_read_apart(tmp_path: Path, bytes_max: int) -> None:
    """The values of each table fit into what one query may hold, and those of all do not."""
    async with cluster(tmp_path, query_bytes_max=bytes_max, query_disk_bytes_max=0) as c:
        lines = (f"m{table},host={host:0200} v=1 1" for table in range(24) for host in range(200))
        assert (await c.world.write("\n".join(lines), "/write")).status_code == 204
        found = await ask(c.world, "SHOW TAG VALUES WITH KEY = host WHERE v > 0")
        assert not isinstance(found, str), found
        assert [len(one["values"]) for one in found] == [200] * 24


@pytest.mark.slow
async def test_days_of_a_zone(tmp_path: Path) -> None:
    """As Grafana asks for them. The datanode computes them, so a year of rows need not travel."""
    async with cluster(tmp_path) as c:
        w, scans = c.world, c.nodes["dn-1"].wire.scans
        lines = (f"meter kwh=1 {1_540_677_600 + hour * 3_600}000000000" for hour in range(26))
        assert (await w.write("\n".join(lines))).status_code == 204
        q = """SELECT sum("kwh") FROM "meter" WHERE time >= 1514761200000ms and time <= {} GROUP BY time(1d) fill(0)"""
        for until in ("1546297199999ms", "'2018-12-31 23:59:59'"):
            (series,) = await ask(w, f"{q.format(until)} tz('Europe/Berlin')", epoch="ms")
            assert len(series["values"]) == 365
            assert [row for row in series["values"] if row[1]] == [[1_540_677_600_000, 25], [1_540_767_600_000, 1]]
        assert [bool(scan.fragment) for scan in scans] == [True, True]
        (series,) = await ask(w, "SELECT sum(kwh) FROM meter GROUP BY time(1d) tz('Europe/Berlin')")
        assert series["values"] == [["2018-10-28T00:00:00+02:00", 25], ["2018-10-29T00:00:00+01:00", 1]]
        assert "'Bonn' is none" in await ask(w, "SELECT v FROM absent tz('Bonn')")


async def test_p1_the_containers_and_storages_of_proxmox_share_a_measurement(tmp_path: Path) -> None:
    """Its storages have `type` as a tag and as a field, and its containers as a field."""
    async with cluster(tmp_path) as c:
        for line in (
            'system,object=lxc,vmid=101,nodename=pve,host=dns cpu=0,type="lxc" 1000000000',
            'system,object=storages,nodename=pve,host=local,type=dir type="dir",used=100 1000000000',
        ):
            answer = await c.world.write(line, "/api/v2/write", params={"org": "proxmox", "bucket": "proxmox"})
            assert answer.status_code == 204, answer.text
        asked = "SELECT used, type_tag FROM system WHERE type = 'dir'"
        assert (await ask(c.world, asked, db="proxmox", epoch="s"))[0]["values"] == [[1, 100, "dir"]]


async def test_a_star_counts_each_field(tmp_path: Path) -> None:
    """So people check an import. InfluxDB 1.6 gives the same answers."""
    async with cluster(tmp_path) as c:
        await c.world.write(LINES)
        for function, values in (("count", [1, 1, 4]), ("first", [1, "it's", 5]), ("last", [1, "it's", 7])):
            (found,) = await ask(c.world, f"SELECT {function.upper()}(*) FROM cpu", epoch="s")
            assert found["columns"] == ["time", f"{function}_n", f"{function}_note", f"{function}_v"]
            assert found["values"] == [[0, *values]]


async def test_a_longer_duration_of_a_database_that_is_there_is_refused(tmp_path: Path) -> None:
    """Who corrected 1d to 30d heard no error, and lost the rows after a day. A client may repeat what it sent."""
    async with cluster(tmp_path) as c:
        for duration, refused in [("1d", False), ("30d", True), ("INF", True), ("24h", False), ("", False)]:
            q = f"CREATE DATABASE prod WITH DURATION {duration}" if duration else "CREATE DATABASE prod"
            (result,) = (await c.world.http.post("/query", data={"q": q})).json()["results"]
            assert "ALTER DATABASE" in result["error"] if refused else "error" not in result, q
