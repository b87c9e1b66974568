"""Small parts of metactl: TOML, line protocol, targeted paths, ports, durations, region names."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import click
import msgspec
import pytest

from groundwork.core.errors import BadInput
from groundwork.core.table import Column, ColumnRole, Schema, Table
from groundwork.protos.metasrv.v1.types_pb2 import Table as TableMessage
from groundwork.protos.sitestore.v1.sitestore_pb2 import Away, StatusReply
from groundwork.runtime.config import ObjectStoreConfig
from metactl.commands.local import FAULTS
from metactl.commands.operate import DURATION, duration_ms
from metactl.drill.faults import AIMS
from metactl.drill.inputs import Paths, Processes, files_under, sample, to_line
from metactl.drill.ledger import Row
from metactl.drill.report import NEXT
from metactl.local.layout import LocalTiming, plan_layout, ports_needed, to_toml
from metactl.local.members import processes
from metactl.local.ports import PortHolder
from metactl.regions import named, one
from metactl.render import bytes_text, duration_text, show_region
from metactl.stores import room
from metasrv.core.stores import Risk, at_risk, explained, summary, told

SCHEMA = Schema(1, (Column("path", "string", ColumnRole.TAG), Column("t", "timestamp_ns", ColumnRole.TIME)))


def test_toml_round_trips() -> None:
    """What the launcher writes is what a TOML reader reads, sections and odd names included."""
    settings = {"a": 'x"y\\z', "n": 3, "list": ["p", "q"], "peers": {"metasrv-1": "127.0.0.1:1"}, "on": True}
    assert tomllib.loads(to_toml(settings)) == settings


def test_the_layout_is_the_promised_cluster(tmp_path: Path) -> None:
    """3 metasrv in three sites, 4 datanodes of two lanes in sites 1 and 2, 2 frontends, every port different."""
    layout = plan_layout(tmp_path, range(20_000, 20_000 + ports_needed()), LocalTiming())
    assert [m.site for m in layout.of("metasrv")] == [1, 2, 3]
    assert [m.site for m in layout.of("datanode")] == [1, 1, 2, 2]
    assert [m.site for m in layout.of("frontend")] == [1, 2]
    assert all(m.settings["lanes"] == 2 for m in layout.of("datanode"))
    addresses = [a for m in layout.members for a in (m.listen, m.http) if a]
    assert len(set(addresses)) == len(addresses) == ports_needed()


def test_a_site_stands_for_its_processes(tmp_path: Path) -> None:
    """`metactl dev stop site-2` ends all of them, the last first."""
    layout = plan_layout(tmp_path, range(20_000, 20_000 + ports_needed(stores="sites")), LocalTiming(), stores="sites")
    assert processes(layout, "site-2") == ["store-2", "metasrv-2", "dn-3", "dn-4", "fe-2"]
    assert processes(layout, "dn-3") == ["dn-3"]
    with pytest.raises(BadInput, match=r"there is no 'site-4'; there is store-1, .*, fe-2, site-1, site-2, site-3"):
        processes(layout, "site-4")


def test_a_layout_on_a_bucket(tmp_path: Path) -> None:
    """Given a bucket, every metasrv and every datanode is told of it, and none of a folder."""
    bucket = ObjectStoreConfig(s3_bucket="b", s3_prefix="p", s3_endpoint="http://127.0.0.1:1")
    layout = plan_layout(tmp_path, range(20_000, 20_000 + ports_needed()), LocalTiming(), objects=bucket)
    told = [tomllib.loads(to_toml(m.settings)).get("object_store") for m in layout.members if m.kind != "frontend"]
    assert [msgspec.convert(t, ObjectStoreConfig) for t in told] == [bucket] * 7


def test_a_second_holder_never_gets_the_same_port() -> None:
    """Two launchers side by side have different ports, and a port given back is free again."""
    one, two = PortHolder(), PortHolder()
    mine = one.take(5)
    assert not set(mine) & set(two.take(5))
    assert not two.hold(mine)
    one.close()
    assert two.hold(mine)
    two.close()


HOLD = """
import sys
from metactl.local.members import processes
from metactl.local.ports import PortHolder
sys.exit(sum(PortHolder().hold([int(port)]) for port in sys.argv[1:]))
"""


@pytest.mark.slow
def test_a_port_is_held_against_launchers_with_other_folders(tmp_path: Path) -> None:
    """Another process, whose temporary folder is another one, cannot hold what is held here; it can once it is free.

    There are several, since others on this machine may take one of them just then.
    """
    holder = PortHolder()
    ports = [str(port) for port in holder.take(5)]

    def another() -> int:
        environment = {**os.environ, "TMPDIR": str(tmp_path)}
        return subprocess.run([sys.executable, "-c", HOLD, *ports], env=environment, check=False).returncode

    assert another() == 0
    holder.close()
    assert 0 < another() <= 5
    assert list(tmp_path.iterdir()) == []


def test_line_protocol_escapes_tags() -> None:
    """Commas, spaces and equal signs in a path are escaped; an empty suffix and an absent field are left out."""
    assert to_line("m", Row("/a b,c=d", "", 5, 7)) == r"m,path=/a\ b\,c\=d size=7i 5"
    assert to_line("m", Row("/a", ".py", 5, 7, 9)) == "m,path=/a,suffix=.py size=7i,cpu_ms=9i 5"


def test_files_become_rows(tmp_path: Path) -> None:
    """One row a regular file, mtime and size as the file system has them; links are not followed; the limit holds."""
    (tmp_path / "one.txt").write_text("12345")
    (tmp_path / "two").write_text("")
    (tmp_path / "link").symlink_to(tmp_path / "one.txt")
    rows = list(files_under(tmp_path, 10))
    assert [(r.path, r.suffix, r.size) for r in rows] == [
        (str(tmp_path / "one.txt"), ".txt", 5), (str(tmp_path / "two"), "", 0)
    ]  # fmt: skip
    assert rows[0].time_ns == (tmp_path / "one.txt").stat().st_mtime_ns
    assert len(list(files_under(tmp_path, 1))) == 1


def test_samples_cover_every_region() -> None:
    """Each region gets live rows of real processes, and each row belongs to the region whose batch it is in."""
    table = Table(1, "m", SCHEMA, ("path",), 40)
    batches = sample(Paths("w0", table.region_of), list(table.region_ids), Processes().recent())
    assert set(batches) == set(table.region_ids)
    for region, rows in batches.items():
        assert rows
        assert all(table.region_of({"path": row.path}) == region for row in rows)
        assert len({row.path for row in rows}) == len(rows)


def test_durations_have_units() -> None:
    """A maintenance of '10' is refused: ten what?"""
    assert [duration_ms(t) for t in ("500ms", "90s", "10m", "2h")] == [500, 90_000, 600_000, 7_200_000]
    assert duration_ms("1d") == duration_ms("24h")
    for text in ("10", "-1s", "1.5h", "s", "", f"{'9' * 5_000}s"):
        with pytest.raises(BadInput, match="--for"):
            duration_ms(text)


def test_an_error_names_the_option_that_was_typed() -> None:
    """A duration is the same for all."""
    with pytest.raises(BadInput, match=r"^--every: '1w' is not a number with a unit"):
        DURATION.convert("1w", click.Option(["--every"]), None)


def test_regions_are_named_by_table_and_partition() -> None:
    """What is shown can be typed, and so can the table's name, for one region of it or for all."""
    tables = [TableMessage(table_id=3, name="cpu", database="public", partitions=18),
              TableMessage(table_id=4, name="a.1", database="lab", partitions=1)]  # fmt: skip
    region = 3 << 32 | 17
    assert show_region(region) == "3.17"
    for text in ("3.17", str(region), "cpu.17"):
        assert named(text, lambda: tables) == [region]
    assert named("cpu", lambda: tables) == [3 << 32 | n for n in range(18)]
    assert one("lab/a.1", lambda: tables) == one("lab/a.1.0", lambda: tables) == 4 << 32
    for text in ("mem", "cpu.18", "cpu.x", "", "9" * 5_000, "9999999999.1"):
        with pytest.raises(BadInput, match="region"):
            named(text, lambda: tables)
    with pytest.raises(BadInput, match="name one of them"):
        one("cpu", lambda: tables)


def test_bytes_are_readable() -> None:
    """Bytes, KiB, MiB, GiB."""
    assert [bytes_text(n) for n in (0, 2048, 5 << 20, 3 << 30)] == ["0 B", "2.0 KiB", "5.0 MiB", "3.0 GiB"]


def test_a_duration_is_what_a_night_is_planned_by() -> None:
    """No more digits than an estimate has."""
    said = [duration_text(1000 * seconds) for seconds in (0, 9, 44, 89, 95, 725, 9_000)]
    assert said[:2] == ["a few seconds"] * 2
    assert said[2:] == [
        "about 40 seconds",
        "about 90 seconds",
        "about 2 minutes",
        "about 12 minutes",
        "about 2.5 hours",
    ]


def test_every_fault_can_be_asked_for() -> None:
    """The command names them without loading the drill; each has its aim, and a next one to try."""
    assert set(FAULTS) == set(AIMS) == set(NEXT)
    assert {other for _, other in NEXT.values()} == set(FAULTS)


@pytest.mark.parametrize(
    ("witness", "lacking", "said"),
    [
        (False, (0, 0, 0), "any one site may be lost: every object is in all three"),
        (False, (9, 0, 0), "any one site may be lost; store-1 copies 9 bodies"),
        (False, (9, 9, 0), "no other site may be lost now: store-1 copies 9 bodies; store-2 copies 9 bodies"),
        (True, (0, 0, 0), "any one site may be lost: every object is in both sites that are not the witness"),
        (True, (9, 0, 0), "no other site may be lost now: store-1 copies 9 bodies"),
    ],
)
def test_what_another_loss_would_cost(witness: bool, lacking: tuple[int, ...], said: str) -> None:
    """P1: while one of a pair copies, the other may be the only one that has a body: the witness gave old ones up."""
    found = {
        f"s{n}": StatusReply(node_id=f"store-{n}", lacking=bodies, witness=witness and n == 3)
        for n, bodies in enumerate(lacking, start=1)
    }
    assert told(found) == said


def test_a_store_without_room_is_not_said_to_copy() -> None:
    """Who waited for that would wait for ever."""
    found = {f"s{n}": StatusReply(node_id=f"store-{n}") for n in (1, 2, 3)}
    found["s1"] = StatusReply(node_id="store-1", lacking=9, reserve_bytes=1)
    assert told(found).endswith("store-1 has no room for new objects; store-1 lacks 9 bodies")
    assert explained("store-1", found)[1].endswith("the large ones when it has room again.")


MINUTE_MS = 60_000


def test_operators_read_which_store_is_away_since_when_and_what_one_site_alone_has() -> None:
    """In `metactl status`, `stores` and `explain`. A second store away stops everything, and that comes first."""
    silent = Away(node_id="store-1", address="s1", ms=12 * MINUTE_MS)
    room, few = 5 << 30, {"one_copy": 9, "one_copy_bytes": 3 << 20, "one_copy_ms": 11 * MINUTE_MS}
    second = StatusReply(node_id="store-2", leader_id="store-2", objects=80, free_bytes=room, away=[silent], **few)
    third = StatusReply(
        node_id="store-3", leader_id="store-2", lacking=9, objects=80, free_bytes=room, away=[silent], **few
    )  # fmt: skip
    found = {"s1": None, "s2": second, "s3": third}
    why = "store-1 (s1) has been away for 12 min; store-3 copies 9 bodies; up to 9 objects (3.0 MiB)"
    said = f"no other site may be lost now: {why} have been in store-2 only for 11 min"
    assert told(found) == said
    third.free_bytes = 1 << 30
    assert summary(found) == f"{said}; store-3 has room for 1,024 MiB"
    assert explained("store-1", found) == [
        "store-1 (s1) has not answered store-2 and store-3 for 12 min.",
        "It gets by itself what it missed, once it is back: look at its host, its disk and its network.",
        f"Of all stores: {summary(found)}.",
    ]
    assert explained("store-3", found)[:2] == [
        "store-3 follows store-2. It knows 80 objects (0.0 MiB).",
        "It lacks 9 of them (0.0 MiB), and copies them from the other sites.",
    ]
    assert explained("dn-1", found) == []
    assert told({"s1": None, "s2": None, "s3": StatusReply(node_id="store-3", waits_for="it hears no leader")}) == (
        "nothing can be written or read until two sites answer: s1 does not answer; s2 does not answer;"
        " store-3: it hears no leader; if both are lost for good, see `metactl begin-again --help`"
    )
    through_a_tunnel = told({"s1": None, "s2": None, "s3": StatusReply(node_id="store-3", leader_id="store-2")})
    assert ("still hears a leader" in through_a_tunnel, "begin-again" in through_a_tunnel) == (True, False)


def test_an_empty_store_does_not_hide_what_one_site_alone_has() -> None:
    """It has a new disk and is cut off, so it knows of no objects, and lacks none."""
    found = {
        "s1": StatusReply(node_id="store-1", waits_for="it hears no leader"),
        "s2": StatusReply(node_id="store-2", leader_id="store-2", objects=80, one_copy=9),
        "s3": StatusReply(node_id="store-3", leader_id="store-2", objects=80, one_copy=9, lacking=9),
    }
    assert "up to 9 objects (0.0 MiB) have been in store-2 only" in told(found)


def test_a_restart_does_not_make_an_old_outage_look_new() -> None:
    """Each store counts from its own start."""
    found: dict[str, StatusReply | None] = {"s1": None}
    for name, minutes in (("s2", 12), ("s3", 0)):
        found[name] = StatusReply(node_id=name, away=[Away(node_id="store-1", address="s1", ms=minutes * MINUTE_MS)])
    assert "away for 12 min" in told(found)
    assert "for 12 min" in explained("store-1", found)[0]


@pytest.mark.parametrize("only_new", [False, True])
def test_a_disk_that_may_have_the_last_copies_is_to_be_kept(only_new: bool) -> None:
    """P1: one of a pair went away while the other one filled a new disk. Files that were just written are no reason."""
    filling = StatusReply(node_id="store-1", lacking=4, lacks_only_new=only_new)
    said = told({"s1": filling, "s2": None, "s3": StatusReply(node_id="store-3", witness=True)})
    assert ("keep the disk of the store that is away: up to 4 objects" in said) is not only_new


def test_what_the_stores_of_three_sites_take() -> None:
    """As much as two of them do, above what they keep free: a restore would end in refusals. A witness has no say."""
    stores = [StatusReply(free_bytes=gib << 30, reserve_bytes=1 << 30) for gib in (3, 8, 5)]
    assert room(stores) == 4 << 30
    assert room([*stores[:2], None]) == 2 << 30
    assert room([*stores[:2], StatusReply(free_bytes=90 << 30, witness=True)]) == 2 << 30
    assert room([stores[0], StatusReply(free_bytes=1 << 20, reserve_bytes=1 << 30)]) == 0
    assert room([stores[0], None, None]) is None


def test_a_store_without_room_is_told_of() -> None:
    """Soon it takes no objects, though every one of them is in all three sites. A witness has little room by design."""
    room = {"s1": 300 << 20, "s2": 8 << 30, "s3": 0}
    found = {at: StatusReply(node_id=at, free_bytes=free, witness=at == "s3") for at, free in room.items()}
    assert at_risk(found) == Risk("s1 has room for 300 MiB", are_well=True)


def test_a_disk_that_damages_objects_is_told_of_for_a_day() -> None:
    """Its store healed hundreds of them, and said only that every object is in all three sites."""
    found = {at: StatusReply(node_id=at, free_bytes=8 << 30) for at in ("s1", "s2", "s3")}
    found["s2"].damaged, found["s2"].damaged_ms = 298, 5 * MINUTE_MS
    said = "s2 has found 298 objects damaged or gone on its disk, the last one 5 min ago: check that disk"
    assert (at_risk(found), summary(found)) == (Risk(said, are_well=True), f"{told(found)}; {said}")
    found["s2"].damaged_ms = 24 * 60 * MINUTE_MS
    assert at_risk(found) is None


def test_lost_objects_are_told_of_though_all_stores_are_well() -> None:
    """The doctor and the dashboard found nothing wrong."""
    found = {at: StatusReply(node_id=at, free_bytes=8 << 30, lost=2, lost_bytes=1 << 20) for at in ("s1", "s2", "s3")}
    assert at_risk(found) == Risk("lost for good, since no site has them: 2 objects (1.0 MiB)", are_well=True)


def test_a_full_store_cannot_stand_in_for_another() -> None:
    """Also a witness, which would have to keep what is written. Where nothing new is taken, that is said first."""
    first, second, witness = (
        StatusReply(node_id=f"store-{n}", free_bytes=8 << 30, reserve_bytes=1 << 30, witness=n == 3) for n in (1, 2, 3)
    )
    found, witness.free_bytes = {"s1": first, "s2": second, "s3": witness}, 1 << 20
    no_room = "store-3 has no room for new objects"
    assert at_risk(found) == Risk(f"no other site may be lost now: {no_room}")
    refused = "new objects are refused until two sites have room"
    assert told({**found, "s1": None}) == f"{refused}: s1 does not answer; {no_room}"
    assert at_risk({**found, "s1": None}) == Risk(told({**found, "s1": None}), are_down=True)
    behind = StatusReply(node_id="store-1", free_bytes=8 << 30, waits_for="it missed 544 changes")
    assert told({**found, "s1": behind}) == f"{refused}: {no_room}; store-1: it missed 544 changes"
    second.free_bytes = 0
    assert summary(found) == f"{refused}: store-2 has no room for new objects; {no_room}"


def test_two_stores_that_do_not_reach_each_other_need_the_third() -> None:
    """Both follow the leader, and are ready. Were its site lost, nothing could be read or written."""
    found = {f"s{n}": StatusReply(node_id=f"store-{n}", leader_id="store-1") for n in (1, 2, 3)}
    silent = found["s2"].away.add(node_id="store-3", address="s3", ms=1_000)
    assert told(found) == "any one site may be lost: every object is in all three"
    silent.ms = 12 * MINUTE_MS
    assert told(found) == "no other site may be lost now: store-2 has not reached store-3 for 12 min"


def test_nothing_is_said_of_stores_that_were_not_asked() -> None:
    """`object_store.sites` may name fewer than three. The others may lack everything, or be gone."""
    found = {"s1": StatusReply(node_id="store-1", leader_id="store-1", free_bytes=8 << 30)}
    said = "whether a site may be lost is not known: `object_store.sites` of metasrv names only 1 of the three stores"
    assert told(found) == said
    assert at_risk(found) == Risk(said)


def test_a_new_file_counts_once_another_store_may_have_lost_it() -> None:
    """P1: that store may have been one of the two that had it. A store of an older release is taken for such a one."""
    found = {f"s{n}": StatusReply(node_id=f"store-{n}", lacking=1, lacks_only_new=True) for n in (1, 2, 3)}
    assert told(found).startswith("any one site may be lost")
    found["s1"].lacks_only_new = False
    assert told(found).startswith("no other site may be lost")


def test_the_last_store_is_not_explained_as_an_empty_one() -> None:
    """After a power cut it applies its log only once there is a leader. Until then it counts no objects."""
    found = {"s1": None, "s2": None, "s3": StatusReply(node_id="store-3", waits_for="it hears no leader")}
    assert explained("store-3", found)[0] == "store-3 follows nobody. What its disk has is not known yet."


def test_the_stores_speak_well_of_one_object_and_of_a_moment() -> None:
    """They said "1 bodies", "1 objects" and "for 0 s"."""
    one = StatusReply(
        node_id="store-2", leader_id="store-2", objects=1, lacking=1, one_copy=1, free_bytes=5 << 30,
        away=[Away(node_id="store-1", address="s1", ms=200)],
    )  # fmt: skip
    said = " ".join(explained("store-2", {"s1": None, "s2": one}))
    for words in ("knows 1 object (", "copies 1 body;", "away for less than a second;", "MiB) has been in one site"):
        assert words in said
