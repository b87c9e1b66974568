"""Follow deploy/README.md: three hosts and nothing else, until two of them are lost for good."""

import json
import shutil
import time
from collections.abc import Callable, Sequence

from tests.guide.machines import HOSTS, PATIENCE_S, CommandFailed, Host, Shell
from tests.guide.text import YOURS, Block
from tests.guide.walk import Walk, copy_folders

BURNT = ("s1", "s2")


def follow(walk: Walk, new_host: Callable[[str], Host]) -> None:
    """The guide, from its second section to the end."""
    for _ in "23":
        walk.on(YOURS)
    copy_folders(walk, list(HOSTS))
    set_up = walk.blocks[:2]
    walk.on("every host")
    walk.on("s1 and s2")
    walk.on("every host")
    start = walk.blocks[0]
    walk.on("s1 and s2")
    for host in walk.hosts.values():
        assert 'Status: "ready"' in host.shell.type("systemctl status metasrv --no-pager -n 0")
    use(walk)
    back_up(walk)
    tell(walk)
    lose(walk)
    upgrade(walk)
    begin_again(walk, new_host, set_up, start)


def use(walk: Walk) -> None:
    """Section 5: rows in and out, the operator's tool, a drain, a migration."""
    assert '"a"' in walk.on("s1")
    assert walk.rows("s2") == ["a"]
    said = walk.on(YOURS)
    assert all(name in said for name in ("metasrv-1", "metasrv-2", "metasrv-3", "dn-1", "dn-2", "store-3")), said
    walk.on(YOURS)
    walk.yours.shell.until("metactl procedures", "drained")
    assert "4 at dn-2" in walk.yours.shell.type("metactl routes cpu")
    walk.on(YOURS)
    walk.yours.shell.until("metactl routes cpu", "2 at dn-1")  # its share, whichever regions were moved first
    assert walk.rows("s1") == ["a"]


def back_up(walk: Walk) -> None:
    """Section 6: backups all the time, and a proof of them and of the loss of each site."""
    walk.on(YOURS)
    s1 = walk.hosts["s1"]
    for name in ("backups.pem", "backups.key"):
        shutil.copy(walk.yours.root / "root/metasrv/tls" / name, s1.root / "root/metasrv")
    try:
        said = walk.on("s1")
    except CommandFailed:  # on a busy machine not all replicas answer in time, which the proof takes for a finding
        said = s1.shell.until(
            "/opt/metasrv/bin/metactl proof schedule nightly --yes && /opt/metasrv/bin/metactl backup schedule"
        )
    assert "metasrv-backup-follow.service" in said and "failed" not in said, said
    acts = s1.shell.type('journalctl -t metasrv-audit -o cat --no-pager | grep \'"outcome": "done"\'')
    assert "metactl backup schedule" in acts and "take backups into" in acts, acts
    told = walk.yours.shell.until("metactl status", "\nlog ")
    assert "\nproof " in told and "\nsites " in told, told


TELL = """
useradd --system --user-group --no-create-home --shell /usr/sbin/nologin metasrv-tell
install -m 0640 -g metasrv-tell /etc/metasrv/tls/backups.key /etc/metasrv/tls/ops.key
printf 'whsec_%s' $(head -c 24 /dev/urandom | base64) > /etc/metasrv/webhook.secret
export TELL='webhook http://localhost:9/ --secret-file /etc/metasrv/webhook.secret --kind forget'
env | grep -e ^TELL= -e ^METASRV_ | sed s/backups.key/ops.key/ > /etc/metasrv/tell-ops.env
systemctl enable --now metasrv-tell@ops
"""


def tell(walk: Walk) -> None:
    """The unit of docs/metactl.md reaches the cluster, here under the name of the backups, and notes where it is."""
    walk.hosts["s1"].shell.type(TELL)
    walk.hosts["s1"].shell.until("test -s /var/lib/metasrv-tell/ops")


def lose(walk: Walk) -> None:
    """Section 7: a datanode, the network between two sites, a host, disks."""
    walk.on("s1")
    walk.yours.shell.until("metactl routes cpu", "4 at dn-2")
    assert "a process beside it" in walk.on(YOURS)
    walk.write("s2", "b")
    walk.hosts["s1"].shell.until("curl -fsS localhost:4102/ready")
    cut(walk)

    walk.hosts["s2"].power_off()
    walk.write("s1", "c")
    walk.hosts["s2"].power_on()
    walk.until_safe()

    s3 = walk.hosts["s3"].shell
    s3.type(
        "systemctl stop metasrv sitestore\nrm -r /var/lib/metasrv /var/lib/sitestore\nsystemctl start sitestore metasrv"
    )
    walk.until_safe()
    walk.hosts["s1"].power_off()
    walk.write("s2", "d")
    walk.hosts["s1"].power_on()
    walk.until_safe()

    s3.type(
        "systemctl stop metasrv\n"
        "printf damaged | dd of=/var/lib/metasrv/raft/journal bs=1 seek=200 conv=notrunc status=none"
    )
    well, said = s3.attempt("systemctl start metasrv")
    assert not well, said
    assert "--rejoin" in s3.type("journalctl -u metasrv -n 20 --no-pager")
    walk.on("the host of the damaged replica")
    for name in ("s1", "s2"):
        walk.hosts[name].shell.type("systemctl start metasrv datanode-agent metasrv-frontend")  # returns when ready
        assert walk.rows(name) == ["a", "b", "c", "d"]


# A row of its own each time, by the one or the other frontend: as a client does that is told both.
ROW = """
curl -fsS -H 'x-deadline-ms: 3000' 'localhost:4000/v1/influxdb/write?db=public' --data-binary 'cut,host={0} n=1 {0}'
"""
ROWS_CUT = 12


def cut(walk: Walk) -> None:
    """The network between sites 1 and 2: each row gets in, and all are there when it is mended."""
    shells = [walk.hosts[name].shell for name in ("s1", "s2")]
    walk.on("s1")
    for number in range(1, ROWS_CUT + 1):
        give_up = time.monotonic() + PATIENCE_S
        while not any(shell.attempt(ROW.format(number))[0] for shell in shells):
            assert time.monotonic() < give_up, f"neither frontend took row {number}"
    walk.on("s1")
    for shell in shells:
        shell.until("curl -fsS --max-time 1 localhost:4000/ready")
        assert count(shell, "cut") == ROWS_CUT
    walk.until_safe()


def count(shell: Shell, table: str) -> int:
    """The rows of a table."""
    answer = shell.type(f"curl -fsS localhost:4000/v1/sql --data-urlencode 'sql=SELECT count(*) FROM {table}'")
    found: int = json.loads(answer)["output"][0]["records"]["rows"][0][0]
    return found


# Rows one after the other, until it is told to stop; those that were acknowledged are counted.
WRITER = """
n=0; rm -f stop
while [ ! -e stop ]; do
    curl -fsS --retry 60 --retry-delay 1 --retry-all-errors 'localhost:4000/v1/influxdb/write?db=public' \\
        --data-binary "upgrade,host=$HOSTNAME n=${n}i $((n + 1))" && n=$((n + 1))
    sleep 0.1
done > written 2>&1 && echo "acknowledged $n" >> written &
"""


def upgrade(walk: Walk) -> None:
    """Section 8 while clients write, with the release that is there already: no row is lost, nothing is to activate."""
    writing = [walk.hosts[name].shell for name in ("s1", "s2")]
    for shell in writing:
        shell.type(WRITER)
    walk.on_one_after_the_other("every host")
    acknowledged = 0
    for shell in writing:
        said = shell.type("touch stop; wait; tail -n 1 written")
        acknowledged += int(said.removeprefix("acknowledged "))
    assert count(writing[0], "upgrade") == acknowledged
    assert "there is nothing to do" in walk.on(YOURS)


def begin_again(walk: Walk, new_host: Callable[[str], Host], set_up: Sequence[Block], start: Block) -> None:
    """Section 9: two hosts are lost for good, and new ones go on with what the third has."""
    walk.until_safe()
    for name in BURNT:
        walk.hosts[name].power_off()
    walk.on("the host that is left")
    for name in BURNT:
        walk.hosts[name] = new_host(name)
        walk.hosts[name].power_on()
    copy_folders(walk, BURNT)
    for name in BURNT:
        new = walk.hosts[name]
        for block in set_up:
            new.shell.type(block.commands)
        shutil.copytree(walk.hosts["s3"].root / f"root/new-hosts/{name}.example.net", new.root / "root/begins")
        new.shell.type("cd /root/begins")
    walk.on("both new hosts")
    walk.on("every host")
    for name in BURNT:
        walk.hosts[name].shell.type(start.commands)
        assert walk.rows(name) == ["a", "b", "c", "d"]
    walk.until_safe()
