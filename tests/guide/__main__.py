"""Follow deploy/README.md from its first command to its last, then the pages beside it, and look whether they are true.

Needs root, systemd-nspawn, git, and the S3 server of `make services`. `make guide` runs it, with mounts of its own;
`make guide ARGS=bucket` follows that page alone, with what it takes of the guide.
"""

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.guide import bucket, growing, pair, sites
from tests.guide.machines import HOSTS, Host, Machine, leave_the_network, memory
from tests.guide.text import GROWING, GUIDE, IN_A_BUCKET, S3_HOST, S3_PORT, Block, read_page
from tests.guide.walk import Walk
from tests.services.s3 import s3_bucket

ROOT = Path(__file__).parents[2]


@contextmanager
def hosts_in(folder: Path, programs: Path) -> Iterator[dict[str, Host]]:
    """Three new hosts, with power. Where what is done with them fails, each tells its last words."""
    with ExitStack() as ends:
        hosts = {name: ends.enter_context(Host(folder, name, programs)) for name in HOSTS}
        for host in hosts.values():
            host.power_on()
        try:
            yield hosts
        except AssertionError:
            for host in hosts.values():
                host.tell()
            raise


class Reader:
    """Who has typed the first block of the guide, and begins each page with three new hosts."""

    def __init__(self, folder: Path, yours: Machine, blocks: Sequence[Block]) -> None:
        self._folder, self._yours, self._blocks = folder, yours, blocks
        self._programs = yours.root / "opt/metasrv"

    def sites(self) -> None:
        """The guide itself."""
        folder = self._folder / "sites"
        with ExitStack() as new, hosts_in(folder, self._programs) as hosts:
            guide = Walk(list(self._blocks), self._yours, hosts)
            sites.follow(guide, lambda name: new.enter_context(Host(folder / "new", name, self._programs)))
            assert not guide.blocks, f"never carried out: {guide.blocks}"

    def pair(self) -> None:
        """The guide with a witness."""
        with hosts_in(self._folder / "pair", self._programs) as hosts:
            pair.follow(Walk(list(self._blocks), self._yours, hosts))

    def bucket(self) -> None:
        """The second way."""
        folder = self._folder / "bucket"
        with s3_bucket(self._folder / "s3", host=S3_HOST, port=S3_PORT), hosts_in(folder, self._programs) as hosts:
            page = Walk(read_page(IN_A_BUCKET), self._yours, hosts)
            bucket.follow(Walk(list(self._blocks), self._yours, hosts), page)
            assert not page.blocks, f"never carried out: {page.blocks}"

    def growing(self) -> None:
        """Where there is a standalone."""
        with hosts_in(self._folder / "growing", self._programs) as hosts:
            page = Walk(read_page(GROWING), self._yours, hosts)
            growing.follow(Walk(list(self._blocks), self._yours, hosts), page)
            assert not page.blocks, f"never carried out: {page.blocks}"


def main(*pages: str) -> int:
    """The program."""
    pages = pages or ("sites", "pair", "bucket", "growing")
    if shutil.which("systemd-nspawn") is None:
        sys.exit("there is no systemd-nspawn, which starts the three hosts: install systemd-container")
    with ExitStack() as ends:
        folder = memory(Path(ends.enter_context(tempfile.TemporaryDirectory(prefix="metasrv-guide-"))))
        ends.callback(subprocess.run, ["umount", "--lazy", folder], check=True)
        yours = ends.enter_context(Machine(folder, "yours"))
        subprocess.run(["git", "clone", "--quiet", "--bare", ROOT, yours.root / "srv/metasrv.git"], check=True)
        yours.open(online=True)
        install, *blocks = read_page(GUIDE)
        yours.shell.type(install.commands)
        leave_the_network()
        yours.open()
        yours.shell.type("cd metasrv")
        reader = Reader(folder, yours, blocks)
        for page in pages:
            getattr(reader, page)()
            yours.shell.type("rm -rf cluster tls operator.env")
    print(f"every command of {', '.join(pages)} did what the page says")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
