"""The sitestore.toml of this site may differ from those of the others. The log says so once, and what to do.

A store ends for that only where it has never taken part, and both others are of one other cluster. All else may be
a change that has not reached every file yet, or the mistake of another site. Raft logs a stranger in `peers` by itself.
"""

from collections.abc import Mapping
from pathlib import Path

import structlog

from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.raft.unused import is_unused, odd_one_out
from sitestore.config import SitestoreConfig

log = structlog.get_logger()
SILENT_MS = 5_000  # a store that restarts is back sooner


class Differences:
    """See the module docstring."""

    def __init__(self, config: SitestoreConfig) -> None:
        self._config = config
        self._witnesses: dict[str, str] = {}  # what the file of each other store named when it last answered
        self._differs = False
        self._silent = set[str]()

    def look(self, mine: pb.StatusReply, answers: Mapping[str, pb.StatusReply]) -> None:
        """`answers` are those of one look, by the names in `peers`. Raises ForeignCluster where this store must end."""
        self._check_cluster(answers)
        for name, site in answers.items():
            if (site.cluster_id, site.node_id) == (mine.cluster_id, name) and site.HasField("witness_id"):
                self._witnesses[name] = site.witness_id
        self._tell_of_witnesses({**self._witnesses, mine.node_id: mine.witness_id})
        self._tell_of_silence([site for site in mine.away if site.ms >= SILENT_MS and site.node_id not in answers])

    def _check_cluster(self, answers: Mapping[str, pb.StatusReply]) -> None:
        config = self._config
        theirs = [site.cluster_id.partition(".")[0] for name, site in answers.items() if site.node_id == name]
        both_agree = len(theirs) > 1 and theirs[0] == theirs[1] != config.cluster_id
        if both_agree and is_unused(Path(config.data_dir)):
            raise odd_one_out(f"are of cluster {theirs[0]}, and this file says {config.cluster_id}")

    def _tell_of_witnesses(self, named: Mapping[str, str]) -> None:
        differed, self._differs = self._differs, len(set(named.values())) > 1
        if self._differs and not differed:
            log.warning(
                "witness_differs", named={name: named[name] or "none" for name in sorted(named)},
                means="no store gives up a body: make `witness` the same in all three sitestore.toml, and restart "
                "each store whose file you change",
            )  # fmt: skip

    def _tell_of_silence(self, silent: list[pb.Away]) -> None:
        for site in silent:
            if site.node_id not in self._silent:
                log.warning(
                    "store_not_reached", peer=site.node_id, address=site.address,
                    means="start that store. If it runs, correct its address in `peers` here, or mend the network",
                )  # fmt: skip
        self._silent = {site.node_id for site in silent}
