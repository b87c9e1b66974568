"""The question before a command destroys something. Without a terminal only `--yes` answers it."""

import sys

import click

from groundwork.core.errors import BadInput


def confirm(yes: bool, plan: str = "") -> None:
    """Ask the person, unless he said yes before. Raises BadInput where there is nobody to ask.

    `plan` is what would be done, where that was not shown yet.
    """
    if yes:
        return
    if not sys.stdin.isatty():
        raise BadInput("--yes", f"there is nobody to ask. This would {plan or 'change data: --dry-run shows the plan'}")
    if plan:
        click.echo(f"this would {plan}")
    click.confirm("do it?", abort=True)
