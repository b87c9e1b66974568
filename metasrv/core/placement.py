"""Which lane of which datanode takes what: the room that is left, and the order in which it is given away.

Spread is by load against stated capacity, so that what a site loses ends up on all others alike; a node that settled
comes before one that has just returned (T16), until it has CROWDED times its share, and one that works before one that
may be the next to be given up (T17); a datanode that has not been heard for a while takes nothing (T18).
One that is paused comes after the others: it is about to be worked on, and nothing would be failed over from it.
"""

import itertools
from bisect import bisect
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property
from hashlib import blake2s
from heapq import heapify, heappop, heappush
from types import MappingProxyType

from groundwork.core.ids import Lane, Locality
from metasrv.core.inventory import Inventory, NodeView
from metasrv.core.replicated.records import NodeRecord, NodeStatus, PauseRecord
from metasrv.core.replicated.state import ClusterState

UNLIMITED = 10_000_000
CROWDED = 2  # or all would end up with the last one that a rolling restart has not come to
STANDBY_CHOICES, STANDBY_LOOKS = 2, 64  # datanodes that a lane chooses from, and that are looked at to find them


def silent_for_now(state: ClusterState, inventory: Inventory) -> list[str]:
    """Datanodes that take nothing for their silence only, and are not suspected for it yet: they may be heard again."""
    up = [n.node_id for n in state.nodes.values() if n.status is NodeStatus.UP]
    return sorted(n for n in up if inventory[n].dubious)


def pause_of(state: ClusterState, wall_ms: int, node_id: str = "", table: str = "") -> PauseRecord | None:
    """The pause that covers a node or a table now. An expired one does not count, whether or not it is tidied up."""
    node = state.nodes.get(node_id)
    scopes = ["cluster"]
    if node:
        scopes += [f"site/{Locality.parse(node.locality).site}", f"node/{node_id}"]
    if table:
        scopes.append(f"table/{table}")
    for scope in scopes:
        pause = state.pauses.get(scope)
        if pause and (not wall_ms or pause.expires_wall_ms > wall_ms):
            return pause
    return None


def paused_tables(state: ClusterState, wall_ms: int) -> dict[int, str]:
    """Why regions of a table stay where they are, by its id: an operator paused it."""
    names = [scope.removeprefix("table/") for scope in state.pauses if scope.startswith("table/")]
    tables = [one for name in names if pause_of(state, wall_ms, table=name) for one in state.tables_in_scope(name)]
    return {table.table_id: f"table/{table.title} is paused" for table in tables}


class Capacity:
    """The lanes that may take regions now, and how many more."""

    def __init__(
        self,
        state: ClusterState,
        inventory: Inventory,
        without: Collection[Lane] = (),
        without_nodes: Collection[str] = (),
        planned: Mapping[Lane, int] = MappingProxyType({}),
        drained: bool = False,
    ) -> None:
        """`without`: lanes and nodes that are about to be ended. `planned`: regions that lanes are about to get.

        With `drained` it has only the nodes that are being drained, and otherwise none of them.
        """
        self._nodes = state.nodes
        self._paused: set[str] = set()
        self._free: dict[str, int] = {}
        self._capacity: dict[str, int] = {}
        self._views: dict[str, NodeView] = {}
        self._lanes: dict[str, dict[Lane, int]] = {}
        self._alike: dict[tuple[int, ...], list[tuple[int, str]]] = {}  # see _emptiest()
        inbound: dict[str, int] = {}
        for migration in state.migrations.values():
            if migration.source not in without:  # else it ends with that lane, and its region needs the room
                inbound[migration.target.node_id] = inbound.get(migration.target.node_id, 0) + 1
        for node in sorted(state.nodes.values(), key=lambda n: n.node_id):
            view = inventory.get(node.node_id)
            if node.status is not NodeStatus.UP or node.node_id in without_nodes:
                continue
            if (node.node_id in state.drains) != drained:
                continue
            if view is None or not view.well or view.dubious:
                continue
            if state.pauses and (f"node/{node.node_id}" in state.pauses or f"site/{_site(node)}" in state.pauses):
                self._paused.add(node.node_id)
            used, usable = inbound.get(node.node_id, 0), dict[Lane, int]()
            for lane in state.open_lanes(node.node_id):
                if lane in without:
                    continue  # what it owns has to be given away itself: at home it takes the room that it had
                owned = state.owned(lane) + planned.get(lane, 0)
                used += owned
                if lane.index in view.open_lanes:
                    usable[lane] = owned
            if usable:
                self._capacity[node.node_id] = node.capacity_regions or UNLIMITED
                self._free[node.node_id] = max(0, self._capacity[node.node_id] - used)
                self._views[node.node_id] = view
                self._lanes[node.node_id] = usable
                self._alike.setdefault(self._kind(node.node_id), []).append((-self._free[node.node_id], node.node_id))
        for nodes in self._alike.values():
            heapify(nodes)
        self._crowded = CROWDED * len(state.regions) / max(1, sum(self._capacity.values()))

    def nodes(self) -> list[str]:
        """Datanodes that may take regions, whether or not they have room."""
        return list(self._free)

    def free(self) -> int:
        """Regions that fit in all."""
        return sum(self._free.values())

    def load(self, node_id: str, more: int = 0) -> float:
        """The share of its capacity that a node would use with `more` regions on top."""
        capacity = self._capacity[node_id]
        return (capacity - self._free[node_id] + more) / capacity

    def take(self, count: int, home: str = "", only: Iterable[str] | None = None) -> Lane | None:
        """The best lane with room for `count` regions, which it then has no more. `home`: the node that had them.

        A restarted home gets its own back before its first beat; what others lost it gets only once it was heard.
        """
        if only is not None:
            names = [n for n in only if n in self._free]
        else:
            names = [home] if self._free.get(home, -1) >= count else self._emptiest()
        fitting = [n for n in names if self._free[n] >= count and (self._views[n].known or n == home or not home)]
        if not fitting:
            return None
        return self.put(min(fitting, key=lambda n: self._rank(n, count)), count)

    def standbys(self, lane: Lane, count: int) -> list[str]:
        """Datanodes of other sites that may follow a lane of `count` regions. There are none where its owner has room.

        They are found by consistent hashing. The emptiest ones would be the same for all lanes of a cluster.
        """
        if lane.node_id not in self._nodes or self._free.get(lane.node_id, -1) >= count:
            return []
        site, views = _site(self._nodes[lane.node_id]), self._views
        start = bisect(self._ring, _hash(f"{lane.node_id}/{lane.index}"), key=_hash)
        near = (self._ring[start:] + self._ring[:start])[:STANDBY_LOOKS]
        well = [n for n in near if _site(self._nodes[n]) != site and views[n].known and not self._risk(n)]
        roomy = [n for n in well if self._free[n] >= count and self.load(n) <= self._crowded]
        return sorted(roomy, key=lambda n: not views[n].settled)[:STANDBY_CHOICES]

    @cached_property
    def _ring(self) -> list[str]:
        return sorted(self._free, key=_hash)

    def _risk(self, node_id: str) -> int:
        """A node that may be failing is a worse choice than one that is paused. It is 0 for all others."""
        return 2 * self._views[node_id].doubtful + (node_id in self._paused)

    def _rank(self, node_id: str, more: int) -> tuple[int, bool, float, str]:
        """The lowest takes `more` regions."""
        view, load = self._views[node_id], self.load(node_id, more)
        return self._risk(node_id), not view.settled or load > self._crowded, load, node_id

    def _kind(self, node_id: str) -> tuple[int, ...]:
        """Among nodes of one kind the emptiest always has the lowest rank."""
        view = self._views[node_id]
        return self._capacity[node_id], view.known, self._risk(node_id), view.settled

    def _emptiest(self) -> list[str]:
        """Of each kind of node, so that a choice costs the same however many there are."""
        found = []
        for nodes in self._alike.values():
            while self._free[nodes[0][1]] != -nodes[0][0]:  # it has been given something since
                heappop(nodes)
            found.append(nodes[0][1])
        return found

    def spread(self, regions: int) -> list[Lane]:
        """As take(1) so many times, until nothing has room."""
        return list(itertools.islice(iter(lambda: self.take(1), None), regions))

    def put(self, node_id: str, count: int) -> Lane:
        """Count `count` regions on the emptiest lane of a node."""
        lanes = self._lanes[node_id]
        lane = min(lanes, key=lambda x: (lanes[x], x))
        lanes[lane] += count
        self._free[node_id] -= count
        heappush(self._alike[self._kind(node_id)], (-self._free[node_id], node_id))
        return lane

    def roomiest(self, only: Iterable[str] | None = None) -> tuple[str, int] | None:
        """The node with the most room, and how much; None when nothing fits anywhere."""
        names, views = self._emptiest() if only is None else only, self._views
        fitting = [n for n in names if self._free.get(n) and views[n].known]
        best = min(fitting, key=lambda n: (self._risk(n), not views[n].settled, -self._free[n], n), default=None)
        return (best, self._free[best]) if best else None


def _site(node: NodeRecord) -> str:
    return node.locality.partition("/")[0]  # it was checked at registration, and Locality.parse() is slow


def _hash(name: str) -> bytes:
    return blake2s(name.encode(), digest_size=8).digest()


def unfit(state: ClusterState, lane: Lane) -> list[str]:
    """Why a lane takes no region; empty where it does. Every plan is held against it before it is given out."""
    node = state.nodes.get(lane.node_id)
    faults = [f"lane {lane} is over"] if state.is_over(lane) else []
    if node is None or node.status is not NodeStatus.UP:
        faults.append(f"{lane.node_id} is not up")
    return faults


def overfull(state: ClusterState, incoming: Mapping[str, int], ending: Collection[Lane] = ()) -> list[str]:
    """Which datanodes a plan gives more regions than they have room for. `ending`: lanes that it ends."""
    faults = []
    for node_id, count in incoming.items():
        node = state.nodes.get(node_id)
        capacity = (node.capacity_regions if node else 0) or UNLIMITED
        kept = sum(state.owned(lane) for lane in state.open_lanes(node_id) if lane not in ending)
        if kept + count > capacity:
            faults.append(f"{node_id} would own more than its {capacity} regions")
    return faults
