"""Lets people in: users from a file that is read again when it changes, and few wrong passwords from one address."""

import functools
import hmac
import ipaddress
import secrets
from pathlib import Path

import structlog

from groundwork.core.errors import BadInput, MetasrvError
from groundwork.core.ports import Clock, Workers
from metasrv_frontend.core.users import ANYBODY, NotLetIn, Scram, User, has_password, nobody, read_users

log = structlog.get_logger()
LOOK_MS = 1_000
MINUTE_MS = 60_000
ADDRESSES_MAX = 10_000  # of which wrong passwords are remembered; the oldest are forgotten first
PROVEN_MAX = 10_000


class TooManyTries(MetasrvError):
    """Wrong passwords came from this address: more are not looked at for a while."""


class Users:
    """See the module docstring. Without a file everybody may do everything."""

    def __init__(self, path: str, wrong_max: int, secret: str, clock: Clock, workers: Workers) -> None:
        self._path = Path(path) if path else None
        self._wrong_max = wrong_max
        self._secret = secret
        self._clock = clock
        self._workers = workers
        self._users: dict[str, User] = {}
        self._read: tuple[int, int, int] | None = None
        self._looked_ms = -float(LOOK_MS)
        self._taken: tuple[int, int, int] | None = None  # the file whose users count; `_read` may have had a mistake
        self._stale = False
        self._key = secrets.token_bytes(32)
        self._proven: dict[bytes, str] = {}  # what has been found right, so that each request need not take 5 ms
        self._wrong: dict[str, tuple[float, int]] = {}  # address -> since when, how many
        if self._path is not None:
            self._look()

    @property
    def needed(self) -> bool:
        """Whether people have to say who they are."""
        return self._path is not None

    def named(self, name: str) -> User | None:
        """That user, as the file has it now."""
        self._look_again()
        return self._users.get(name)

    def now(self, came: User) -> User:
        """As the file has this user now, with the password that was proven. Raises NotLetIn."""
        if not self.needed:
            return ANYBODY
        user = self.named(came.name)
        if user is None:
            raise NotLetIn(f"there is no user {came.name} any more")
        if user.verifier != came.verifier:
            raise NotLetIn(f"the user {came.name} has another password now")
        return user

    def is_stale(self) -> bool:
        """Whether the file is gone or has a mistake, so that the users of before still count."""
        self._look_again()
        return self._stale

    async def by_password(self, name: str, password: str, address: str) -> User:
        """The user who has this password. Raises NotLetIn, TooManyTries."""
        user = self.named(name)
        # With the address: else one who may guess no more would still be told a password that is in use.
        proof = hmac.digest(self._key, f"{_network(address)} {len(name)} {name} {password}".encode(), "sha256")
        if user is not None and self._proven.get(proof) == name:
            return user
        self.check_tries(address)
        asked = user or nobody(name, self._secret)
        right = await self._workers.run(functools.partial(has_password, asked, password))
        self.check_tries(address)  # again, for guesses that came all at once
        if not right:
            self.failed(address)
            raise NotLetIn("the user name or the password is wrong")
        if self._users.get(name) is user:  # else the file has changed meanwhile, and this password perhaps with it
            if len(self._proven) >= PROVEN_MAX:
                self._proven.clear()
            self._proven[proof] = name
        return asked

    def scram(self, name: str, address: str) -> Scram:
        """An exchange in which a user proves the password without sending it. Raises TooManyTries."""
        self.check_tries(address)
        return Scram(self.named(name) or nobody(name, self._secret), secrets.token_urlsafe(18))

    def check_tries(self, address: str) -> None:
        """Raises TooManyTries."""
        since_ms, wrong = self._wrong.get(_network(address), (0.0, 0))
        if wrong >= self._wrong_max and self._clock.now_ms() - since_ms < MINUTE_MS:
            raise TooManyTries(
                f"{wrong} wrong passwords came from this address within a minute (wrong_passwords_max): wait for one"
            )

    def failed(self, address: str) -> None:
        """Count a wrong password."""
        now_ms, network = self._clock.now_ms(), _network(address)
        since_ms, wrong = self._wrong.pop(network, (now_ms, 0))
        self._wrong[network] = (since_ms, wrong + 1) if now_ms - since_ms < MINUTE_MS else (now_ms, 1)
        if len(self._wrong) > ADDRESSES_MAX:
            del self._wrong[next(iter(self._wrong))]
        log.warning("wrong_password", address=address)

    def _look_again(self) -> None:
        if self._path is None or self._clock.now_ms() - self._looked_ms < LOOK_MS:
            return
        try:
            self._look()
            self._stale = self._taken != self._read
        except BadInput as error:
            self._stale = True
            log.error("users_not_read", why=str(error), means="those of before still count")  # noqa: TRY400

    def _look(self) -> None:
        """Read the file if it is another one than before. Raises BadInput."""
        self._looked_ms = self._clock.now_ms()
        path = self._path or Path()
        try:
            status = path.stat()
            now = (status.st_ino, status.st_mtime_ns, status.st_size)
            if now == self._read:
                return
            text = path.read_text()
        except (OSError, UnicodeDecodeError) as error:
            raise BadInput("users_file", f"cannot read {path}: {error}") from error
        self._read = now  # also of a file with a mistake: it is told once
        before, self._users, self._taken = self._users, read_users(text), now
        # Without his proof a user would be refused while others guess from his address.
        same = {name for name, user in self._users.items() if name in before and before[name].verifier == user.verifier}
        self._proven = {proof: name for proof, name in self._proven.items() if name in same}
        log.info("users_read", users=len(self._users))


def _network(address: str) -> str:
    """Whoever has one address of IPv6 has 2 ** 64 of them."""
    try:
        return str(ipaddress.ip_network((address, 64 if ":" in address else 32), strict=False))
    except ValueError:
        return address
