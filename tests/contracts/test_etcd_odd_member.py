"""One member of etcd was set up anew by itself, and is named first. `make test-services` runs it."""

import asyncio
from pathlib import Path

import pytest

from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.etcd.client import Client, get
from groundwork.etcd.node import EtcdConsensus, Guard
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import EtcdConfig
from metasrv.moving_in import move_in
from tests.contracts.test_etcd import REPEATED, Replica
from tests.integration.metasrv.test_moving_in import configured, export
from tests.integration.raft.cluster import CLUSTER, NAMES, Ledger, propose_somewhere, until
from tests.services import ASKED_FOR
from tests.services.etcd import ask_for_passwords, etcd_members, etcd_server

pytestmark = pytest.mark.skipif("etcd" not in ASKED_FOR, reason="make test-services runs this, with etcd")


class _Expects(Guard):
    """So many commands, as the note in the object store says."""

    def __init__(self, ledger: Ledger, commands: int) -> None:
        self._ledger, self._commands = ledger, commands

    async def after_reading(self) -> None:
        if len(self._ledger.commands) < self._commands:
            raise BadInput("etcd", "it went back")


def _expecting(config: EtcdConfig, commands: int) -> EtcdConsensus:
    ledger = Ledger(REPEATED)
    return EtcdConsensus(config, CLUSTER, NAMES[1], NAMES, ledger, SystemClock(), guard=_Expects(ledger, commands))


async def test_an_empty_member_ends_no_replica(tmp_path: Path) -> None:
    """Each replica that came to it ended, did not start again, and advised to begin again."""
    with etcd_members(tmp_path) as members, etcd_server(tmp_path) as empty:
        first, *others = members
        ended: list[str] = []
        config = EtcdConfig((first, empty, *others))
        runs = EtcdConsensus(config, CLUSTER, NAMES[0], NAMES, Ledger(REPEATED), SystemClock(), fatal=ended.append)
        await runs.start()
        await propose_somewhere([runs], b"one", REPEATED)
        members[first].kill()
        await until(lambda: bool(ended) or runs._failed > 1, "it has met the empty member")
        assert not ended
        config = EtcdConfig((empty, *others))
        starts = _expecting(config, 1)
        await starts.start()
        await propose_somewhere([runs, starts], b"two", REPEATED)
        await runs.stop()
        await starts.stop()
        with pytest.raises(BadInput, match="it went back"):  # two of three are believed
            await _expecting(config, 9).start()


async def test_a_member_that_does_not_let_in_is_passed_over(tmp_path: Path) -> None:
    """Unless half of them say so."""
    with etcd_members(tmp_path) as members, etcd_server(tmp_path) as closed:
        ask_for_passwords(closed, "/others/")
        node = Replica(EtcdConfig((closed, *list(members)[1:])), NAMES[0]).node
        await node.start()
        await node.stop()
        with pytest.raises(BadInput, match="etcd at"):
            await Replica(EtcdConfig((closed,)), NAMES[0]).node.start()


async def test_what_a_lone_member_lacks_is_told(tmp_path: Path) -> None:
    """A backup was restored to one member, and the others are lost. The only advice was to stop that one."""
    with etcd_server(tmp_path) as restored:
        node = _expecting(EtcdConfig((restored, "127.0.0.1:1", "127.0.0.1:2")), 9)
        told: list[str] = []
        node.on_leadership(lambda leadership: told.append(str(leadership)))
        starts = asyncio.create_task(node.start())
        await until(lambda: bool(told), "it has read")
        starts.cancel()
        await asyncio.gather(starts, return_exceptions=True)
        assert "it went back" in told[0], told[0]


async def test_an_import_goes_where_most_members_are(tmp_path: Path) -> None:
    """It went into the empty member, said that it was done, and was refused when it was typed again without that."""
    with etcd_members(tmp_path) as members, etcd_server(tmp_path) as empty:
        _, second, third = members
        await asyncio.to_thread(export, tmp_path)
        with pytest.raises(StoreUnavailable, match="do not answer for the same etcd"):
            await asyncio.to_thread(move_in, configured(tmp_path, "metasrv-1", 2, EtcdConfig((empty, second))))
        config = EtcdConfig((empty, second, third))
        await asyncio.to_thread(move_in, configured(tmp_path, "metasrv-1", 2, config))
        for address, has_it in ((empty, False), (second, True)):
            async with Client(config, address) as etcd:
                assert bool((await etcd.do(get("metasrv/", "metasrv0"))).responses[0].response_range.kvs) == has_it


async def test_an_import_needs_no_prefix(tmp_path: Path) -> None:
    """The members were asked for the key "", which etcd refuses."""
    with etcd_server(tmp_path) as address:
        await asyncio.to_thread(export, tmp_path)
        await asyncio.to_thread(move_in, configured(tmp_path, "metasrv-1", 2, EtcdConfig((address,), prefix="")))
