"""Waiting for what a change began: metasrv carries it on by itself, and here somebody sees how far it is."""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

import click

from groundwork.core.errors import MetasrvError, Refused
from groundwork.core.ids import region_text
from groundwork.protos.metasrv.v1 import admin_pb2, types_pb2
from metactl.asking import Metasrv
from metactl.context import called
from metasrv.core.commands.rebalance import TURNED_OFF
from metasrv.core.replicated.audit import regions_said

POLL_S = 0.3


class NotDone(MetasrvError):
    """It was given up, or is not done in time."""


Left = Callable[[Metasrv, admin_pb2.PlanReply], str]


def _procedures(client: Metasrv, done: admin_pb2.PlanReply, ended: bool = False) -> Sequence[admin_pb2.Procedure]:
    request = admin_pb2.ProceduresRequest(sender=client.sender, all=ended)
    found = client.ask(lambda r: r.admin.Procedures, request).procedures
    return [procedure for procedure in found if procedure.procedure_id == done.procedure_id]


def _routes(client: Metasrv, region_ids: Sequence[int]) -> Sequence[types_pb2.Route]:
    """The routes of these regions. Raises NotDone where one has none, since its table was dropped."""
    routes = client.routes(region_ids=region_ids).routes
    if dropped := len(region_ids) - len(routes):
        raise NotDone(f"{regions_said(dropped)} cannot arrive, since a table was dropped: see `{called()} events`")
    return routes


def _to_open(client: Metasrv, done: admin_pb2.PlanReply) -> str:
    routes = client.routes(region_ids=[step.region_id for step in done.steps]).routes
    left = sum(route.phase != types_pb2.SERVING for route in routes)
    return f"{regions_said(left)} to open" if left else ""


def _to_serve(client: Metasrv, done: admin_pb2.PlanReply) -> str:
    region_id, status = done.steps[0].region_id, client.status()
    name = region_text(region_id)
    with suppress(Refused):  # there is no other loss to accept
        again = client.operate("accept-loss", {"region_id": region_id}, "", dry_run=True).summary
        raise NotDone(f"the region asks again. The plan of `{called()} accept-loss {name}` is now: {again}")
    if region_id in status.stuck and status.revision >= done.revision:
        raise NotDone(f"the region stays closed: `{called()} explain {name}` says why")
    return _to_open(client, done)


def _to_move(client: Metasrv, done: admin_pb2.PlanReply) -> str:
    moving = len(_procedures(client, done))
    if moving:
        return f"{moving:,} of {regions_said(len(done.steps))} to move"
    ended = _procedures(client, done, ended=True)
    if given_up := [p.why for p in ended if p.state == "cancelled"]:
        raise NotDone(f"not every region has moved: {given_up[-1]}")
    if not all(p.state == "committed" for p in ended):
        return "the moves to end"  # the replica that answered now is behind
    # Each hand-over begins with how many regions it had. Those that were handed over may have moved on since.
    if sum(int(p.why.split()[0].replace(",", "")) for p in ended) < len(done.steps):
        targets = {step.region_id: step.to_node for step in done.steps}
        if astray := sum(one.node_id != targets[one.region_id] for one in _routes(client, [*targets])):
            raise NotDone(f"{regions_said(astray)} did not arrive: `{called()} events` says which datanode has ended")
    return _to_open(client, done)


def _to_arrive(client: Metasrv, region_ids: set[int], to: str) -> str:
    """Of regions that were there already, or that an earlier command has sent on their way."""
    procedures = client.ask(lambda r: r.admin.Procedures, admin_pb2.ProceduresRequest(sender=client.sender)).procedures
    moving = {procedure.region_id for procedure in procedures if procedure.to_node == to}
    routes = _routes(client, [*region_ids])
    if astray := sum(route.node_id != to and route.region_id not in moving for route in routes):
        why = f"`{called()} events` says whether a move has failed, or rebalancing has undone it"
        raise NotDone(f"{to} lacks {regions_said(astray)} of those: {why}")
    left = sum(route.node_id != to or route.phase != types_pb2.SERVING for route in routes)
    return f"{regions_said(left)} to arrive" if left else ""


def _to_drain(client: Metasrv, done: admin_pb2.PlanReply) -> str:
    drains = _procedures(client, done)
    if not drains:
        raise NotDone(f"somebody has ended the drain: {called()} events says who")
    return "" if drains[0].state == "drained" else drains[0].state


def _to_even_out(client: Metasrv, _: admin_pb2.PlanReply) -> str:
    try:
        steps = client.operate("rebalance", {}, "", dry_run=True).steps
    except Refused as why:
        if TURNED_OFF in str(why):
            raise NotDone(str(why)) from why
        return str(why)
    return f"{regions_said(len(steps))} to move" if steps else ""


# What is left of each change that goes on after its commit, in words; "" once it is done.
LEFT: Mapping[str, Left] = {
    "migrate": _to_move, "drain": _to_drain, "rebalance": _to_even_out, "accept-loss": _to_serve
}  # fmt: skip


def follow(client: Metasrv, name: str, body: Mapping[str, Any], done: admin_pb2.PlanReply, within_ms: int) -> None:
    """Say on stderr how far it is, until it is done. Raises NotDone."""
    begun = bool(done.steps or done.procedure_id)
    on_their_way = {*body["region_ids"]} - {step.region_id for step in done.steps} if body.get("to") else set()
    if not (begun or on_their_way):
        return

    def what_is_left() -> str:
        client.keep_up()
        own = LEFT[name](client, done) if begun else ""
        return own or (_to_arrive(client, on_their_way, body["to"]) if on_their_way else "")

    began, before = time.monotonic(), ""
    while left := what_is_left():
        if left != before:
            click.echo(left, err=True)
            before = left
        if 1000 * (time.monotonic() - began) > within_ms:
            raise NotDone(
                f"not done within {within_ms / 1000:,.0f} s: {left}. It goes on: {called()} procedures --watch"
            )
        time.sleep(POLL_S)
    click.echo(f"done after {time.monotonic() - began:,.1f} s", err=True)
