"""The log's lines about regions that begin to serve. A line for each would slow down a large takeover."""

import asyncio
from collections import defaultdict
from typing import NamedTuple

import structlog

log = structlog.get_logger()
REGIONS_MAX = 100  # in one line


class _Opened(NamedTuple):
    region_id: int
    entries: int
    took_ms: float


class OpenedLog:
    """Regions that open in one turn of the loop, under one epoch, share a line."""

    def __init__(self) -> None:
        self._by_epoch: defaultdict[int, list[_Opened]] = defaultdict(list)

    def add(self, region_id: int, epoch: int, entries: int, took_ms: float) -> None:
        """This region serves now. It has replayed so many entries."""
        if not self._by_epoch:
            asyncio.get_running_loop().call_soon(self._write)
        self._by_epoch[epoch].append(_Opened(region_id, entries, took_ms))

    def _write(self) -> None:
        by_epoch, self._by_epoch = self._by_epoch, defaultdict(list)
        for epoch, opened in by_epoch.items():
            for at in range(0, len(opened), REGIONS_MAX):
                region_ids, entries, took_ms = zip(*opened[at : at + REGIONS_MAX], strict=True)
                log.info(
                    "regions_serve", region_ids=list(region_ids), epoch=epoch, entries=sum(entries),
                    took_ms=round(max(took_ms), 1),
                )  # fmt: skip
