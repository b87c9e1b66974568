"""The network that all disasters on processes share."""

import pytest

from tests.disasters.network import Network


@pytest.fixture(scope="session")
def network() -> Network:
    """Three sites."""
    return Network()
