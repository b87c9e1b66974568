"""A drill's writers go on after a loss, and must not hide it."""

from collections.abc import Iterable, Sequence

import pytest

from groundwork.core.table import Table
from metactl.drill.ledger import Key, Row, key_of
from metactl.drill.verify import check
from metactl.drill.watch import SCHEMA
from metactl.drill.workload import Workload

BATCHES = 60


class Forgetful:
    """A database that acknowledges every batch, and does not keep the one with this number."""

    said = "one in memory"

    def __init__(self, forgets: int) -> None:
        self._before = forgets
        self.rows: dict[Key, Row] = {}

    def prepare(self) -> None:
        """It has its table."""

    def connect(self, number: int) -> "Forgetful":
        return self

    def write(self, rows: Sequence[Row]) -> None:
        if self._before:
            self.rows.update({key_of(row): row for row in rows})
        self._before -= 1

    def read(self, began_ns: int, ended_ns: int) -> Iterable[Row]:
        return self.rows.values()

    def close(self) -> None:
        """It holds nothing."""


@pytest.mark.parametrize("rows", [1, 2, 3])
def test_no_lost_batch_is_hidden_by_later_overwrites(rows: int) -> None:
    """An overwrite brings a lost row back. Whichever batch was lost, and however small, something stays missing."""
    table = Table(1, "t", SCHEMA, ("path",), 1)
    for forgets in range(BATCHES):
        database = Forgetful(forgets)
        load = Workload(table, database, 1, seed=1)
        sender = load.sender(table.region_ids[0])
        for second in range(BATCHES):
            sender.queue.put([Row(f"/{n}", "", second * 10**9, 0) for n in range(rows)])
            sender.queue.put(None)
            sender.live()
        assert check(load.ledger, database.rows.values()).lost, f"batch {forgets} was lost"
        assert sum(row.size > 0 for row in database.rows.values()) > BATCHES // 4, "rows are overwritten all the same"
