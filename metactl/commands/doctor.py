"""`metactl doctor`: what to mend first."""

import asyncio
import json
import sys
import time
from pathlib import Path

import click
import msgspec
from rich.text import Text

from groundwork.runtime.certificate_ends import authority_end_s, end_s
from groundwork.runtime.certificates import shown_ends_s
from metactl.access_token import is_of_a_token
from metactl.context import connected, console, settings
from metactl.render import harmless
from metactl.stores import statuses
from metasrv.core.chores import AUTHORITY
from metasrv.core.findings import findings, well
from metasrv.core.stores import Risk, at_risk


@click.command()
@click.pass_context
def doctor(ctx: click.Context) -> None:
    """Look at the whole cluster, and say what to mend first. Ends with status 1 where there is something."""
    mine = settings(ctx)
    with connected(ctx) as client:
        status = client.status()
    told = Risk(status.stores_at_risk, status.stores_down) if status.stores_at_risk else None
    answers = statuses(list(status.stores), mine.tls) if status.stores else {}
    stores = at_risk(answers) if status.stores else told
    ends_s: dict[str, float | str] = {}
    if mine.tls is not None:
        addresses = {replica.node_id: replica.address for replica in status.replicas}
        addresses |= {node.node_id: node.address for node in status.nodes}
        addresses |= {f"the store {at}": at for at in status.stores}
        ends_s = asyncio.run(shown_ends_s(addresses, mine.tls))
        ends_s[AUTHORITY] = authority_end_s(mine.tls)
        if not is_of_a_token(mine.tls):  # that one is meant to end soon
            ends_s[f"metactl ({mine.tls.certificate})"] = end_s(Path(mine.tls.certificate))
    releases = {one.node_id: one.release for one in answers.values() if one is not None}
    found = findings(status, stores, ends_s, time.time(), releases)
    if mine.output == "json":
        click.echo(json.dumps(msgspec.to_builtins(found), indent=2))
    else:
        for number, one in enumerate(found, 1):
            console().print(Text(harmless(f"{number}. {one.what}\n   {one.cure}")))
        if not found:
            console().print(well(status))
    sys.exit(1 if found else 0)


COMMANDS = (doctor,)
