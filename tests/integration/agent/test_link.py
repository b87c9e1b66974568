"""Registration, orders and reports against the real Nodes service, with replicas that die and come back."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest
from structlog.testing import capture_logs

from datanode_agent.agent.metasrv_link import MetasrvLink, OrderSubscription
from datanode_agent.agent.reporter import Reporter
from datanode_agent.metrics import Metrics
from groundwork.client import replica_calls
from groundwork.core.errors import ForeignCluster, Refused, Unknown
from groundwork.core.heartbeat import Heartbeat
from groundwork.core.ids import Lane
from groundwork.core.levels import FEATURE_LEVEL
from groundwork.core.orders import Orders
from groundwork.core.reports import Closed, Report, Serving, Stopped
from groundwork.protos.metasrv.v1 import nodes_pb2
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.rpc import aio_server, listen
from tests.integration.agent.harness import CLUSTER_ID, hung_server
from tests.integration.agent.replica import replica, until
from tests.ports import free_ports

CLOCK = SystemClock()


@asynccontextmanager
async def _link(*addresses: str, cluster_id: str = CLUSTER_ID) -> AsyncIterator[MetasrvLink]:
    link = MetasrvLink(addresses, None, cluster_id, "dn-1", CLOCK)
    try:
        yield link
    finally:
        await link.calls.close()


@asynccontextmanager
async def _running(work: "asyncio.Future[None]") -> AsyncIterator[None]:
    try:
        yield
    finally:
        work.cancel()
        await asyncio.gather(work, return_exceptions=True)


def _request(folder_id: str = "folder", takeover: bool = False) -> nodes_pb2.RegisterRequest:
    return nodes_pb2.RegisterRequest(
        address="127.0.0.1:9",
        locality="site-1/zone-a",
        lanes=2,
        capacity_regions=10,
        folder_id=folder_id,
        takeover=takeover,
        feature_level=FEATURE_LEVEL,
    )


def _orders(link: MetasrvLink, incarnation: int, apply: Callable[[Orders], None], over: list[str]) -> OrderSubscription:
    return OrderSubscription(link, incarnation, CLOCK, apply, over.append, Metrics())


def _dead() -> str:
    return f"127.0.0.1:{free_ports(1)[0]}"


async def test_registration_goes_on_until_a_replica_answers() -> None:
    """No replica is there at first: the agent neither fails nor exits; it registers when one is."""
    async with replica() as one, _link(_dead(), one.address) as link:
        await one.stop()
        waiting = asyncio.create_task(link.register(_request()))
        await CLOCK.sleep(300)
        assert not waiting.done()
        await one.start()
        reply = await waiting
        assert reply.incarnation == one.machine.state.nodes["dn-1"].incarnation
        assert (reply.lease_ms, reply.beat_ms) == (one.config.lease_ms, one.config.beat_ms)


async def test_the_same_folder_supersedes_and_another_is_refused_while_the_old_one_is_heard() -> None:
    """Succession is proved by the folder; anything else is a duplicate unless it takes over."""
    async with replica(lease_ms=60_000) as one, _link(one.address) as link:
        first = (await link.register(_request())).incarnation
        second = (await link.register(_request())).incarnation
        assert second > first
        one.book.heard(Heartbeat("dn-1", second), one.clock.now_ms())
        with pytest.raises(Refused):
            await link.register(_request("elsewhere"))
        third = (await link.register(_request("elsewhere", takeover=True))).incarnation
        assert third > second


async def test_two_that_replace_each_other_say_so_once() -> None:
    """A clone that was started first cannot know that it is one. Restarts and repeated tries are no such sign."""
    async with replica() as one, _link(one.address) as link, _link(one.address) as clone:
        repeated = _request()
        repeated.request_id = "one registration"
        with capture_logs() as said:
            for who, request in ((link, _request()), (link, repeated), (link, repeated), (clone, _request())):
                await who.register(request)
            assert "node_id_used_twice" not in str(said)
            for who in (link, clone, link, clone):
                await who.register(_request())
        assert [line["event"] for line in said].count("node_id_used_twice") == 2


async def test_the_tries_of_one_registration_are_applied_once() -> None:
    """One that comes late, behind the answer to another try, supersedes nothing; a new registration does."""
    async with replica() as one, _link(one.address) as link:
        request = _request()
        request.request_id = "one registration"
        first = (await link.register(request)).incarnation
        assert (await link.register(request)).incarnation == first == one.machine.state.nodes["dn-1"].incarnation
        request.request_id = "another"
        assert (await link.register(request)).incarnation > first


async def test_a_foreign_cluster_is_refused_for_good() -> None:
    """T20: another cluster id is an error at once, not something to try again."""
    async with replica() as one, _link(_dead(), one.address, cluster_id="0" * 32) as link:
        with pytest.raises(ForeignCluster):
            await link.register(_request())


async def test_release_has_a_deadline() -> None:
    """A release that nobody takes gives up in time: the lease runs out anyway."""
    async with _link(_dead(), _dead()) as link:
        with pytest.raises(Unknown, match="Release"):
            await link.release(5, "test", 200)


async def test_orders_go_on_at_another_replica_when_one_dies() -> None:
    """The stream breaks; the next replica goes on from the revision that has come."""
    async with replica() as one, replica() as two:
        for each in (one, two):
            incarnation = await each.register("dn-1")
        async with _link(one.address, two.address) as link:
            seen: list[Orders] = []
            orders = _orders(link, incarnation, seen.append, [])
            async with _running(asyncio.ensure_future(orders.run())):
                await until(lambda: any(reply.snapshot for reply in seen), CLOCK, "a snapshot")
                assert next(reply for reply in seen if reply != Orders(0)).snapshot
                await two.register("dn-2")
                await one.stop()
                await until(lambda: seen[-1].revision == two.machine.state.revision, CLOCK, "the other's revision")
                assert [reply.revision for reply in seen if reply.snapshot] == [one.machine.state.revision]
                assert link.chooser.current == two.address


async def test_orders_follow_the_leader() -> None:
    """A beat's answer that names a new leader moves the stream there."""
    async with replica() as one, replica() as two:
        for each in (one, two):
            incarnation = await each.register("dn-1")
        async with _link(one.address, two.address) as link:
            seen: list[Orders] = []
            orders = _orders(link, incarnation, seen.append, [])
            async with _running(asyncio.ensure_future(orders.run())):
                await until(lambda: len(seen) >= 1, CLOCK, "a snapshot")
                await two.register("dn-2")
                assert link.leader_is(two.address, 2)
                orders.switch("another replica leads")
                await until(lambda: seen[-1].revision == two.machine.state.revision, CLOCK, "the other's revision")


async def test_orders_say_that_the_incarnation_is_over() -> None:
    """A newer registration ends the stream of the older one with the word that makes the agent register again."""
    async with replica() as one, _link(one.address) as link:
        incarnation = await one.register("dn-1")
        over: list[str] = []
        orders = _orders(link, incarnation, lambda _: None, over)
        async with _running(asyncio.ensure_future(orders.run())):
            await one.register("dn-1")
            await until(lambda: bool(over), CLOCK, "the end of the incarnation")
            assert over[0] == one.address


async def test_reports_are_repeated_until_answered() -> None:
    """Metasrv is away when the report is made; it arrives when metasrv is back, and only then the queue is empty."""
    async with replica() as one, _link(_dead(), one.address) as link:
        incarnation = await one.register("dn-1")
        await one.stop()
        reporter = Reporter(link, incarnation)
        async with _running(asyncio.ensure_future(reporter.run())):
            revision = one.machine.state.revision
            for region in range(3):
                reporter.add(Closed("dn-1", incarnation, 1 << 32 | region, 1))
            await CLOCK.sleep(200)
            assert len(reporter) == 3
            await one.start()
            async with asyncio.timeout(20):
                await reporter.drained()
            assert len(reporter) == 0
            assert one.machine.state.revision == revision + 1, "three reports, one command"


@pytest.mark.parametrize("stops", [False, True])
async def test_a_region_that_opens_or_stops_waits_for_no_report_under_way(stops: bool) -> None:
    """P3, P4: neither at the agent nor at the leader, where each of these commits ends only beside the other."""

    def report(region_id: int) -> Report:
        if stops:
            return Stopped("dn-1", incarnation, region_id, 1, 3, Lane("dn-1", incarnation, 0), 1, 5)
        return Serving("dn-1", incarnation, region_id, 1)

    async with replica() as one, _link(one.address) as link:
        incarnation = await one.register("dn-1")
        reporter = Reporter(link, incarnation)
        async with _running(asyncio.ensure_future(reporter.run())):
            for first in (Closed("dn-1", incarnation, 1, 1), report(1)):
                one.consensus.together = commits = asyncio.Barrier(2)
                reporter.add(first)
                await until(lambda: commits.n_waiting == 1, CLOCK, "a commit is under way")  # noqa: B023  # awaited here
                reporter.add(report(2))
                async with asyncio.timeout(20):
                    await reporter.drained()


async def test_a_report_does_not_wait_for_a_replica_that_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """The one that was asked stops answering; when another leads, the report is sent there at once."""
    monkeypatch.setattr(replica_calls, "ALONE_MS", 3_600_000)  # whoever waited for the attempt would never be done
    async with replica() as one:
        incarnation = await one.register("dn-1")
        with hung_server() as address:
            async with _link(address, one.address) as link:
                reporter = Reporter(link, incarnation)
                async with _running(asyncio.ensure_future(reporter.run())):
                    reporter.add(Closed("dn-1", incarnation, 1 << 32, 1))
                    await CLOCK.sleep(100)
                    assert len(reporter) == 1
                    link.leader_is(one.address, 2)
                    reporter.send_again()
                    async with asyncio.timeout(20):
                        await reporter.drained()


def test_p7_a_status_without_a_reason_of_ours_ends_no_agent() -> None:
    """P7: something at a replica's address has no such service (UNIMPLEMENTED): register and report ask another."""

    async def story() -> None:
        strange = f"127.0.0.1:{free_ports(1)[0]}"
        server = aio_server([])
        listen(server, strange, None)
        await server.start()
        try:
            await asked(strange)
        finally:
            await server.stop(None)

    async def asked(strange: str) -> None:
        async with replica() as one, _link(strange, one.address) as link:
            token = (await link.register(_request())).incarnation
            link.calls.prefer(strange)  # the strange one is asked first again
            reporter = Reporter(link, token)
            running = asyncio.create_task(reporter.run())
            reporter.add(Closed("dn-1", token, 1, 1))
            drained = asyncio.create_task(reporter.drained())
            await asyncio.wait({running, drained}, return_when=asyncio.FIRST_COMPLETED)
            assert drained.done() and not running.done()
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

    asyncio.run(story())


async def test_a_report_that_metasrv_cannot_take_is_told_and_not_repeated() -> None:
    """It is logged with its region by the agent that sent it; what went with it is delivered."""
    async with replica() as one, _link(one.address) as link:
        token = (await link.register(_request())).incarnation
        reporter = Reporter(link, token)
        reporter.add(Serving("dn-1", token, 7, 1, replayed_entries=2**63))
        reporter.add(Closed("dn-1", token, 8, 1))
        before = one.consensus.revision
        with capture_logs() as logs:
            running = asyncio.create_task(reporter.run())
            drained = asyncio.create_task(reporter.drained())
            await asyncio.wait({running, drained}, return_when=asyncio.FIRST_COMPLETED)
        assert drained.done() and not running.done()
        assert one.consensus.revision == before + 1, "the other one was committed, once"
        assert [(e["kind"], e["region_id"]) for e in logs if e["event"] == "report_refused" and "region_id" in e] == [
            ("bad_report", 7)
        ]
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
