"""What `metactl doctor` and the dashboard say of a cluster, the worst first."""

from typing import Any

import pytest

from groundwork.protos.metasrv.v1.admin_pb2 import Backup, Frontend, Node, Pause, Replica, StatusReply
from groundwork.protos.sitestore.v1 import sitestore_pb2
from metasrv.core.chores import DAY_S, of_level
from metasrv.core.findings import findings
from metasrv.core.stores import Risk, at_risk

NOW_S = 1_000 * DAY_S
NOW_MS = 1_000 * NOW_S


def _status(**other: Any) -> StatusReply:
    """A cluster of three sites in which all is well, but for `other`."""
    sites = (1, 2, 3)
    well = {
        "leader_id": "metasrv-1",
        "feature_level": 1,
        "replicas": [_replica(site) for site in sites],
        "nodes": [_node(n) for n in sites],
        "tables": 1,
        "backups": [Backup(kind=kind, ended_wall_ms=1000 * (NOW_S - DAY_S // 2)) for kind in ("backup", "proof")],
    }
    return StatusReply(**(well | other))


def _replica(site: int, level: int = 1) -> Replica:
    return Replica(node_id=f"metasrv-{site}", locality=f"site-{site}/a", reachable=True, feature_level=level)


def _host(site: int, **other: Any) -> Replica:
    replica = _replica(site)
    replica.MergeFrom(Replica(**other))
    return replica


def _node(site: int, status: str = "up", regions: int = 40) -> Node:
    return Node(node_id=f"dn-{site}", locality=f"site-{site}/a", status=status, regions=regions, capacity_regions=100)


def _program(site: int, **other: Any) -> Node:
    node = _node(site)
    node.MergeFrom(Node(**other))
    return node


def test_a_cluster_in_which_all_is_well() -> None:
    """Nothing is found, also where a certificate is good for long, or there is no table to lose."""
    assert findings(_status(), None, {"metasrv-1": NOW_S + 100 * DAY_S}, NOW_S) == []
    assert findings(_status(tables=0, backups=[]), None, {}, NOW_S) == []


@pytest.mark.parametrize(
    ("other", "said"),
    [
        ({"regions_by_phase": {"lost": 3}}, ["3 regions have no owner"]),
        ({"regions_by_phase": {"lost": 1}}, ["1 region has no owner, and takes no writes"]),
        (
            {"replicas": [_host(1, leader=True), _host(2, up_s=60), _host(3, unreached=["metasrv-2"])]},
            ["metasrv-3 does not reach metasrv-2"],
        ),
        ({"replicas": [_host(1, leader=True), _host(2, up_s=3), _host(3, unreached=["metasrv-2"])]}, []),
        (
            {"lease_ms": 3_000, "nodes": [_program(1, address="a:1"), _program(2, address="a:1"), _node(3)]},
            ["dn-1, dn-2 name the same address"],
        ),
        (
            {"regions_by_phase": {"opening": 500, "serving": 20}},
            ["datanodes still have to open 500 regions, and nothing is written there"],
        ),
        ({"stuck": [1 << 32, 1 << 32 | 1]}, ["nothing can be written to regions 1.0, 1.1 until"]),
        (
            {"nodes": [_program(1, flush_age_ms=121_000), _program(2, flush_age_ms=9_000)]},
            ["a flush has not succeeded for minutes on dn-1:"],
        ),
        ({"leader_id": ""}, ["no replica of metasrv leads"]),
        ({"nodes": [], "tables": 0}, ["no datanode is registered"]),
        ({"closed": True, "nodes": [_node(1, "lost")], "regions_by_phase": {"lost": 3}}, ["this cluster was given up"]),
        (
            {"replicas": [Replica(node_id=f"m-{n}", locality="site-1/a", reachable=n < 3) for n in (1, 2, 3)]},
            ["m-3 (site-1) of 3 replicas of metasrv does not answer", "3 of 3 replicas of metasrv are in site-1"],
        ),
        ({"replicas": [_replica(site) for site in (1, 1, 2, 3)]}, ["2 of 4 replicas of metasrv are in site-1"]),
        ({"replicas": [_replica(1), _replica(2)]}, ["1 of 2 replicas of metasrv is in site-1"]),
        ({"replicas": [_replica(site) for site in (1, 1, 2)], "in_etcd": True}, []),
        (
            {"replicas": [_replica(1), _replica(2), Replica(node_id="m-3")], "in_etcd": True},
            ["m-3 of 3 replicas of metasrv does not answer: lose 2 more"],
        ),
        ({"nodes": [_node(1), _node(2), _node(3, "lost", 0)]}, ["dn-3 is gone"]),
        ({"nodes": [_node(1), _node(2, "unwell"), _node(3)]}, ["dn-2 is unwell"]),
        (
            {
                "replicas": [
                    _host(1, wall_ms=NOW_MS + 9),
                    _host(2, wall_ms=NOW_MS - 4_200, answer_ms=90),
                    _host(3, wall_ms=NOW_MS),
                ]
            },
            ["the clock of metasrv-2 is 4.2 s behind that of others"],
        ),
        (
            {
                "replicas": [
                    _host(1, wall_ms=NOW_MS + 60_000),  # it leads
                    _host(2, wall_ms=NOW_MS, frontends=[Frontend(node_id="fe-2", clock_ahead_ms=-90_000)]),
                    _host(3, wall_ms=NOW_MS),
                ],
                "nodes": [_program(1), _program(2, clock_ahead_ms=-60_000), _program(3, clock_ahead_ms=9_000)],
            },
            ["the clocks of dn-3, fe-2, metasrv-1 are off by up to 90.0 s"],
        ),
        (
            {"nodes": [_program(1, answer_ms=140), _program(2, answer_ms=30), _program(3, answer_ms=170)]},
            ["an answer between site-1 and site-3 takes 170 ms"],
        ),
        (
            {
                "replicas": [_host(site, release="0.10.0") for site in (1, 2, 3)],
                "nodes": [_program(1, release="0.10.0"), _program(2, release="0.9.1"), _program(3, release="`reboot`")],
            },
            ["the upgrade to 0.10.0 is not over: dn-2 runs 0.9.1, without"],
        ),
        (
            {"replicas": [_host(1, release="1.1", frontends=[Frontend(node_id="fe-1", release="1.0")]), _host(2)]},
            ["1 of 2 replicas", "the upgrade to 1.1 is not over: fe-1 runs 1.0, metasrv-2 runs 0.1.0, without"],
        ),
        (
            {"replicas": [_host(1, free_bytes=300 << 20), _host(2, free_bytes=8 << 30), _host(3)]},
            ["the disk of metasrv-1 has room for 300 MiB: once it is full, that one has no vote"],
        ),
        (
            {"replicas": [_host(1, free_bytes=300 << 20)]},
            ["the disk of metasrv-1 has room for 300 MiB: once it is full, no write is taken until there is room"],
        ),
        (
            {
                "replicas": [
                    _host(n, configured={"moves_max": 16 if n < 3 else 8, "lease_ms": 3_000}) for n in (1, 2, 3)
                ]
            },
            ["moves_max is not the same in every metasrv.toml: 16 for metasrv-1, 16 for metasrv-2, 8 for metasrv-3"],
        ),
        ({"settings": {"rebalance_moves_max": 0}}, ["rebalance_moves_max is 0, as an operator set it"]),
        (
            {
                "replicas": [_replica(2), _replica(4), Replica(node_id="m-3", locality="site-3/a")],
                "nodes": [_node(1, "released", 0), _node(2), _node(4)],
            },
            ["m-3 (site-3) of 3 replicas", "dn-1 is gone (its process has ended)"],
        ),
        (
            {"nodes": [_program(1, silent_ms=2_000), _node(2), _node(3)], "lease_ms": 3_000},
            ["dn-1 has been silent for 2.0 s: 40 regions"],
        ),
        (
            {
                "replicas": [Replica(node_id="m-1"), *(_replica(site) for site in (2, 3))],
                "nodes": [_node(1, "lost", 0), _node(2), _node(3)],
                "lease_ms": 3_000,
            },
            [
                "site-1 is lost: nothing there answers (dn-1), so after at least 3.0 s without a heartbeat it was "
                "failed over; other sites serve its regions",
                "m-1 of 3 replicas",
            ],
        ),
        (
            {
                "replicas": [Replica(node_id="m-1"), *(_replica(site) for site in (2, 3))],
                "nodes": [_node(1, "lost", 0), _node(2), _node(3)],
                "lease_ms": 3_000,
                "regions_by_phase": {"opening": 1},
                "stuck": [1 << 32],
                "stuck_opening": 1,
            },
            [
                "nothing can be written to region 1.0 until an operator decides",
                "site-1 is lost: nothing there answers (dn-1), so after at least 3.0 s without a heartbeat it was "
                "failed over; other sites own its regions",
                "m-1 of 3 replicas",
            ],
        ),
        ({"nodes": [_node(1), _node(2, "drained", 0)]}, ["dn-2 is drained", "dn-1 is the only datanode"]),
        ({"nodes": [_node(1), _node(1)]}, ["only datanodes in site-1 can have regions"]),
        ({"nodes": [_node(1), _node(1), _node(2, "drained", 0)]}, ["dn-2 is drained", "only datanodes in site-1 can"]),
        (
            {"lease_ms": 3_000, "nodes": [_node(1), Node(node_id="dn-2", status="up", silent_ms=60_000)]},
            ["dn-2 has been silent", "dn-1 is the only datanode"],
        ),
        (
            {"nodes": [_node(1, "draining", 90), _node(2, regions=60), _node(3, regions=60)]},
            ["were site-1 lost, 10 of its 90 regions", "were site-2 lost, 20 of", "were site-3 lost, 20 of"],
        ),
        (
            {"nodes": [_node(1, regions=90), _node(2, regions=30)]},
            ["were site-1 lost, 20 of its 90 regions would fit nowhere", "were site-2 lost, 20 of its 30"],
        ),
        (
            {"pauses": [Pause(scope="site/a", who="ann", expires_wall_ms=1000 * (NOW_S + 600))]},
            ["site/a is paused by ann (no reason given): nothing is failed over there for 10 minutes more"],
        ),
        ({"backups": []}, ["there is no backup"]),
        (
            {
                "backups": [
                    Backup(kind=k, ended_wall_ms=1000 * NOW_S, incomplete=2 * (k < "c")) for k in ("backup", "proof")
                ]
            },
            ["the last backup has only the beginning of 2 regions"],
        ),
        (
            {
                "backups": [
                    Backup(kind=kind, ended_wall_ms=1000 * NOW_S, incomplete=wrong)
                    for kind, wrong in (("backup", 0), ("proof", 1), ("sites", 3))
                ]
            },
            [
                "it is not proven that the loss of each site",
                "the last proof of a backup found 1 fault",
            ],
        ),
        (
            {"backups": [Backup(kind="backup", ended_wall_ms=1000 * (NOW_S - 9 * DAY_S))]},
            ["the last backup is 9 days old", "no backup was opened and proven"],
        ),
        *(
            (
                {
                    "backups": [
                        Backup(kind="backup", ended_wall_ms=1000 * (NOW_S - 900), took_ms=60_000),
                        Backup(kind="proof", ended_wall_ms=1000 * NOW_S),
                        Backup(kind="log", ended_wall_ms=1000 * (NOW_S - ago_s)),
                    ]
                },
                said,
            )
            for ago_s, said in ((5, []), (840, ["the log was last copied 14 minutes ago"]), (960, []))  # last: Kafka
        ),
        (
            {"feature_level": 1, "replicas": [_replica(site, level=2) for site in (1, 2, 3)]},
            ["all replicas know feature level 2, and 1 is active"],
        ),
    ],
)
def test_what_is_found(other: dict[str, Any], said: list[str]) -> None:
    """Each thing that is wrong, and only that."""
    found = findings(_status(**other), None, {}, NOW_S)
    assert [one.what.startswith(text) for one, text in zip(found, said, strict=True)] == [True] * len(said), found
    assert all(one.cure for one in found)


def test_a_paused_datanode_is_not_to_be_waited_for() -> None:
    """Who reads at night that others will get its regions soon would wait in vain."""
    nodes = [_program(1, silent_ms=3_500), _node(2), _node(3)]
    for scope, cure in (("node/dn-2", "wait: after 3.0 s"), ("site/site-1", "`metactl resume site/site-1`")):
        pause = Pause(scope=scope, who="ann", expires_wall_ms=1000 * (NOW_S + 600))
        found = findings(_status(nodes=nodes, lease_ms=3_000, pauses=[pause]), None, {}, NOW_S)
        assert (found[0].level, found[0].cure.startswith(cure)) == ("down", True), found


def test_a_cluster_on_this_machine_has_no_units() -> None:
    """Who tries it out by `metactl dev up` starts again by its other half what he ended."""
    for address, starts in (("127.0.0.1", True), ("s3.example.net", False)):
        replicas = [_host(site, address=f"{address}:{4100 + site}", by_dev_up=True) for site in (1, 2, 3)]
        replicas[2].reachable = False
        gone = _status(replicas=replicas, nodes=[_node(1), _node(2), _node(2, "lost"), _node(3, "lost")])
        cures = " ".join(one.cure for one in findings(gone, None, {}, NOW_S))
        for name in ("metasrv-3", "dn-2", "site-3"):
            assert (f"`metactl dev start {name}`" in cures) is starts, cures
        assert ("systemctl" in cures) is not starts


@pytest.mark.parametrize(
    ("table", "typed"),
    [("cpu", "table/cpu"), ("x; reboot", "'table/x; reboot'"), ("x` `reboot", "SCOPE"), ("x\nreboot\n", "SCOPE")],
)
def test_a_name_is_no_command(table: str, typed: str) -> None:
    """Operators paste what they read here, and whoever may write rows chooses the names of tables."""
    pause = Pause(scope=f"table/{table}", who="ann", expires_wall_ms=1000 * (NOW_S + 600))
    assert findings(_status(pauses=[pause]), None, {}, NOW_S)[0].cure == f"`metactl resume {typed}`"


def test_certificates_and_stores() -> None:
    """What ends first comes first."""
    ends_s = {"dn-1": NOW_S + 10 * DAY_S, "dn-2": NOW_S - 1, "dn-3": NOW_S + 31 * DAY_S}
    frontend = Frontend(node_id="fe-1", release="0.1.0", certificate_end_s=NOW_S + 20 * DAY_S)
    status = _status(replicas=[_host(1, frontends=[frontend]), _host(2, certificate_end_s=NOW_S + 3), _host(3)])
    found = findings(status, Risk("no other site may be lost now: site-2 is away"), ends_s, NOW_S)
    assert [one.what for one in found] == [
        "the certificate of dn-2 has ended",
        "of the stores, no other site may be lost now: site-2 is away",
        "the certificate of metasrv-2 ends in 0.0 days",
        "the certificate of dn-1 ends in 10.0 days",
        "the certificate of fe-1 ends in 20.0 days",
    ]


def test_suspects_that_keep_their_regions_are_down() -> None:
    """So they stay where a table is paused, or nobody has room: no other site serves these regions."""
    suspects = [_node(1, "suspect"), _node(2), _node(3)]
    suspects[0].silent_ms = 60_000
    replicas = [Replica(node_id="m-1"), _replica(2), _replica(3)]
    first, site, *_ = findings(_status(nodes=suspects, replicas=replicas, lease_ms=3_000), None, {}, NOW_S)
    assert (first.level, first.what) == ("down", "dn-1 has been silent for 60.0 s: 40 regions may take no writes")
    assert site.what.endswith("not all of its regions have a new owner")


def test_regions_without_an_owner_lead_to_the_datanode_that_had_them() -> None:
    """Not to one that was failed over long ago, of which there is nothing to explain."""
    nodes = [_node(1, "lost", 0), _node(2), _node(3, "lost", 3)]
    first, *_ = findings(_status(nodes=nodes, regions_by_phase={"lost": 3}), None, {}, NOW_S)
    assert first.cure == "`metactl explain dn-3` says why"


@pytest.mark.parametrize(("third", "told"), [(0, ["no frontend"]), (1, ["only one frontend"]), (2, []), (None, [])])
def test_frontends_are_missed_only_where_every_replica_counts_them(third: int | None, told: list[str]) -> None:
    """One of an older release does not say, nor does one that is away."""
    replicas = [_host(site, frontends_connected=0, had_frontend=site == 1) for site in (1, 2)]
    found = findings(_status(replicas=[*replicas, _host(3, frontends_connected=third)]), None, {}, NOW_S)
    assert [one.what.partition(" is connected")[0] for one in found] == told
    assert all((one.level == "down") == (third == 0) for one in found)


@pytest.mark.parametrize("trouble", [Node(status="unwell"), Node(silent_ms=9_000)], ids=["unwell", "silent"])
def test_a_datanode_is_an_outage_only_while_it_has_regions(trouble: Node) -> None:
    """Maintenance was called one, and a log that hung for everybody was not."""
    for regions, level in ((0, "weak"), (2, "down")):
        node = _node(1, regions=regions)
        node.MergeFrom(trouble)
        [found] = findings(_status(nodes=[node, _node(2), _node(3)], lease_ms=3_000), None, {}, NOW_S)
        assert (found.level, "may take no writes" in found.what) == (level, bool(regions))


def test_stores_that_take_nothing_come_before_what_waits_for_them() -> None:
    """They came behind three symptoms. Two full disks also got the advice for two that are lost."""
    full = {
        name: sitestore_pb2.StatusReply(node_id=name, waits_for="its disk is full", reserve_bytes=1) for name in "ab"
    }
    stores = at_risk({**full, "c": sitestore_pb2.StatusReply(node_id="c", waits_for="it hears no leader")})
    first, *_ = findings(_status(nodes=[_node(1, "unwell")], regions_by_phase={"lost": 3}), stores, {}, NOW_S)
    assert first.level == "down" and first.what.startswith("of the stores, nothing can be written")
    assert "begin-again" not in first.what


@pytest.mark.parametrize("addresses", [[], ["a", "b", "c"]])
def test_the_command_for_stores_is_advised_only_where_it_works(addresses: list[str]) -> None:
    """A standalone names no stores in its status, so `metactl stores` refuses."""
    [found] = findings(_status(stores=addresses), Risk("no other site may be lost now: site-2 is away"), {}, NOW_S)
    assert ("metactl stores" in found.cure) is bool(addresses)


def test_no_link_is_blamed_while_one_of_its_ends_is_away() -> None:
    """What is away is told once, and nobody is sent to look for a firewall."""
    replicas = [_host(1, frontends=[Frontend(node_id="fe-1", unreached=["dn-1"])]), _replica(2), _replica(3)]

    def blamed(risk: Risk | None, **node: Any) -> list[str]:
        status = _status(replicas=replicas, nodes=[_program(1, stores_unreached=["s2"], **node)], lease_ms=3_000)
        return [one.level for one in findings(status, risk, {}, NOW_S) if "firewall" in one.cure]

    assert blamed(None) == ["down", "weak"]
    assert blamed(Risk("s2 does not answer")) == ["down"]
    assert blamed(Risk("s1 has found 1 object damaged", are_well=True)) == ["down", "weak"]
    assert blamed(None, status="lost") == []


@pytest.mark.parametrize("are_down", [False, True])
def test_a_replica_that_waits_for_the_stores_is_not_just_to_be_started(are_down: bool) -> None:
    """One site is away, and another one has a new disk. The replica there runs already."""
    status = _status(leader_id="", replicas=[_replica(1), Replica(node_id="metasrv-2"), Replica(node_id="metasrv-3")])
    first, *_ = findings(status, Risk("store-2 is away", are_down), {}, NOW_S)
    assert first.cure.startswith("mend the stores first" if are_down else "start the replicas")


def test_a_replica_without_a_leader_advises_no_activation() -> None:
    """One with an empty disk takes level 1 for the active one."""
    replicas = [_replica(site, level=2) for site in (1, 2, 3)]
    assert list(of_level(_status(replicas=replicas))) and not list(of_level(_status(replicas=replicas, leader_id="")))


def test_an_empty_datanode_that_is_off_is_not_blamed_for_the_regions_of_another() -> None:
    """The cure was to end its pause, which does nothing for dn-2."""
    off = Node(node_id="dn-1", locality="site-1/a", status="drained", silent_ms=3_600_000)
    other = Node(node_id="dn-2", locality="site-2/a", status="suspect", silent_ms=9_000, regions=4)
    status = _status(lease_ms=3_000, nodes=[off, other], pauses=[Pause(scope="node/dn-1")])
    first = findings(status, None, {}, NOW_S)[0]
    assert first.what.startswith("dn-2 has been silent for 9.0 s") and "explain dn-2" in first.cure, first


def test_without_a_leader_nobody_is_said_to_serve_the_regions_of_a_lost_site() -> None:
    """Only a leader hears datanodes."""
    replicas = [Replica(node_id="metasrv-1", locality="site-1/a"), Replica(node_id="metasrv-2"), _replica(3)]
    status = _status(leader_id="", replicas=replicas, nodes=[_node(1, "lost", 0), _node(2), _node(3)])
    [lost] = (one.what for one in findings(status, None, {}, NOW_S) if one.what.startswith("site-1 is lost"))
    assert lost.endswith("other sites own its regions")
