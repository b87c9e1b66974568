"""Follow deploy/README.md with a witness in the third site, and lose each host in turn."""

from tests.guide.sites import use
from tests.guide.text import YOURS
from tests.guide.walk import Walk, copy_folders

WITNESS = """sed -i 's/^\\[peers\\]/witness = "store-3"\\n&/' cluster/*/sitestore.toml"""
# What is on these disks does not outlive a loss of power.
DISKS = """
for folder in /var/lib/sitestore /var/lib/metasrv; do echo "tmpfs $folder tmpfs mode=0700 0 0" >> /etc/fstab; done
systemctl daemon-reload
"""


def follow(walk: Walk) -> None:
    """The guide until the cluster is in use. The witness has disks of its own, which /etc/fstab names."""
    walk.on(YOURS)
    walk.yours.shell.type(WITNESS)
    walk.on(YOURS)
    copy_folders(walk, list(walk.hosts))
    walk.on("every host")
    walk.on("s1 and s2")
    witness = walk.hosts["s3"]
    witness.shell.type(DISKS)
    walk.on("every host")
    walk.on("s1 and s2")
    witness.shell.type("mountpoint /var/lib/sitestore && mountpoint /var/lib/metasrv")
    use(walk)
    assert "witness" in walk.yours.shell.until("metactl stores", "is in both sites that are not the witness")
    rows = ["a"]
    for lost, left, row in (("s1", "s2", "b"), ("s3", "s1", "c"), ("s2", "s1", "d")):
        walk.hosts[lost].power_off()
        walk.write(left, row)
        rows.append(row)
        assert walk.rows(left) == rows
        walk.hosts[lost].power_on()
        walk.until_safe()
    walk.hosts["s2"].shell.until("curl -fsS --max-time 1 localhost:4000/ready")
    assert walk.rows("s2") == rows
