"""What a cancel of a PostgreSQL connection ends: the statement that runs, and the rest of what was sent with it."""

import asyncio

from metasrv_frontend.selects import Gone


class Cancel:
    """A write runs to its end all the same, so a cancel is remembered until the client has its answers."""

    def __init__(self) -> None:
        self._stop: asyncio.Future[None] | None = None  # of the statement that runs
        self._is_answered = True
        self._is_asked = False

    @property
    def runs(self) -> bool:
        """Whether a statement runs."""
        return self._stop is not None

    def ask(self) -> None:
        """A client that waits for nothing cancels nothing."""
        self._is_asked = not self._is_answered
        if self._stop is not None and not self._stop.done():
            self._stop.set_result(None)

    def begin_message(self) -> None:
        """From now on the client waits for something."""
        self._is_answered = False

    def begin_statement(self) -> asyncio.Future[None]:
        """What is done when the statement shall end. Raises Gone where it shall not begin."""
        if self._is_asked:
            raise Gone
        self._stop = self._stop or asyncio.get_running_loop().create_future()
        return self._stop

    def end_message(self, is_answered: bool) -> None:
        """`is_answered`: the client is sent all that it waits for."""
        self._stop = None
        if is_answered:
            self._is_answered, self._is_asked = True, False
