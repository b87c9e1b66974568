"""Two steps that are written here though a library has them, each beside that library. Processor time, the least of 30.

.venv/bin/python -m benchmarks.by_columns
"""

import time
from collections.abc import Callable
from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import csv

from benchmarks.peers import BODY_ROWS, bodies
from datanode_agent.engine.computing import Computed
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusals
from tests.integration.engine.test_fragments import asked

HOSTS, STEPS = 1_000, 360
MEANS = "SELECT host, date_trunc('hour', ts), avg(a) FROM cpu GROUP BY 1, 2"


def least_s(work: Callable[[], object]) -> float:
    laps = []
    for _ in range(30):
        began = time.process_time()
        work()
        laps.append(time.process_time() - began)
    return min(laps)


def lines() -> None:
    """The reader of CSV is told the types, and nobody looks whether all lines have the same names."""
    body, commas = next(bodies(HOSTS, 1)), bytes.maketrans(b" =", b",,")
    options = csv.ReadOptions(autogenerate_column_names=True, use_threads=False, block_size=len(body))

    def as_csv(types: pa.Schema | None = None) -> pa.Table:
        cells: Any = pa.BufferReader(body.translate(commas).replace(b"i,", b","))
        return csv.read_csv(cells, options, convert_options=csv.ConvertOptions(column_types=types))

    types = as_csv().schema
    ours, theirs = least_s(lambda: parse_lines(body, "ns", 1, Refusals())), least_s(lambda: as_csv(types))
    print(f"a line of 10 tags and 10 fields: {ours / BODY_ROWS * 1e6:.1f} µs here, ", end="")
    print(f"{theirs / BODY_ROWS * 1e6:.1f} µs by Arrow's reader of CSV")


def means() -> None:
    """Of rows as they lie in a file."""
    names, fragment = asked(MEANS)
    hosts = pa.array(np.repeat([f"host_{n}" for n in range(HOSTS)], STEPS))
    stamps = pa.array(np.tile(np.arange(STEPS) * 10**10, HOSTS), pa.timestamp("ns"))
    plain = pa.table({"host": hosts, "ts": stamps, "a": np.random.default_rng(1).random(len(hosts))}).select(names)
    rows = plain.set_column(names.index("host"), "host", hosts.dictionary_encode())

    def compute(by_runs: bool) -> list[bytes]:
        answer = Computed(fragment, plain.schema)
        if not by_runs:
            answer._runs = None
        return answer.take(rows) + answer.rest()

    ours, theirs = least_s(lambda: compute(True)), least_s(lambda: compute(False))
    print(
        f"means by host and hour of {len(rows):,} rows: {ours * 1e3:.1f} ms here, {theirs * 1e3:.1f} ms by DataFusion"
    )


if __name__ == "__main__":
    lines()
    means()
