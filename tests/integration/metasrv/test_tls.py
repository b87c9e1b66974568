"""Mutual TLS: only certificates of the cluster's authority get in, and only under the names they carry."""

import asyncio
import contextlib
import json
import socket
import ssl
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import httpx
import msgspec
import pytest

from groundwork.core.errors import BadInput, PermissionDenied
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2, heartbeat_pb2, nodes_pb2, replica_pb2, routes_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.protos.metasrv.v1.catalog_pb2_grpc import CatalogStub
from groundwork.protos.metasrv.v1.nodes_pb2_grpc import NodesStub
from groundwork.protos.metasrv.v1.replica_pb2_grpc import ReplicasStub
from groundwork.protos.metasrv.v1.routes_pb2_grpc import RoutesStub
from groundwork.runtime.certificates import Files, context, server_context
from groundwork.runtime.config import Access, Role, TlsConfig
from groundwork.runtime.rpc import aio_channel
from groundwork.runtime.rpc_errors import typed
from metactl import pki
from metactl.asking import Metasrv, Unreachable
from metasrv.api.roles import ROLES
from metasrv.core.commands import OPERATIONS
from tests.authority import Authority, without_role
from tests.integration.metasrv.world import CLUSTER, Datanode, configs, eventually, replica

ACTING = r"access\.(operators|administrators)"


def _with(node: Datanode, address: str, tls: TlsConfig | None) -> Datanode:
    node.channel, node.tls = aio_channel(address, tls), tls
    node.nodes = NodesStub(node.channel)
    return node


def _operate(node: Datanode, name: str, body: object) -> admin_pb2.OperateRequest:
    return admin_pb2.OperateRequest(sender=node.sender, name=name, body=json.dumps(body))


def _commands(node: Datanode) -> list[tuple[Any, Any]]:
    """Every change."""
    admin = AdminStub(node.channel)
    changes = {
        "migrate": {"region_ids": [1]}, "drain": {"node_id": "dn-2"}, "pause": {"scope": "cluster", "for_ms": 1},
        "resume": {"scope": "cluster"}, "cancel": {"procedure": 1}, "transfer-leader": {"to": "metasrv-1"},
        "accept-loss": {"region_id": 1}, "forget": {"node_id": "dn-2"}, "rebalance": {},
        "set": {"setting": "moves_max", "value": "8"},
        "reserve-table": {"newest_token": 1},
        "note-backup": {"kind": "backup", "number": 1, "ended_ms": 1, "took_ms": 1},
        "restore-table": {"table": {"table_id": 1, "name": "t", "schema": {"version": 1, "columns": []}}},
        "activate": {}, "stop-expecting": {"kind": "sites"}, "lead-store": {"to": "store-2"},
        "meta-export": {},  # the last one: nothing changes after it
    }  # fmt: skip
    assert changes.keys() == OPERATIONS.keys() - {"note-refusal"}  # which is for replicas alone
    return [
        *((admin.Operate, _operate(node, name, body)) for name, body in changes.items()),
        (admin.Operate, _operate(node, "drain", {"node_id": "dn-1", "undo": True})),
    ]


def _looks(node: Datanode) -> list[tuple[Any, Any]]:
    """What changes nothing."""
    admin, sender = AdminStub(node.channel), node.sender
    return [
        (admin.Status, admin_pb2.StatusRequest(sender=sender)),
        (admin.Procedures, admin_pb2.ProceduresRequest(sender=sender)),
        (admin.Explain, admin_pb2.ExplainRequest(sender=sender, node_id="dn-1")),
        (CatalogStub(node.channel).ListTables, catalog_pb2.ListTablesRequest(sender=sender)),
        (RoutesStub(node.channel).Get, routes_pb2.RoutesRequest(sender=sender, table="t")),
    ]


def _tables(node: Datanode) -> list[tuple[Any, Any]]:
    """What a frontend asks for."""
    catalog, sender = CatalogStub(node.channel), node.sender
    return [
        (RoutesStub(node.channel).Get, routes_pb2.RoutesRequest(sender=sender, table="t")),
        (catalog.ListTables, catalog_pb2.ListTablesRequest(sender=sender)),
        (catalog.CreateTable, catalog_pb2.CreateTableRequest(sender=sender, name="t")),
        (catalog.WidenTable, catalog_pb2.WidenTableRequest(sender=sender, name="t")),
        (catalog.DropTable, catalog_pb2.DropTableRequest(sender=sender, name="t")),
    ]


async def _denied(calls: list[tuple[Any, Any]], name: str, setting: str) -> None:
    for call, request in calls:
        with pytest.raises(grpc.aio.AioRpcError, match=f"{name}.*{setting}") as refused:
            await call(request)
        assert refused.value.code() is grpc.StatusCode.PERMISSION_DENIED
        assert isinstance(typed(refused.value), PermissionDenied)


async def _let_in(calls: list[tuple[Any, Any]]) -> None:
    """Whatever the answer is, it is not that the certificate is the wrong one."""
    for call, request in calls:
        try:
            await call(request)
        except grpc.aio.AioRpcError as error:
            assert error.code() is not grpc.StatusCode.PERMISSION_DENIED, error.details()


async def test_each_role_has_its_requests(tmp_path: Path) -> None:
    """A certificate opens what its role is for, and one without a role nothing; errors name the setting."""
    authority = Authority(tmp_path)
    # Datanodes are listed by name here, as where another authority signs. That of `unknown` is not.
    access = Access(nodes=("dn-1", "dn-2"))
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"), access=access)
    async with replica(config) as service:

        async def begun() -> str:
            return service.machine.state.cluster_id

        await eventually(begun)
        roles: dict[str, Role] = {
            "dn-1": "node", "dn-2": "node", "unknown": "node", "frontend-1": "frontend", "looks": "reader",
            "moves": "operator", "decides": "administrator",
        }  # fmt: skip
        nodes = {n: _with(Datanode(config.listen, n), config.listen, authority.issue(n, r)) for n, r in roles.items()}
        for name in ("dn-1", "dn-2"):
            await nodes[name].register()
            await nodes[name].beat()
        for name in ("dn-1", "moves"):
            drain = _operate(nodes[name], "drain", {"node_id": "dn-1", "undo": name == "moves"})
            assert (await AdminStub(nodes[name].channel).Operate(drain)).committed
        for name in ("dn-1", "unknown"):
            await _denied(_commands(nodes[name]) + _looks(nodes[name]), name, ACTING)
            await _denied(_tables(nodes[name]), name, "access.frontends")
        moves, *others = _commands(nodes["frontend-1"])
        await _denied(others, "frontend-1", ACTING)
        await _let_in([moves, *_tables(nodes["frontend-1"])])
        await _denied(_commands(nodes["looks"]), "looks", ACTING)
        await _let_in(_looks(nodes["looks"]))
        changes = _commands(nodes["moves"])
        drastic = [change for change in changes if OPERATIONS[change[1].name].for_administrators]
        assert {request.name for _, request in drastic} == {
            "accept-loss", "activate", "forget", "meta-export", "reserve-table", "restore-table"
        }  # fmt: skip
        await _denied(drastic, "moves", "access.administrators")
        forged = _operate(nodes["decides"], "note-refusal", {"name": "drain", "body": "{}", "why": "none"})
        await _denied([(AdminStub(nodes["decides"].channel).Operate, forged)], "decides", "only replicas")
        await _let_in(_looks(nodes["moves"]) + [change for change in changes if change not in drastic])
        for name in ("frontend-1", "looks", "moves", "decides", "unknown"):
            register = nodes_pb2.RegisterRequest(sender=nodes[name].sender)
            await _denied([(nodes[name].nodes.Register, register)], name, "access.nodes")
        await _let_in(_tables(nodes["decides"]) + _looks(nodes["decides"]) + _commands(nodes["decides"]))
        for node in nodes.values():
            await node.close()


async def test_pages_that_others_can_reach_are_for_those_with_a_certificate(tmp_path: Path) -> None:
    """Prometheus on another machine has one. Without TLS there are no such pages."""
    authority, (config,) = Authority(tmp_path), configs(tmp_path, 1)
    port = config.http_listen.rpartition(":")[2]
    open_to_all = msgspec.structs.replace(config, http_listen=f"0.0.0.0:{port}")
    with pytest.raises(BadInput, match=r"http_listen.*configure .tls."):
        async with replica(open_to_all):
            pass
    mine = authority.issue("prometheus", "reader")
    async with replica(msgspec.structs.replace(open_to_all, tls=authority.issue("metasrv-1"))):
        stranger = ssl.create_default_context(cafile=mine.authority)
        known = ssl.create_default_context(cafile=mine.authority)
        known.load_cert_chain(mine.certificate, mine.key)
        url = f"https://127.0.0.1:{port}/metrics"
        async with httpx.AsyncClient(verify=stranger, trust_env=False) as http:
            with pytest.raises(httpx.TransportError):
                await http.get(url)
        async with httpx.AsyncClient(verify=known, trust_env=False) as http:
            assert "metasrv_leader" in (await http.get(url)).text


def test_each_connection_shows_its_certificate(tmp_path: Path) -> None:
    """Who resumed a session showed none, and was let in after his own had ended, or its authority was dropped."""
    mine = Authority(tmp_path).issue("metasrv-1")
    serving, asking = server_context(Files(mine)), context(mine, is_server=False)

    def connect(session: ssl.SSLSession | None) -> ssl.SSLObject:
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = asking.wrap_bio(back, there, server_hostname="metasrv-1", session=session)
        server = serving.wrap_bio(there, back, server_side=True)
        for end in (client, server) * 3:
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
        server.write(b"!")
        assert client.read() == b"!"
        return client

    first = connect(None)
    assert not connect(first.session).session_reused
    asking.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError, match="UNSUPPORTED_PROTOCOL"):
        connect(None)


def _called(asking: ssl.SSLContext, address: str, session: ssl.SSLSession | None) -> tuple[bytes, Any]:
    """What a call of gRPC is answered, and its session. It is made by hand, since gRPC's client resumes none."""

    def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
        return len(body).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + body

    host, port = address.split(":")
    heads = {":method": "POST", ":scheme": "https", ":path": "/metasrv.v1.Admin/Procedures", ":authority": host,
             "content-type": "application/grpc", "te": "trailers"}  # fmt: skip
    packed = b"".join(bytes([0, len(k), *k.encode(), len(v), *v.encode()]) for k, v in heads.items())
    call = frame(4, 0, 0, b"") + frame(1, 4, 1, packed) + frame(0, 1, 1, bytes(5))
    plain, answer = socket.create_connection((host, int(port)), 20), b""
    with asking.wrap_socket(plain, server_hostname=host, session=session) as link:
        link.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + call)
        with link.makefile("rb") as read:
            while head := read.read(9):
                answer += read.read(int.from_bytes(head[:3]))
                if head[3] == 1 and head[4] & 1:  # the headers that end the call
                    break
        assert link.session_reused is (session is not None)
        return answer, link.session


async def test_a_session_is_not_resumed_beyond_its_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The server of gRPC gives out tickets for two days, and that cannot be turned off."""
    authority = Authority(tmp_path)
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"))
    asking = context(authority.issue("ann", "operator"), is_server=False)
    asking.set_alpn_protocols(["h2"])
    async with replica(config):
        _, session = await asyncio.to_thread(_called, asking, config.listen, None)
        answer, session = await asyncio.to_thread(_called, asking, config.listen, session)
        assert b"has ended" not in answer
        later = SimpleNamespace(wall_ms=lambda: 1_000 * (time.time() + 36 * 3_600))
        monkeypatch.setattr("groundwork.runtime.certificates.SystemClock", lambda: later)
        assert b"has ended" in (await asyncio.to_thread(_called, asking, config.listen, session))[0]


@pytest.mark.slow
async def test_pages_tell_no_more_than_a_role_may_know(tmp_path: Path) -> None:
    """Whose role was taken away, or who never had one, read by HTTPS all that gRPC refused him."""
    authority, (config,) = Authority(tmp_path), configs(tmp_path, 1)
    port, access = config.http_listen.rpartition(":")[2], Access(operators=("on-call",))
    config = msgspec.structs.replace(config, http_listen=f"0.0.0.0:{port}", access=access)
    paths = ("/v1/cluster", "/v1/overview", "/v1/events", "/v1/explain", "/v1/routes", "/v1/routes/regions/1")
    refused = {
        authority.issue("on-call", "operator"): (),
        authority.issue("fe-1", "frontend"): paths[:4],
        authority.issue("has-left", "operator"): paths,
        without_role(tmp_path, "nobody"): paths,
    }
    async with replica(msgspec.structs.replace(config, tls=authority.issue("metasrv-1"))):
        for mine, expected in refused.items():
            known = ssl.create_default_context(cafile=mine.authority)
            known.load_cert_chain(mine.certificate, mine.key)
            async with httpx.AsyncClient(base_url=f"https://127.0.0.1:{port}", verify=known, trust_env=False) as http:
                for path in ("/health", "/metrics", *paths):
                    async with http.stream("GET", path) as answer:
                        assert (answer.status_code == 403) is (path in expected), (mine.certificate, path)


async def test_an_upgrade_ends_at_its_first_process(tmp_path: Path) -> None:
    """Where certificates have no role yet it does not start: once all replicas had, no datanode would be let in."""
    Authority(tmp_path)
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=without_role(tmp_path, "metasrv-1"))
    with pytest.raises(BadInput, match=r"says no role.*deploy/certificates\.md"):
        async with replica(config):
            pass
    async with replica(msgspec.structs.replace(config, access=Access(nodes=("dn-1",)))):
        pass


def test_every_method_has_its_roles() -> None:
    """The table names every method of every service that a replica serves, and nothing else."""
    served = set()
    for file in (admin_pb2, catalog_pb2, heartbeat_pb2, nodes_pb2, replica_pb2, routes_pb2):
        for service in file.DESCRIPTOR.services_by_name.values():
            served |= {f"/{service.full_name}/{method.name}" for method in service.methods}
    wide = {key for key in ROLES if key.endswith("/")}
    assert all(key in served for key in ROLES.keys() - wide)
    assert [m for m in served if m not in ROLES and m[: m.rfind("/") + 1] not in wide] == []


async def test_a_node_speaks_only_for_itself(tmp_path: Path) -> None:
    """A datanode's certificate lets it in under its own node id; not as another, not as a replica, not bare."""
    authority = Authority(tmp_path)
    mine = authority.issue("dn-1")
    config = msgspec.structs.replace(configs(tmp_path, 1)[0], tls=authority.issue("metasrv-1"))
    async with replica(config) as service:

        async def begun() -> str:
            return service.machine.state.cluster_id

        await eventually(begun)
        good = _with(Datanode(config.listen, "dn-1"), config.listen, mine)
        await good.register()
        assert (await good.beat()).HasField("grant")
        posing = _with(Datanode(config.listen, "dn-2"), config.listen, mine)
        with pytest.raises(grpc.aio.AioRpcError, match="is not that of the node dn-2"):
            await posing.register()
        assert "is not that of the node dn-2" in (await posing.beat()).refused
        operator = _with(Datanode(config.listen, "dn-1"), config.listen, authority.issue("on-call", "operator"))
        with pytest.raises(grpc.aio.AioRpcError, match="is not that of the node dn-1"):
            await AdminStub(operator.channel).Operate(_operate(operator, "drain", {"node_id": "dn-1"}))
        heard = ReplicasStub(good.channel).Heard
        with pytest.raises(grpc.aio.AioRpcError, match="is not that of the replica"):
            await heard(replica_pb2.HeardRequest(cluster_id=CLUSTER))
        plain = Datanode(config.listen, "dn-1")
        with pytest.raises(grpc.aio.AioRpcError):
            await plain.register(wait=False)
        (tmp_path / "foreign").mkdir()
        stranger = Authority(tmp_path / "foreign").issue("dn-1")
        crossed = TlsConfig(stranger.certificate, stranger.key, mine.authority)
        forged = _with(Datanode(config.listen, "dn-1"), config.listen, crossed)
        with pytest.raises(grpc.aio.AioRpcError):
            await forged.register(wait=False)
        for node in (good, posing, plain, forged, operator):
            await node.close()


@pytest.mark.parametrize(
    ("days", "said"),
    [({"on-call": 0}, r"on-call\.pem ended on \d{4}-"), ({"metasrv-1": 0}, "certificate of that replica has ended")],
)
@pytest.mark.slow
async def test_a_certificate_that_ended_is_named(tmp_path: Path, days: dict[str, int], said: str) -> None:
    """By `metactl`, with the cure. A server only closes the connection, so the caller looks at his own."""
    signing = pki.Authority.begin(tmp_path / "tls")
    mine, server = (
        signing.issue({name: "node"}, ["127.0.0.1"], days.get(name, 1))[0] for name in ("on-call", "metasrv-1")
    )
    async with replica(msgspec.structs.replace(configs(tmp_path, 1)[0], tls=server)) as service:
        client = Metasrv([service.config.listen], CLUSTER, mine, deadline_s=5)
        with pytest.raises(Unreachable, match=f"{said}.*metactl pki renew"):
            await asyncio.to_thread(client.status)
        await asyncio.to_thread(client.close)
