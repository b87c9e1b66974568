"""What metasrv knows of frontends, whom it hears only when they ask for routes."""

from pathlib import Path

from groundwork.client.routes import RouteClient
from groundwork.core.clocks import FEW
from groundwork.core.table import DATABASE
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.protos.metasrv.v1.admin_pb2_grpc import AdminStub
from groundwork.runtime.clock import SystemClock
from metasrv.core.chores import DAY_S
from tests.integration.metasrv.world import CLUSTER, eventually, solo


class Ahead(SystemClock):
    """Somebody set the clock of this host to the wrong hour."""

    off_ms = 3_600_000

    def wall_ms(self) -> int:
        return super().wall_ms() + self.off_ms


async def test_a_frontend_whose_clock_is_off_is_known_until_it_is_set(tmp_path: Path) -> None:
    """It notices by what it hears anyway, and says so by itself."""
    async with solo(tmp_path) as (service, routes):
        clock = Ahead()
        frontend = RouteClient([service.config.listen], CLUSTER, None, clock, "fe-1")
        await frontend.start()
        await frontend.ready()

        async def told() -> list[int]:
            request = admin_pb2.StatusRequest(sender=routes.calls.sender)
            reply = await routes.calls.call(lambda c: AdminStub(c).Status, request, 20_000)
            return [one.clock_ahead_ms for one in reply.replicas[0].frontends if one.node_id == "fe-1"]

        async def hears_news(ttl_ms: int) -> None:
            await routes.set_database_options(DATABASE, ttl_ms=ttl_ms)

            async def heard() -> bool:
                return frontend.databases()[DATABASE].ttl_ms == ttl_ms

            await eventually(heard)

        assert await told() == []
        for number in range(FEW):
            await hears_news(3_600_000 + number)
        [ahead_ms] = await eventually(told)
        assert abs(ahead_ms - clock.off_ms) < 60_000
        clock.off_ms = 0
        await hears_news(7_200_000)

        async def known_no_more() -> bool:
            return await told() == []

        await eventually(known_no_more)
        await frontend.stop()


async def test_a_frontend_whose_certificate_ends_soon_is_known_until_it_is_renewed(tmp_path: Path) -> None:
    """Its stream may be older than that: it says so anew once its file has another one."""
    async with solo(tmp_path) as (service, routes):
        now_s = service.clock.wall_ms() / 1000
        ends_s = now_s + 60 * DAY_S
        frontend = RouteClient([service.config.listen], CLUSTER, None, SystemClock(), "fe-1", lambda: ends_s)
        await frontend.start()
        await frontend.ready()

        async def told() -> list[int]:
            request = admin_pb2.StatusRequest(sender=routes.calls.sender)
            reply = await routes.calls.call(lambda c: AdminStub(c).Status, request, 20_000)
            return [one.certificate_end_s for one in reply.replicas[0].frontends]

        assert await told() == []
        ends_s = now_s + 5 * DAY_S
        assert await eventually(told) == [int(ends_s)]
        ends_s = now_s + 365 * DAY_S

        async def known_no_more() -> bool:
            return await told() == []

        await eventually(known_no_more)
        await frontend.stop()
