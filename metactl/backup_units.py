"""The units of systemd that take backups and prove them by themselves. `metactl backup schedule` writes them."""

from collections.abc import Mapping
from pathlib import PurePath

BACKUP = "metasrv-backup.service"
PROGRAM = "/opt/metasrv/bin/metactl"
SETTINGS = "/etc/metasrv/backup.env"
ACCOUNT = "metasrv"  # that of a standalone, which owns its object store
STANDALONE = "/var/lib/metasrv-standalone/context.json"  # where a standalone on this host says which one it is
PROOF = "metasrv-proof.service"
KEPT = "--last 7 --days 14 --weeks 8 --months 12 --recent"

_SERVICE = f"""[Unit]
Description=metasrv {{what}}
Wants=network-online.target
After=network-online.target {{after}}
# What runs all the time is tried for ever, whatever is in its way.
StartLimitIntervalSec=0

[Service]
# BACKUP_PLACE, and what metactl was told of the cluster.
EnvironmentFile={SETTINGS}
Environment=METACTL_CONTEXT={STANDALONE}
EnvironmentFile=-/etc/metasrv/object-store.env
# Where large files are until they are copied: /tmp may be memory itself.
Environment=TMPDIR=/var/tmp
{{runs}}
# It gives way to the database.
Nice=10
IOSchedulingClass=idle

User={ACCOUNT}
Group={ACCOUNT}
{{writes}}
NoNewPrivileges=yes
CapabilityBoundingSet=
AmbientCapabilities=
ProtectHome=yes
ProtectProc=invisible
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
PrivateDevices=yes
PrivateMounts=yes
PrivateTmp=yes
PrivateUsers=yes
RemoveIPC=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
LockPersonality=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged @resources
SystemCallErrorNumber=EPERM
UMask=0077
"""
_TIMER = """[Unit]
Description=metasrv {what}

[Timer]
OnCalendar=*-*-* {at}
RandomizedDelaySec=10min
# One that was missed, since the host was off, is made up for when it is back.
Persistent=true

[Install]
WantedBy=timers.target
"""
_PRUNE = "{program} backup prune ${{BACKUP_PLACE}} " + f"{KEPT} --yes"
_BACKUP = f"""Type=oneshot
# Where the last one found no room, old ones have not gone yet. The first time there are none.
ExecStartPre=-{_PRUNE}
ExecStart={{program}} backup create ${{{{BACKUP_PLACE}}}}
ExecStart={_PRUNE}"""
_FOLLOW = """Type=notify
ExecStart={program} backup follow ${{BACKUP_PLACE}}
# It has started when the first backup is done, and `systemctl status` says why there is no newer one.
TimeoutStartSec=120
WatchdogSec=30
Restart=always
RestartSec=10s"""
_PROOF = """Type=oneshot
ExecStart={program} proof ${{BACKUP_PLACE}} --all"""


def units(program: str = PROGRAM, place: str = "") -> Mapping[str, str]:
    """Their files, by name, for a metactl that is there, and backups in that place.

    Where that is not known yet, they may write wherever their account may, but for the system's own folders.
    """
    writes = "ProtectSystem=full"
    if place:
        folders = [str(PurePath(STANDALONE).parent), *([] if place.startswith("s3://") else [place])]
        writes = f"ProtectSystem=strict\nReadWritePaths={' '.join(map(_optional, folders))}"

    def service(what: str, runs: str, after: str = "") -> str:
        """It waits for `after` to end, where that runs."""
        return _SERVICE.format(what=what, after=after, runs=runs.format(program=program), writes=writes)

    follow = service("backup: one after the other, so that a disaster costs seconds", _FOLLOW)
    proof = service("proof: open the last backup, and read the cluster without each site", _PROOF, BACKUP)
    return {
        BACKUP: service("backup: take one, and give up old ones", _BACKUP),
        "metasrv-backup.timer": _TIMER.format(what="backup: every night", at="02:30:00"),
        "metasrv-backup-follow.service": f"{follow}\n[Install]\nWantedBy=multi-user.target\n",
        PROOF: proof,
        "metasrv-proof.timer": _TIMER.format(what="proof: every night, after the backup", at="03:00:00"),
    }


def _optional(folder: str) -> str:
    """A folder as systemd reads it in a list, of which one that is not there is left out."""
    escaped = folder.replace("\\", r"\\").replace('"', r"\"").replace("%", "%%")
    return f'"-{escaped}"'
