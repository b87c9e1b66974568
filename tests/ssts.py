"""Reads a whole SST at once, to see what was written."""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.parquet as pq

from datanode_agent.engine.merge import conform
from groundwork.core.table import Schema
from groundwork.objects.checksums import checksums_in


def read_sst(body: bytes, schema: Schema, columns: Sequence[str]) -> pa.Table:
    """These columns and the order of writes. A column that is newer than the file is null."""
    checksums_in(body, len(body)).check(0, body)
    return conform(pq.ParquetFile(pa.BufferReader(body)).read(use_threads=False), schema, columns)
