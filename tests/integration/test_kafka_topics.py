"""What Kafka answers where it makes no topic."""

import pytest
from aiokafka.errors import InvalidReplicationFactorError

from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.lanes.kafka.topics import check_created

UNABLE = "Unable to replicate the partition 3 time(s): "


def test_brokers_that_are_missed_for_a_moment_are_no_wrong_setting() -> None:
    """A datanode ended with status 2 when it opened a lane just then. Kafka 4.2 said so."""
    code = InvalidReplicationFactorError.errno
    with pytest.raises(StoreUnavailable, match="currently fenced") as raised:
        check_created("t", 3, code, f"{UNABLE}All brokers are currently fenced.")
    assert type(raised.value) is StoreUnavailable
    with pytest.raises(BadInput, match=r"kafka\.replication_factor"):
        check_created("t", 3, code, f"{UNABLE}The target replication factor of 3 cannot be reached.")
