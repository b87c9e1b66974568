"""What a command says while a store does not answer."""

import asyncio

import pytest

from groundwork.core.errors import StoreUnavailable
from groundwork.core.ids import Lane
from metactl.backups import LanesHere, World
from metasrv_backup.patience import PatientStore
from tests.core.backup.world import World as Cluster
from tests.sim.clock import SimClock, run_sim
from tests.sim.workers import InlineWorkers


def test_only_a_store_that_stays_away_is_told(capsys: pytest.CaptureFixture[str]) -> None:
    """Of three sites the next one answers at once: who reads that something has to be mended would look for nothing."""

    async def main() -> None:
        world = World()
        world.clock = SimClock()
        for _ in range(3):
            world._waits("store-1 does not answer")
            await asyncio.sleep(60)
        assert not capsys.readouterr().err
        for _ in range(20):
            world._waits("no store answers")
            await asyncio.sleep(1)
        assert capsys.readouterr().err.count("no store answers") == 1
        world.workers.close()

    run_sim(main())


def test_a_request_that_hangs_is_mentioned_until_it_is_answered() -> None:
    """A backup into a mount that hung showed its last progress for ever."""

    async def main() -> None:
        world, said = Cluster(1), list[str]()

        async def gate(operation: str, key: str, when: str) -> None:
            if when == "before":
                await asyncio.sleep(127)

        world.store.gate = gate
        await PatientStore(world.store, world.clock, said.append).put("a", b"x")
        await asyncio.sleep(600)
        assert ["a mount may hang" in words for words in said] == [True, True]

    run_sim(main())


def test_a_request_that_hangs_is_given_up_after_an_hour() -> None:
    """A nightly backup that never ends keeps all later ones from starting."""

    async def main() -> None:
        world = Cluster(1)
        world.store.gate = lambda *_: asyncio.sleep(7_200)
        with pytest.raises(StoreUnavailable, match="no answer for an hour"):
            await PatientStore(world.store, world.clock, lambda _: None).put("a", b"x")
        assert world.clock.now_ms() == pytest.approx(3_600_000)
        with pytest.raises(StoreUnavailable, match="no answer for an hour"):
            await anext(LanesHere(world.store, world.clock, InlineWorkers()).read(Lane("dn-1", 1, 0), 1, None))

    run_sim(main())


def test_a_put_that_failed_after_a_long_time_is_tried_again() -> None:
    """A large file has more time than a command has patience. One put without an answer then ended the backup."""

    async def main() -> None:
        world, waits_s = Cluster(1), [1_000]

        async def gate(operation: str, key: str, when: str) -> None:
            if waits_s:
                await asyncio.sleep(waits_s.pop())
                raise StoreUnavailable("it took too long")

        world.store.gate = gate
        await PatientStore(world.store, world.clock, lambda _: None).put("a", b"x")
        assert await world.store.get("a") == b"x"

    run_sim(main())
