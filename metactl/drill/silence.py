"""When writers heard nothing from a database. Pure."""

from collections.abc import Iterable, Mapping

import msgspec

from metactl.drill.timeline import Ack

SHORT_MS = 1_000.0  # writers pause for less than this themselves
TOGETHER_MS = 500.0  # those that fall silent within this time are one piece of news


class Silence(msgspec.Struct, frozen=True):
    """Some connections had nothing acknowledged; overlapping waits are one silence. Milliseconds since the start."""

    began_ms: float
    ended_ms: float
    longest_ms: float
    connections: int


class News:
    """What is to be told of silent connections as it happens: when there are more of them, and when there is none."""

    def __init__(self) -> None:
        self._told, self._answered_ms = 0, 0.0

    def look(self, now_ms: float, silent: int) -> bool:
        """Whether the number of silent ones is news; it is looked all the time."""
        if not silent:
            self._answered_ms = now_ms
        elif now_ms - self._answered_ms < TOGETHER_MS:
            return False
        before, self._told = self._told, silent
        return silent > before or (before > 0 and not silent)


def gaps(
    acks: Iterable[Ack], connections: Iterable[int], began_ms: float, ended_ms: float,
    waited_ms: Mapping[int, float] | None = None,
) -> list[tuple[float, float, int]]:  # fmt: skip
    """Every time between two acknowledgements of one connection, from the start to the end of the drill.

    `waited_ms` says until when some connections waited in vain, which may be behind that end.
    """
    last = dict.fromkeys(connections, began_ms)
    found = []
    for ack in sorted(acks, key=lambda ack: ack.at_ms):
        found.append((last[ack.region_id], ack.at_ms, ack.region_id))
        last[ack.region_id] = ack.at_ms
    ends_ms = {one: max(ended_ms, (waited_ms or {}).get(one, ended_ms)) for one in last}
    return found + [(at_ms, ends_ms[one], one) for one, at_ms in last.items() if at_ms < ends_ms[one]]


def silences(found: Iterable[tuple[float, float, int]], began_ms: float) -> list[Silence]:
    """The gaps that are not short, put together where they overlap."""
    merged: list[tuple[float, float, float, set[int]]] = []
    for since_ms, until_ms, connection in sorted(gap for gap in found if gap[1] - gap[0] > SHORT_MS):
        took_ms = until_ms - since_ms
        if merged and since_ms <= merged[-1][1]:
            began, ended, longest, hit = merged[-1]
            merged[-1] = (began, max(ended, until_ms), max(longest, took_ms), hit | {connection})
        else:
            merged.append((since_ms, until_ms, took_ms, {connection}))
    return [Silence(round(began - began_ms, 1), round(ended - began_ms, 1), round(longest, 1), len(hit))
            for began, ended, longest, hit in merged]  # fmt: skip
