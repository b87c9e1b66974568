"""`metactl begin-again`: the way back where two of three sites are lost for good."""

import sys
from pathlib import Path

import click

from groundwork.core.errors import BadInput


@click.command("begin-again")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option("--config", "files", type=click.Path(exists=True, file_okay=False, path_type=Path),
              default="/etc/metasrv", show_default=True, help="Where sitestore.toml and metasrv.toml are.")  # fmt: skip
@click.option("--incomplete", is_flag=True, help="Also from folders that are known to lack changes. Those are lost.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def begin_again(folder: Path, files: Path, incomplete: bool, yes: bool) -> None:
    """Two of three sites are lost for good: begin again from what this host has.

    Its store and its metasrv, which must be stopped, do so together. FOLDER gets what the two new hosts begin with.
    """
    if not yes and not sys.stdin.isatty():
        raise BadInput("--yes", "there is nobody to ask whether the two other sites never come back: say so by --yes")
    from metactl import last_site  # it loads both programs, which other commands need not

    def ask(lost: str) -> None:
        click.echo(lost)
        if not yes:
            click.confirm("Will the two other sites never come back, and is this to begin without them?", abort=True)

    click.echo(last_site.begin_again(files, folder, ask, incomplete))


COMMANDS = (begin_again,)
