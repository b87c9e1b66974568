"""The audit of commands that ask no cluster. They tell the system log of their host, as sudo does."""

import json
import os
import re
import syslog
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

import click

from groundwork.runtime.accounts import who

TAG = "metasrv-audit"
TEXT_CHARS_MAX = 1_000  # a system log cuts or drops very long lines
_LOGIN = re.compile(r"(?<=://)\S*@")


@contextmanager
def audited(plan: str) -> Iterator[None]:
    """Record that the running command begins to carry out this plan, and then how that ended.

    Its arguments are recorded, too. So none of them may be a secret, other than the login in a URL.
    """
    command, person = click.get_current_context(), os.environ.get("SUDO_USER")
    act = {
        "who": f"{who()} ({person})" if person else who(),
        "what": command.command_path,
        "arguments": {name: _shown(value) for name, value in command.params.items()},
        "plan": _shown(plan),
    }

    def record(outcome: str) -> None:
        at = datetime.now(UTC).isoformat(timespec="milliseconds")
        syslog.openlog(TAG, syslog.LOG_PID, syslog.LOG_AUTHPRIV)
        syslog.syslog(syslog.LOG_NOTICE, json.dumps({"at": at, **act, "outcome": _shown(outcome)}))

    record("begun")
    try:
        yield
    except BaseException as error:
        record(f"failed: {str(error) or type(error).__name__}")
        raise
    record("done")


def _shown(value: object) -> object:
    if value is None or isinstance(value, int):
        return value
    text = _LOGIN.sub("", " ".join(value) if isinstance(value, tuple) else str(value))
    return text if len(text) <= TEXT_CHARS_MAX else f"{text[:TEXT_CHARS_MAX]}..."
