"""What values take in a file: each column is written as suits what is in it."""

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from datanode_agent.engine.merge import coded, stored_schema
from datanode_agent.engine.sst import GROUP_BYTES, write_sst
from groundwork.core.table import Column, ColumnRole, Schema

ROWS = 50_000
FIELDS = (Column("f", "float64", ColumnRole.FIELD), Column("i", "int64", ColumnRole.FIELD))
SCHEMA = Schema(1, (Column("ts", "timestamp_ms", ColumnRole.TIME), *FIELDS))
TAGGED = Schema(1, (Column("host", "string", ColumnRole.TAG), *SCHEMA.columns))
DRAW = np.random.default_rng(1)


@pytest.mark.parametrize(
    ("name", "values", "bytes_max"),
    [
        ("f", DRAW.normal(50, 18, ROWS).round(1), 1.6),
        ("f", DRAW.normal(50, 18, ROWS), 7.5),
        ("i", DRAW.integers(0, 100, ROWS), 1.0),
        ("i", np.cumsum(DRAW.integers(0, 10_000, ROWS)), 2.0),
    ],
    ids=["readings", "any floats", "small numbers", "a counter"],
)
def test_a_value_takes_little_room(name: str, values: np.ndarray, bytes_max: float) -> None:
    """And comes back as it was, among nulls too."""
    schema, null = stored_schema(SCHEMA), DRAW.random(ROWS) < 0.01
    for mask in (np.zeros(ROWS, bool), null):
        columns = dict.fromkeys(schema.names, pa.array(np.zeros(ROWS, np.int64))) | {"ts": pa.array(np.arange(ROWS))}
        columns[name] = pa.array(values, mask=mask)
        table = pa.Table.from_arrays([columns[f.name].cast(f.type) for f in schema], schema=schema)
        body, _ = write_sst(table, SCHEMA, "a file", 1, 0)
        file = pq.ParquetFile(pa.BufferReader(body))
        place = file.schema_arrow.get_field_index(name)
        groups = (file.metadata.row_group(number) for number in range(file.num_row_groups))
        assert sum(group.column(place).total_compressed_size for group in groups) / ROWS < bytes_max
        assert file.read(columns=[name]).column(0).equals(table.column(name))


def _tagged(hosts: list[str | None]) -> pa.Table:
    """As a flush has them: with the tag as numbers into a dictionary."""
    schema = stored_schema(TAGGED)
    columns = dict.fromkeys(schema.names, pa.array(np.zeros(len(hosts), np.int64))) | {"host": pa.array(hosts)}
    return coded(pa.Table.from_arrays([columns[f.name].cast(f.type) for f in schema], schema=schema), TAGGED)


def test_a_file_has_no_value_that_none_of_its_rows_has() -> None:
    """What was deleted must not live on in a dictionary. Whoever reads the file finds plain text."""
    body, _ = write_sst(_tagged(["deleted", None, "a", "a", "b"]).slice(1), TAGGED, "a file", 1, 0)
    assert pq.read_table(pa.BufferReader(body)).column("host").equals(pa.chunked_array([[None, "a", "a", "b"]]))
    found = pq.read_table(pa.BufferReader(body), read_dictionary=["host"]).column("host").combine_chunks()
    assert isinstance(found, pa.DictionaryArray)
    assert found.dictionary.to_pylist() == ["a", "b"]


def test_a_row_group_is_as_large_as_its_tags_are_when_they_are_spelled_out() -> None:
    """That is what a scan holds. One long value among many short ones may be that of most rows."""
    long = "x" * 10_000
    body, _ = write_sst(_tagged([*map(str, range(1_000)), *[long] * 2_000]), TAGGED, "a file", 1, 0)
    file = pq.ParquetFile(pa.BufferReader(body))
    sizes = [file.read_row_group(number).nbytes for number in range(file.num_row_groups)]
    assert GROUP_BYTES // 2 < max(sizes) <= GROUP_BYTES
