"""Disasters of a whole cluster over three sites, on processes; tests/sim/traps/test_disasters.py has them simulated."""

import asyncio
from collections.abc import Iterator

import pytest

from tests.disasters import DISASTERS
from tests.disasters.network import Network
from tests.disasters.processes import Processes
from tests.services import ASKED_FOR

pytestmark = [
    pytest.mark.skipif(
        "network" not in ASKED_FOR, reason="it needs a network and mounts to itself, as `make test-services` gives them"
    ),
    pytest.mark.timeout(1800),
]
# Two sites and a witness, which is in the third: what docs/sites.md promises of each order, or refuses.
OF_A_PAIR = {
    "site 1 burns, then site 2": "burn 1, writes, start 1, well, burn 2, writes, start 2",
    "site 2 burns, then site 1": "burn 2, writes, start 2, well, burn 1, writes, start 1",
    "the witness burns, then site 1": "burn 3, writes, start 3, well, burn 1, writes, start 1",
    "the witness burns, then site 2": "burn 3, writes, start 3, well, burn 2, writes, start 2",
    "site 1 and the witness are away": "kill 1, kill 3, refused, start 3, writes, start 1",
    "site 2 and the witness are away": "kill 2, kill 3, refused, start 3, writes, start 2",
}
CASES = [
    *(pytest.param("sites", steps, id=name) for name, steps in DISASTERS.items()),
    *(pytest.param("pair", steps, id=f"pair: {name}", marks=pytest.mark.long) for name, steps in OF_A_PAIR.items()),
]


@pytest.fixture(scope="session")
def network() -> Network:
    """Three sites."""
    return Network()


@pytest.fixture(scope="module")
def cluster(
    request: pytest.FixtureRequest, network: Network, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Processes]:
    """Programs in each site, which share nothing."""
    processes = Processes(tmp_path_factory.mktemp("disasters"), network, request.param)
    with processes.cluster:
        processes.begin()
        yield processes
        processes.end()


@pytest.mark.parametrize(("cluster", "steps"), CASES, indirect=["cluster"], scope="module")
def test_nothing_acknowledged_is_lost(cluster: Processes, steps: str) -> None:
    """P1: whatever befalls one site, or the links between all of them; and a refusal where two of three are away."""
    asyncio.run(cluster.befalls(steps))
