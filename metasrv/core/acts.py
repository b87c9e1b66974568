"""Changes of tables, requests of datanodes and frontends, and refusals in the record of what operators did.

Whoever may write, or has a certificate, can cause any number of them. So they are limited, or he could push the acts
of operators out of the record.
"""

import re
from collections.abc import Sequence

import msgspec

from metasrv.core.commands import Asked, Command, cut
from metasrv.core.replicated.audit import AuditEvent
from metasrv.core.replicated.state import ACTS_MAX

A_WEEK_MAX = ACTS_MAX // 2
WEEK_MS = 7 * 24 * 3_600_000


def has_room(acts: Sequence[AuditEvent], wall_ms: int) -> bool:
    """Whether one more may be recorded: not while the acts of the last week fill half of the record.

    An act whose time is far in the future counts as old: the leader's clock was wrong.
    """
    return len(acts) < A_WEEK_MAX or abs(wall_ms - acts[-A_WEEK_MAX].wall_ms) > WEEK_MS


def as_asked(command: Command) -> Asked:
    """What a change of a table or a database is called in the record, and its arguments. It has no plan."""
    name = re.sub(r"\B([A-Z])", r"-\1", type(command).__name__).lower()
    arguments = {k: v for k, v in msgspec.structs.asdict(command).items() if k not in Command.__struct_fields__}
    return Asked(name, cut(msgspec.json.encode(arguments).decode()), "")


def arguments_kept(body: str) -> str:
    """What the record has of the body of a request. Neither spaces nor a long argument take the room of the others."""
    try:
        arguments = msgspec.json.decode(body)
        if isinstance(arguments, dict) and cut(body) != body:
            arguments = dict(sorted(arguments.items(), key=lambda one: len(msgspec.json.encode(one))))
        return cut(msgspec.json.encode(arguments).decode())
    except (msgspec.MsgspecError, RecursionError):  # that of a refusal may be anything
        return cut(re.sub(r"\s+", " ", body))
