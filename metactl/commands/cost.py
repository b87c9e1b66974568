"""`metactl cost`: how often the programs ask the object store, and what that would cost."""

import json
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import click
import msgspec
from rich.console import Group

from groundwork.core.errors import BadInput
from groundwork.objects.counted import KINDS
from metactl import render
from metactl.context import console, settings, started_here
from metactl.requests import NoMetrics, hourly, metrics_page

# Dollars for 1,000 requests: those of S3 Standard in us-east-1.
PRICES: Mapping[str, float] = {"put": 0.005, "get": 0.0004, "list": 0.005, "delete": 0.0}
ASKED_AT_ONCE = 32
HOURS = 730  # in a month


class Cost(msgspec.Struct, frozen=True):
    """Of one kind of request, on average since the programs began."""

    kind: str
    an_hour: float
    price_of_1000: float
    a_month: float


def costs(requests: Mapping[str, float], prices: Mapping[str, float]) -> list[Cost]:
    """What so many requests an hour cost."""
    return [Cost(kind, n, prices[kind], n * HOURS * prices[kind] / 1_000) for kind, n in requests.items()]


@click.command()
@click.argument("addresses", nargs=-1, metavar="[HOST:PORT]...")
@click.option("--price", "changed", type=(click.Choice(KINDS), click.FloatRange(0)), multiple=True,
              metavar="KIND DOLLARS", help="For 1,000 of a kind; without it: that of S3 Standard.")  # fmt: skip
@click.pass_context
def cost(ctx: click.Context, addresses: Sequence[str], changed: Sequence[tuple[str, float]]) -> None:
    """Requests to the object store an hour, by kind, and what they would cost.

    Asks the programs whose http_listen is named, without any those of the cluster that was started here last.
    """
    here = [one["http_listen"] for one in started_here() if "data_dir" in one]  # frontends ask it for copies only
    pages = _asked(addresses or here)
    found = costs(hourly(pages, time.time()), {**PRICES, **dict(changed)})
    if settings(ctx).output == "json":
        click.echo(json.dumps(msgspec.to_builtins(found), indent=2))
        return
    console().print(shown(found, len(pages)))


def shown(found: Sequence[Cost], programs: int) -> Group:
    """A line for each kind of request, and their sum."""
    rows: list[tuple[Any, ...]] = [
        (c.kind, f"{c.an_hour:,.0f}", f"${c.price_of_1000:g}", f"${c.a_month:,.2f}") for c in found
    ]
    rows.append(("all", f"{sum(c.an_hour for c in found):,.0f}", "", f"${sum(c.a_month for c in found):,.2f}"))
    columns = ["request", "an hour", "price of 1,000", "a month"]
    return render.grid(f"object store, as {programs} programs ask it", columns, rows, columns[1:])


def _asked(addresses: Sequence[str]) -> list[str]:
    """What they say at /metrics. One that is away is named, and the others count. Raises BadInput where all are."""
    pages, away = list[str](), list[str]()
    with ThreadPoolExecutor(ASKED_AT_ONCE) as threads:  # those of a site that hangs take their time together
        asked = [threads.submit(metrics_page, address) for address in addresses]
    for answer in asked:
        try:
            pages.append(answer.result())
        except NoMetrics as error:
            away.append(str(error))
    if not pages:
        named = ", ".join(away) or "no program was started here"
        raise BadInput("HOST:PORT", f"nobody tells metrics: {named}. Name the http_listen of each datanode and metasrv")
    if away:
        click.echo(f"not counted: {', '.join(away)}", err=True)
    return pages


COMMANDS = (cost,)
