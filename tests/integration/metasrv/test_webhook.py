"""Webhooks: another program hears of each event once it takes them, and may refuse a change before it is made."""

import asyncio
import base64
import hmac
import json
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from click.testing import CliRunner

from docs.reference import HERE
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.consensus import StateMachine
from groundwork.core.errors import Refused
from groundwork.protos.metasrv.v1 import nodes_pb2
from metactl.commands import webhook
from metactl.main import cli
from metasrv.config import VetoConfig
from metasrv.core.commands import Bootstrap, Drain, Note, encode
from tests.integration.agent.harness import hung_server
from tests.integration.metasrv.world import (
    CLUSTER,
    CPU,
    LEASE_MS,
    beating,
    client,
    configs,
    datanode,
    embedded,
    eventually,
    replica,
    solo,
)
from tests.integration.raft.cluster import until
from tests.sim.admin import AdminClient
from tests.sim.solo import SoloConsensus

DEPLOY = HERE.parent / "deploy"
SECRET = b"0123456789abcdef0123456789abcdef"
REFUSED = {"register": 410, "pause": 409, "lead-store": 409, "reserve-table": 409}
FIRST = [503, 404]  # it starts, and is not yet there


class _Receiver(ThreadingHTTPServer):
    """Is not ready first, and refuses some things for good."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.taken: dict[str, str] = {}
        self.statuses: list[int] = []


class _Handler(BaseHTTPRequestHandler):
    server: _Receiver

    def do_POST(self) -> None:
        """As a library for such requests checks them."""
        body = self.rfile.read(int(self.headers["content-length"]))
        event_id, at = self.headers["webhook-id"], self.headers["webhook-timestamp"]
        proof = hmac.digest(SECRET, f"{event_id}.{at}.".encode() + body, "sha256")
        told = json.loads(body)
        signed = self.headers["webhook-signature"] == f"v1,{base64.b64encode(proof).decode()}"
        wanted = 204 if b"urgent" in body else REFUSED.get(told["type"], 204)
        status = dict(enumerate(FIRST)).get(len(self.server.statuses), wanted if signed else 401)
        self.server.statuses.append(status)
        if status == 204:
            self.server.taken[event_id] = told["type"]
        self.send_response(status)
        self.end_headers()
        if status in REFUSED.values():
            self.wfile.write(b"not on Sundays")

    def log_message(self, *_: object) -> None:
        """Nothing of it is for people."""


def _secret(folder: Path) -> Path:
    path = folder / "secret"
    path.write_text(f"whsec_{base64.b64encode(SECRET).decode()}\n")
    return path


@pytest.fixture
def receiver() -> Iterator[_Receiver]:
    """On a thread of its own."""
    with _Receiver() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


async def test_each_event_is_sent_until_it_is_taken(
    receiver: _Receiver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Signed, in order, and not again the next time; one that is refused for good holds up no other."""
    monkeypatch.setattr(webhook, "PAUSE_S_MIN", 0.01)
    secret, state = _secret(tmp_path), tmp_path / "state"
    async with solo(tmp_path) as (service, _), datanode(service.config.listen, "dn-1"):
        url = f"http://127.0.0.1:{receiver.server_port}/events"
        files = [f"--secret-file={secret}", f"--state={state}", "--kind=bootstrap", "--kind=register"]
        typed = [f"--metasrv={service.config.listen}", "webhook", url, *files]
        first = await asyncio.to_thread(CliRunner().invoke, cli, typed)
        assert first.exit_code == 0, first.output
        assert receiver.statuses[:3] == [*FIRST, 204]
        assert next(iter(receiver.taken.values())) == "bootstrap"
        assert "register" not in receiver.taken.values() and 410 in receiver.statuses
        assert len(state.read_text().split()) == 2, "the release before could not read it"
        told = len(receiver.statuses)
        again = await asyncio.to_thread(CliRunner().invoke, cli, typed)
        assert (again.exit_code, len(receiver.statuses)) == (0, told)


@pytest.mark.slow
async def test_who_follows_and_is_started_again_repeats_nothing(receiver: _Receiver, tmp_path: Path) -> None:
    """He is ended while he waits, when nobody can know whether the last revision has more events."""
    receiver.statuses += FIRST
    state = tmp_path / "state"
    async with solo(tmp_path) as (service, routes):
        await routes.calls.operate("set", {"setting": "moves_max", "value": "3"}, "ann", 20_000)
        url = f"http://127.0.0.1:{receiver.server_port}/"
        files = [f"--secret-file={_secret(tmp_path)}", f"--state={state}"]
        typed = [f"--metasrv={service.config.listen}", "webhook", url, *files, "--audit"]
        follower = await asyncio.create_subprocess_exec(Path(sys.executable).with_name("metactl"), *typed, "--follow")

        async def noted() -> bool:
            return state.exists() and state.read_text().startswith(str(service.machine.state.acts[-1].revision))

        try:
            await eventually(noted)
        finally:
            follower.kill()
            await follower.wait()
        await routes.calls.operate("set", {"setting": "moves_max", "value": "4"}, "ann", 20_000)
        assert (await asyncio.to_thread(CliRunner().invoke, cli, typed)).exit_code == 0
        assert (receiver.statuses, len(receiver.taken)) == ([*FIRST, 204, 204], 2)


@pytest.mark.slow
async def test_who_was_away_for_too_long_hears_that_events_may_be_missing(receiver: _Receiver, tmp_path: Path) -> None:
    """metasrv keeps the last 10,000. And the unit of systemd is a command that runs."""
    settings, state = tmp_path / "tell-ops.env", tmp_path / "ops"
    settings.write_text(f"webhook http://127.0.0.1:{receiver.server_port}/ --secret-file={_secret(tmp_path)}")
    state.write_text("1")  # nothing is told of that revision any more
    unit = (DEPLOY / "systemd" / "metasrv-tell@.service").read_text()
    runs = next(line for line in unit.splitlines() if line.startswith("ExecStart="))
    for name, value in (("$TELL", settings.read_text()), ("${STATE_DIRECTORY}", str(tmp_path)), ("%i", "ops")):
        runs = runs.replace(name, value)
    [_, *typed] = runs.split()
    async with solo(tmp_path) as (service, _):
        asked = [f"--metasrv={service.config.listen}", *typed]
        assert asked.pop() == "--follow"
        hidden = {"METACTL_CONTEXT": "x" * 300}  # not even root can look there, as the unit cannot into any home
        for told in (True, False):
            done = await asyncio.to_thread(CliRunner(env=hidden).invoke, cli, asked)
            assert (done.exit_code, "some events after revision 1 may be missing" in done.stderr) == (0, told), (
                done.stderr
            )
        assert "bootstrap" in receiver.taken.values()
        state.write_text("99999")  # of the cluster that there was before a restore
        assert "nothing is told until" in (await asyncio.to_thread(CliRunner().invoke, cli, asked)).stderr


async def test_a_replica_without_a_leader_calls_no_state_file_wrong(receiver: _Receiver, tmp_path: Path) -> None:
    """After a power cut it is at revision 0. Whoever deleted the file, as he was told, heard all events again."""

    def without_a_leader(machine: StateMachine, *_: object) -> SoloConsensus:
        consensus = SoloConsensus(machine)
        consensus.set_leader(True)  # it has had a term, so it does not take one at its start
        consensus.set_leader(False)
        return consensus

    (state := tmp_path / "state").write_text("2800")
    config, url = configs(tmp_path, 1)[0], f"http://127.0.0.1:{receiver.server_port}/"
    typed = [f"--metasrv={config.listen}", f"--cluster-id={CLUSTER}", "--deadline=1", "webhook", url]
    async with replica(config, without_a_leader):
        files = [f"--secret-file={_secret(tmp_path)}", f"--state={state}"]
        told = await asyncio.to_thread(CliRunner().invoke, cli, [*typed, *files])
    assert (told.exit_code, "has no state yet" in told.stderr) == (3, True), told.stderr
    assert "delete that file" not in told.stderr


async def test_a_change_may_be_refused(receiver: _Receiver, tmp_path: Path) -> None:
    """By whom [veto] names, with his reason, and where he does not answer. To look at a plan is no change."""
    veto = VetoConfig(f"http://127.0.0.1:{receiver.server_port}/", str(_secret(tmp_path)), within_ms=4_000)
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], veto=veto)
    async with replica(config) as service:

        async def begun() -> str:
            return service.machine.state.cluster_id

        await eventually(begun)
        calls = ReplicaCalls([config.listen], CLUSTER)
        admin = AdminClient(calls, who="on-call")
        assert "for 60 s" in (await admin.pause("cluster", 60_000, "", dry_run=True)).summary
        for why in ("503", "404", "not on Sundays"):
            with pytest.raises(Refused, match=why):
                await admin.pause("cluster", 60_000, "")
        assert not service.machine.state.pauses
        # A frontend, by which somebody moves a region, is no way around it.
        with pytest.raises(Refused, match="not on Sundays"):
            await AdminClient(ReplicaCalls([config.listen], CLUSTER, node_id="frontend-1")).pause("cluster", 60_000, "")
        for name, body in (("lead-store", {"to": "store-2"}), ("reserve-table", {"newest_token": 1})):
            with pytest.raises(Refused, match="not on Sundays"):  # `stores --lead` and `restore` begin so
                await calls.operate(name, dict(body), "on-call", 20_000)
        asked = len(receiver.statuses)
        twice = [admin.pause("cluster", 60_000, "urgent", request_id="once") for _ in range(2)]
        assert all(done.committed for done in await asyncio.gather(*twice))
        assert len(receiver.statuses) == asked + 1
        receiver.shutdown()
        receiver.server_close()
        with pytest.raises(Refused, match=r"\[veto\]"):
            await admin.pause("cluster", 60_000, "")
        assert (await admin.resume("cluster")).committed, "failovers go on without asking anybody"
        await calls.close()


async def test_a_veto_that_hangs_refuses_in_time(tmp_path: Path) -> None:
    """It takes the connection, and never answers. The audit has what would have been done."""
    with hung_server() as address:
        veto = VetoConfig(f"http://{address}/", str(_secret(tmp_path)), within_ms=100)
        config = msgspec.structs.replace(configs(tmp_path, 1)[0], veto=veto)
        async with replica(config) as service, client([config.listen]) as routes:
            await routes.ready()
            with pytest.raises(Refused, match=r"no answer within 100 ms|timed out"):
                await AdminClient(routes.calls, who="on-call").pause("cluster", 60_000, "")
            assert not service.machine.state.pauses
            await until(lambda: service.machine.state.acts, "the refusal is in the audit")
            _, _, plan = service.machine.state.acts[0].fields["outcome"].partition(". The plan was: ")
            assert "cluster" in plan


@pytest.mark.parametrize("lost", [0, 1, 50])
async def test_a_new_generation_is_told_from_its_beginning(receiver: _Receiver, tmp_path: Path, lost: int) -> None:
    """The receiver has heard `lost` revisions that the cluster has lost, and uses again. Ids are not used again."""
    receiver.statuses += FIRST
    state = tmp_path / "state"
    async with solo(tmp_path) as (service, _):
        await service.consensus.propose(encode(Note(kind="credit", sentence="before")), 20_000)
        await service.consensus.propose(encode(Bootstrap(cluster_id=CLUSTER, generation=3)), 20_000)
        begun = next(e.revision for e in reversed(service.machine.state.audit) if e.kind == "bootstrap")
        state.write_text(f"{begun - 1 + lost} 1")
        url = f"http://127.0.0.1:{receiver.server_port}/"
        files = [f"--secret-file={_secret(tmp_path)}", f"--state={state}", "--kind=bootstrap"]
        typed = [f"--metasrv={service.config.listen}", f"--cluster-id={CLUSTER}", "webhook", url, *files]
        for _time in range(2):
            assert (await asyncio.to_thread(CliRunner().invoke, cli, typed)).exit_code == 0
        assert (receiver.taken, receiver.statuses) == ({f"{CLUSTER}-g3-{begun}-1": "bootstrap"}, [*FIRST, 204])


def test_a_receiver_cannot_command_the_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """What a terminal would obey in an answer is spelled out, whether the event is sent again or left out."""
    monkeypatch.setattr(webhook, "PAUSE_S_MIN", 0.0)
    answers = iter([(503, "\x1b]0;title\x07"), (410, "\x1b]0;title\x07")])
    assert not webhook.convince("ops", "an event", lambda: next(answers))
    assert capsys.readouterr().err.count(r"\x1b]0;title\x07") == 2


def test_the_pauses_between_attempts_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """A receiver that is back after a night hears of its event within a minute."""
    pauses_s: list[float] = []
    monkeypatch.setattr(webhook, "time", SimpleNamespace(sleep=pauses_s.append))
    answers = iter([*[(503, "")] * 9, (204, "")])
    assert webhook.convince("ops", "an event", lambda: next(answers))
    assert pauses_s == [1, 2, 4, 8, 16, 32, 60, 60, 60]


@pytest.mark.parametrize("with_veto", [False, True])
async def test_drains_at_the_same_time_leave_one_datanode(receiver: _Receiver, tmp_path: Path, with_veto: bool) -> None:
    """Each plan knows of the act before it, also where both have waited for a veto."""
    receiver.statuses += FIRST
    veto = VetoConfig(f"http://127.0.0.1:{receiver.server_port}/", str(_secret(tmp_path)), within_ms=4_000)
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], veto=veto if with_veto else None)
    async with replica(config, embedded(config)) as service, client([config.listen]) as routes:
        await routes.ready(20_000)
        async with datanode(config.listen, "dn-1"), datanode(config.listen, "dn-2"):
            admin = AdminClient(routes.calls, who="on-call")
            both = [admin.drain(name, request_id=f"no header\n{name}") for name in ("dn-1", "dn-2")]
            told = await asyncio.gather(*both, return_exceptions=True)
            assert sum("is the last datanode" in str(one) for one in told) == len(service.machine.state.drains) == 1


async def test_a_change_that_has_nothing_to_do_at_first_passes_no_veto(receiver: _Receiver, tmp_path: Path) -> None:
    """Eve asks for the value that there is, while Bob changes it. Each act was asked about."""
    receiver.statuses += FIRST
    veto = VetoConfig(f"http://127.0.0.1:{receiver.server_port}/", str(_secret(tmp_path)), within_ms=4_000)
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], veto=veto)
    async with replica(config, embedded(config)) as service, client([config.listen]) as routes:

        async def change(value: int, who: str) -> None:
            await routes.calls.operate("set", {"setting": "moves_max", "value": str(value)}, who, 20_000)

        await routes.ready(20_000)
        for _ in range(5):
            await change(3, "bob")
            changing = asyncio.create_task(change(4, "bob"))
            while not changing.done():
                await change(3, "eve")
            await changing
        assert len(receiver.taken) >= len(service.machine.state.acts) > 5


@pytest.mark.parametrize("how", ["released", "silent", "unwell"])
async def test_a_failover_does_not_wait_for_a_veto_that_is_gone(tmp_path: Path, how: str) -> None:
    """Only a drained datanode is left, and the receiver was lost with the other one. The drain could not be ended."""
    veto = VetoConfig("http://127.0.0.1:1/", str(_secret(tmp_path)))
    config = msgspec.structs.replace(configs(tmp_path, 1, 2_000 if how == "silent" else LEASE_MS)[0], veto=veto)
    async with replica(config) as service, client([config.listen]) as routes:
        await routes.ready(20_000)
        state, undo = service.machine.state, {"node_id": "dn-2", "undo": True}
        async with datanode(config.listen, "dn-1") as lost, datanode(config.listen, "dn-2") as left, beating(left):
            async with beating(lost):
                await service.consensus.propose(encode(Drain(node_id="dn-2")), 20_000)
                await routes.create_table("cpu", CPU)
                with pytest.raises(Refused, match="veto"):
                    await routes.calls.operate("drain", undo, "on-call", 20_000)
            if how == "released":
                await lost.nodes.Release(nodes_pb2.ReleaseRequest(sender=lost.sender, witness="its host"))
            lost.probe_age_ms = 3_600_000
            async with beating(*[lost] if how == "unwell" else []):
                await until(lambda: any("--undo" in one.sentence for one in state.audit), "metasrv asks for the undo")
                await routes.calls.operate("drain", undo, "on-call", 20_000)
                await until(lambda: state.node_region_count("dn-2"), "the region has another owner")
