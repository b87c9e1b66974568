"""The replicated state of the store: names, places, what may be swept."""

from itertools import pairwise

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from groundwork.core.errors import BadInput, NewerFormat
from sitestore.core.body import BLOCK_BYTES, INLINE_BYTES, LOGGED_BYTES, SEGMENT_BYTES, Body, checksum, file_name
from sitestore.core.commands import Command, Create, Delete, Name, Outcome, RaiseFloor, check, decode, encode
from sitestore.core.names import Names

KEYS = st.sampled_from([f"{folder}/{n}" for folder in ("a", "a/b", "a-b", "b") for n in range(4)])
SIZES = st.sampled_from([0, 1, INLINE_BYTES, INLINE_BYTES + 1, BLOCK_BYTES, BLOCK_BYTES + 1, LOGGED_BYTES])
COMMANDS = st.one_of(
    st.builds(Create, KEYS, st.builds(bytes, SIZES)),
    st.builds(Delete, st.lists(KEYS, max_size=3)),
    st.builds(lambda key, at: Name(key, file_name(at, key), 5, b"sums"), KEYS, st.integers(0, 40)),
    st.builds(RaiseFloor, st.integers(0, 40)),
)  # fmt: skip


def _large(begun: int, nonce: str = "n") -> Name:
    return Name("k", file_name(begun, nonce), 5, b"sums")


@settings(max_examples=25)
@given(st.lists(COMMANDS, max_size=60))
def test_names_are_a_map_that_never_replaces(log: list[Command]) -> None:
    """Whatever comes: the first create of a name wins until it is deleted, and listings are sorted and complete."""
    names, expected = Names(), dict[str, int]()
    for revision, command in enumerate(log, start=1):
        outcome = names.apply(revision, decode(encode(command))).outcome
        if isinstance(command, Delete):
            for key in command.keys:
                expected.pop(key, None)
        elif not isinstance(command, RaiseFloor) and outcome is not Outcome.TOO_OLD:
            assert (outcome is Outcome.EXISTED) == (command.key in expected)
            expected.setdefault(command.key, len(command.body) if isinstance(command, Create) else command.size)
    assert {key: body.size for key, body in names.bodies()} == expected
    for folder in ("", "a/", "a/b/", "b/"):
        for after in ("", "a/1", "a/b/2"):
            found = [key for key in sorted(expected) if key.startswith(folder) and key > after]
            assert names.under(folder, after, 100) == found
            assert names.under(folder, after, 2) == found[:2]


@settings(max_examples=25)
@given(st.lists(COMMANDS, max_size=60))
def test_places_follow_from_the_log_and_never_overlap(log: list[Command]) -> None:
    """Each body has blocks of its own within one file: deleting one can never touch another."""
    names, taken = Names(), list[tuple[int, int]]()
    for revision, command in enumerate(log, start=1):
        change = names.apply(revision, command)
        if change.written and change.added is not None:
            body = change.added[1]
            taken.append((body.at // BLOCK_BYTES, -(-(body.at + body.size) // BLOCK_BYTES)))
            assert body.at // SEGMENT_BYTES == (body.at + body.size - 1) // SEGMENT_BYTES
    assert all(end <= start for (_, end), (start, _) in pairwise(taken))


@settings(max_examples=25)
@given(st.lists(COMMANDS, max_size=40), st.lists(COMMANDS, max_size=20))
def test_a_snapshot_is_the_state(log: list[Command], more: list[Command]) -> None:
    """Who begins with a snapshot does the same from then on as who applied everything."""
    one = Names()
    for revision, command in enumerate(log, start=1):
        one.apply(revision, command)
    slices = one.snapshot()
    changes = [one.apply(revision, command) for revision, command in enumerate(more, start=100)]
    other = Names.restored(slices)
    assert [other.apply(revision, command) for revision, command in enumerate(more, start=100)] == changes
    assert list(other.snapshot()) == list(one.snapshot())
    segments = range(one.end // SEGMENT_BYTES + 2)
    assert [one.is_used(n) for n in segments] == [other.is_used(n) for n in segments]


def test_what_was_begun_below_the_floor_gets_no_name() -> None:
    """A sweep may have deleted it: a writer that paused must not name a body that is gone."""
    names = Names()
    names.apply(1, RaiseFloor(7))
    assert names.apply(2, _large(6)).outcome is Outcome.TOO_OLD
    assert names.find("k") is None
    assert names.apply(3, _large(7)).outcome is Outcome.DONE


def test_only_what_will_never_have_a_name_is_swept() -> None:
    """A sweep spares what has a name, however old, and what was begun at or above the floor that is applied here."""
    names = Names()
    named, old, new = (file_name(begun, "n") for begun in (1, 2, 7))
    names.apply(1, Name("k", named, 5, b"sums"))
    assert not any(names.may_be_swept(file) for file in (named, old, new))
    names.apply(2, RaiseFloor(7))
    assert [names.may_be_swept(file) for file in (named, old, new)] == [False, True, False]
    names.apply(3, Delete(["k"]))
    assert names.may_be_swept(named)


def test_a_piece_is_known_by_its_checksum() -> None:
    """What a disk or another site gives is a piece of the body, or it is nothing."""
    body = Body(3, checksum(b"abc"))
    assert body.piece_is_whole(0, b"abc")
    assert not body.piece_is_whole(0, b"abd")
    assert not body.piece_is_whole(0, b"ab")


@pytest.mark.parametrize("newer", [[9, "key"], [3, 7, "gently"]])
def test_a_store_stops_at_what_only_a_newer_release_can_apply(newer: list[object]) -> None:
    """A command or a field that it does not know: to skip what the others apply would lose their names."""
    assert decode(msgspec.msgpack.encode([3, 7])) == RaiseFloor(7)
    with pytest.raises(NewerFormat, match="run the release that wrote it"):
        decode(msgspec.msgpack.encode(newer))


def test_a_snapshot_has_no_large_bodies() -> None:
    """It grows with the number of names. The bodies are on the disk already, and are not written again."""
    names, count = Names(), 100
    for revision in range(1, count + 1):
        names.apply(revision, Create(f"a/{revision}", bytes(LOGGED_BYTES)))
    assert len(list(names.bodies())) == count
    assert sum(map(len, names.snapshot())) < 100 * count


@pytest.mark.parametrize(("size", "sums"), [(5, b""), (0, b""), (-5, b"sums"), (1 << 63, b"sums"), (5, b"sums" * 2)])
def test_a_name_is_not_proposed_unless_its_checksums_fit_its_size(size: int, sums: bytes) -> None:
    """Once it was committed, one without any ended all three stores, at each start."""
    file = file_name(1, "0" * 16)
    check(encode(Name("k", file, 1 << 20, b"sums")))
    check(encode(Name("k", file, (1 << 20) + 1, b"sums" * 2)))
    with pytest.raises(BadInput, match="do not fit a body"):
        check(encode(Name("k", file, size, sums)))
