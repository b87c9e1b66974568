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

import click

from groundwork.core.errors import BadInput
from groundwork.core.spans import export_request
from groundwork.core.words import counted
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.webhooks import Endpoint, Receiver
from metactl.asking import Metasrv
from metactl.commands.look import tell_unseen
from metactl.context import connected
from metactl.traces import Failovers

ATTEMPT_S = 10.0
PAUSE_S_MIN, PAUSE_S_MAX = 1.0, 60.0
REFUSED = frozenset({400, 409, 410, 413, 415, 422})  # what they say is of this event; all others pass, or are mended


def convince(host: str, what: str, tell: Callable[[], tuple[int, str]]) -> bool:
    """Tell it until it is taken, or refused for good. Whether it was taken."""
    pause_s = PAUSE_S_MIN
    while True:
        status, said = tell()
        if 200 <= status < 300:
            return True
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
    done, taken = _done(state)
    revision = number = 0
    if not state.exists():  # where it cannot be made, that is said before anything is sent
        _note(state, 0)
    with connected(ctx) as client:
        tell_unseen(client, kinds, acts)
        for event in _since(client, done, max(0, done - 1), follow, acts):
            revision, number = event.revision, number + 1 if event.revision == revision else 1  # it may have many
            if (revision, number) <= (done, taken):
                continue
            if not kinds or event.kind in kinds:
                which = "act" if acts else number  # of a revision: an operator's act is the only one of its own
                event_id, body = f"{client.sender.cluster_id or 'metasrv'}-{revision}-{which}", _body(event)
                convince(receiver.host, event_id, partial(_signed, receiver, event_id, body))
            _note(state, revision, number)


def _since(client: Metasrv, done: int, revision: int, follow: bool, acts: bool = False) -> Iterator[admin_pb2.Event]:
    """The events after a revision that is before `done`, and a warning where those behind `done` may not be all."""
    oldest, newest = 0, client.status().revision
    if done > newest:
        said = f"--state has revision {done}, and this cluster is at {newest}: nothing is told until it gets there"
        click.echo(f"{said}. If the cluster was restored, or is another one, delete that file", err=True)
    for event in client.events(revision, follow, acts):
        oldest = oldest or event.revision
        if oldest == event.revision > done > 0:  # the one that was taken last is not kept any more
            click.echo(f"some events after revision {done} may be missing: metasrv keeps the last 10,000", err=True)
            oldest = done
        yield event


def _signed(receiver: Receiver, event_id: str, body: bytes) -> tuple[int, str]:
    return receiver.tell(event_id, int(time.time()), body)


def _done(state: Path) -> tuple[int, float]:
    """The revision up to which all was taken, and how many events of that one. Raises BadInput."""
    try:
        revision, _, number = (state.read_text().strip() if state.exists() else "0").partition(" ")
        return int(revision), int(number) if number else math.inf
    except ValueError as error:
        raise BadInput("--state", f"{state} has no revision in it: name a file of its own") from error


def _note(state: Path, revision: int, number: int = 0) -> None:
    """All events up to there were taken; with `number`, only so many of that revision."""
    new = state.with_name(f"{state.name}.new")
    new.write_text(f"{revision} {number}" if number else str(revision))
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
    collector, (done, _), sent = Endpoint(url, ATTEMPT_S), _done(state), 0
    try:
        with connected(ctx) as client:
            failovers = Failovers(client.sender.cluster_id)
            for event in _since(client, done, 0, follow):  # those of before are needed, too: a failover has many
                spans = failovers.take(event)
                if spans and event.revision > done:
                    body = json.dumps(export_request("metasrv", spans)).encode()
                    sent += convince(collector.host, "a failover", partial(collector.post, body))
                    _note(state, event.revision)
    finally:
        click.echo(f"{counted(sent, 'trace')} sent to {collector.host}: one for each failover since the last time")


COMMANDS = (webhook, trace)
