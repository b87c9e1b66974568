"""Who may come in: over HTTPS and PostgreSQL's protocol with TLS, by real clients."""

import asyncio
import base64
import ssl
from collections.abc import Sequence
from pathlib import Path

import httpx
import psycopg
import pytest
from click.testing import CliRunner

from groundwork.core.errors import BadInput
from metactl.commands.users import user
from metasrv.core.replicated.audit import AuditEvent
from metasrv_frontend.config import FrontendConfig, ServerTls, check_config
from metasrv_frontend.core.users import verifier_of
from tests.authority import Authority
from tests.integration.frontend.harness import cluster, world
from tests.integration.postgres.harness import LINES, rows, said
from tests.ports import free_ports

SECRET = verifier_of("secret", b"0123456789abcdef")


async def http_story(http: httpx.AsyncClient) -> None:
    """Each way to say who one is, and what each user may."""

    async def write(**options: object) -> int:
        return (await http.post("/write", content=LINES, **options)).status_code  # type: ignore[arg-type]

    assert (await http.get("/health")).status_code == 200
    assert await write(auth=("ann", "secret")) == 204
    assert await write(headers={"Authorization": "Token agent:secret"}) == 204
    assert await write(headers={"Authorization": "Bearer ann:secret"}) == 204
    assert await write(params={"u": "ann", "p": "secret"}) == 204
    greptime = "Basic " + base64.b64encode(b"ann:secret").decode()
    assert await write(headers={"x-greptime-auth": greptime}) == 204
    unpadded = base64.b64encode(b"ann:secret").decode().rstrip("=")  # as ADBC sends it to the port of Flight
    assert await write(headers={"Authorization": f"Basic {unpadded}"}) == 204
    for nobody in ({}, {"auth": ("ann", "wrong")}, {"auth": ("eve", "secret")}):
        assert await write(**nobody) == 401
    assert await write(auth=("bob", "secret")) == 403
    for name, status in (("agent", 403), ("bob", 400)):  # its answer would tell which tables there are
        assert (await http.post("/v1/prometheus/read", content=b"?", auth=(name, "secret"))).status_code == status
    # Starlette 1.10 routes a path that has a line end behind it.
    assert (await http.post("/v1/prometheus/read%0A", content=b"?", auth=("agent", "secret"))).status_code == 403
    for name, sql, status in (
        ("bob", "SELECT count(*) FROM cpu", 200),
        ("bob", "DROP TABLE cpu", 403),
        ("agent", "SELECT count(*) FROM cpu", 403),
        # A refusal would show the value that does not fit.
        ("agent", "INSERT INTO cpu (usage) VALUES ((SELECT max(host) FROM cpu))", 403),
        ("agent", "INSERT INTO cpu (usage) VALUES ((SELECT max(table_name) FROM information_schema.tables))", 403),
        ("agent", "INSERT INTO cpu (usage) VALUES ((SELECT absent FROM cpu))", 403),  # or name the columns
        ("agent", "COPY cpu FROM 'of/another.csv'", 403),
        ("agent", "DELETE FROM cpu WHERE CAST(host AS INT) = 1", 403),
        ("agent", "CREATE TABLE own (ts TIMESTAMP TIME INDEX); INSERT INTO own VALUES (now()); TRUNCATE own", 200),
        ("ann", "ADMIN flush_table('cpu')", 403),
        ("root", "ADMIN flush_table('cpu')", 200),
        ("ann", "ADMIN flush_region('cpu.0')", 403),
        ("ann", "ADMIN migrate_region('nothing.0', 'dn-1', 'dn-2')", 403),
        ("root", "ADMIN flush_region('cpu.0')", 200),
    ):
        answer = await http.post("/v1/sql", data={"sql": sql}, auth=(name, "secret"))
        assert answer.status_code == status, answer.text


async def changes_story(http: httpx.AsyncClient, address: str, acts: Sequence[AuditEvent]) -> None:
    """At each door, what somebody changes is recorded under his name."""
    await http.post("/v1/sql", data={"sql": "ALTER TABLE own SET 'ttl'='1d'"}, auth=("agent", "secret"))
    await http.post("/query", data={"q": "CREATE DATABASE old"}, auth=("root", "secret"))
    async with await psycopg.AsyncConnection.connect(f"{address} user=ann password=secret", autocommit=True) as ann:
        await ann.execute("DROP TABLE own")
    told = [(act.fields["who"], act.kind) for act in acts]
    assert told == [("agent", "set-options"), ("root", "create-database"), ("ann", "drop-table")]


@pytest.mark.slow
async def test_users_and_tls(tmp_path: Path) -> None:
    """Right passwords come in, in each form that clients send; others do not, and not without limit."""
    tls = Authority(tmp_path).issue("fe-1")
    users = tmp_path / "users"
    users.write_text(f"ann={SECRET}\nbob:ro={SECRET}\nagent:wo={SECRET}\nroot:admin={SECRET}\n")
    port = free_ports(1)[0]
    files = ServerTls(tls.certificate, tls.key)
    settings = {"users_file": str(users), "client_tls": files, "wrong_passwords_max": 8}
    context = ssl.create_default_context(cafile=tls.authority)

    async def postgres_story(address: str) -> None:
        async with await psycopg.AsyncConnection.connect(f"{address} user=bob password=secret", autocommit=True) as bob:
            assert await rows(bob, "SELECT current_user, count(*) FROM cpu") == [("bob", 2)]
            assert len(str((await rows(bob, "SELECT repeat('x', 1000000)"))[0][0])) == 1_000_000
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                await bob.execute("DROP TABLE cpu")
            await bob.rollback()
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                await bob.execute("BEGIN; DROP TABLE cpu")
            await bob.rollback()
            agent = await psycopg.AsyncConnection.connect(f"{address} user=agent password=secret", autocommit=True)
            with pytest.raises(psycopg.errors.InvalidPassword, match="agent has another password now; no row"):
                async with agent, agent.cursor().copy("COPY cpu (host) FROM STDIN") as copy:
                    users.write_text(f"ann={SECRET}\nagent:wo={verifier_of('another', b'0123456789abcdef')}\n")
                    with pytest.raises(psycopg.errors.InvalidPassword, match="no user bob any more"):
                        async with asyncio.timeout(30):  # the file is looked at once a second
                            while True:
                                await bob.execute("SHOW TimeZone")  # not even what the connection knows by itself
                    await copy.write("late\n")
            assert bob.closed
        words = set()
        for wrong in ("user=ann password=wrong", "user=eve password=secret", "user=bob password=secret"):
            with pytest.raises(psycopg.OperationalError) as told:
                await psycopg.AsyncConnection.connect(f"{address} {wrong}")
            words.add(str(told.value).rpartition("FATAL:")[2].strip())
        assert words == {"the user name or the password is wrong"}

    async with cluster(tmp_path, postgres_listen=f"127.0.0.1:{port}", **settings) as found:
        base = str(found.world.http.base_url).replace("http:", "https:")
        async with httpx.AsyncClient(base_url=base, verify=context, timeout=60) as http:
            await http_story(http)
            address = f"host=127.0.0.1 port={port} sslmode=verify-full sslrootcert={tls.authority}"
            await changes_story(http, address, found.world.replica.machine.state.acts)
            await postgres_story(address)
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(said(b"", b"\0\3\0\0user\0ann\0\0") + said(b"p", b"SCRAM-SHA-256\0\0\0\0\x09n,,n=,r=x"))
            await reader.readuntil(b",i=")
            await asyncio.gather(*(http.get("/metrics", auth=("ann", "guess")) for _ in range(8)))
            writer.write(said(b"p", b"a guess that was begun before the others"))
            assert b"wrong_passwords_max" in await reader.read()
            writer.close()
            last = await http.get("/metrics", auth=("ann", "guess"), headers={"X-Forwarded-For": "10.0.0.1"})
            assert (last.status_code, "wrong_passwords_max" in last.text) == (429, True)
            for who, status in ((("agent", "another"), 429), (("ann", "secret"), 200)):  # she had been let in
                assert (await http.get("/metrics", auth=who)).status_code == status
            for path in ("/write", "/v1/prometheus/write"):  # agents drop what gets 429
                assert (await http.post(path, auth=("agent", "another"))).status_code == 503
            with pytest.raises(psycopg.OperationalError, match="wrong_passwords_max"):
                await psycopg.AsyncConnection.connect(f"{address} user=ann password=secret")


def test_what_other_machines_can_reach() -> None:
    """Without users and TLS a frontend listens beyond its machine only when that is said in so many words."""
    files = ServerTls("a.pem", "a.key")

    def config(**settings: object) -> FrontendConfig:
        values = {"http_listen": "127.0.0.1:4000", **settings}
        return FrontendConfig("0" * 32, "fe-1", "site-1/zone-a", metasrv=["127.0.0.1:2"], **values)  # type: ignore[arg-type]

    for field in ("http_listen", "postgres_listen"):
        there = {field: "0.0.0.0:4000"}
        for more in ({}, {"users_file": "users"}, {"client_tls": files}):
            with pytest.raises(BadInput, match="serve_unprotected"):
                check_config(config(**there, **more))
        check_config(config(**there, users_file="users", client_tls=files))
        check_config(config(**there, serve_unprotected=True))


async def test_other_machines_speak_tls_to_the_port_of_postgres(tmp_path: Path) -> None:
    """There it is the client that asks for TLS; one that does not is not served in the clear."""
    tls = Authority(tmp_path).issue("fe-1")
    (tmp_path / "users").write_text(f"ann={SECRET}\n")
    port = free_ports(1)[0]
    settings = {"users_file": str(tmp_path / "users"), "client_tls": ServerTls(tls.certificate, tls.key)}
    async with world(postgres_listen=f"0.0.0.0:{port}", **settings):
        address = f"host=127.0.0.1 port={port} user=ann password=secret"
        with pytest.raises(psycopg.OperationalError, match="sslmode"):
            await psycopg.AsyncConnection.connect(f"{address} sslmode=disable")
        await (await psycopg.AsyncConnection.connect(address)).close()


async def test_passwords_that_clients_of_postgres_normalize(tmp_path: Path) -> None:
    """Each works there as over HTTP, also those that libpq leaves alone. A verifier of release 0.5 still counts."""
    passwords = (
        "a\u00a0b", "e\u0301\u2168", "a\u00adb\u200b", "\u00ad", "\u2168\x07", "\u2168\U0001f600", "\u0627\u00a01",
        "\u0627\u00a0\u0627", "\u0627\u00a0a\u0627",
    )  # fmt: skip
    lines = [CliRunner().invoke(user, [f"u{n}", "--password", word]).output for n, word in enumerate(passwords)]
    (tmp_path / "users").write_text("".join(lines) + f"old={verifier_of(passwords[0], b'0123456789abcdef')}\n")
    port = free_ports(1)[0]
    async with world(postgres_listen=f"127.0.0.1:{port}", users_file=str(tmp_path / "users")) as w:
        for n, word in enumerate(passwords):
            address = f"host=127.0.0.1 port={port} user=u{n}"
            await (await psycopg.AsyncConnection.connect(address, password=word)).close()
            assert (await w.write("", auth=(f"u{n}", word))).status_code == 204
        assert (await w.write("", auth=("old", passwords[0]))).status_code == 204
        assert (await w.write("", auth=("u0", "ab"))).status_code == 401


async def test_a_mistake_in_the_file_shows_in_the_metrics(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """UsersNotRead comes while the users of before still count."""
    monkeypatch.setattr("metasrv_frontend.users.LOOK_MS", 0)
    users, right = tmp_path / "users", f"ann={SECRET}\n"
    users.write_text(right)
    async with world(users_file=str(users)) as w:
        for text, stale in (("ann\n", 1.0), (right, 0.0)):
            users.write_text(text)
            assert f"frontend_users_stale {stale}" in (await w.http.get("/metrics", auth=("ann", "secret"))).text
