"""ADMIN: rows become files, files are merged, and a region moves, as GreptimeDB's users order it."""

from pathlib import Path

from tests.integration.frontend.harness import cluster


async def test_orders_for_a_table(tmp_path: Path) -> None:
    """Each flush makes a file of each region that has new rows; merged, there is one, with all rows."""
    async with cluster(tmp_path, ("dn-1", "dn-2")) as c:
        w = c.world

        def files() -> list[int]:
            engines = [node.agent._engine for node in c.nodes.values()]
            return sorted(region.sst_files for engine in engines for region in engine.regions())

        made = """CREATE TABLE cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX, v DOUBLE)
                PARTITION ON COLUMNS (host) (host < 'm', host >= 'm')"""
        assert (await w.sql(made)).status_code == 200
        for round_ in range(3):
            assert (await w.sql(f"INSERT INTO cpu VALUES ('a', {round_}, 1), ('z', 0, {round_})")).status_code == 200
            assert await w.rows("ADMIN flush_table('cpu')") == [[2]]
        assert files() == [3, 3]
        assert await w.rows("ADMIN compact_table('public.cpu')") == [[2]]
        assert files() == [1, 1]
        assert await w.rows("SELECT host, count(*), max(v) FROM cpu GROUP BY host ORDER BY host") == [
            ["a", 3, 1.0], ["z", 1, 2.0],
        ]  # fmt: skip


async def test_a_region_moves(tmp_path: Path) -> None:
    """From the datanode that has it, by the number that information_schema tells; anything else says what is wrong."""
    async with cluster(tmp_path, ("dn-1", "dn-2")) as c:
        w = c.world
        assert (await w.sql("CREATE TABLE t (ts TIMESTAMP TIME INDEX)")).status_code == 200
        assert await w.rows("ADMIN flush_table('t')") == [[1]]
        peers = "SELECT region_id, node_id FROM information_schema.region_peers"
        ((region, source),) = await w.rows(peers)
        target = "dn-2" if source == "dn-1" else "dn-1"
        for order, why in (
            (f"migrate_region({region}, '{target}', '{source}')", f"is on {source}"),
            (f"migrate_region({region}, '{source}', 'dn-9')", "dn-9 is not registered"),
            ("flush_region('9.0')", "no region 9.0"),
            ("flush_table('nothing')", "nothing"),
            ("reboot()", "there are flush_table"),
        ):
            answer = await w.sql(f"ADMIN {order}")
            assert answer.status_code == 400 and why in answer.json()["error"], answer.text
        ((procedure, plan),) = await w.rows(f"ADMIN migrate_region({region}, '{source}', '{source}')")
        assert procedure is None and f"is on {source} already" in plan
        ((procedure, plan),) = await w.rows(f"ADMIN migrate_region({region}, '{source}', '{target}')")
        assert procedure.startswith("0x") and target in plan


async def test_a_region_is_named_by_its_table(tmp_path: Path) -> None:
    """The table is that of the session's database, unless another one is named."""
    async with cluster(tmp_path, ("dn-1", "dn-2")) as c:
        w = c.world
        made = """CREATE TABLE cpu (ts TIMESTAMP TIME INDEX); CREATE DATABASE lab;
                CREATE TABLE lab.cpu (host STRING PRIMARY KEY, ts TIMESTAMP TIME INDEX)
                PARTITION BY HASH (host) PARTITIONS 2"""
        assert (await w.sql(made)).status_code == 200
        assert await w.rows("ADMIN flush_region('cpu.0')") == [[1]]
        assert await w.rows("ADMIN compact_region('lab.cpu.1')") == [[1]]
        assert await w.rows("USE lab; ADMIN flush_region('cpu.1')") == [[1]]
        for order, why in (
            ("flush_region('cpu.1')", "there is no cpu.1: the last region of cpu is cpu.0"),
            ("flush_region('nothing.0')", "nothing"),
            ("migrate_region('lab.cpu.1', 'dn-9', 'dn-1')", "region 2.1 is on dn-"),
        ):
            answer = await w.sql(f"ADMIN {order}")
            assert answer.status_code == 400 and why in answer.json()["error"], answer.text
        ((source,),) = await w.rows(f"SELECT node_id FROM information_schema.region_peers WHERE region_id = {1 << 32}")
        target = "dn-2" if source == "dn-1" else "dn-1"
        ((procedure, plan),) = await w.rows(f"ADMIN migrate_region('cpu.0', '{source}', '{target}')")
        assert procedure.startswith("0x") and f"1 region to move to {target}" in plan
