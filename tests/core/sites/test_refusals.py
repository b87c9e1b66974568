"""What an operator may get wrong with a store: one clear line, and nothing is changed."""

import asyncio
from pathlib import Path

import pytest

from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.protos.sitestore.v1.sitestore_pb2 import StatusReply
from groundwork.runtime.folder import VERSION, FolderOwner, LockedFolder
from metactl.local.layout import to_toml
from metasrv.core.stores import told
from sitestore import neighbours as of_neighbours
from sitestore.main import cli
from sitestore.neighbours import Neighbours

CLUSTER, OTHER = "a" * 32, "b" * 32
PEERS = {f"store-{n}": f"127.0.0.1:{n}" for n in (1, 2, 3)}
AWAY, WITNESS = -1, -2
BEGIN_AGAIN = ("begin-again", "--generation")


@pytest.mark.parametrize(
    ("changes", "command", "said"),
    [
        ({"node_id": "store-1"}, (), "peers: store-1 is 127.0.0.1:1 there, but tells others 127.0.0.1:2"),
        ({"peers": PEERS | {"store-3": "127.0.0.1:2"}}, (), "peers: two replicas have the same address"),
        ({"peers": {"store-2": "127.0.0.1:2"}}, (), "peers: it names 1 sites: a store has 3"),
        ({"witness": "store-9"}, (), "witness: 'store-9' is none of `peers`"),
        ({"data_dir": "copied"}, (), "belongs to node_id store-1, the configuration says store-2"),
        ({"data_dir": "foreign"}, (), f"belongs to cluster_id {OTHER}, the configuration says {CLUSTER}"),
        ({"data_dir": "foreign"}, (), "or, if that cluster_id was a mistake at its first start, move the folder aside"),
        ({}, (*BEGIN_AGAIN, "1"), "--generation: this one is 1, so the next is 2"),
        ({"witness": "store-2"}, (*BEGIN_AGAIN, "2"), "witness: this one has the names of all objects, and hardly any"),
    ],
)
def test_a_wrong_configuration(tmp_path: Path, changes: dict[str, object], command: tuple[str, ...], said: str) -> None:
    """Another site's name or address, a copied folder, another cluster's, and beginning again by accident."""
    for name, cluster_id, node_id in (("copied", CLUSTER, "store-1"), ("foreign", OTHER, "store-2")):
        folder = LockedFolder(
            tmp_path / name, "identity.json", FolderOwner("metasrv-sitestore", VERSION, cluster_id, node_id), ""
        )
        folder.open()
        folder.close()
        (folder.path / "a-body").touch()
    before = sorted(tmp_path.rglob("*/*"))
    settings = {
        "cluster_id": CLUSTER, "node_id": "store-2", "listen": "127.0.0.1:2", "http_listen": "127.0.0.1:4",
        "peers": PEERS, "data_dir": "new", **changes,
    }  # fmt: skip
    settings["data_dir"] = str(tmp_path / str(settings["data_dir"]))
    file = tmp_path / "sitestore.toml"
    file.write_text(to_toml(settings))  # type: ignore[arg-type]
    arguments = [*command[:1], "--config", str(file), *command[1:]]
    with pytest.raises(BadInput) as refused:
        cli(arguments, standalone_mode=False)
    assert said in str(refused.value)
    assert "\n" not in str(refused.value)
    assert [path for path in sorted(tmp_path.rglob("*/*")) if path != tmp_path / "new" / "lock"] == before


async def catch_up() -> None:
    """Nothing was missed."""


async def test_a_site_that_returns_says_what_it_missed() -> None:
    """Until it has the names that came meanwhile it lacks objects without knowing it, and is not ready.

    Nobody is behind because others were told of the last changes a moment earlier.
    """
    mine, asked = StatusReply(revision=5), list[int]()

    async def catch_up() -> None:
        asked.append(mine.revision)
        mine.revision = 905

    neighbours = Neighbours(lambda: mine, {}, 0, lambda revision: None, catch_up)
    neighbours.heard = {"store-1": None, "store-2": None}
    await neighbours.look()
    assert neighbours.missed(5) is None
    neighbours.heard["store-1"] = StatusReply(revision=905)
    await neighbours.look()
    assert (neighbours.missed(5), neighbours.missed(905), asked) == (900, 0, [5])
    neighbours.heard["store-1"] = StatusReply(revision=910)
    await neighbours.look()
    assert (neighbours.missed(905), asked) == (0, [5, 905])


def test_two_files_that_name_different_witnesses() -> None:
    """P1: each would give up what it thinks that the other keeps. Neither does, and `metactl stores` says so."""
    found = {name: StatusReply(node_id=name, revision=9, witness=name != "store-1") for name in PEERS}
    given_up: list[int] = []
    neighbours = Neighbours(lambda: found["store-3"], {}, 0, given_up.append, catch_up)
    neighbours.heard = {name: found[name] for name in ("store-1", "store-2")}
    assert neighbours.complete() == 0
    neighbours.heard["store-2"] = StatusReply(revision=8)
    assert neighbours.complete() == 8
    assert (
        told(found) == "correct `witness`, the same in all three sitestore.toml: store-2, store-3 say that they are it"
    )


def test_one_file_that_names_a_witness() -> None:
    """A mistake in one file must not make a site give up all its objects, while the operator counts on three copies."""
    found = {name: StatusReply(node_id=name, revision=9, witness_id="") for name in PEERS}
    found["store-1"].witness, found["store-1"].witness_id = True, "store-1"
    neighbours = Neighbours(lambda: found["store-1"], {}, 0, lambda revision: None, catch_up)
    neighbours.heard = {name: found[name] for name in ("store-2", "store-3")}
    found["store-2"].witness_id = "store-1"
    assert neighbours.complete() == 0
    assert told(found).endswith("sitestore.toml: store-1 has store-1, store-2 has store-1, store-3 has none")
    found["store-3"].ClearField("witness_id")  # as an older release
    assert neighbours.complete() == 9
    assert told(found).startswith("any one site may be lost")


@pytest.mark.parametrize(
    ("store_1", "up_to"),
    [(StatusReply(revision=8), 8), (StatusReply(revision=9, lacking=1), 0), (None, 0)],
    ids=["behind", "copies", "away"],
)
def test_a_witness_keeps_what_one_site_may_lack(store_1: StatusReply | None, up_to: int) -> None:
    """P1: its copy is the second one until both others have theirs."""
    neighbours = Neighbours(lambda: StatusReply(witness=True), {}, 0, lambda revision: None, catch_up)
    neighbours.heard = {"store-1": store_1, "store-2": StatusReply(revision=9)}
    assert neighbours.complete() == up_to


async def test_a_store_says_for_how_long_another_is_away_and_what_has_one_copy() -> None:
    """An operator who comes in the morning sees what happened, and when. It begins anew once all is well again."""
    clock, told = asyncio.get_running_loop().time, StatusReply(objects=9, bytes=900, lacking=2, lacking_bytes=50)
    neighbours = Neighbours(lambda: told, {}, 0, lambda revision: None, catch_up)
    neighbours.heard = {"store-1": None, "store-3": StatusReply(lacking=0)}
    began_s = clock()
    await neighbours.look()
    await asyncio.sleep(0.05)
    await neighbours.look()
    said = neighbours.tell(StatusReply(), PEERS)
    [away] = said.away
    assert (away.node_id, away.address) == ("store-1", PEERS["store-1"])
    assert (said.one_copy, said.one_copy_bytes) == (2, 50)
    assert 50 <= away.ms <= 1000 * (clock() - began_s) and 50 <= said.one_copy_ms <= 1000 * (clock() - began_s)
    neighbours.heard["store-1"] = StatusReply()
    await neighbours.look()
    assert neighbours.tell(StatusReply(), PEERS) == StatusReply()


@pytest.mark.parametrize(
    ("store_1", "store_2", "store_3", "one_copy"),
    [
        (0, 0, 0, 0),
        (7, 0, 0, 0),  # both others have them
        (7, 5, 0, 5),
        (AWAY, 0, 0, 0),
        (AWAY, 7, 0, 7),
        (AWAY, 0, WITNESS, 9),  # the witness has only what was written since
        (7, 0, WITNESS, 7),
        (0, 0, WITNESS, 0),
    ],
)
def test_one_copy_is_what_two_sites_lack(store_1: int, store_2: int, store_3: int, one_copy: int) -> None:
    """An operator who is told that there is one copy only must find it so: one site that copies is no reason."""
    lacking = {"store-1": store_1, "store-3": store_3}
    neighbours = Neighbours(lambda: StatusReply(objects=9, lacking=store_2), {}, 0, lambda revision: None, catch_up)
    neighbours.heard = {
        name: None if found == AWAY else StatusReply(lacking=max(found, 0), witness=found == WITNESS)
        for name, found in lacking.items()
    }
    assert neighbours.one_copy()[0] == one_copy


async def test_a_site_that_is_away_has_no_room(monkeypatch: pytest.MonkeyPatch) -> None:
    """The witness keeps all that is written meanwhile. Full to the last byte, it would end reads and deletes, too."""
    large = StatusReply(node_id="store-2", free_bytes=9_000, reserve_bytes=1_000)
    witness = StatusReply(witness=True, free_bytes=100, reserve_bytes=100)
    neighbours = Neighbours(lambda: large, {}, 1_000, lambda revision: None, catch_up)

    async def hear(store_1: StatusReply | None) -> None:
        neighbours.heard = {"store-1": store_1, "store-3": witness}
        await neighbours.look()
        neighbours.check_room()

    await hear(large)
    monkeypatch.setattr(of_neighbours, "AWAY_S", 0.0)
    await hear(None)  # the witness has its own reserve
    witness.free_bytes -= 1
    with pytest.raises(StoreUnavailable, match="make some at store-3, or bring back the site that is away"):
        await hear(None)
    monkeypatch.setattr(of_neighbours, "AWAY_S", 3_600.0)
    await hear(None)  # it may only be slow
    monkeypatch.setattr(of_neighbours, "AWAY_S", 0.0)
    await hear(large)
    with pytest.raises(StoreUnavailable):  # its disk hangs, or its quota is used up: it answers, and takes nothing
        await hear(StatusReply(free_bytes=9_000, waits_for="it missed 544 changes"))
    await hear(large)


def test_a_store_that_hears_no_leader_may_be_a_stranger() -> None:
    """That is told, since all three are up and reach each other. Where none hears one, nothing goes on."""
    found = {name: StatusReply(node_id=name, cluster_id="a", waits_for="it hears no leader") for name in PEERS}
    assert told(found).startswith("nothing can be written or read until the stores have a leader: store-1: it hears no")
    found["store-2"].cluster_id = "a.2"
    assert "not of one cluster and generation: store-1 is of a, store-2 is of a.2, store-3 is of a;" in told(found)


@pytest.mark.parametrize("stranger", ["a", "a.3"])
def test_two_stores_that_work_together_are_not_given_up_unseen(stranger: str) -> None:
    """P1: hosts that were given up may come back and take rows. Then the later generation is the one to go."""
    found = {name: StatusReply(node_id=name, cluster_id="a.2", leader_id="store-2") for name in PEERS}
    found["store-1"] = StatusReply(node_id="store-1", cluster_id=stranger)
    assert "store-2 and store-3 work together. If they have the newest rows, give the third" in told(found)
    found["store-1"].leader_id = "store-1"  # with two new hosts
    assert "delete no folder" in told(found)


def test_p1_no_site_may_be_lost_while_a_store_has_a_wrong_name_in_its_peers() -> None:
    """P1: store-2 calls store-1 `store-4`. Both follow store-3, and were no majority once that was lost."""
    found = {at: StatusReply(node_id=name, leader_id="store-3") for name, at in PEERS.items()}
    found[PEERS["store-2"]].away.add(node_id="store-4", address=PEERS["store-1"], ms=9_000)
    assert told(found) == (
        "no other site may be lost now: store-2 names store-4 in `peers`, and no store has that name: correct it there"
    )


def test_a_store_with_a_wrong_name_of_its_own_is_the_one_to_correct() -> None:
    """A new host was called `store-4`. The two that worked were told to change their `peers`."""
    found = {at: StatusReply(node_id=name, leader_id="store-3") for name, at in PEERS.items()}
    found[PEERS["store-1"]] = StatusReply(node_id="store-4", waits_for="it hears no leader")
    for name in "store-2", "store-3":
        found[PEERS[name]].away.add(node_id="store-1", address=PEERS["store-1"], ms=9_000)
    assert f"expects store-1 at {PEERS['store-1']}" in told(found)
    assert "correct it there" not in told(found)
