"""The consensus port for a metasrv that is the only one: its log is in the object store, and has one owner at a time.

`StoreConsensus` in node.py is the way in. docs/standalone.md says what it is for, and tests/model/owned_model.py tries
its rules.
"""

from groundwork.owned.log import OwnedLog, cluster_of, has_log
from groundwork.owned.node import StoreConsensus
from groundwork.owned.waiting import still_to_come, while_moving

__all__ = ["OwnedLog", "StoreConsensus", "cluster_of", "has_log", "still_to_come", "while_moving"]
