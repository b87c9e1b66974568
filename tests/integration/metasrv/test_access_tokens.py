"""Access tokens: one line gives a role until it ends, and nothing else."""

import asyncio
import base64
import json
import ssl
import time
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import httpx
import msgspec
import pytest
from click.testing import CliRunner, Result
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import PermissionDenied
from groundwork.runtime.certificate_ends import end_s
from groundwork.runtime.config import TlsConfig
from metactl import pki
from metactl.access_token import PREFIX, VARIABLE, opened
from metactl.asking import Metasrv, Unreachable
from metactl.main import cli
from metactl.stores import statuses
from metasrv.config import MetasrvConfig
from metasrv.core.commands import Note, encode
from tests.authority import Authority, signer, without_role
from tests.integration.cluster.metactl_runner import in_process
from tests.integration.metasrv.world import CLUSTER, configs, replica
from tests.integration.raft.cluster import until
from tests.sim.admin import AdminClient
from tests.stores import Stores


async def test_a_token_has_its_role_and_its_name(tmp_path: Path) -> None:
    """The audit names its holder. One of another authority has no role, whatever it says."""
    authority, foreign = Authority(tmp_path), Authority(tmp_path / "foreign")
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"))

    async def typed(token: str, *words: str) -> Result:
        cluster = [f"--metasrv={config.listen}", f"--cluster-id={CLUSTER}"]
        return await asyncio.to_thread(CliRunner(env={VARIABLE: token}).invoke, cli, [*cluster, *words])

    async with replica(config) as service:
        await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
        reader, pause = authority.token("guest", "reader"), ("pause", "cluster", "--for=1h", "--yes")
        assert (await typed(authority.token("job", "operator"), *pause)).exit_code == 0
        act = json.loads((await typed(reader, "audit")).stdout)
        assert (act["who"].split()[0], act["what"], act["outcome"]) == ("token:job", "pause", "committed")

        nameless = await typed(authority.token("job", "operator"), "--cluster-id=", *pause)
        assert (nameless.exit_code, "set METASRV_CLUSTER_ID" in nameless.stderr) == (2, True), nameless.stderr
        refused = await typed(reader, "resume", "cluster", "--yes")
        assert (refused.exit_code, "access.operators" in refused.stderr) == (2, True), refused.stderr
        with opened(foreign.token("job", "administrator")) as theirs:  # its holder trusts this cluster, too
            parts = (Path(theirs.key), Path(theirs.certificate), tmp_path / "authority.pem")
            forged = base64.b64encode(b"".join(path.read_bytes() for path in parts)).decode()
        assert (await typed(forged, "--deadline=0.3", "resume", "cluster", "--yes")).exit_code == 3
        assert service.machine.state.pauses
        advice = (await typed(reader, "doctor")).stdout
        assert "the certificate of metasrv-1 ends" in advice and "the certificate of metactl" not in advice


def _of_an_intermediate_authority(folder: Path) -> str:
    """A token. Its authority ends in ten days, and is signed by that of the folder."""
    above = folder / "authority.pem"
    middle = signer(folder / "middle", "authority", 10, above)
    middle.write_bytes(middle.read_bytes() + above.read_bytes())
    return pki.Authority(middle.parent).token("job", "operator", timedelta(hours=1))[0]


@pytest.mark.slow
async def test_a_token_of_an_intermediate_authority_reaches_the_stores(tmp_path: Path) -> None:
    """They know only the authority above it. `metactl doctor` called them down."""
    stores = Stores(tmp_path, tls=Authority(tmp_path).issue)
    await stores.start()
    try:
        with opened(_of_an_intermediate_authority(tmp_path)) as mine:
            found = await asyncio.to_thread(statuses, [one.listen for one in stores.configs.values()], mine)
        assert [reply is not None for reply in found.values()] == [True] * 3
    finally:
        await stores.stop()


async def test_doctor_tells_of_the_end_of_the_authority_above_its_own_certificate(tmp_path: Path) -> None:
    """No certificate that a program shows says so."""
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=Authority(tmp_path).issue("metasrv-1", days=100))
    async with replica(config):
        runner = CliRunner(env={VARIABLE: _of_an_intermediate_authority(tmp_path)})
        told = await asyncio.to_thread(runner.invoke, cli, [f"--metasrv={config.listen}", "doctor"])
    assert "the certificate of an authority ends in 10.0 days" in told.stdout, told.stderr


@pytest.mark.slow
async def test_whoever_forgot_his_token_is_reminded(tmp_path: Path) -> None:
    """The replica only hangs up, which looks like a fault of the network."""
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=Authority(tmp_path).issue("metasrv-1"))
    async with replica(config):
        typed = [f"--metasrv={config.listen}", "--deadline=2", "status"]
        told = await asyncio.to_thread(CliRunner().invoke, cli, typed)
    assert (told.exit_code, "Is it under TLS?" in told.stderr) == (3, True), told.stderr


@pytest.mark.slow
async def test_whoever_has_a_certificate_of_a_dropped_authority_is_told_so(tmp_path: Path) -> None:
    """His own authority.pem still has both, so he finds nothing wrong. All that he read was that a connection broke."""
    theirs, mine = Authority(tmp_path).issue("metasrv-1"), Authority(tmp_path / "old").issue("on-call", "operator")
    both = tmp_path / "both.pem"
    both.write_bytes(b"".join((folder / "authority.pem").read_bytes() for folder in (tmp_path / "old", tmp_path)))
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=theirs)
    async with replica(config):
        files = [f"--tls-certificate={mine.certificate}", f"--tls-key={mine.key}", f"--tls-authority={both}"]
        typed = [f"--metasrv={config.listen}", *files, "--deadline=2", "status"]
        told = await asyncio.to_thread(CliRunner().invoke, cli, typed)
    assert (told.exit_code, "a new authority" in told.stderr) == (3, True), told.stderr


def _with_a_token(tmp_path: Path, role: str, ends_s: str) -> tuple[MetasrvConfig, str, TlsConfig, ssl.SSLContext]:
    """A replica under TLS and its HTTP port; a certificate that names such an end, for gRPC and for HTTP."""
    authority, (config,) = Authority(tmp_path), configs(tmp_path, 1)
    port = config.http_listen.rpartition(":")[2]
    config = msgspec.structs.replace(config, tls=authority.issue("metasrv-1"), http_listen=f"0.0.0.0:{port}")
    mine = without_role(tmp_path, "job", f",URI:metasrv:{role},URI:token-ends:{ends_s}")
    known = ssl.create_default_context(cafile=mine.authority)
    known.load_cert_chain(mine.certificate, mine.key)
    return config, port, mine, known


@pytest.mark.parametrize(("ends_s", "has_ended"), [("4102444800", False), ("1", True), ("soon", True)])
async def test_each_request_looks_at_its_end(tmp_path: Path, ends_s: str, has_ended: bool) -> None:
    """TLS lets this certificate in for a day. So it is like a token whose connection was made before its end."""
    config, port, mine, known = _with_a_token(tmp_path, "operator", ends_s)
    async with replica(config) as service, httpx.AsyncClient(verify=known, trust_env=False) as http:
        await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
        assert (await http.get(f"https://127.0.0.1:{port}/v1/cluster")).status_code == (403 if has_ended else 200)
        calls = ReplicaCalls([config.listen], CLUSTER, mine)
        if has_ended:
            with pytest.raises(PermissionDenied, match="this access token has ended"):
                await AdminClient(calls).pause("cluster", 60_000, "")
        else:
            await AdminClient(calls).pause("cluster", 60_000, "")
        assert bool(service.machine.state.pauses) is not has_ended
        await calls.close()


async def test_a_stream_tells_nothing_after_its_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else a guest for one night would hear of all that happens for as long as he keeps his connection."""
    config, port, mine, known = _with_a_token(tmp_path, "reader", f"{time.time() + 3_600:.0f}")
    async with replica(config) as service, httpx.AsyncClient(verify=known, trust_env=False, timeout=20) as http:
        await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
        await service.consensus.propose(encode(Note(kind="test", sentence="before")))
        calls = ReplicaCalls([config.listen], CLUSTER, mine)
        async with http.stream("GET", f"https://127.0.0.1:{port}/v1/events") as page:
            events, lines = calls.events(follow=True), page.aiter_lines()
            await anext(event async for event in events if event.sentence == "before")
            await anext(line async for line in lines if "before" in line)
            time_ns = time.time_ns
            monkeypatch.setattr(time, "time_ns", lambda: time_ns() + 7_200 * 10**9)
            await service.consensus.propose(encode(Note(kind="test", sentence="secret")))
            with pytest.raises(PermissionDenied, match="this access token has ended"):
                await anext(event async for event in events if event.sentence == "secret")
            assert await anext((line async for line in lines if "secret" in line), None) is None
        await calls.close()


async def test_who_follows_with_a_token_that_has_ended_gives_up(tmp_path: Path) -> None:
    """It cannot be renewed, so `audit --follow` and `webhook --follow` ran on for ever and told nothing."""
    authority = Authority(tmp_path)
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"))
    with (
        opened(authority.token("job", "reader")) as tls,
        closing(Metasrv([config.listen], CLUSTER, tls)) as metasrv,
    ):
        events = metasrv.events(follow=True)
        async with replica(config) as service:
            await until(lambda: bool(service.machine.state.cluster_id), "the cluster has begun")
            await asyncio.to_thread(next, events)
            ended = base64.b64decode(authority.token("job", "reader", for_s=-1).removeprefix(PREFIX))
            await asyncio.to_thread(Path(tls.certificate).write_bytes, ended)  # as if its time had passed
        with pytest.raises(Unreachable, match="access token has ended"):
            async with asyncio.timeout(20):
                await asyncio.to_thread(list, events)


def test_a_token_says_its_end_and_only_calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One that is called as a replica is cannot pose as that. The next one is made while the last one has ended."""
    monkeypatch.setenv(VARIABLE, Authority(tmp_path / "tls").token("old", "reader", for_s=-1))
    before = sorted(tmp_path.rglob("*"))
    made = in_process(tmp_path, "pki", "token", "metasrv-1", "reader", "--for", "2h")
    assert (made.returncode, made.stdout.count("\n"), "has the role reader until" in made.stderr) == (0, 1, True)
    with opened(made.stdout) as tls:
        certificate = x509.load_pem_x509_certificate(Path(tls.certificate).read_bytes())
        ends = f"token-ends:{end_s(Path(tls.certificate)):.0f}"
    assert certificate.subject.rfc4514_string() == "CN=token:metasrv-1"
    assert 2 <= (certificate.not_valid_after_utc - certificate.not_valid_before_utc).total_seconds() / 3_600 <= 3
    found = certificate.extensions.get_extension_for_class
    assert [name.value for name in found(x509.SubjectAlternativeName).value] == ["metasrv:reader", ends]
    assert list(found(x509.ExtendedKeyUsage).value) == [ExtendedKeyUsageOID.CLIENT_AUTH]
    assert sorted(tmp_path.rglob("*")) == before


def test_what_is_wrong_with_a_token_is_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """And no part of the secret is in it."""
    authority = Authority(tmp_path / "tls")
    good, other = (authority.token(name, "operator") for name in ("job", "other"))
    key_letters = 300  # the first of them are its key, which then is not that of the certificate
    files = ("--tls-certificate=a", "--tls-key=b", "--tls-authority=c")
    for token, words, said in (
        (good[:-400], ("status",), "no whole access token"),
        (other[:key_letters] + good[key_letters:], ("status",), "no whole access token"),
        (f"{PREFIX}café", ("status",), "no whole access token"),
        ("caf\udce9", ("status",), "no whole access token"),
        (authority.token("old", "operator", for_s=-1), ("status",), "this access token ended at 20"),
        (good, (*files, "status"), "a certificate is named too"),
        (good, ("backup", "schedule", "nightly", "kept", "--print"), "name a certificate instead"),
        ("", ("pki", "token", "job", "operator", "--for=91d"), "is good for 1s to 90d"),
        ("", ("pki", "token", "Job", "operator"), "is not 1 to 50 of a-z"),
        ("", ("pki", "token", "dn-1", "node"), "'node' is not one of"),
    ):
        monkeypatch.setenv(VARIABLE, token)
        done = in_process(tmp_path, "--metasrv=127.0.0.1:1", *words)
        assert (done.returncode, done.stderr.count("\n"), done.stdout) == (2, 1, ""), (said, done.stderr)
        assert said in done.stderr and good[:40] not in done.stderr
