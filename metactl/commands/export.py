"""`metactl export`: a table as Parquet files, for DuckDB, Polars, Spark, and whatever else reads them."""

import re
import secrets
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, NamedTuple

import click

from groundwork.core.errors import BadInput, Refused, Unknown
from groundwork.core.table import DATABASE
from groundwork.core.words import counted
from groundwork.runtime.disk import exists, make_folder, sync_folder, write_synced
from groundwork.runtime.rpc import is_loopback
from metactl.commands.backup import as_json
from metactl.context import settings, started_here
from metactl.progress import Line
from metactl.render import bytes_text

ROWS_A_FILE = 1_000_000
DEADLINE_S = 600
TRIES_MAX = 60
UNFINISHED = ".exporting"  # ends the name of each file until all are there: nobody takes a part for the table
TOO_MUCH = "6000"  # the code of a limit: of the query itself with 400, of all that run now with 503
_LESS_TIME = re.compile(r"x-deadline-ms: '\d+' is not 1 to (\d+)")  # from a frontend with a lower deadline_ms_max
PROXIES = ". The environment names a proxy: if that does not reach the frontend, put its host into no_proxy"


class Frontend:
    """Asks one frontend in SQL. Raises BadInput where its URL, or a proxy of the environment, cannot be used."""

    def __init__(self, url: str, database: str) -> None:
        from urllib.request import getproxies

        import httpx  # which other commands do without

        headers = {"x-deadline-ms": str(1000 * DEADLINE_S)}
        params = {"db": database, "consistency": "strong"}
        try:
            here = is_loopback(f"{httpx.URL(url).host}:0")
        except httpx.InvalidURL as error:
            raise BadInput("--frontend", "it is no URL: write it as http://HOST:4000, or http://[::1]:4000") from error
        direct = httpx.HTTPTransport() if here else None  # a proxy would ask its own machine
        self._hint = PROXIES if not here and getproxies().keys() & {"http", "https", "all"} else ""
        try:
            self._http = httpx.Client(
                base_url=url, params=params, headers=headers, timeout=DEADLINE_S + 10, transport=direct
            )
        except (ImportError, ValueError, httpx.InvalidURL) as error:  # ImportError: a proxy of SOCKS
            raise BadInput(
                "the environment", "its http_proxy, https_proxy, all_proxy or no_proxy cannot be used. SOCKS is not "
                "known here, nor are brackets in no_proxy: correct or unset them for this command"
            ) from error  # fmt: skip
        self._failed = httpx.HTTPError

    def ask(self, sql: str, form: str = "json") -> bytes | None:
        """The answer; None where it is too much for one query. Raises Refused, Unknown."""
        why = ""
        for _ in range(TRIES_MAX):
            try:
                answer = self._http.post("/v1/sql", data={"sql": sql, "format": form})
            except self._failed as error:
                raise Unknown(f"the frontend did not answer: {error or type(error).__name__}{self._hint}") from error
            if answer.status_code == 200:
                return answer.content
            if answer.status_code == 400 and (most := _LESS_TIME.search(answer.text)):
                self._http.headers["x-deadline-ms"] = most[1]
                continue
            if answer.status_code != 503:
                if answer.headers.get("x-greptime-err-code") == TOO_MUCH:
                    return None
                raise Refused("refused", f"{answer.status_code}: {answer.text[:500]}")
            why = answer.text[:500]
            time.sleep(float(answer.headers.get("Retry-After", 1)))
        raise Unknown(why)

    def close(self) -> None:
        """Let go of the connection."""
        self._http.close()

    def rows(self, sql: str) -> list[list[Any]]:
        """Of a small answer."""
        import msgspec

        answer = self.ask(sql)
        if answer is None:
            raise Refused("too_much", f"the frontend has no room for the query {sql!r}: type it there, to see why")
        found: list[list[Any]] = msgspec.json.decode(answer)["output"][0]["records"]["rows"]
        return found


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _named(url: str, table: str) -> tuple[str, str]:
    """Database and name. Both may have a slash in them, so it takes the databases to tell where one ends."""
    if "/" not in table:
        return DATABASE, table
    with closing(Frontend(url, DATABASE)) as frontend:
        found = [database for (database,) in frontend.rows("SHOW DATABASES") if table.startswith(f"{database}/")]
    return (max(found), table.removeprefix(f"{max(found)}/")) if found else (DATABASE, table)


class _File(NamedTuple):
    """With the rows so far, and those that the table had at first. Both are rough while others write."""

    body: bytes
    rows: int
    of_rows: int


def _files(frontend: Frontend, name: str) -> Iterator[_File]:
    """The rows as Parquet, ordered by time from file to file. A span with too many for one of them is halved."""
    before = _described(frontend, name)
    times = [row[0] for row in before[0] if row[5] == "TIMESTAMP"]
    if not times:
        raise BadInput("TABLE", f"{name} is a view: name a table, or have COPY (SELECT ...) TO write its rows")
    table, at = _quoted(name), _quoted(times[0])
    spans, done, of_rows = ["true"], 0, 0
    while spans:
        found = f"FROM {table} WHERE {spans.pop()}"
        ((rows, first, last),) = frontend.rows(f"SELECT count(*), min({at}), max({at}) {found}")
        if not rows:
            continue
        of_rows = of_rows or rows
        small = rows <= ROWS_A_FILE or first == last
        file = frontend.ask(f"SELECT * {found}", "parquet") if small else None
        if file is not None:
            done += rows
            yield _File(file, done, max(done, of_rows))
        elif first == last:
            raise Refused("too_much", f"the rows of one time ({first}) are more than one query may hold")
        else:
            middle = (first + last + 1) // 2
            spans += [f"{at} >= {middle} AND {at} <= {last}", f"{at} >= {first} AND {at} < {middle}"]
    if _described(frontend, name) != before:
        raise Refused("conflict", f"{name} got other columns meanwhile, or is another table now: export it again")


def _described(frontend: Frontend, name: str) -> tuple[list[list[Any]], list[list[Any]]]:
    """Its columns, and the ids of its regions, which no other table has."""
    columns = frontend.rows(f"DESCRIBE TABLE {_quoted(name)}")
    is_table = any(row[5] == "TIMESTAMP" for row in columns)
    return columns, [row[:2] for row in frontend.rows(f"SHOW REGIONS FROM {_quoted(name)}")] if is_table else []


def _started_here(metasrv: str) -> str:
    """A frontend of the cluster that was started here last. Raises BadInput where another one is meant, or none."""
    listens = [one["http_listen"] for one in started_here() if "postgres_listen" in one]
    if metasrv or not listens:
        raise BadInput("--frontend", "name a frontend of the cluster, such as http://127.0.0.1:4000")
    from metactl.local.cluster import is_ready  # which other commands do without

    return f"http://{next(filter(is_ready, listens), listens[0])}"


@click.command()
@click.argument("table")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--frontend", "url", envvar="METASRV_FRONTEND", metavar="URL",
              help="Such as http://127.0.0.1:4000; with users: https://NAME:PASSWORD@HOST:PORT. Without it: that of the"
                   " cluster that was started here.")  # fmt: skip
@click.pass_context
def export(ctx: click.Context, table: str, folder: Path, url: str | None) -> None:
    """Write TABLE, or DATABASE/TABLE, as Parquet files into a new FOLDER, whatever its size.

    Each row is there once, as it was when its file was written; others may write meanwhile, but add no columns.
    """
    if exists(folder) and any(path.suffix != UNFINISHED for path in folder.iterdir()):
        raise BadInput("FOLDER", f"{folder} is not empty: name a new one")
    url = url or _started_here(settings(ctx).metasrv)
    database, name = _named(url, table)
    make_folder(folder)
    for left in list(folder.glob(f"*{UNFINISHED}")):
        left.unlink()
    # Who still runs beside this one fails, and mixes in none. Not by the pid: in containers all have the same.
    files, size, ending = 0, 0, f".{secrets.token_hex(8)}{UNFINISHED}"
    line = Line()
    try:
        with closing(Frontend(url, database)) as frontend:
            for files, file in enumerate(_files(frontend, name), 1):
                write_synced(folder / f"{files:06}{ending}", file.body)
                size += len(file.body)
                line.tell(f"{file.rows:,} of {file.of_rows:,} rows; wrote {bytes_text(size)}")
    finally:
        line.end()
    for number in range(1, files + 1):
        (folder / f"{number:06}{ending}").rename(folder / f"{number:06}.parquet")
    sync_folder(folder)  # the table may be dropped next
    said = f"{counted(files, 'file')} with {size:,} bytes in {folder}"
    in_json = ctx.find_root().params.get("output") == "json"
    click.echo(as_json({"files": files, "bytes": size, "folder": str(folder)}) if in_json else said)


COMMANDS = (export,)
