"""Sorts that do not fit into the memory of a query."""

import pyarrow as pa
import pytest

from metasrv_frontend.core.results import QueryFailed
from metasrv_frontend.query_engine.engine import QueryEngine
from tests.core.frontend.test_query_engine import CPU, ROWS, query


@pytest.mark.slow
def test_a_sort_over_many_regions_goes_to_the_disk() -> None:
    """Each region was sorted by itself, and the first ones left no memory to the others."""
    engine = QueryEngine(24 << 20)
    asked = query(
        "SELECT count(*), max(n) FROM (SELECT msg, row_number() OVER (ORDER BY v) AS n FROM cpu) WHERE msg <> ''"
    )
    rows = pa.Table.from_batches([ROWS["cpu"]] * 40).combine_chunks().to_batches()
    regions = [rows * 3 for _ in range(16)]
    with pytest.raises(QueryFailed, match="query_bytes_max"):
        engine.run(asked, {CPU.table_id: regions})
    found = engine.run(asked, {CPU.table_id: regions}, disk_max=1 << 30)
    assert found.column(0).to_pylist()[0] == 16 * 3 * 40 * 480
