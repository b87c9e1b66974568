"""Who may send to a replica, and what waits for one on its way out."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import msgspec
from structlog.testing import capture_logs

from groundwork.protos.raft.v1 import raft_pb2 as pb
from groundwork.raft import RaftConfig, codec
from groundwork.raft.network import _FRAME_BYTES_MAX, PURPOSE, Network
from groundwork.runtime.rpc import listen
from groundwork.runtime.shared_port import shared_server
from groundwork.runtime.streams import connect
from tests.authority import Authority
from tests.integration.raft.cluster import CLUSTER, until

HALF = pb.Message(snapshot_chunk=pb.SnapshotChunk(data=bytes(_FRAME_BYTES_MAX // 2)))


async def test_frames_and_what_waits_for_them_are_bounded(tmp_path: Path) -> None:
    """A frame that no connection takes would be sent again for ever; who takes too little has its stream cut."""
    server = shared_server((), None)
    peers = {"a": "127.0.0.1:1", "b": f"127.0.0.1:{listen(server, '127.0.0.1:0', None)}"}
    heard, events = list[int](), list[str]()

    def network(name: str) -> Network:
        def hear(peer: str, messages: Sequence[pb.Message]) -> None:
            heard.append(len(messages))

        config = RaftConfig(cluster_id=CLUSTER, node_id=name, peers=peers, data_dir=tmp_path)
        return Network(
            config, lambda peer: events.append("up"), lambda peer: events.append("down"), hear, events.append
        )

    a, b = network("a"), network("b")
    server.add_streams(PURPOSE, b.accept)
    await server.start()
    a.start()
    b.start()
    try:
        await until(lambda: events == ["up"], "a stream")
        a.send("b", [pb.Message(hello=pb.Hello())] * 3)
        a.send("b", [HALF] * 3)
        await until(lambda: sum(heard) == 6, "all of it arrives")
        assert heard == [3, 1, 1, 1]
        limit = a._config.limits.peer_queue_bytes_max
        for _ in range(2 * limit // _FRAME_BYTES_MAX):
            a.send("b", [HALF] * 2)  # nobody reads before the next await
        assert a.backlog("b") < limit + 2 * _FRAME_BYTES_MAX
        await until(lambda: events[:3] == ["up", "down", "up"], "another stream")
        assert sum(heard) < 6 + 4 * limit // _FRAME_BYTES_MAX
    finally:
        await asyncio.gather(a.stop(), b.stop())
        await server.stop(None)


async def test_only_a_certificate_of_a_replica_makes_one(tmp_path: Path) -> None:
    """P2: a datanode that says it is a replica could depose the leader; it is told why it is refused."""
    authority, heard = Authority(tmp_path), list[str]()
    tls = authority.issue("b")
    server = shared_server((), tls)
    peers = {"a": "127.0.0.1:1", "b": f"127.0.0.1:{listen(server, '127.0.0.1:0', tls)}"}
    config = RaftConfig(cluster_id=CLUSTER, node_id="b", peers=peers, data_dir=tmp_path, tls=tls)
    b = Network(config, heard.append, heard.append, lambda peer, _: heard.append(peer), heard.append)
    server.add_streams(PURPOSE, b.accept)
    await server.start()
    b.start()
    try:
        hello = codec.frame(CLUSTER, "a", "b", [pb.Message(hello=pb.Hello())]).SerializeToString()
        for name in ("dn-1", "a"):
            answers = asyncio.Queue[bytes | None]()
            stream = await connect(peers["b"], authority.issue(name), "b", PURPOSE, answers.put_nowait)
            stream.send(hello)
            stream.send(hello)
            answer = await answers.get()
            assert answer is not None
            refused = codec.read_frame(answer).messages[0].hello.refused
            said = "from_id: the certificate is for 127.0.0.1, dn-1, metasrv:node, not a"
            assert refused == ("" if name == "a" else said)
        await until(lambda: heard == ["a"], "the replica alone is heard")
    finally:
        await b.stop()
        await server.stop(None)


async def test_a_replica_whose_own_certificate_is_refused_says_so(tmp_path: Path) -> None:
    """The others only hang up. A store that started with one that had ended logged nothing, and never got ready."""
    authority, heard = Authority(tmp_path / "ours"), list[str]()
    theirs = authority.issue("b")
    mine = msgspec.structs.replace(Authority(tmp_path / "other").issue("a"), authority=theirs.authority)
    server = shared_server((), theirs)
    peers = {"a": "127.0.0.1:1", "b": f"127.0.0.1:{listen(server, '127.0.0.1:0', theirs)}"}
    config = RaftConfig(cluster_id=CLUSTER, node_id="a", peers=peers, data_dir=tmp_path, tls=mine)
    a = Network(config, heard.append, heard.append, lambda peer, _: heard.append(peer), heard.append)
    await server.start()
    with capture_logs() as said:
        a.start()
        try:
            await until(lambda: any(line["event"] == "raft_peer_refused" for line in said), "it says why")
        finally:
            await a.stop()
            await server.stop(None)
    [warned] = [line for line in said if line["log_level"] == "warning"]
    assert f"own certificate, {mine.certificate}, is not good" in warned["reason"]
