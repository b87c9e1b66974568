"""The guide's upgrade, on real processes: one host after the other gets the next release, while everybody writes."""

import asyncio
import random
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from datanode_agent.engine.reading import WHOLE_BYTES
from groundwork.core.errors import Refused
from groundwork.core.ids import region_id
from groundwork.core.wire import table_from_wire
from groundwork.lanes.format import FORMAT_VERSION
from groundwork.objects.sites import SitesStore
from groundwork.runtime.clock import boottime_ms
from metactl import stores
from metactl.asking import Metasrv
from metactl.drill.inputs import TABLE, create_table_sql, files_under
from metactl.drill.lines import LineProtocol
from metactl.drill.routing import table_serves
from metactl.drill.silence import gaps
from metactl.drill.single import Single
from metactl.drill.sql import SqlFailed, read_back, run_sql
from metactl.drill.verify import check
from metactl.drill.waiting import DrillFailed, go_on, until
from metactl.drill.workload import Workload
from metactl.local.cluster import Cluster
from metactl.local.layout import Layout, LocalTiming, plan_layout, plan_stores, ports_needed
from metactl.local.ports import PortHolder
from metasrv.core.stores import at_risk
from tests.upgrade.formats import released
from tests.upgrade.hosts import Hosts
from tests.upgrade.sources import last_release, next_release

SAYS = "run the release that the other replicas run"
SITES = (1, 2)  # those with a datanode
REGIONS, ROWS = 6, 400
SIZES = (300, 5_000, 3 << 20)  # kept with its name, sent in the log, and a file of its own


@pytest.fixture(scope="module")
def releases(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """The sources of the last one, and of the next."""
    return last_release(tmp_path_factory.mktemp("old")), next_release(tmp_path_factory.mktemp("new"))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_stores_of_two_releases_take_all_from_each_other(releases: tuple[Path, Path], tmp_path: Path) -> None:
    """P1: whichever leads, every site comes to the same names and bodies, also while sites are upgraded one by one.

    A large body has two copies before it has its name.
    """
    old, new = releases
    ports, bodies = PortHolder(), [random.Random(size).randbytes(size) for size in SIZES]
    free = (f"127.0.0.1:{port}" for port in ports.take(6))
    members = tuple(plan_stores(tmp_path / "stores", free, "0" * 32, None, ""))
    addresses = [member.listen for member in members]

    async def put(folder: str) -> None:
        sites = [SitesStore([address], None) for address in addresses]
        for number, site in enumerate(sites):
            keys = [f"{folder}/{number}/{len(body)}" for body in bodies]
            for key, body in zip(keys, bodies, strict=True):
                await site.create(key, body)
            for other in sites:
                assert await other.get_many(keys) == bodies
            await site.delete(keys[:1])
            for other in sites:
                assert await other.list(f"{folder}/{number}/") == sorted(keys[1:])
        for site in sites:
            await site.close()

    with closing(ports), Hosts(Layout(tmp_path / "stores", "0" * 32, members, LocalTiming()), old) as cluster:
        cluster.start()
        cluster.wait_ready()
        for site, sources in ((1, new), (2, new), (3, new), (2, old)):
            cluster.upgrade(site, sources)
            for member in members:
                stores.lead(addresses, None, member.name)
                asyncio.run(put(f"{sources.name}/{site}/{member.name}"))
            until("every site has all", lambda: not at_risk(stores.statuses(addresses, None)))


@contextmanager
def writers(cluster: Cluster, client: Metasrv) -> Iterator[Workload]:
    """A table with rows, and writers that go on. In the end every acknowledged row is there."""
    frontends = [member.http for member in cluster.layout.of("frontend")]
    run_sql(frontends[0], create_table_sql(TABLE, REGIONS))
    until("every region serves", lambda: table_serves(lambda: client.routes(TABLE)))
    load = Workload(table_from_wire(client.routes(TABLE).table), LineProtocol(frontends, TABLE), 2, seed=1)
    try:
        load.bulk_load(list(files_under(Path(pytest.__file__).parents[1], ROWS)))
        load.start_live(0.5)
        yield load
    finally:
        load.stop(30.0)
    load.check()
    verdict = check(load.ledger, read_back(frontends[0], TABLE))
    assert (verdict.lost, verdict.wrong) == (0, 0), verdict.examples
    print(f"{verdict.acked:,} rows acknowledged, none lost")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_cluster_gets_the_next_release(releases: tuple[Path, Path], tmp_path: Path) -> None:
    """P1: nothing is lost. Old and new run together, and there is a way back, until an operator activates what is new.

    He has to wait for the last host. From then on the old release does not start any more, and says why.
    """
    old, new = releases
    ports = PortHolder()
    layout = plan_layout(
        tmp_path / "cluster", ports.take(ports_needed(SITES, "sites")), LocalTiming(), datanode_sites=SITES,
        stores="sites",
    )  # fmt: skip
    client = Metasrv(layout.metasrv_addresses, layout.cluster_id)
    homes = [member.listen for member in layout.of("store")]
    try:
        with Hosts(layout, old) as cluster:
            cluster.start()
            cluster.wait_ready()
            with writers(cluster, client) as load:
                began_ms = boottime_ms()
                for site, sources in ((1, new), (2, new), (3, new), (1, old)):
                    cluster.upgrade(site, sources)
                    until("another site may be lost", lambda: not at_risk(stores.statuses(homes, None)))
                    load.check()
                    for member in layout.of("frontend"):
                        assert run_sql(member.http, f"SELECT count(*) FROM {TABLE}") >= [[ROWS]]
                with pytest.raises(Refused, match=r"yet: dn-1 knows level \d+, metasrv-1 knows level \d+\. "):
                    client.operate("activate", {}, "ops")
                cluster.upgrade(1, new)
                with pytest.raises(Refused, match="metactl activate"):
                    client.operate("greet", {}, "ops")
                assert client.operate("activate", {}, "ops").committed
                assert client.operate("greet", {}, "ops").committed
                go_on(1.0, load.check)
                silent = gaps(load.acks, load.table.region_ids, began_ms, boottime_ms())
            print(f"upgraded in {(boottime_ms() - began_ms) / 1000:.0f} s; the longest between two writes to a "
                  f"region: {max(until_ms - since_ms for since_ms, until_ms, _ in silent):,.0f} ms")  # fmt: skip
            for name, said in (("metasrv-3", SAYS), ("dn-2", "Run the release there that metasrv runs")):
                cluster.kill([name])
                cluster.sources[layout.member(name).site] = old
                cluster.spawn(name)
                until(f"{name} ends", lambda name=name: not cluster.running(name))  # type: ignore[misc]
                assert said in cluster.tail(name)
    finally:
        client.close()
        ports.close()


def _start(alone: Single, data: str, sources: Path) -> None:
    alone.kill()
    alone._environment["PYTHONPATH"] = str(sources)
    alone.start("--data", data, "--port", str(alone.port))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_each_release_works_with_the_files_of_the_other(releases: tuple[Path, Path], tmp_path: Path) -> None:
    """P1: it reads them, backs them up and merges them. Small files are fetched whole, and large ones in parts."""
    old, new = releases
    data, chance, rows = tmp_path / "data", random.Random(1), list[list[str]]()
    left = set[bytes]()  # the files that the other release has flushed

    def files() -> set[Path]:
        return set(data.rglob("*.parquet"))

    with closing(Single(tmp_path)) as alone:
        for sources in (old, new, old, new):
            _start(alone, str(data), sources)
            run_sql(alone.address, "CREATE TABLE IF NOT EXISTS t (word STRING, ts TIMESTAMP TIME INDEX)")
            assert run_sql(alone.address, "SELECT word FROM t ORDER BY ts") == rows
            backups = tmp_path / f"backups-{len(rows)}"
            alone.command("backup", "create", str(backups))
            assert left <= {copy.read_bytes() for copy in backups.rglob("*.parquet.*")}
            left.clear()
            before = files()
            run_sql(alone.address, "ADMIN compact_table('t')")
            assert bool(files() - before) == bool(rows)
            assert run_sql(alone.address, "SELECT word FROM t ORDER BY ts") == rows
            for count in (1, 6):
                before = files()
                for _ in range(count):
                    word = chance.randbytes(WHOLE_BYTES // 5).hex()
                    run_sql(alone.address, f"INSERT INTO t VALUES ('{word}', {len(rows)})")
                    rows.append([word])
                run_sql(alone.address, "ADMIN flush_table('t')")
                (flushed,) = files() - before
                assert (flushed.stat().st_size > WHOLE_BYTES) == (count > 1)
                left.add(flushed.read_bytes())


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_standalone_gets_the_next_release(releases: tuple[Path, Path], tmp_path: Path) -> None:
    """P1: it goes on with its rows, there and back, and a backup of the old release is read by the new one."""
    old, new = releases
    data, backups = str(tmp_path / "data"), str(tmp_path / "backups")
    with closing(Single(tmp_path)) as alone:
        for number, sources in enumerate((old, new, old, new)):
            _start(alone, data, sources)
            if not number:
                run_sql(alone.address, "CREATE TABLE t (n BIGINT, ts TIMESTAMP TIME INDEX)")
            run_sql(alone.address, f"INSERT INTO t VALUES ({number}, {number})")
            if not number:
                alone.command("backup", "create", backups)
            found = run_sql(alone.address, "SELECT n FROM t ORDER BY n")
            assert found == [[n] for n in range(number + 1)]
        alone.command("restore", backups, "--table", "t", "--as", "t_before", "--yes")
        assert run_sql(alone.address, "SELECT n FROM t_before") == [[0]]

        def formats_of_lanes() -> set[int]:
            run_sql(alone.address, "INSERT INTO t VALUES (9, 9)")
            found = set()
            for path in tmp_path.glob("data/**/lanes/*/*/*/0*"):
                with suppress(FileNotFoundError):  # it was trimmed meanwhile
                    found.add(path.read_bytes()[3])
            return found

        assert max(formats_of_lanes()) == released()["lanes"][0]
        alone.command("activate", "--yes")
        until("its lanes have the new format, without a restart", lambda: FORMAT_VERSION in formats_of_lanes())
        with pytest.raises(DrillFailed, match=SAYS):
            _start(alone, data, old)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_loss_in_the_middle_of_an_upgrade(releases: tuple[Path, Path], tmp_path: Path) -> None:
    """P1: release 0.5 finds a damaged entry. A new datanode gives it up only by an acceptance that names it."""
    old, new = releases
    ports, region = PortHolder(), {"region_id": region_id(1, 0)}
    layout = plan_layout(tmp_path / "cluster", ports.take(ports_needed(SITES)), LocalTiming(), datanode_sites=SITES)
    client, frontend = Metasrv(layout.metasrv_addresses, layout.cluster_id), layout.member("fe-1").http

    def crash(name: str) -> None:
        cluster.kill([name])
        cluster.spawn(name)
        cluster.wait_ready([name])

    def check_reads_only() -> None:
        with pytest.raises(SqlFailed, match="until an operator accepts the loss"):
            run_sql(frontend, "INSERT INTO t VALUES ('refused', 9)")
        assert run_sql(frontend, "SELECT word FROM t ORDER BY ts") == [["before"], ["behind"]]

    with closing(ports), closing(client), Hosts(layout, old) as cluster:
        cluster.start()
        cluster.wait_ready()
        run_sql(frontend, "CREATE TABLE t (word STRING, ts TIMESTAMP TIME INDEX)")
        for at, word in enumerate(("before", "damaged", "behind")):
            run_sql(frontend, f"INSERT INTO t VALUES ('{word}', {at})")
        (second,) = (p for p in tmp_path.rglob("lanes/*/*/*/0*") if b"damaged" in p.read_bytes())
        second.write_bytes(second.read_bytes().replace(b"damaged", b"DAMAGED"))
        crash(client.routes("t").routes[0].node_id)
        until("the loss is reported", lambda: bool(client.status().stuck))
        for site in SITES:
            cluster.sources[site] = new
            crash(f"dn-{site}")  # after SIGTERM it would wait a minute for the move that a leader of 0.5 plans
            cluster.restart(f"fe-{site}")
            cluster.restart(f"metasrv-{site}")
            check_reads_only()

        client.operate("transfer-leader", {"to": "metasrv-3"}, "ops")  # the last one of the old release
        assert client.operate("accept-loss", region, "ops").committed
        client.operate("transfer-leader", {"to": "metasrv-1"}, "ops")
        until("the region asks again", lambda: bool(client.status().stuck))
        with pytest.raises(Refused, match="metactl activate"):
            client.operate("accept-loss", region, "ops")
        for sources in (new, old, new):
            cluster.upgrade(3, sources)
        check_reads_only()

        cluster.kill(["metasrv-3"])
        with pytest.raises(Refused, match="metasrv-3 does not answer"):
            client.operate("activate", {}, "ops")
        assert client.operate("activate", {"without": "metasrv-3"}, "ops").committed
        assert "1 damaged place" in client.operate("accept-loss", region, "ops").summary
        until("the region serves", lambda: table_serves(lambda: client.routes("t")))
        run_sql(frontend, "INSERT INTO t VALUES ('after', 3)")
        assert run_sql(frontend, "SELECT word FROM t ORDER BY ts") == [["before"], ["behind"], ["after"]]
        cluster.spawn("metasrv-3")
        cluster.wait_ready(["metasrv-3"])
