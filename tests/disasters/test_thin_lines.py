"""An import over lines between sites that carry less than its clients send.

The simulator knows no bandwidth. tests/core/storage/test_thin_line.py has one lane on such a line, in virtual time.
"""

import asyncio
import base64
import itertools
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from groundwork.core.wire import table_from_wire
from metactl.drill.inputs import Paths
from metactl.drill.ledger import Row
from metactl.drill.lines import LineProtocol
from metactl.drill.workload import Workload
from tests.disasters import SITES
from tests.disasters.network import Network
from tests.disasters.processes import ON_PROCESSES, REGIONS, Processes

pytestmark = ON_PROCESSES
BYTES_A_SECOND = 10e6 / 8
ROW_BYTES = 1_000


def _noise() -> str:
    return base64.urlsafe_b64encode(os.urandom(ROW_BYTES * 3 // 4)).decode()


class Importing(Processes):
    """The cluster of the disasters, with one more step: an import over thin lines."""

    async def imports(self, clients: str, request_kb: str, requests: str) -> None:
        """So many clients send so many requests each, one after the other, each client to a region of its own."""
        name = await self._new_table(max(REGIONS, int(clients)))
        table = table_from_wire(self._metasrv.routes(name).table)
        load = Workload(table, LineProtocol(self._frontends, name), int(clients), self._tables)
        paths, times_ns = Paths("import", table.region_of), itertools.count(time.time_ns())

        def request(region_id: int) -> list[Row]:
            path = paths.path(0, region_id)
            return [Row(path, _noise(), next(times_ns), 1) for _ in range(int(request_kb))]

        work = {one: [request(one) for _ in range(int(requests))] for one in table.region_ids[: int(clients)]}

        def client(region_id: int) -> None:
            for rows in work[region_id]:
                load.sender(region_id).send(rows)

        events, began_s, before = self._failovers(), time.monotonic(), self._network.thin_bytes
        for site in SITES:
            self._network.thin(site, BYTES_A_SECOND)
        loop = asyncio.get_running_loop()
        with ThreadPoolExecutor(len(work)) as threads:
            try:
                await asyncio.gather(*(loop.run_in_executor(threads, client, one) for one in work))
            finally:
                self._network.mend()
                load.stop()
        load.check()
        sent, carried = load.ledger.acked_rows * ROW_BYTES, self._network.thin_bytes - before
        print(
            f"{sent / 1e6:.0f} MB in {time.monotonic() - began_s:.0f} s; the lines carried {carried / sent:.1f} times"
            f" as much; {load.retries} requests were sent again; {self._failovers() - events} failovers"
        )
        assert carried > sent, "the rows did not pass the thin lines"
        await self._judge(name, load)

    def _failovers(self) -> int:
        logs = (self._layout.log_path(member.name) for member in self._layout.of("metasrv"))
        return sum(log.read_text().count('"failover_committed"') for log in logs)


@pytest.fixture(scope="module")
def cluster(network: Network, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Importing]:
    """Programs in each site, which share nothing."""
    processes = Importing(tmp_path_factory.mktemp("thin"), network)
    with processes.cluster:
        processes.begin()
        yield processes
        processes.end()


@pytest.mark.parametrize("steps", ["imports 1 4000 2", "imports 8 1000 1"])
@pytest.mark.heavy
def test_an_import_is_slowed_down_and_loses_nothing(cluster: Importing, steps: str) -> None:
    """Small writes go on beside it. Time and failovers are printed, since machines are noisy."""
    asyncio.run(cluster.befalls(steps))
