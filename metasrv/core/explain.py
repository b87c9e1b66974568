"""Why things are as they are: sentences with figures, from the state and its audit trail (P6)."""

import datetime

from groundwork.core.heartbeat import Heartbeat
from groundwork.core.ids import region_text, table_of, token_text
from groundwork.core.manifest import sst_folder
from groundwork.core.routes import Phase
from groundwork.core.words import counted
from metasrv.core import verdicts
from metasrv.core.inventory import Inventory, unwell_at_once
from metasrv.core.placement import pause_of
from metasrv.core.replicated.audit import AuditEvent, regions_said
from metasrv.core.replicated.records import NodeStatus
from metasrv.core.replicated.state import ClusterState

SENTENCES_MAX = 100
_FOR_ALL = ("leader", "breaker", "transfer", "credit", "bootstrap")
_ENDS_WORK = ("suspect", "release")


def explain_node(
    state: ClusterState, node_id: str, inventory: Inventory | None = None, beat: Heartbeat | None = None
) -> list[str]:
    """In one sentence whether it is well, what it is now, then what happened to it, oldest first.

    `inventory` is what the leader sees, `beat` what the node said last, where known.
    """
    node = state.nodes.get(node_id)
    if node is None:
        now = [f"{node_id} is not registered."]
    else:
        regions, lanes = state.node_region_count(node_id), len(state.open_lanes(node_id))
        room = node.capacity_regions or "any number"
        how = node.status.name.lower() + (f" ({node.why})" if node.why else "")
        now = [
            verdicts.of_node(state, node, inventory),
            f"{node_id} ({node.locality}, {node.address}) is {how}: incarnation {token_text(node.incarnation)}, "
            f"{lanes} open lane{'' if lanes == 1 else 's'}, {regions_said(regions)} of at most {room}.",
        ]
        if inventory and node.status <= NodeStatus.SUSPECT:
            silent_ms = inventory.silent_ms(node_id)
            now.append(f"It was heard {silent_ms:,.0f} ms ago; the lease is {state.config.lease_ms:,} ms.")
        if beat and beat.replay_objective_ms and node.status <= NodeStatus.SUSPECT:
            now.append(
                f"Were it lost now, replaying its lanes would take about {beat.replay_ms:,} ms;"
                f" it flushes so that this stays below {beat.replay_objective_ms:,} ms."
            )
        if inventory and inventory[node_id].why_unwell and node.status <= NodeStatus.SUSPECT:
            now.append(f"It is unwell: {inventory[node_id].why_unwell}.")
        if node.status <= NodeStatus.SUSPECT:
            now += _shared(state, inventory) if inventory and regions and inventory[node_id].trouble else ()
            now += _hindered(beat)
        drain = state.drains.get(node_id)
        if drain:
            now.append(f"It is being drained for {drain.who or 'somebody'}: {regions_said(regions)} to go.")
        now += _paused(state, node_id)
        lost = sum(state.owned(lane) for lane in state.lost_lanes() if lane.node_id == node_id)
        if lost:
            now.append(f"{regions_said(lost)} of its ended lanes without a new owner yet.")
    return now + [_told(e) for e in _history(state, node_id)[-SENTENCES_MAX:]]


def _shared(state: ClusterState, inventory: Inventory) -> list[str]:
    """Why an unwell datanode keeps its regions, where too many are unwell. The event that says so names none."""
    unwell, up = unwell_at_once(state, inventory)
    if unwell <= state.config.breaker_fraction * up:
        return []
    return [f"It keeps its regions: {unwell} of {up} datanodes are unwell or doubtful, so what they share is down."]


def _history(state: ClusterState, node_id: str) -> list[AuditEvent]:
    """An event that names no datanode is part of it only if it came while the regions of this one have waited."""
    since = next((e.revision for e in reversed(state.audit) if e.kind in _ENDS_WORK and node_id in e.node_ids), 0)
    return [
        event
        for event in state.audit
        if event.kind in _FOR_ALL
        or (event.kind == "resume" and f"pause of node/{node_id} " in f"{event.sentence} ")
        or ((event.node_ids or event.revision > since) and verdicts.is_about(state, node_id, event))
    ]


def explain_region(
    state: ClusterState,
    region_id: int,
    inventory: Inventory | None = None,
    beat: Heartbeat | None = None,
    arrives: bool = False,
) -> list[str]:
    """In one sentence whether it takes writes, where it is and why, then what happened to it, oldest first.

    `beat` is what its owner said last, where known. A region `arrives` just after the hand-over of a planned move.
    """
    region = state.regions.get(region_id)
    table = state.tables.get(table_of(region_id))
    if region is None:
        why = "; its table was dropped" if table_of(region_id) < state.next_table_id else ""
        if why and state.generation > 1:  # a start from backup leaves out ids that may have been given after it (T20)
            why += ", or was made after the state from which the cluster began again"
        return [f"Region {region_text(region_id)} does not exist{why}."]
    phase = state.phase_of(region)
    name = table.title if table else str(table_of(region_id))
    how = "arriving" if arrives else phase.name.lower()
    now = [
        verdicts.of_region(state, region_id, region, inventory, arrives),
        f"Region {region_text(region_id)} of table {name} is {how} on {region.lane.node_id}, "
        f"lane {region.lane}, epoch {token_text(region.epoch)}.",
    ]
    is_unwell = bool(inventory and (owner := inventory.get(region.lane.node_id)) and owner.why_unwell)
    if phase is Phase.OPENING or is_unwell or (beat is not None and sst_folder(region_id) in beat.hindrance):
        now += _hindered(beat)
    if phase is Phase.LOST:
        now.append(f"Lane {region.lane} is over and no new owner is committed yet.")
    now += _paused(state, region.lane.node_id, name)
    migration = state.migrations.get(region_id)
    if migration:
        how = "its owner was told to stop" if migration.stopping else "the target is catching up"
        to = migration.target.node_id
        now.append(
            f"It is being moved to {to} (attempt {token_text(migration.attempt)}): {how}; "
            f"{migration.why or 'no reason given'}."
        )
    failure = state.failures.get(region_id)
    if failure:
        times = counted(failure.times, "time")
        now.append(f"Its owner reported, {times}: {failure.kind}, {failure.message or 'no message'}.")
    now += (f"An operator has accepted this: {lost}." for lost in state.losses.get(region_id, ()))
    for stay in region.stays:
        over = "over" if state.is_over(stay.lane) else "open"
        now.append(
            f"It needs lane {stay.lane} ({over}) from {stay.covered} on, in its stay of epoch {token_text(stay.epoch)}."
        )
    epochs = {region.epoch, region.stay_epoch, *(stay.epoch for stay in region.stays)}
    epochs.update(e.token for e in state.audit if e.kind == "serving" and region_id in e.region_ids)
    told = [e for e in state.audit if _concerns(e, region_id, epochs)]
    return now + [_told(e) for e in told[-SENTENCES_MAX:]]


def _hindered(beat: Heartbeat | None) -> list[str]:
    if beat is None or not beat.hindrance:
        return []
    return [f"{beat.node_id} had to repeat a request within the last minute: {beat.hindrance}."]


def _paused(state: ClusterState, node_id: str, table: str = "") -> list[str]:
    pause = pause_of(state, 0, node_id, table)
    if pause is None:
        return []
    until = f"{datetime.datetime.fromtimestamp(pause.expires_wall_ms / 1000, datetime.UTC):%Y-%m-%d %H:%M:%S}Z"
    return [f"{pause.scope} is paused by {pause.who or 'somebody'} until {until}: {pause.reason or 'no reason given'}."]


def _concerns(event: AuditEvent, region_id: int, tokens: set[int]) -> bool:
    return region_id in event.region_ids or (event.token in tokens and event.kind in ("failover", "handover", "cancel"))


def _told(event: AuditEvent) -> str:
    when = ""
    if event.wall_ms:
        at = datetime.datetime.fromtimestamp(event.wall_ms / 1000, datetime.UTC)
        when = f"{at:%Y-%m-%d %H:%M:%S}.{event.wall_ms % 1000:03d}Z, "
    return f"{when}revision {event.revision}: {event.sentence.removesuffix('.')}."
