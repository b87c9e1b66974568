"""What a request holds leaves the memory when it leaves the budget, however the request ends."""

import gc
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest

from metasrv_frontend import bodies
from metasrv_frontend.regions import scanner
from tests.integration.frontend.harness import cluster, world

ROWS, ROW_BYTES = 2_000, 1_000
# Regions cannot compute a median, so they send their rows.
READS = "SELECT median(length(concat(text, 'x')))::bigint AS size FROM notes"


@pytest.fixture
def no_collector() -> Iterator[None]:
    """It counts objects and not bytes, so on a real frontend it may stay away for many large requests."""
    gc.disable()
    tracemalloc.start()
    yield
    tracemalloc.stop()
    gc.enable()


def held_bytes(module: ModuleType) -> int:
    """Of what that module has made."""
    made_there = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, str(module.__file__))])
    return sum(trace.size for trace in made_there.traces)


@pytest.mark.parametrize(
    ("sql", "why"),
    [
        (f"SELECT 1 / (size - size) FROM ({READS})", "Divide by zero"),
        (f"SELECT length(repeat('x', size * 2000000)) FROM ({READS})", "far more memory"),
    ],
)
async def test_a_failed_query_keeps_no_rows(tmp_path: Path, request: pytest.FixtureRequest, sql: str, why: str) -> None:
    """Its error kept them. Where the kernel had ended some engines for lack of memory, the frontend was next."""
    async with cluster(tmp_path, query_bytes_max=8 << 20, auto_partitions=8) as (w, _):
        lines = "\n".join(f'notes,n={n} text="{n:0{ROW_BYTES}}" {n}' for n in range(ROWS))
        assert (await w.write(lines)).is_success
        assert await w.rows(READS) == [[ROW_BYTES + 1]]
        request.getfixturevalue("no_collector")
        assert why in (await w.sql(sql)).json()["error"]
        assert held_bytes(scanner) < ROWS * ROW_BYTES / 10


async def test_refused_writes_keep_no_bodies(request: pytest.FixtureRequest) -> None:
    """Each stayed beside in_flight_bytes_max, and clients send again what was refused."""
    lines = "\n".join(f'notes text="{n:0{ROW_BYTES}}" {n}' for n in range(ROWS)) + "\nnotes text=oops"
    async with world() as w:
        request.getfixturevalue("no_collector")
        for _ in range(3):
            assert (await w.write(lines, params={"accept_partial": "false"})).status_code == 400
        assert held_bytes(bodies) < 2 * len(lines), "a worker may still be letting go of the last one"
