"""Topics that were deleted or have expired, on a real broker. `make test-services` runs it."""

import asyncio
import secrets

import pytest

from groundwork.core.errors import Trimmed
from groundwork.core.ids import Lane
from groundwork.lanes.format import ObjectKind, encode_object
from groundwork.lanes.kafka.log import KafkaLog
from groundwork.runtime.config import KafkaConfig
from tests.contracts.test_kafka_lanes import LANE, log_of
from tests.integration.engine.test_lost_log import FLUSHED, accept, taken_over, written
from tests.services import ASKED_FOR
from tests.services.kafka import run_with_client
from tests.sim.objects import Bucket

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with Kafka")


async def delete(log: KafkaLog, lane: Lane) -> None:
    """Its topic, and wait until the broker knows that."""
    await log._topics.delete(lane)
    while await log._topics.left([lane]):  # noqa: ASYNC110  a broker can only be asked
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("how", ["deleted", "made again", "expired"])
def test_a_region_goes_on_with_what_is_left(kafka: KafkaConfig, how: str) -> None:
    """Once an operator has accepted the loss."""

    async def main() -> None:
        cluster_id, bucket = secrets.token_hex(16), Bucket()
        log = log_of(kafka, cluster_id)
        world, a = await written(bucket, lambda: log_of(kafka, cluster_id))
        if how == "expired":
            await log.trim(a.lane, [chunk.position async for chunk in log.read(a.lane, 0, None)][-2])
        else:
            await delete(log, a.lane)
        if how == "made again":
            async with log._brokers.partition(await log._topics.ensure(a.lane)) as partition:
                await partition.fence()
                await partition.put(encode_object(ObjectKind.DATA, a.lane, 8, log._nonce, [b"row"]))
        b = await taken_over(world, a)
        assert await accept(world, b, "had not flushed is gone") == FLUSHED + ([6, 7] if how == "expired" else [])
        await b.engine.stop(flush=False)

    run_with_client(main())


def test_who_has_read_a_topic_finds_out_that_it_is_deleted(kafka: KafkaConfig) -> None:
    """At the second attempt. A warm standby waited for ever, to read it and to seal it."""

    async def read(log: KafkaLog) -> list[int]:
        return [chunk.position async for chunk in log.read(LANE, 0, None)]

    async def main() -> None:
        cluster_id = secrets.token_hex(16)
        owner, reader, sealer = (log_of(kafka, cluster_id) for _ in range(3))
        await (await owner.open_writer(LANE, lambda position, entries: None)).close()
        assert await read(reader) == await read(sealer) == []
        await delete(owner, LANE)
        await asyncio.gather(read(reader), sealer.seal(LANE), return_exceptions=True)
        with pytest.raises(Trimmed, match="has no topic"):
            await read(reader)
        assert await sealer.seal(LANE) == 0

    run_with_client(main())
