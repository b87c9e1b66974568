"""Small writes are packed together when the log has them already, and the machine may lack something just then."""

import subprocess
import sys
from typing import NoReturn

import numpy as np
import pyarrow as pa
import pytest

from datanode_agent.engine.memtable import PACK_PARTS
from groundwork.core.arrow import encode_batch
from groundwork.protos.datanode.v1 import datanode_pb2 as pb
from tests.integration.engine.cluster import Node
from tests.sim.objects import Bucket

WITHOUT_DESCRIPTORS = """
import resource, sys
import pyarrow as pa
from datanode_agent.engine.memtable import PACK_PARTS, Live, Memtable
from groundwork.core.arrow import check_batch

batch = check_batch(sys.stdin.buffer.read(), pa.schema([("value", pa.int64())]), 1)
batch.column(0).to_numpy()  # as the check of each write does
resource.setrlimit(resource.RLIMIT_NOFILE, (0, 0))
memtable = Memtable()
for sequence in range(PACK_PARTS):
    memtable.add(Live(batch, 1, sequence, 1), 1, 0)
assert len(memtable.parts) == 1
"""


@pytest.mark.slow
def test_packing_needs_no_file_descriptor() -> None:
    """The first one loaded a module. Where that failed, the lane ended for all of its regions."""
    batch = encode_batch(pa.record_batch({"value": [1]}))
    done = subprocess.run([sys.executable, "-c", WITHOUT_DESCRIPTORS], input=batch, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()


async def test_memory_is_counted_right_after_packing_has_failed(
    bucket: Bucket, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The count fell below zero, and a later heartbeat ended the process for that."""

    def no_memory(*_: object) -> NoReturn:
        raise MemoryError

    a = await Node(bucket, "a", 1).start()
    await a.open(1)
    for n in range(PACK_PARTS - 1):
        await a.put(1, [("h", n, 1.0)])
    with monkeypatch.context() as patch:
        patch.setattr(np, "repeat", no_memory)
        assert (await a.write(1, [("h", PACK_PARTS, 1.0)])).outcome == pb.UNKNOWN_OUTCOME
    assert (a.state(), a.memory_bytes, a.engine.heartbeat().unflushed_bytes) == ("failed", 0, 0)
    b = await Node(bucket, "b", 2).start()
    await b.open(2, over=[a.lane])
    assert len(await b.rows(2)) == PACK_PARTS
    await a.kill()
    await b.kill()
