"""`metactl webhook` and `metactl trace`: another program hears what happens here, in order, until it has taken it.

Nothing waits in memory: metasrv keeps the last events, and a file says which of them was taken last.
"""

import json
import math
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

import click

from groundwork.core.errors import BadInput
from groundwork.core.spans import export_request
from groundwork.core.words import counted
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.disk import exists
from groundwork.runtime.webhooks import Endpoint, Receiver
from metactl.asking import Metasrv, tell_missed
from metactl.commands.look import tell_unseen
from metactl.context import connected
from metactl.render import harmless
from metactl.traces import Failovers

ATTEMPT_S = 10.0
PAUSE_S_MIN, PAUSE_S_MAX = 1.0, 60.0
REFUSED = frozenset({400, 409, 410, 413, 415, 422})  # what they say is of this event; all others pass, or are mended


class Place(NamedTuple):
    """Of an event among all. A generation that began from an older state uses revisions again."""

    generation: int
    revision: int
    number: float  # among the events of that revision, from 1 on


def convince(host: str, what: str, tell: Callable[[], tuple[int, str]]) -> bool:
    """Tell it until it is taken, or refused for good. Whether it was taken."""
    pause_s = PAUSE_S_MIN
    while True:
        status, said = tell()
        if 200 <= status < 300:
            return True
        said = harmless(said)
        if status in REFUSED:
            click.echo(f"{what} is left out: {host} refuses it: {status} {said}", err=True)
            return False
        why = f"{status} {said}" if status else f"no answer: {said}"
        click.echo(f"{host} did not take {what}, which is sent again in {pause_s:.0f} s: {why}", err=True)
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, PAUSE_S_MAX)


state_option = click.option(
    "--state", type=click.Path(dir_okay=False, path_type=Path), required=True,
    help="Where the last event that was taken is written down; made when it is not there.",
)  # fmt: skip
follow_option = click.option("-f", "--follow", is_flag=True, help="Go on as they happen, until Ctrl-C.")


@click.command()
@click.argument("url")
@click.option("--secret-file", type=click.Path(exists=True, dir_okay=False, path_type=Path), required=True,
              help="Has the secret by which the receiver knows that a request is from here.")  # fmt: skip
@state_option
@click.option("--kind", "kinds", multiple=True, help="Only events of this kind, such as failover. May be repeated.")
@click.option("--audit", "acts", is_flag=True, help="What operators did, instead of events.")
@follow_option
@click.pass_context
def webhook(
    ctx: click.Context, url: str, secret_file: Path, state: Path, kinds: tuple[str, ...], acts: bool, follow: bool
) -> None:
    """Tell URL what happened since the last time: each event is a signed POST, sent until it is taken."""
    receiver = Receiver(url, secret_file, ATTEMPT_S)
    done = _done(state)
    if not exists(state):  # where it cannot be made, that is said before anything is sent
        _note(state, Place(0, 0, 0))
    with connected(ctx) as client:
        tell_unseen(client, kinds, acts)
        cluster_id = client.sender.cluster_id or client.status().cluster_id
        for at, event in _since(client, done, max(0, done.revision - 1), follow, acts):
            if at <= done:
                continue
            if not kinds or event.kind in kinds:
                whose = cluster_id + (f"-g{at.generation}" if at.generation > 1 else "")
                event_id = f"{whose}-{at.revision}-{'act' if acts else at.number}"  # a revision has one act at most
                convince(receiver.host, event_id, partial(_signed, receiver, event_id, _body(event)))
            _note(state, done := at)


def _since(
    client: Metasrv, done: Place, revision: int, follow: bool, acts: bool = False
) -> Iterator[tuple[Place, admin_pb2.Event]]:
    """The events after a revision that is before `done`, and a warning where those behind `done` may not be all."""
    at, last, status = Place(0, 0, 0), done.revision, client.status()
    if status.leader_id and last > (newest := status.revision):  # without a leader a replica may have applied nothing
        said = f"--state has revision {last}, and this cluster is at {newest}: nothing is told until it gets there"
        said += ", unless it has begun a new generation"
        click.echo(f"{said}. If the cluster was restored, or is another one, delete that file", err=True)
    for event in client.events(revision, follow, acts, done.generation):
        if not at.revision and event.revision > last > 0:  # the one that was taken last is not kept any more
            tell_missed(last)
        first = Place(event.generation or at.generation or done.generation, event.revision, 1)
        at = first if first > at else first._replace(number=at.number + 1)
        yield at, event


def _signed(receiver: Receiver, event_id: str, body: bytes) -> tuple[int, str]:
    return receiver.tell(event_id, int(time.time()), body)


def _done(state: Path) -> Place:
    """That of the last event that was taken; none where a power cut has left the file empty. Raises BadInput."""
    try:
        revision, *rest = map(int, (state.read_text().split() if exists(state) else []) or ["0"])
    except ValueError as error:
        raise BadInput("--state", f"{state} has no revision in it: name a file of its own") from error
    return Place(rest[1] if len(rest) > 1 else 1, revision, rest[0] if rest else math.inf)


def _note(state: Path, done: Place) -> None:
    """All events up to there were taken. In the first generation, release 0.5 can read the file, too."""
    new = state.with_name(f"{state.name}.new")
    new.write_text(f"{done.revision} {done.number}" + (f" {done.generation}" if done.generation > 1 else ""))
    new.replace(state)


def _body(event: admin_pb2.Event) -> bytes:
    at = datetime.fromtimestamp(event.wall_ms / 1000, UTC).isoformat(timespec="milliseconds")
    told = {"type": event.kind, "timestamp": at, "data": {
        "revision": event.revision, "sentence": event.sentence, "fields": dict(event.fields),
    }}  # fmt: skip
    return json.dumps(told, ensure_ascii=False).encode()


@click.command()
@click.argument("url")
@state_option
@follow_option
@click.pass_context
def trace(ctx: click.Context, url: str, state: Path, follow: bool) -> None:
    """Send each failover as a trace to URL, a collector of OpenTelemetry, such as http://localhost:4318/v1/traces."""
    collector, done, sent = Endpoint(url, ATTEMPT_S), _done(state), 0
    try:
        with connected(ctx) as client:
            failovers = Failovers(client.sender.cluster_id or client.status().cluster_id)
            for at, event in _since(client, done, 0, follow):  # those of before are needed, too: a failover has many
                spans = failovers.take(event)
                if spans and at > done:
                    body = json.dumps(export_request("metasrv", spans)).encode()
                    sent += convince(collector.host, "a failover", partial(collector.post, body))
                    _note(state, done := at)
    finally:
        click.echo(f"{counted(sent, 'trace')} sent to {collector.host}: one for each failover since the last time")


COMMANDS = (webhook, trace)
