"""What a release writes stays readable for the one before it, until an operator says otherwise."""

import struct

from metasrv.core import commands
from tests.core.storage.lane_world import LANE, World
from tests.upgrade.formats import COMMANDS, MESSAGES, WITHOUT_LEVEL, records_of, released, written


def test_formats_change_under_a_new_version_only() -> None:
    """An older program would drop what it does not know, or take it for damage: the version tells it to stop."""
    now = written()
    for subject, (version, records) in released().items():
        if subject == MESSAGES:
            continue
        changed = sorted(set(now[subject][1]) ^ set(records))
        assert now[subject][0] > version or not changed, f"{subject}: see `Change what is written` in CONTRIBUTING.md"


def test_what_is_new_in_the_log_has_a_level_of_its_own() -> None:
    """A command that is new, or holds something new: at the level of the last release it would stop older replicas."""
    level, known = released()[COMMANDS]
    changed = [kind.__name__ for kind in commands.Command.__subclasses__() if not set(records_of([kind])) <= set(known)]
    assert [name for name in changed if getattr(commands, name).feature_level <= level] == []


def test_what_nobody_activates_is_as_the_last_release_wrote_it() -> None:
    """In an upgrade the first store that is new may lead two that are not. An owner of a region may be followed by one.

    So another version alone stops them. It has to wait for the active level, which has to reach its writer first: see
    docs/decisions/0026.
    """
    now, before = written(), released()
    assert {subject: now[subject] for subject in WITHOUT_LEVEL} == {name: before[name] for name in WITHOUT_LEVEL}


async def test_lanes_are_as_the_last_release_wrote_them_until_a_higher_level_is_active() -> None:
    """Each header has the version of that release, and nothing in the bytes that it did not use."""
    (level, _), (version, (head, *_)) = released()[COMMANDS], released()["lanes"]
    header, world = struct.Struct(head.removeprefix("packed ")), World()
    writer = await world.process().open_writer(LANE, world._sink)
    writer.admit(level)
    await writer.append(b"row")
    await writer.close()
    assert await world.process().seal(LANE) == 2
    for raw in world.bucket.objects.values():
        assert raw[3] <= version
        assert header.pack(*header.unpack_from(raw)) == raw[: header.size]


def test_messages_only_grow() -> None:
    """Programs of two releases talk while a cluster is upgraded: what one sends, the other reads as it was meant."""

    def parts(records: list[str]) -> set[str]:
        """Each message by itself, and each of its fields."""
        named = (record.split(": ") for record in records)
        return {f"{name}: {part}" for name, held in named for part in ("", *held.split(", "))}

    assert parts(released()[MESSAGES][1]) - parts(written()[MESSAGES][1]) == set()
