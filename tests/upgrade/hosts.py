"""A cluster of processes whose hosts get other sources, one after the other, as the guide does it."""

import os
import signal
from pathlib import Path

from metactl.drill.waiting import until
from metactl.local.cluster import Cluster
from metactl.local.layout import Kind, Layout

ORDER: tuple[Kind, ...] = ("store", "datanode", "frontend", "metasrv")  # as the guide has it
STOP_S = 60.0


class Hosts(Cluster):
    """Each process runs the sources that are on its host when it is started."""

    def __init__(self, layout: Layout, sources: Path) -> None:
        super().__init__(layout)
        self.sources = {member.site: sources for member in layout.members}

    def spawn(self, name: str) -> None:
        """Python looks there first."""
        os.environ["PYTHONPATH"] = str(self.sources[self.layout.member(name).site])
        try:
            super().spawn(name)
        finally:
            del os.environ["PYTHONPATH"]

    def restart(self, name: str) -> None:
        """As `systemctl restart`: it returns when the new process is ready."""
        os.kill(self.pid(name), signal.SIGTERM)
        until(f"{name} has stopped", lambda: not self.running(name), deadline_s=STOP_S)
        self.spawn(name)
        self.wait_ready([name])

    def upgrade(self, site: int, sources: Path) -> None:
        """One host: its programs, one after the other."""
        self.sources[site] = sources
        for kind in ORDER:
            for member in self.layout.of(kind):
                if member.site == site:
                    self.restart(member.name)
