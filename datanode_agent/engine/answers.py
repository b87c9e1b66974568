"""What a scan sends: its rows, or what a fragment of a query computes of them (groundwork/core/fragments.py).

A fragment runs over pieces of some megabytes, one after the other, so it holds no more than one of them and its groups.
The frontend merges the results of pieces as it does those of regions.
"""

from dataclasses import dataclass, field
from typing import Any, Protocol

import pyarrow as pa

from datanode_agent.core.deciding import Decisive
from datanode_agent.engine.merge import plain
from datanode_agent.engine.sst import cut
from groundwork.core.errors import MetasrvError

PIECE_BYTES = 2 << 20  # of one message, but for a single row that is longer
COMPUTED_BYTES = 8 << 20  # of rows, in one run of a fragment
SPELLED_BYTES = 32 << 20  # of rows that are taken at once, with each tag spelled out: a dictionary has it once
RESULT_BYTES = 4 * COMPUTED_BYTES  # of what it makes of them: with more it is better to send the rows
POOL_BYTES = 64 << 20  # for its groups and what it sorts
HELD_BYTES = COMPUTED_BYTES + RESULT_BYTES + POOL_BYTES  # by a fragment
KEYS_MAX = 100_000  # of results, kept: of others older rows are read
KEY_BYTES_MAX = 1 << 10  # on average, of those that are kept
Key = tuple[Any, ...]


class NotComputed(MetasrvError):
    """A fragment needs more memory than it may have, or fails at one of the rows."""


@dataclass
class Found:
    """What an answer has so far, where rows of some times decide it."""

    decisive: Decisive
    columns: list[str]  # of the rows, by the names that it has for them
    rows: int = 0
    keys: set[Key] = field(default_factory=set)

    def add(self, results: pa.Table) -> None:
        """Some more. The keys come first."""
        self.rows += results.num_rows
        if self.decisive.keys and len(self.keys) < KEYS_MAX:
            keys = results.columns[: len(self.decisive.keys)]
            if sum(key.nbytes for key in keys) <= KEY_BYTES_MAX * results.num_rows:
                self.keys.update(zip(*(key.to_pylist() for key in keys), strict=True))


class Answer(Protocol):
    """Takes rows as they come, on a worker, and makes messages of them."""

    schema: pa.Schema
    counts: bool  # rows, whatever is in them

    @property
    def found(self) -> Found | None:
        """None: every row matters."""
        ...

    def portions(self, rows: pa.Table) -> list[pa.Table]:
        """The rows in parts, of which it takes one at a time."""
        ...

    def take(self, rows: pa.Table) -> list[bytes]:
        """Some more rows: IPC messages that are ready, without their schema.

        Tags may be numbers into a dictionary (datanode_agent/engine/merge.py).
        """
        ...

    def rest(self) -> list[bytes]:
        """What the rows make that it has taken and not told yet."""
        ...


class Sent:
    """The rows themselves."""

    counts = False
    found = None

    def __init__(self, schema: pa.Schema) -> None:
        self.schema = schema

    def portions(self, rows: pa.Table) -> list[pa.Table]:
        """See Answer."""
        return cut(rows, SPELLED_BYTES)

    def take(self, rows: pa.Table) -> list[bytes]:
        """See Answer."""
        return messages(plain(rows))

    def rest(self) -> list[bytes]:
        """See Answer."""
        return []


def messages(rows: pa.Table) -> list[bytes]:
    """Rows as IPC messages, without their schema."""
    batches = [batch for piece in cut(rows, PIECE_BYTES) for batch in piece.to_batches()]
    return [batch.serialize().to_pybytes() for batch in batches if batch.num_rows]
