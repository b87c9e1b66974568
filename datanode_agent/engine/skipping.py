"""Times that a scan does not read, since what it has read decides the answer (datanode_agent/core/deciding.py).

The last value of each series is mostly in the newest files. Of older ones only tags are read, to see whether there is
another series. Which series they have is remembered, as far as there is room.
"""

from collections.abc import Mapping, Sequence
from functools import partial

import pyarrow as pa

from datanode_agent.engine.answers import SPELLED_BYTES, Answer, Key
from datanode_agent.engine.merge import plain, plain_bytes
from datanode_agent.engine.reading import Fetched, OpenFile, Wanted
from datanode_agent.engine.runs import run_starts
from groundwork.core.manifest import Sst
from groundwork.core.ports import Workers
from groundwork.core.table import TIME_MAX, TIME_MIN, Schema

KEYS_KEPT_MAX = 20_000  # of one file: more would leave little room for those of others


class Skipping:
    """For one scan: `columns` is how the rows' columns are stored, in the order in which the answer gets them."""

    def __init__(self, answer: Answer, schema: Schema, columns: Sequence[str], open_file: OpenFile) -> None:
        self._schema, self._open_file = schema, open_file
        self._keys: list[str] = []
        self._found = answer.found
        if self._found is not None:
            decisive, stored = self._found.decisive, dict(zip(self._found.columns, columns, strict=True))
            self._keys = [stored[key] for key in decisive.keys]
            texts = {tag.name for tag in schema.tags if tag.type == "string"}
            by_time = decisive.time is None or stored[decisive.time] == schema.time.name
            if not by_time or not texts.issuperset(self._keys):
                self._found = None

    @property
    def possible(self) -> bool:
        """Whether some times may decide the answer."""
        return self._found is not None

    @property
    def newest_first(self) -> bool:
        """Whether the newest do."""
        return self._found is not None and self._found.decisive.newest

    async def skips(
        self, ssts: Sequence[Sst], rows: pa.Table, tags: Mapping[str, Sequence[str]], workers: Workers
    ) -> bool:
        """Whether these rows cannot change the answer: their times are behind all that it knows, in the order taken."""
        found = self._found
        if found is None or not found.rows:
            return False
        if not self._keys:
            return found.rows >= found.decisive.enough
        if not await workers.run(lambda: _are_among(_keys(rows, self._keys), found.keys)):
            return False
        for sst in ssts:
            if not await self._all_known(sst, tags, found.keys, workers):
                return False
        return True

    async def _all_known(self, sst: Sst, tags: Mapping[str, Sequence[str]], known: set[Key], workers: Workers) -> bool:
        """Whether it has no other keys than these. Which it has is remembered where it was read to its end."""
        groups = self._open_file(sst, Wanted(self._schema, list({*self._keys, *tags}), TIME_MIN, TIME_MAX, tags))
        # Not where tags choose rows: that reads little, and each question may choose others.
        name, parts = () if tags or len(known) > KEYS_KEPT_MAX else (sst.key, *self._keys), list[pa.Table]()
        remembered = groups.footers.series.find(name)
        if remembered is not None:
            return await workers.run(lambda: _are_among(remembered, known))

        def are_known(fetched: Fetched) -> bool:
            while fetched.left:
                keys = _keys(fetched.decode(), self._keys)
                if not _are_among(keys, known):
                    return False
                parts.extend([plain(keys)] if name else ())
            return True

        def each_once() -> pa.Table:
            places = [str(at) for at in range(len(self._keys))]  # Arrow takes a name that begins with a dot for a path
            return pa.concat_tables(parts).rename_columns(places).group_by(places, use_threads=False).aggregate([])

        try:
            while (fetched := await groups.next()) is not None:
                if not await workers.run(partial(are_known, fetched)):
                    return False
        finally:
            groups.close()
        if parts:
            groups.footers.series.keep(name, await workers.run(each_once))
        return True


def _are_among(keys: pa.Table, known: set[Key]) -> bool:
    """False also where they are too long to be looked at."""
    if plain_bytes(keys) > SPELLED_BYTES:
        return False
    return known.issuperset(zip(*(column.to_pylist() for column in plain(keys).columns), strict=True))


def _keys(rows: pa.Table, names: Sequence[str]) -> pa.Table:
    """The different values of these tags, some more than once. Rows are sorted by all tags."""
    few = rows.select(names)
    return few.take(run_starts(few)) if few.num_rows else few
