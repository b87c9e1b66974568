"""Commands that only look: status, nodes, tables, routes, procedures, explain, events, audit."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from typing import Any

import click
from rich.console import Group
from rich.live import Live

from groundwork.core.documents import document
from groundwork.core.errors import BadInput, MetasrvError, Refused
from groundwork.protos.metasrv.v1 import admin_pb2, types_pb2
from groundwork.runtime.accounts import who
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.confirming import confirm
from metactl import render, stores, views
from metactl.asking import Metasrv, Unreachable, tell_missed
from metactl.context import connected, console, settings
from metactl.regions import by_name, named
from metasrv.core.commands import cut
from metasrv.core.cures import NO_STATE
from metasrv.core.findings import directory_room_bytes, of_site
from metasrv.core.replicated.audit import regions_said
from metasrv.core.replicated.state import ACTS_MAX, AUDIT_MAX
from metasrv.core.sites import AWAY, site_of
from metasrv.core.stores import FOR_OPERATORS, Found, explained, hindrance, summary
from metasrv.core.verdicts import NO_LEADER

WATCH_S = 1.0
NODES_EXPLAINED_MAX = 10  # of one site
Answer = tuple[Any, list[Group | str]]


def _look(ctx: click.Context, ask: Callable[[Metasrv], Answer], watch: bool) -> None:
    """Ask and show once, or every second until Ctrl-C."""
    output = settings(ctx).output
    with connected(ctx) as client:
        if not watch:
            message, tables = ask(client)
            render.emit(console(), output, message, *tables)
            return
        if output == "json":
            while True:
                click.echo(render.as_json(ask(client)[0]))
                time.sleep(WATCH_S)
        with Live(console=console(), screen=False, auto_refresh=False) as live:
            while True:
                live.update(Group(*ask(client)[1]), refresh=True)
                time.sleep(WATCH_S)


since_option = click.option(
    "--since", type=click.IntRange(0, 10**15), default=0, help="Only those after this revision."
)
watch_option = click.option("--watch", is_flag=True, help="Again every second, until Ctrl-C.")


@click.command()
@watch_option
@click.pass_context
def status(ctx: click.Context, watch: bool) -> None:
    """The cluster at a glance: replicas, nodes, regions by phase, pauses."""

    def ask(client: Metasrv) -> Answer:
        reply = client.status()
        shown = views.status(reply, time.time())
        if reply.stores:
            shown.append(f"stores: {_told_of_stores(reply, settings(ctx).tls)}")
        elif reply.stores_at_risk:
            shown.append(f"stores: {reply.stores_at_risk}")
        return reply, shown

    _look(ctx, ask, watch)


def _told_of_stores(status: admin_pb2.StatusReply, tls: TlsConfig | None) -> str:
    try:
        return summary(stores.statuses(status.stores, tls), status)
    except BadInput:  # a reader's certificate
        return FOR_OPERATORS


@click.command()
@watch_option
@click.pass_context
def nodes(ctx: click.Context, watch: bool) -> None:
    """The datanodes: status, silence, regions, unflushed bytes."""

    def ask(client: Metasrv) -> Answer:
        reply = client.status()
        if not reply.revision:
            raise Unreachable(NO_STATE)
        return reply, [views.nodes(reply)]

    _look(ctx, ask, watch)


@click.command()
@watch_option
@click.pass_context
def tables(ctx: click.Context, watch: bool) -> None:
    """The tables: columns, partition rule, regions."""

    def ask(client: Metasrv) -> Answer:
        if not watch:
            _tell_if_alone(client)
        reply = client.listed()
        return reply, [views.tables(reply)]

    _look(ctx, ask, watch)


@click.command()
@click.argument("table", required=False, default="")
@click.option("--database", default="", help="Where the table is; without it: public.")
@click.option("--region", "regions", multiple=True, metavar="REGION", help="Only these: 1.0, cpu.0, or all of cpu.")
@watch_option
@click.pass_context
def routes(ctx: click.Context, table: str, database: str, regions: tuple[str, ...], watch: bool) -> None:
    """Where the regions of a TABLE, or some regions, are."""
    if bool(table) == bool(regions):
        raise BadInput("table", "name one table, or regions by --region")

    def ask(client: Metasrv) -> Answer:
        if "/" in table and not database:  # as other commands name a table outside of public
            reply = client.routes(region_ids=named(table, client.tables))
        else:
            reply = client.routes(table, [one for text in regions for one in named(text, client.tables)], database)
        return reply, [views.routes(reply)]

    _look(ctx, ask, watch)


@click.command()
@click.option("--all", "everything", is_flag=True, help="With those that have ended.")
@watch_option
@click.pass_context
def procedures(ctx: click.Context, everything: bool, watch: bool) -> None:
    """What metasrv is doing: failovers, migrations, drains, drops."""

    def ask(client: Metasrv) -> Answer:
        request = admin_pb2.ProceduresRequest(sender=client.sender, all=everything)
        reply = client.ask(lambda r: r.admin.Procedures, request)
        return reply, [views.procedures(reply)]

    _look(ctx, ask, watch)


@click.command()
@click.argument("subject")
@click.pass_context
def explain(ctx: click.Context, subject: str) -> None:
    """Why SUBJECT is as it is: a datanode, a region such as 1.0 or cpu.0, a table, a site, a replica or a store."""
    with connected(ctx) as client:
        reply = _explained(client, subject, settings(ctx).tls)
        render.emit(console(), settings(ctx).output, reply, *reply.sentences)


def _explained(client: Metasrv, subject: str, tls: TlsConfig | None) -> admin_pb2.ExplainReply:
    now = client.status()
    if not now.revision:  # as after a power cut, when the stores may be what it waits for
        if sentences := _of_namesakes(subject, now, tls):
            return admin_pb2.ExplainReply(sentences=sentences)
        raise Unreachable(NO_STATE)
    if "." not in subject and not subject.isdecimal():
        try:
            reply = client.explain(node_id=subject)
            is_away = any(node.node_id == subject and node.status in AWAY for node in now.nodes)
            found = _of_stores(now, tls)
            reply.sentences.extend([*_of_replica(subject, now), *explained(subject, found, now)])
            return reply if is_away else _stores_first(reply, found, now)
        except Refused as error:
            if error.kind != "not_found":
                raise
            if subject not in by_name(client.tables()):
                if sentences := _of_site(client, subject, now):
                    if (found := _of_stores(now, tls)) and not hindrance(found):
                        sentences.append(f"Of all stores: {summary(found, now)}.")
                    return _stores_first(admin_pb2.ExplainReply(sentences=sentences), found, now)
                if not (sentences := _of_namesakes(subject, now, tls)):
                    raise
                return admin_pb2.ExplainReply(sentences=sentences)
    return _stores_first(_of_regions(client, subject, now), _of_stores(now, tls), now)


def _of_stores(now: admin_pb2.StatusReply, tls: TlsConfig | None) -> Found:
    """What each store says, where they may be asked."""
    with suppress(BadInput):  # a reader's certificate may not ask the stores
        if now.stores:
            return stores.statuses(now.stores, tls)
    return {}


def _stores_first(reply: admin_pb2.ExplainReply, found: Found, now: admin_pb2.StatusReply) -> admin_pb2.ExplainReply:
    """Where the stores, or a full directory, are in the way, that comes before all that metasrv says."""
    if found and (said := hindrance(found)):
        reply.sentences.insert(0, said)
    if directory_room_bytes(now) == 0:
        reply.sentences.insert(0, "Rows are refused, since the disk of `object_store.directory` is full.")
    return reply


def _of_regions(client: Metasrv, subject: str, now: admin_pb2.StatusReply) -> admin_pb2.ExplainReply:
    """Of a table, how many of its regions serve, and why the first that does not is as it is."""
    regions = named(subject, client.tables)
    routes = client.routes(region_ids=regions).routes if len(regions) > 1 else ()
    heard = now.nodes if now.leader_id else ()  # only a leader knows who is silent
    silent = {node.node_id for node in heard if node.status == "suspect" or node.silent_ms >= now.lease_ms}
    out = silent | {node.node_id for node in heard if node.status == "unwell"}
    away = [r.region_id for r in routes if r.phase != types_pb2.SERVING or r.node_id in out or r.region_id in now.stuck]
    told = f"{len(routes) - len(away):,} of {regions_said(len(routes))} of {subject} take reads and writes."
    ailing = {node.node_id for node in heard if node.why}  # only some of their lanes may hang
    if not away and (unsure := [r.node_id for r in routes if r.node_id in ailing]):
        told = f"Up to {len(unsure):,} of {regions_said(len(routes))} of {subject} take no writes."
        return admin_pb2.ExplainReply(sentences=[told, *client.explain(node_id=unsure[0]).sentences])
    if routes and not away and now.leader_id:
        return admin_pb2.ExplainReply(sentences=[told])
    reply = client.explain(region_id=(away or regions)[0])
    return admin_pb2.ExplainReply(sentences=[*([told] if away else []), *reply.sentences])


def _of_site(client: Metasrv, site: str, now: admin_pb2.StatusReply) -> list[str]:
    """Its verdict, then those of its first datanodes and of its replicas. Nothing where no site has that name."""
    nodes = [node for node in now.nodes if site_of(node.locality) == site]
    replicas = [one.node_id for one in now.replicas if one.locality and site_of(one.locality) == site]
    if not nodes and not replicas:
        return []
    worst = sorted(nodes, key=lambda node: (node.status == "up", -node.silent_ms))[:NODES_EXPLAINED_MAX]
    told = (client.explain(node_id=node.node_id).sentences for node in worst)
    verdicts = sorted({next(said for said in sentences if said != NO_LEADER) for sentences in told})
    return [*of_site(now, site), *verdicts, *(_of_replica(name, now)[0] for name in replicas)]


def _of_replica(subject: str, now: admin_pb2.StatusReply) -> list[str]:
    """Nothing where no replica of metasrv has that name."""
    one = next((replica for replica in now.replicas if replica.node_id == subject), None)
    if one is None:
        return []
    what, cure = f"{subject} ({one.address}) is a replica of metasrv", "`metactl doctor` says what to do."
    if one.cut_from:
        return [f"{what}. It runs, but {one.cut_from} does not reach it.", cure]
    if not one.reachable:
        return [f"{what}, and does not answer.", cure]
    said = f"{what}, and {'leads' if one.leader else 'does not lead'}. It is at revision {one.applied_revision:,}."
    return [said, f"It is not ready: {one.waits_for}.", cure] if one.waits_for else [said]


def _of_namesakes(subject: str, now: admin_pb2.StatusReply, tls: TlsConfig | None) -> list[str]:
    """Of the replica and the store that have that name. A reader is refused only where it can mean nothing else."""
    if of_replica := _of_replica(subject, now):
        return [*of_replica, *explained(subject, _of_stores(now, tls), now)]
    return explained(subject, stores.statuses(list(now.stores), tls), now) if now.stores else []


@click.command()
@since_option
@click.option("--kind", "kinds", multiple=True, help="Only events of this kind, such as failover. May be repeated.")
@click.option("-f", "--follow", "--watch", is_flag=True, help="Go on as they happen, until Ctrl-C.")
@click.pass_context
def events(ctx: click.Context, since: int, follow: bool, kinds: tuple[str, ...]) -> None:
    """What happened and was decided, in order."""
    with connected(ctx) as client:
        _tell_if_alone(client)
        _tell_if_gone(client, since)
        tell_unseen(client, kinds)
        for event in client.events(since, follow):
            if kinds and event.kind not in kinds:
                continue
            if settings(ctx).output == "json":
                click.echo(render.as_json(event, indent=None))
            else:
                said = render.harmless(event.sentence)
                click.echo(f"{views.when(event.wall_ms)}  r{event.revision:<6} {event.kind:<12} {said}")


def _tell_if_alone(client: Metasrv) -> None:
    if not client.status().leader_id:
        click.echo("the replica that answers hears no leader: what happened last may be missing", err=True)


def _tell_if_gone(client: Metasrv, since: int, acts: bool = False) -> None:
    """Where all that metasrv keeps is later than that revision, it may have kept too little."""
    if since and sum(1 for _ in client.events(since, acts=acts)) >= (ACTS_MAX if acts else AUDIT_MAX):
        tell_missed(since)


def tell_unseen(client: Metasrv, kinds: tuple[str, ...], acts: bool = False) -> None:
    """Say on stderr of which kinds metasrv has no event: whoever mistypes one would wait for ever."""
    if not kinds or not client.status().revision:  # a replica without state knows no events yet
        return
    seen = {event.kind for event in client.events(acts=acts)}
    if unseen := [kind for kind in kinds if kind not in seen]:
        there = ", ".join(sorted(seen)) or "none at all"
        click.echo(f"so far there is none of the kind {' or '.join(unseen)}; there are {there}", err=True)


@click.command()
@since_option
@click.option("--generation", type=click.IntRange(0), default=0, help="Of that revision: 1 where its line names none.")
@click.option("-f", "--follow", is_flag=True, help="Go on as they happen, until Ctrl-C.")
@click.pass_context
def audit(ctx: click.Context, since: int, generation: int, follow: bool) -> None:
    """What operators did: who, what, when, the plan and the outcome. One JSON object a line."""
    with connected(ctx) as client:
        _tell_if_alone(client)
        _tell_if_gone(client, since, acts=True)
        if since and not generation:
            if any(act.generation > 1 for act in client.events(acts=True)):
                click.echo("the cluster has begun again, and uses revisions twice: give --generation, too", err=True)
            else:
                generation = 1  # the cluster may begin again before the next act tells which generation this is
        for act in client.events(since, follow, acts=True, generation=generation):
            said = dict(act.fields)
            at = datetime.fromtimestamp(act.wall_ms / 1000, UTC).isoformat(timespec="milliseconds")
            told = {
                "revision": act.revision, "at": at, "who": said["who"], "what": act.kind,
                "arguments": _arguments(said["arguments"]), "plan": act.sentence, "outcome": said["outcome"],
            }  # fmt: skip
            if act.generation > 1:
                told["generation"] = act.generation
            if act.kind in ("migrate", "drain", "rebalance") and "token" in said:  # `procedures --all` has its end
                told["procedure"] = f"{int(said['token']):#x}"
            click.echo(render.json_text(told))


def _arguments(text: str) -> Any:
    """Those of an act; of a very long one only the beginning was kept, as text. Those of a refusal may be anything."""
    try:
        arguments = json.loads(text)
        json.dumps([arguments], ensure_ascii=False, allow_nan=False).encode()  # whether it can be printed
    except (ValueError, RecursionError):
        return text
    return arguments


@click.command("stores")
@click.option("--lead", "leader", default="", metavar="STORE", help="Have this one lead the three, and show them then.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before --lead.")
@click.pass_context
def stores_(ctx: click.Context, leader: str, yes: bool) -> None:
    """The stores of three sites: what each has, and what another loss would cost."""
    if leader:
        confirm(yes, f"have {leader} lead the stores of the three sites")
    tls = settings(ctx).tls
    with connected(ctx) as client:
        cluster = client.status()
        addresses = list(cluster.stores)
        if cluster.stores_hidden:
            raise BadInput("stores", "they answer only this standalone itself: its dashboard shows each of them")
        if not addresses:
            raise BadInput("stores", "this cluster keeps its objects in a shared store, and not in its sites")
        if leader:
            _lead(client, addresses, tls, leader)
    found = stores.statuses(addresses, tls)
    if settings(ctx).output == "json":
        answers = {address: document(reply) if reply is not None else None for address, reply in found.items()}
        click.echo(json.dumps({"summary": summary(found, cluster), "stores": answers}, indent=2))
        return
    console().print(views.of_stores(found, cluster))


def _lead(client: Metasrv, addresses: list[str], tls: TlsConfig | None, leader: str) -> None:
    """It is in the record of what operators did before it is done, and once more where it fails."""
    with _failure_noted(client, leader):
        stores.leader_of(addresses, tls, leader)  # a mistyped name is announced in no event
    client.operate("lead-store", {"to": leader}, who())
    with _failure_noted(client, leader):
        stores.lead(addresses, tls, leader)


@contextmanager
def _failure_noted(client: Metasrv, leader: str) -> Iterator[None]:
    try:
        yield
    except MetasrvError as error:
        with suppress(MetasrvError):  # which says the same
            client.operate("lead-store", {"to": leader, "failed": cut(str(error))}, who())
        raise


COMMANDS = (status, nodes, tables, routes, procedures, explain, events, audit, stores_)
