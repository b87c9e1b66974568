"""Refuses mistakes in a command line that would silently make the command do the wrong thing."""

import re
from pathlib import Path

import click

from groundwork.core.errors import BadInput
from groundwork.runtime.disk import exists

_ELSEWHERE = re.compile(r"s3//|[\w.@-]+:[A-Za-z/~]")  # s3:BUCKET, HOST:FOLDER or a URL, but no time of day
# The addresses of a server say nothing by themselves: another option has to choose that server.
_ONLY_WITH = {"log_brokers": ("log_store", "--log", "kafka"), "meta_endpoints": ("state", "--meta", "etcd")}


def check_given(ctx: click.Context, group: click.Group, args: list[str]) -> None:
    """Look at the command that `args` name in this group, before it runs. Raises BadInput."""
    if not args or (command := group.commands.get(args[0])) is None:
        return
    trial = click.Context(command, ctx, resilient_parsing=True)  # without its parent, the command would lose -h
    values, rest, given = command.make_parser(trial).parse_args(args[1:])
    for one in given:
        # With `--database a --database b`, click would keep only the last value.
        if isinstance(one, click.Option) and not (one.multiple or one.is_flag) and given.count(one) > 1:
            raise BadInput(one.opts[-1], "it takes one value, and is given more than once: nothing was done")
        _check_value(one, values.get(one.name or ""))
        if one.name in _ONLY_WITH:
            name, option, server = _ONLY_WITH[one.name]
            if values.get(name) != server:
                raise BadInput(one.opts[-1], f"it counts only with {option}={server}: add that, or leave it out")
    if isinstance(place := values.get("place"), str):
        _check_place(place, has_endpoint=isinstance(values.get("endpoint"), str))
    if isinstance(command, click.Group):
        check_given(ctx, command, rest)


def _check_value(one: click.Parameter, value: object) -> None:
    """An empty value would mean the default, or the current folder. A shell does not expand `~` in `--data=~/a`."""
    name = one.opts[-1] if isinstance(one, click.Option) else one.human_readable_name.strip("[].")
    if "" in (value if isinstance(value, list | tuple) else [value]):
        raise BadInput(name, "it is empty, so nothing was done: give it a value, or set the variable that holds it")
    is_path = isinstance(one.type, click.Path) or one.name == "place"
    if is_path and str(value).partition("/")[0] == "~" and not exists(Path("~")):
        raise BadInput(name, "the shell has left ~ as it is, so it would be a folder of that name: write $HOME")


def _check_place(place: str, has_endpoint: bool) -> None:
    """Backups that are meant to leave this machine must not go into a new folder on it."""
    if place.startswith(("s3://", "/", ".")) or exists(Path(place)):
        return
    if _ELSEWHERE.match(place):
        raise BadInput("PLACE", f"{place!r} is neither a directory nor of the form s3://BUCKET/PREFIX")
    if has_endpoint:
        raise BadInput("--endpoint", f"it is the server of a bucket, and PLACE is a folder here: write s3://{place}")
