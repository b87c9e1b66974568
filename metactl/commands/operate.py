"""Commands that change the cluster, made from metasrv's own requests: each shows its plan and asks first."""

import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import click
from msgspec import inspect

from groundwork.core.errors import BadInput
from groundwork.protos.metasrv.v1 import admin_pb2
from groundwork.runtime.accounts import who
from metactl import render
from metactl.context import called, connected, console, settings
from metactl.following import LEFT, follow
from metactl.regions import Tables, named, one
from metasrv.core.commands import OPERATIONS, Request

_SECONDS = re.compile(r"[\d,.]+ s\b")  # that they pass changes no plan
STEPS_SHOWN_MAX = 20
_DURATION = re.compile(r"(\d{1,9})(ms|s|m|h|d)")
_UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
# What people type in another form than programs, and how the help names it.
FORMS = {"region": "REGION", "token": "PROCEDURE", "duration": "DURATION"}


def duration_ms(text: str) -> int:
    """`90s`, `10m`, `2h`, `1d`, `500ms` in milliseconds. Raises BadInput."""
    found = _DURATION.fullmatch(text)
    if found is None:
        raise BadInput("--for", f"{text!r} is not a number with a unit: 500ms, 90s, 10m, 2h, 1d")
    return int(found[1]) * _UNITS_MS[found[2]]


class Form(click.ParamType[int]):
    """A number that people type in a form of its own."""

    def __init__(self, name: str, parse: Callable[[str], int]) -> None:
        self.name, self.parse = name, parse

    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        """How the help names it."""
        return self.name

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """The number. Raises BadInput, which names the option."""
        try:
            return self.parse(value)
        except BadInput as error:
            if not isinstance(param, click.Option):
                raise
            raise BadInput(param.opts[0], str(error).removeprefix(f"{error.field}: ")) from error


DURATION = Form("DURATION", duration_ms)


class _Field(NamedTuple):
    """An argument of a request, as people give it."""

    kind: inspect.Type  # of one value
    many: bool
    form: str  # one of FORMS, or ""
    text: str | None


def _described(field: inspect.Field) -> _Field:
    kind, many = field.type, isinstance(field.type, inspect.VarTupleType)
    if isinstance(kind, inspect.VarTupleType):
        kind = kind.item_type
    schema: Mapping[str, Any] = {}
    if isinstance(kind, inspect.Metadata):
        schema, kind = kind.extra_json_schema or {}, kind.type
    return _Field(kind, many, schema.get("format", ""), schema.get("description"))


def _fields(kind: type[Request]) -> Sequence[inspect.Field]:
    described = inspect.type_info(kind)
    assert isinstance(described, inspect.StructType)
    return described.fields


def arguments(name: str, typed: Mapping[str, Any], tables: Tables) -> dict[str, Any]:
    """Those of a request, of what people type: 1.0 or cpu.0 for a region, 10m for a time. Raises BadInput."""
    kind, out = OPERATIONS.get(name), dict(typed)
    for field in _fields(kind) if kind is not None else ():
        _, many, form, _ = _described(field)
        value = out.get(field.name)
        if value is None or not form:
            continue
        if many:
            texts = value if isinstance(value, list | tuple) else [value]
            out[field.name] = [region for text in texts for region in named(str(text), tables)]
        elif form == "region":
            out[field.name] = one(str(value), tables)
        else:
            out[field.name] = (
                duration_ms(str(value)) if form == "duration" else render.parse_token(str(value), field.name)
            )
    return out


def _parameter(field: inspect.Field) -> click.Parameter:
    """What is required is an argument, all else an option; a duration too, or nobody could read what it is for."""
    kind, many, form, text = _described(field)
    metavar = FORMS.get(form)
    if field.required and form != "duration":
        shown = f"{metavar}..." if metavar and many else metavar
        return click.Argument([field.name], nargs=-1 if many else 1, required=True, metavar=shown)
    names = ["--" + field.name.removesuffix("_ms").replace("_", "-"), field.name]
    if isinstance(kind, inspect.BoolType):
        return click.Option(names, is_flag=True, help=text)
    if field.required:  # with any default, even None, click would not ask for it
        return click.Option(names, metavar=metavar, required=True, help=text)
    return click.Option(names, metavar=metavar, help=text, default="")


def command_for(name: str) -> click.Command:
    """`metactl NAME`: the request's fields, and what every change has."""
    kind = OPERATIONS[name]
    params = [
        *map(_parameter, _fields(kind)),
        click.Option(["--dry-run"], is_flag=True, help="Show the plan and stop."),
        click.Option(["-y", "--yes"], is_flag=True, help="Do not ask."),
    ]
    if name in LEFT:
        params += [
            click.Option(["--wait"], is_flag=True, help="Until it is done, and say how far it is."),
            click.Option(["--timeout"], type=DURATION, default="10m", show_default=True, help="Of --wait."),
        ]

    def change(dry_run: bool, yes: bool, wait: bool = False, timeout: int = 0, **typed: Any) -> None:
        ctx = click.get_current_context()
        if not wait and ctx.get_parameter_source("timeout") is click.core.ParameterSource.COMMANDLINE:
            raise BadInput("--timeout", "it counts only with --wait, so nothing was done: give both, or neither")
        _change(ctx, name, typed, dry_run, yes, max(timeout, 1) if wait else 0)

    return click.Command(name, params=params, callback=change, help=kind.__doc__)


def _change(ctx: click.Context, name: str, typed: Mapping[str, Any], dry_run: bool, yes: bool, within_ms: int) -> None:
    """Show the plan; unless it is a dry run ask the person, then do it. Raises BadInput where nobody can be asked."""
    output = settings(ctx).output
    if not (dry_run or yes) and (output == "json" or not sys.stdin.isatty()):
        raise BadInput("--yes", "this changes the cluster, and there is nobody to ask (no terminal, or -o json): "
                       "look at the plan by --dry-run, then give --yes")  # fmt: skip
    with connected(ctx) as client:
        body = arguments(name, typed, client.tables)
        plan = client.operate(name, body, who(), dry_run=True)
        if dry_run or output != "json":
            _show_plan(output, plan)
        if dry_run:
            return
        if not yes:
            click.confirm("do it?", abort=True)
            now = client.operate(name, body, who(), dry_run=True)
            if _SECONDS.sub("", now.summary) != _SECONDS.sub("", plan.summary):
                _show_plan(output, now)
                click.confirm("the plan has changed meanwhile. Do it?", abort=True)
                plan = now
        shown = plan.summary if OPERATIONS[name].only_as_shown else ""
        with _interrupted(f"whether it was done is not known: see `{called()} audit`"):
            done = client.operate(name, body, who(), shown=shown)
        if done.committed and not done.steps:  # the answer to a repeat has none
            done.steps.extend(plan.steps)
        click.echo(render.as_json(done) if output == "json" else render.harmless(_said(done, name)))
        if within_ms:
            with _interrupted(f"only the waiting has ended, and it goes on: {called()} procedures --watch"):
                follow(client, name, body, done, within_ms)


@contextmanager
def _interrupted(means: str) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        raise KeyboardInterrupt(means) from None


def _said(done: admin_pb2.PlanReply, name: str) -> str:
    """What became of it. A procedure has only begun: metasrv carries it on by itself."""
    if not done.committed:
        return done.summary
    if not done.procedure_id and not done.steps:
        return f"done: {done.summary}"
    if name == "accept-loss":  # it is no procedure
        region = render.show_region(done.steps[0].region_id)
        return f"begun: {done.summary} (to follow it: {called()} explain {region})"
    number = f"procedure {done.procedure_id:#x}; " if done.procedure_id else ""
    return f"begun: {done.summary} ({number}to follow it: {called()} procedures --watch)"


def _show_plan(output: str, plan: admin_pb2.PlanReply) -> None:
    rows = [(render.show_region(s.region_id), s.from_node, s.to_node, s.why) for s in plan.steps[:STEPS_SHOWN_MAX]]
    more = f" (the first {STEPS_SHOWN_MAX} of {len(plan.steps)} steps)" if len(plan.steps) > STEPS_SHOWN_MAX else ""
    shown = [f"plan: {plan.summary}{more}"]
    if rows:
        render.emit(console(), output, plan, *shown, render.grid("", ["region", "from", "to", "why"], rows))
    else:
        render.emit(console(), output, plan, *shown)


# `metactl meta` has its own.
COMMANDS = [command_for(name) for name, kind in OPERATIONS.items() if kind.by_hand and not name.startswith("meta-")]
