"""Each alert of deploy/alerts.yml is raised by what it is for, as Prometheus' own tool computes it."""

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml  # type: ignore[import-untyped]

from docs.reference import HERE, rules
from tests.services import ASKED_FOR

pytestmark = pytest.mark.skipif("prometheus" not in ASKED_FOR, reason="make test-clients runs this, with promtool")
RULES = HERE.parent / "deploy" / "alerts.yml"
DAY = 24 * 60
WELL = {"metasrv_leader": 1}
FULL_MEMORY = {"datanode_memory_bytes": 95, "datanode_memory_budget_bytes": 100}
# What is wrong, and for how many minutes.
WRONG = {
    "MetasrvHasNoLeader": ({}, 1),
    "RegionsWithoutOwner": ({'metasrv_regions{phase="lost"}': 3}, 1),
    "RegionsUnwell": ({"metasrv_regions_unwell": 3}, 1),
    "RegionsDoNotOpen": ({'metasrv_regions{phase="opening"}': 3}, 2),
    "DatanodeNotFailedOver": ({"metasrv_silence_max_seconds": 7, "metasrv_lease_seconds": 3}, 1),
    "RegionsDamaged": ({"metasrv_regions_stuck": 1}, 1),
    "NoFrontend": ({"metasrv_frontends": "2 0"}, 3),
    "RequestsFail": (
        {'frontend_requests_total{status="503"}': "0+4", 'frontend_requests_total{status="204"}': "0+9"},
        6,
    ),
    "DatanodeServesNothing": ({"datanode_lease_left_seconds": 0}, 1),
    "DatanodeAway": ({'metasrv_nodes{status="lost"}': 1}, 11),
    "DatanodeUnwell": ({"metasrv_nodes_unwell": 1}, 2),
    "ObjectStoreAway": ({"datanode_store_probe_age_seconds": 6}, 1),
    "FlushesFail": ({"datanode_flush_age_seconds": 121}, 2),
    "StoreRequestsFail": ({"datanode_failures_total": "0+1"}, 35),
    "MemoryNearlyFull": (FULL_MEMORY | {"datanode_read_ahead_bytes": 0}, 2),
    "MetasrvDiskFull": ({"metasrv_raft_disk_full": 1}, 1),
    "ReplicaHasNoVote": ({"metasrv_raft_no_vote": 1, "metasrv_raft_disk_full": 0, "metasrv_leader_known": 0}, 6),
    "ReplicaWithoutEtcd": ({"metasrv_leader_known": 0}, 6),
    "ReplicaNotReached": ({"metasrv_replicas_unreached": 1}, 11),
    "PauseForgotten": ({"metasrv_pauses": 1}, DAY + 1),
    "SettingForgotten": ({"metasrv_settings_by_hand": 1}, 3 * DAY + 1),
    "CertificateEndsSoon": ({"metasrv_certificate_end_timestamp_seconds": 10 * 86_400}, 1),
    "CertificateEnds": ({"metasrv_certificate_end_timestamp_seconds": 0}, 1),
    "CertificateUnusable": ({"metasrv_certificate_usable": 0}, 11),
    "UsersNotRead": ({"frontend_users_stale": 1}, 2),
    "ProcessRestartsOften": ({'metasrv_process_start_time_seconds{job="datanode"}': "0+60"}, 5),
    "ProcessDown": ({'up{job="metasrv"}': 0}, 2),
    "NoBackupYet": ({'metasrv_regions{phase="serving"}': 3}, 2 * DAY + 1),
    "NoProofYet": ({'metasrv_backup_age_seconds{kind="backup"}': 3_600}, 8 * DAY + 1),
    "BackupTooOld": ({'metasrv_backup_age_seconds{kind="backup"}': 180_000}, 1),
    "BackupsStopped": ({'metasrv_backup_age_seconds{kind="backup"}': 12 * "9 0 " + "90"}, 30),
    "LogNotCopied": (
        {f'metasrv_backup_age_seconds{{kind="{kind}"}}': age for kind, age in (("log", 40), ("backup", 5))},
        3,
    ),
    "BackupIncomplete": ({"metasrv_backup_regions_incomplete": 1}, 1),
    "ProofTooOld": ({'metasrv_backup_age_seconds{kind="proof"}': 700_000}, 1),
    "ProofFailed": ({'metasrv_proof_faults{kind="sites"}': 2}, 1),
    "ReplicaDiskSlow": ({"metasrv_raft_sync_seconds_sum": "0+20", "metasrv_raft_sync_seconds_count": "0+100"}, 18),
    "StoreAlone": ({"sitestore_sites_away": 2}, 1),
    "StoreAway": ({"sitestore_sites_away": 1}, 6),
    "OneCopyOnly": ({"sitestore_one_copy_objects": 1}, 11),
    "StoreDiskHangs": ({"sitestore_bodies_hang": 1}, 3),
    "StoreFindsDamage": ({"sitestore_damaged_objects_total": "0+1"}, 2),
    "StoreStaysBehind": ({"sitestore_lacking_bodies": 1}, 17),
    "ObjectsLost": ({"sitestore_lost_objects": 1}, 1),
    "StoreDiskNearlyFull": ({"sitestore_free_bytes": 1_000_000}, 2),
    "DirectoryNearlyFull": ({'datanode_directory_room_bytes{directory="/data"}': 0}, 2),
}
NEW_STORE = {'sitestore_one_copy_objects{instance="b"}': 0, 'sitestore_objects{instance="b"}': 0}
# A datanode whose death was witnessed stays `released` when it is failed over.
ALSO_WRONG = {
    "LogNotCopied": (
        {
            'metasrv_backup_age_seconds{kind="backup"}': "0+60",
            'metasrv_backup_age_seconds{kind="log"}': "5x5 65+60",
        },
        9,
    ),
    "DatanodeAway": ({'metasrv_nodes{status="released"}': 1}, 11),
    "OneCopyOnly": ({'sitestore_one_copy_objects{instance="a"}': 1} | NEW_STORE, 11),
    "StoreDiskNearlyFull": ({"sitestore_free_bytes": 9 << 30, "sitestore_reserve_bytes": 10 << 30}, 2),
}
SMALL_WITNESS = {"sitestore_free_bytes": 2 << 30, "sitestore_reserve_bytes": 1 << 30, "sitestore_witness": 1}
CUT_OFF_FOLLOWER = {
    'metasrv_leader{instance="b"}': 0,
    'metasrv_regions{instance="b",phase="lost"}': 3,
    'metasrv_regions{instance="b",phase="opening"}': 3,
    'metasrv_regions_stuck{instance="b"}': 1,
    'metasrv_nodes{instance="b",status="lost"}': 1,
    'metasrv_backup_age_seconds{instance="b",kind="backup"}': 180_000,
}
SLOW_BACKUPS = {
    'metasrv_backup_age_seconds{kind="backup"}': 12 * "9 0 " + "290",
    'metasrv_backup_age_seconds{kind="log"}': 5,
}
NOW_AND_THEN = {'frontend_requests_total{status="499"}': "0+1", "datanode_failures_total": "0+0.1"}
HALF_UPGRADED = {"metasrv_frontends": "2 0"}  # the follower above does not count its own yet
NOTHING_WRONG = (
    NOW_AND_THEN | HALF_UPGRADED | SMALL_WITNESS | {"sitestore_sites_away": 0} | CUT_OFF_FOLLOWER | SLOW_BACKUPS,
    40,
)
STANDBY = (FULL_MEMORY | {"datanode_read_ahead_bytes": 90}, 2)
# With the log in Kafka, its age counts from the beginning of the last backup.
SLOW_WITH_KAFKA = {
    'metasrv_backup_age_seconds{kind="backup"}': "0+60x9 0+60",
    'metasrv_backup_age_seconds{kind="log"}': "3+60x9 3+60",
}
# Labels that an alert has from what is wrong.
CARRIED = {
    "ProcessDown": {"job": "metasrv"},
    "ProcessRestartsOften": {"job": "datanode"},
    "DirectoryNearlyFull": {"directory": "/data"},
}


def test_each_alert_is_raised(tmp_path: Path) -> None:
    """And no other one with it."""
    every = rules()
    cases: dict[str, list[object]] = {"1m": [], "30m": []}  # by how often rules are computed: days of minutes take long
    causes = [(rule, WRONG[rule["alert"]]) for rule in every]
    causes += [(rule, ALSO_WRONG[rule["alert"]]) for rule in every if rule["alert"] in ALSO_WRONG]
    none: dict[str, Any] = {"alert": "none", "labels": {}, "annotations": {}}
    for rule, (wrong, minutes) in [*causes, (none, NOTHING_WRONG), (none, (SLOW_WITH_KAFKA, 18)), (none, STANDBY)]:
        series = (WELL if wrong else {}) | wrong
        expected = {
            "exp_labels": rule["labels"] | CARRIED.get(rule["alert"], {}),
            "exp_annotations": rule["annotations"],
        }
        asked = [
            {"eval_time": f"{minutes}m", "alertname": one["alert"], "exp_alerts": [expected] if one is rule else []}
            for one in every
        ]
        values = [{"series": name, "values": f"{value}x{minutes + 1}"} for name, value in series.items()]
        cases["1m" if minutes < DAY else "30m"].append(
            {"interval": "1m", "input_series": values, "alert_rule_test": asked}
        )
    files = [tmp_path / f"{interval}.yml" for interval in cases]
    for file, (interval, tests) in zip(files, cases.items(), strict=True):
        found = {"rule_files": [str(RULES)], "evaluation_interval": interval, "tests": tests}
        file.write_text(yaml.safe_dump(found))
    _check(*files)


@pytest.mark.parametrize(
    ("here", "elsewhere", "is_down", "comes"),
    [
        ("2 0x4", "2x5", False, False),
        ("2 0x4", "NaN NaN NaN NaN", False, False),
        ("2 0x4", "0x5", True, True),
        ("2 0x4", "0x5", False, True),
        ("0x5", "2 0x4", False, True),
    ],
    ids=["it has them", "it does not say", "it is down", "it has none", "it had all"],
)
def test_frontends_may_be_at_a_replica_that_is_not_scraped(
    tmp_path: Path, here: str, elsewhere: str, is_down: bool, comes: bool
) -> None:
    """The other replicas tell whether it has any. A replica that is down has none."""
    series = {
        "metasrv_frontends": here,
        "metasrv_frontends_elsewhere": elsewhere,
        'up{job="metasrv"}': "0x5",
        "metasrv_replicas_unreached": f"{int(is_down)}x5",
    }
    _check_one(tmp_path, "NoFrontend", series, {3: comes})


@pytest.mark.parametrize(("every", "is_log_copied", "late"), [(1, False, 4), (10, False, 18), (90, True, 138)])
def test_backups_are_late_by_their_own_rhythm(tmp_path: Path, every: int, is_log_copied: bool, late: int) -> None:
    """Times are minutes. Neither a long pause nor a nightly backup in between changes what is usual."""
    gaps = [200, *12 * [every], 1, every]
    ages = " ".join(f"{50 - number}+60x{gap - 1}" for number, gap in enumerate([*gaps, late + 1]))
    last = sum(gaps)
    series = {
        'metasrv_backup_age_seconds{kind="backup"}': ages,
        'metasrv_backup_age_seconds{kind="log"}': f"5x{last + late}" if is_log_copied else ages,
    }
    _check_one(tmp_path, "BackupsStopped", series, {last - 1: False, last + late: True})


def test_a_follower_that_is_expected_no_more_raises_no_alert(tmp_path: Path) -> None:
    """After `metactl stop-expecting log` it went on for two days."""
    series = {
        'metasrv_backup_age_seconds{kind="backup"}': 12 * "9 0 " + "60+60x16",
        'metasrv_backup_age_seconds{kind="log"}': "5x23 60+60x8 stale",
    }
    _check_one(tmp_path, "BackupsStopped", series, {31: True, 34: False, 40: False})


@pytest.mark.parametrize(
    ("lacking", "comes"),
    [(" ".join(8 * ["8+1x6"]), True), ("0x4 9000-100x50", False)],
    ids=["files come and are merged", "it fills a new disk"],
)
def test_a_store_stays_behind_although_merges_lower_what_it_lacks(tmp_path: Path, lacking: str, comes: bool) -> None:
    """A store that could write no file raised no alert, since each merge began the wait anew."""
    _check_one(tmp_path, "StoreStaysBehind", {"sitestore_lacking_bodies": lacking}, dict.fromkeys(range(18, 50), comes))


@pytest.mark.parametrize(
    ("memory", "refused", "comes"),
    [("70 85 55 80 60 88", "0+200x5", True), ("70 85 55 80 60 88", "0 0 0 9 9 9", False), ("5x5", "0+200x5", False)],
    ids=["flushes are slow", "one burst", "the store is full"],
)
def test_writes_are_put_off_before_the_memory_is_full(tmp_path: Path, memory: str, refused: str, comes: bool) -> None:
    """A datanode with few busy regions never gets to nine tenths of its budget."""
    series = {
        "datanode_memory_bytes": memory,
        "datanode_memory_budget_bytes": "100x5",
        'datanode_writes_total{outcome="OVERLOADED"}': refused,
        'datanode_writes_total{outcome="DONE"}': "0+500x5",
    }
    _check_one(tmp_path, "MemoryNearlyFull", series, dict.fromkeys((3, 4, 5), comes))


@pytest.mark.parametrize("name", ["PauseForgotten", "SettingForgotten", "NoBackupYet", "NoProofYet"])
def test_a_restart_does_not_begin_a_wait_of_days_anew(tmp_path: Path, name: str) -> None:
    """A standalone that was restarted every week never heard that no backup was proven."""
    wrong, minutes = WRONG[name]
    series = {one: f"{value}x119 stale _x3 {value}x{minutes}" for one, value in wrong.items()}
    _check_one(tmp_path, name, series, {minutes: True}, every="30m")


def _check_one(folder: Path, name: str, series: dict[str, str], comes: dict[int, bool], every: str = "1m") -> None:
    """`comes` says for some minutes whether the alert is raised then. It is computed `every` so often."""
    [rule] = [one for one in rules() if one["alert"] == name]
    raised = [{"exp_labels": rule["labels"], "exp_annotations": rule["annotations"]}]
    series = series | {"metasrv_leader": f"1x{max(comes)}"}
    test = {
        "interval": "1m",
        "input_series": [{"series": one, "values": values} for one, values in series.items()],
        "alert_rule_test": [
            {"eval_time": f"{at}m", "alertname": name, "exp_alerts": raised if comes[at] else []} for at in comes
        ],
    }
    (alone := folder / "rule.yml").write_text(yaml.safe_dump({"groups": [{"name": name, "rules": [rule]}]}))
    found = {"rule_files": [str(alone)], "evaluation_interval": every, "tests": [test]}
    (file := folder / "test.yml").write_text(yaml.safe_dump(found))
    _check(file)


def _check(*files: Path) -> None:
    promtool = shutil.which("promtool") or pytest.fail("there is no promtool on PATH: install Debian's prometheus")
    done = subprocess.run([promtool, "test", "rules", *files], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
