"""One bit of a record goes bad on the disk of a broker. `make test-services` runs it."""

import asyncio
import os
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from groundwork.core.errors import Trimmed
from groundwork.lanes.format import HEADER_BYTES
from groundwork.lanes.kafka import writer as writing
from groundwork.runtime.config import KafkaConfig
from tests.contracts.test_kafka_lanes import LANE, log_of
from tests.services import ASKED_FOR
from tests.services.kafka import kafka_broker, run_with_client

pytestmark = pytest.mark.skipif("kafka" not in ASKED_FOR, reason="make test-services runs this, with Kafka")
BATCH = -69  # where Kafka's own header begins, counted from ours
BITS = {"kind": (4, 1), "offset": (BATCH + 3, 1), "delta": (-4, 1), "mark": (BATCH + 22, 32), "length": (-7, 2)}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[KafkaConfig, Path]]:
    """And the folder of its topics."""
    folder = tmp_path_factory.mktemp("kafka")
    with kafka_broker(folder) as address:
        yield KafkaConfig((address,), replication_factor=1, min_insync_replicas=1), folder / "data"


@pytest.mark.parametrize("field", BITS)
def test_p1_damage_in_the_last_record_is_told(
    broker: tuple[KafkaConfig, Path], monkeypatch: pytest.MonkeyPatch, field: str
) -> None:
    """P1: the lane seemed to end before acknowledged records, or could never be sealed."""
    monkeypatch.setattr(writing, "COMMIT_MS", 50.0)

    async def main() -> None:
        log, acked = log_of(broker[0], secrets.token_hex(16)), list[int]()
        writer = await log.open_writer(LANE, lambda *_: None)
        writer.admit()
        for number in range(4):
            await asyncio.sleep(0.1)
            acked.append(await writer.append(b"row %d" % number))
        await writer.close()
        (path,) = (broker[1] / f"{log._topics.name(LANE)}-0").glob("*.log")
        with path.open("r+b") as file:
            raw, (at, bit) = file.read(), BITS[field]
            at += raw.index(b"row 3") - HEADER_BYTES
            os.pwrite(file.fileno(), bytes([raw[at] ^ bit]), at)
        end, whole, told = await log.seal(LANE), list[int](), list[int]()
        try:
            async for chunk in log.read(LANE, acked[0], end):
                (told if chunk.damage else whole).append(chunk.position)
        except Trimmed as error:
            told += error.gone or ()
        assert whole == acked[:-1]
        assert acked[-1] in told

    run_with_client(main())
