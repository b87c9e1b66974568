"""A request was answered, and changed nothing. An attempt of it that comes late must change nothing either."""

from typing import ClassVar

from metasrv.core.commands.command import Command
from metasrv.core.replicated.state import DECLINED
from metasrv.core.replicated.transaction import Transaction


class Decline(Command, frozen=True, kw_only=True):
    """It takes the id of that request, so every later command with that id is refused."""

    feature_level: ClassVar[int] = 2

    def apply(self, tx: Transaction) -> int:
        """The machine keeps this value as the answer."""
        return DECLINED
