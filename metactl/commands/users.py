"""`metactl user`: what a frontend needs to know of somebody who may come in."""

import secrets
import sys
import warnings
from getpass import GetPassWarning

import click

from groundwork.core.errors import BadInput
from metasrv_frontend.core.users import prepared, verifier_of


@click.command()
@click.argument("name")
@click.option("--mode", type=click.Choice(["rw", "ro", "wo", "admin"]), default="rw", show_default=True,
              help="Read and write, read only, write only, or all with ADMIN.")  # fmt: skip
@click.option("--password", help="Asked for where it is not given, which keeps it out of lists of processes.")
def user(name: str, mode: str, password: str | None) -> None:
    """Print the line of NAME for the users_file of frontends. The password is not in it."""
    if not name or set(name) & set(":= #\t\r\n"):
        raise click.BadParameter("no spaces, ':', '=' or '#'", param_hint="NAME")
    shown = name if mode == "rw" else f"{name}:{mode}"
    verifier = verifier_of(prepared(_asked() if password is None else password), secrets.token_bytes(16))
    click.echo(f"{shown}={verifier}")


def _asked() -> str:
    """Twice, and not shown; or as the first line of what a script sends. Raises BadInput where there is neither."""
    with warnings.catch_warnings():
        warnings.simplefilter("error", GetPassWarning)  # what is typed would be shown: there is no terminal
        try:
            password: str = click.prompt("Password", hide_input=True, confirmation_prompt=True)
        except GetPassWarning:
            password = sys.stdin.readline().rstrip("\r\n")
    if not password:
        raise BadInput("--password", "there is no terminal to ask for it: send it as the standard input, or give it")
    return password


COMMANDS = (user,)
