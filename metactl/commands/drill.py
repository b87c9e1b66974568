"""Commands that hold a database against a ledger of what it acknowledged."""

import signal
import sys
from pathlib import Path

import click

from metactl.context import console, settings


@click.group()
def drill() -> None:
    """Find out what a database loses, and how long it is away."""


@drill.command()
@click.option("--target", envvar="METACTL_TARGET", required=True, metavar="URL",
              help="http://HOST:PORT[?db=D], http://HOST:PORT?bucket=B&org=O&token=T, or postgresql://...")  # fmt: skip
@click.option(
    "--seconds", type=click.FloatRange(0, 86_400), default=0.0, help="How long it writes. [default: until Ctrl-C]"
)
@click.option("--connections", type=click.IntRange(1, 64), default=8, show_default=True)
@click.option("--timeout", "timeout_s", type=click.FloatRange(0.5, 600), default=5.0, show_default=True,
              help="Seconds after which a client gives up an attempt, and sends it again.")  # fmt: skip
@click.option("--report", "folder", type=click.Path(file_okay=False, path_type=Path), default=Path("build"),
              show_default=True, help="The folder for the report, as HTML and JSON.")  # fmt: skip
@click.pass_context
def watch(ctx: click.Context, target: str, seconds: float, connections: int, timeout_s: float, folder: Path) -> None:
    """Write into any database while you pull its plugs, then look whether everything acknowledged is there."""
    from metactl.drill import watch_report  # slow to load, and the other commands need none of it
    from metactl.drill.waiting import interrupt
    from metactl.drill.watch import Options, Watch

    as_json = settings(ctx).output == "json"
    out = console(stderr=as_json)
    running = Watch(Options(target, connections, seconds, timeout_s), out)

    def end(*_: object) -> None:
        if running.ended:
            interrupt()
        running.end()

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, end)
    found = running.run()
    watch_report.show(out, found)
    page = watch_report.write(folder, found)
    out.print(f"report: {page}, and as JSON beside it. The rows stay in table {found.table}: drop it when you like",
              markup=False, soft_wrap=True)  # fmt: skip
    if as_json:
        click.echo(page.with_suffix(".json").read_text())
    sys.exit(0 if found.clean and not found.refused else 1)


@drill.command()
@click.option("--picture", type=click.Path(dir_okay=False, path_type=Path), default=Path("build/ladder.svg"),
              show_default=True, help="Where the picture goes.")  # fmt: skip
def ladder(picture: Path) -> None:
    """Run every solution on this machine, destroy what it may lose, and compare what that cost."""
    from groundwork.runtime.logs import configure_logs  # slow to load, and the other commands need none of it
    from metactl.drill.ladder import climb
    from metactl.drill.waiting import interrupt

    configure_logs("metactl", "warning")
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, interrupt)
    sys.exit(0 if climb(console(), picture) else 1)


COMMANDS = (drill,)
