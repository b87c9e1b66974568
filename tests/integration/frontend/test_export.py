"""`metactl export`: other programs read the whole table from its files, each row once."""

import asyncio
import errno
import os
import re
from contextlib import closing, redirect_stderr
from pathlib import Path

import duckdb
import pyarrow.parquet
import pytest
from click.testing import CliRunner

from groundwork.core.errors import Refused
from metactl.commands import export
from metactl.context import SavedContext, write_context
from tests.integration.frontend.harness import cluster, world
from tests.ports import free_ports


@pytest.mark.slow
async def test_a_table_as_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Rows that were written twice are there once; no file has more rows than it may, wherever in time they are."""
    monkeypatch.setattr(export, "ROWS_A_FILE", 30)
    async with cluster(tmp_path) as c:
        w = c.world
        lines = "".join(f"cpu,host=a v={n} {n}\ncpu,host=b w={n} {10**18 + n}\n" for n in range(50))
        for _ in range(2):
            assert (await w.write(lines, params={"db": "logs"})).status_code == 204
            assert await w.rows("ADMIN flush_table('logs.cpu')") == [[1]]

        def exported(*arguments: str) -> str:
            return CliRunner().invoke(export.export, [*arguments, f"--frontend={w.http.base_url}"]).output

        def refused(*arguments: str) -> object:
            return CliRunner().invoke(export.export, [*arguments, "--frontend=http://x"]).exception

        def no_room(descriptor: int) -> None:
            if Path(f"/proc/self/fd/{descriptor}").readlink().parent == folder:
                raise OSError(errno.ENOSPC, "No space left on device")
            sync(descriptor)

        folder, sync = tmp_path / "cpu", os.fdatasync
        with monkeypatch.context() as full:
            full.setattr(os, "fdatasync", no_room)
            await asyncio.to_thread(exported, "logs/cpu", str(folder))
        assert any(folder.iterdir()) and not any(folder.glob("*.parquet")), "a part of it looks like the table"
        assert " files with " in await asyncio.to_thread(exported, "logs/cpu", str(folder))
        rows = [len(pyarrow.parquet.read_table(file)) for file in folder.iterdir()]
        assert sum(rows) == 100 and max(rows) <= 30
        assert "is not empty" in str(await asyncio.to_thread(refused, "cpu", str(folder)))
        found = duckdb.sql(f"SELECT host, count(*), sum(v), sum(w) FROM '{folder}/*.parquet' GROUP BY ALL ORDER BY ALL")
        assert found.fetchall() == [("a", 50, 1225.0, None), ("b", 50, None, 1225.0)]

        assert (await w.write("http/requests v=1 1")).status_code == 204
        for number, name in enumerate(("http/requests", "public/http/requests")):
            assert "1 file with " in await asyncio.to_thread(exported, name, str(tmp_path / f"slash-{number}"))

        assert (await w.sql("CREATE VIEW hosts AS SELECT * FROM logs.cpu")).status_code == 200
        arguments = ["hosts", str(tmp_path / "view"), f"--frontend={w.http.base_url}"]
        assert "is a view" in str((await asyncio.to_thread(CliRunner().invoke, export.export, arguments)).exception)


@pytest.mark.slow
async def test_a_table_that_changes_meanwhile(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Files of two tables, or with other columns, were called an export."""
    monkeypatch.setattr(export, "ROWS_A_FILE", 1)
    async with cluster(tmp_path) as c:
        w = c.world
        assert (await w.write("e v=1 1\ne v=2 2")).status_code == 204
        for change in ("ALTER TABLE e ADD COLUMN w INT", "ALTER TABLE e RENAME TO old; CREATE TABLE e LIKE old"):
            with closing(export.Frontend(str(w.http.base_url), "public")) as frontend:
                files = export._files(frontend, "e")
                await asyncio.to_thread(next, files)
                assert (await w.sql(change)).status_code == 200
                with pytest.raises(Refused, match="export it again"):
                    await asyncio.to_thread(list, files)


@pytest.mark.slow
async def test_a_person_sees_how_far_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It was silent for minutes. A program sees only the last line, as before."""
    monkeypatch.setattr(export, "ROWS_A_FILE", 2)
    async with cluster(tmp_path) as c:
        assert (await c.world.write("e v=1 1\ne v=2 2\ne v=3 3\ne v=4 4")).status_code == 204
        typed = [f"--frontend={c.world.http.base_url}", "e"]
        person, terminal = os.openpty()
        with os.fdopen(person, "rb", 0) as screen:
            with os.fdopen(terminal, "w") as stderr, redirect_stderr(stderr):
                await asyncio.to_thread(export.export.main, [*typed, str(tmp_path / "seen")], standalone_mode=False)
                stderr.write("next\n")
            shown = b""
            while not shown.endswith(b"next\r\n"):
                shown += screen.read(4_096)
        assert re.findall(rb"\r(\d) of 4 rows; wrote ", shown) == [b"2", b"4"]
        assert shown.endswith(b"\nnext\r\n"), "what comes next has a line of its own"
        piped = await asyncio.to_thread(CliRunner().invoke, export.export, [*typed, str(tmp_path / "piped")])
        assert re.fullmatch(r"2 files with [\d,]+ bytes in \S+\n", piped.output)


async def test_a_frontend_that_gives_less_time_is_asked_for_less(tmp_path: Path) -> None:
    """It had refused each query of the export."""
    async with cluster(tmp_path, deadline_ms=20_000, deadline_ms_max=20_000) as c:
        assert (await c.world.write("cpu v=1 1")).status_code == 204
        arguments = ["cpu", str(tmp_path / "cpu"), f"--frontend={c.world.http.base_url}"]
        assert "1 file with " in (await asyncio.to_thread(CliRunner().invoke, export.export, arguments)).output


async def test_it_passes_over_a_lost_frontend_of_the_local_cluster(tmp_path: Path) -> None:
    """It had asked only the first one."""
    async with world() as w:
        await w.frontend.routes.ready(20_000)
        lost, living = f"127.0.0.1:{free_ports(1)[0]}", w.http.base_url.netloc.decode()
        for name, address in (("fe-1", lost), ("fe-2", living)):
            (tmp_path / f"{name}.toml").write_text(f'http_listen = "{address}"\npostgres_listen = ""\n')
        write_context(SavedContext(metasrv=[w.replica.address], cluster_id="", folder=str(tmp_path)))
        assert await asyncio.to_thread(export._started_here, "") == f"http://{living}"
