"""A program asks all replicas whether they have its object store, and most of them decide."""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.client import same_store
from groundwork.client.replica_calls import ReplicaCalls
from groundwork.client.same_store import PROBES, check_same_store
from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.objects import generations
from groundwork.runtime.clock import SystemClock
from metasrv.core.chores import of_configured
from metasrv.service import Service
from tests.integration.agent.replica import until
from tests.integration.metasrv.world import CLUSTER, configs, replica
from tests.ports import free_ports
from tests.sim.objects import Bucket, Faults, SimObjectStore


async def test_one_replica_with_a_copy_keeps_nobody_out_and_lets_nobody_in(tmp_path: Path) -> None:
    """All files of the first host were forgotten in a move. Where no replica answers, nothing is held up."""
    right, copy = SimObjectStore(Bucket()), SimObjectStore(Bucket())
    async with AsyncExitStack() as stack:
        addresses = list[str]()
        for number, store in enumerate((copy, right, right)):
            config = configs(tmp_path / str(number), 1)[0]
            await stack.enter_async_context(replica(config, store=store))
            addresses.append(config.listen)
        calls, nobody = ReplicaCalls(addresses, CLUSTER), ReplicaCalls([f"127.0.0.1:{free_ports(1)[0]}"], CLUSTER)
        two = ReplicaCalls(addresses[:2], CLUSTER)
        for one in (calls, nobody, two):
            stack.push_async_callback(one.close)
        await check_same_store(right, calls)
        with pytest.raises(BadInput, match="names a copy of the store") as refused:
            await check_same_store(copy, calls)
        assert [address in str(refused.value) for address in addresses] == [False, True, True]
        with pytest.raises(StoreUnavailable, match="as many replicas"):
            await check_same_store(copy, two)
        await check_same_store(copy, nobody)
    assert await right.list(PROBES) == await copy.list(PROBES) == []


async def _begun(service: Service) -> None:
    await until(lambda: not service.waits_for(), SystemClock(), "it has begun")


async def test_only_most_of_all_replicas_end_one_who_serves(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One has a copy, one a disk that is not mounted, and one no store in reach. Then the second has a copy, too."""
    monkeypatch.setattr(same_store, "AGAIN_MS", 1.0)
    clock, bucket, faults, probes = SystemClock(), Bucket(), Faults(), list[str]()
    copy, empty, marker = SimObjectStore(Bucket()), SimObjectStore(Bucket()), generations.key_of(1)
    async with AsyncExitStack() as stack:
        settings = [configs(tmp_path / str(number), 1)[0] for number in range(3)]
        for config, store in zip(settings, (copy, empty, SimObjectStore(bucket, faults)), strict=True):
            service = await stack.enter_async_context(replica(config, store=store))
            await _begun(service)
        calls = ReplicaCalls([config.listen for config in settings], CLUSTER)
        stack.push_async_callback(calls.close)
        await empty.delete([marker])
        faults.unreachable, bucket.on_put = True, lambda key, _: probes.append(key)
        used_ms = [clock.now_ms() - 1]
        watch = asyncio.create_task(same_store.keep_comparing(SimObjectStore(bucket), calls, clock, lambda: used_ms[0]))
        await clock.sleep(50)
        assert not probes
        used_ms[0] = float("inf")
        await until(lambda: len(probes) > 3 or watch.done(), clock, "it has compared")
        assert not watch.done()
        await empty.create(marker, await copy.get(marker))
        with pytest.raises(BadInput, match="no longer finds"):
            async with asyncio.timeout(20):
                await watch


async def test_comparing_ends_with_its_registration_though_the_store_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    """The failed deletion of the probe hid the cancellation: the datanode never registered again."""
    monkeypatch.setattr(same_store, "AGAIN_MS", 1.0)
    faults, asked, writers = Faults(), asyncio.Event(), list[asyncio.StreamWriter]()

    def is_silent(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        asked.set()

    async with await asyncio.start_server(is_silent, "127.0.0.1", port := free_ports(1)[0]):
        calls, store = ReplicaCalls([f"127.0.0.1:{port}"], CLUSTER), SimObjectStore(Bucket(), faults)
        watch = asyncio.create_task(same_store.keep_comparing(store, calls, SystemClock(), lambda: float("inf")))
        await asked.wait()
        faults.unreachable = True
        watch.cancel()
        ended, _ = await asyncio.wait([watch], timeout=5)
        watch.cancel()
        await calls.close()
        for writer in writers:
            writer.close()
    assert ended


async def test_doctor_finds_a_replica_with_another_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only that one, and no longer once its way to the store is mended."""
    monkeypatch.setattr(same_store, "AGAIN_MS", 1.0)
    clock, bucket, astray = SystemClock(), Bucket(), SimObjectStore(Bucket())
    async with AsyncExitStack() as stack:
        settings = [configs(tmp_path / str(number), 1)[0] for number in range(3)]
        stores = (astray, SimObjectStore(bucket), SimObjectStore(bucket))
        each = [ReplicaCalls([config.listen], CLUSTER) for config in settings]
        for config, store, one in zip(settings, stores, each, strict=True):
            await stack.enter_async_context(replica(config, store=store))
            stack.push_async_callback(one.close)
        calls = ReplicaCalls([config.listen for config in settings], CLUSTER)
        stack.push_async_callback(calls.close)

        async def becomes(counts: list[int]) -> None:
            async with asyncio.timeout(20):
                while [len([*of_configured(await one.status(5_000))]) for one in each] != counts:
                    await clock.sleep(10)

        watch = asyncio.create_task(same_store.keep_comparing(stores[1], calls, clock, clock.now_ms))
        await becomes([1, 0, 0])
        astray.bucket = bucket
        await becomes([0, 0, 0])
        watch.cancel()
        await asyncio.wait({watch})


async def test_p1_a_store_that_became_empty_for_all_ends_who_serves(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All three sites began again in new folders. Each probe was found there, and rows were acknowledged for ever."""
    monkeypatch.setattr(same_store, "AGAIN_MS", 1.0)
    store, config = SimObjectStore(Bucket()), configs(tmp_path, 1)[0]
    async with AsyncExitStack() as stack:
        await _begun(await stack.enter_async_context(replica(config, store=store)))
        calls = ReplicaCalls([config.listen], CLUSTER)
        stack.push_async_callback(calls.close)
        store.bucket = Bucket()
        with pytest.raises(BadInput, match="has become empty"):
            async with asyncio.timeout(10):
                await same_store.keep_comparing(store, calls, SystemClock(), lambda: float("inf"))


async def test_p1_a_standalone_waits_for_its_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its datanode ended it. Started again without --data, it began a new database in the empty mount point."""
    monkeypatch.setattr(same_store, "AGAIN_MS", 1.0)
    store, config = SimObjectStore(Bucket()), replace(configs(tmp_path, 1)[0], state="store")
    rounds = list[None]()

    def used_ms() -> float:
        rounds.append(None)
        return float("inf")

    async with AsyncExitStack() as stack:
        await _begun(await stack.enter_async_context(replica(config, store=store)))
        calls = ReplicaCalls([config.listen], CLUSTER)
        stack.push_async_callback(calls.close)
        store.bucket = Bucket()
        watch = asyncio.create_task(same_store.keep_comparing(store, calls, SystemClock(), used_ms))
        await until(lambda: len(rounds) > 3 or watch.done(), SystemClock(), "it has compared")
        assert watch.cancel(), watch.exception()
        await asyncio.wait({watch})
