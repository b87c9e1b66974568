"""Who may come in: users with what proves their passwords, and SCRAM-SHA-256 (RFC 5802, RFC 7677) for PostgreSQL.

A line of the file is NAME=VERIFIER or NAME:MODE=VERIFIER, the names and modes of GreptimeDB's static users. The
verifier is the one that PostgreSQL keeps: who reads it cannot log in with it. SCRAM is written out here, since the
library for it (scramp) refuses the empty user name that PostgreSQL's own clients send.
"""

import base64
import hashlib
import hmac
import re
import stringprep
import unicodedata
from typing import NamedTuple

from groundwork.core.errors import BadInput, MetasrvError

ITERATIONS = 15_000  # 5 ms of processor time: what somebody who stole the file pays for each guess
PREPARED_CHARS_MAX = 1_024  # a stranger's longer password would take long to normalize
_FORBIDDEN = (
    stringprep.in_table_a1, stringprep.in_table_c21_c22, stringprep.in_table_c3, stringprep.in_table_c4,
    stringprep.in_table_c5, stringprep.in_table_c6, stringprep.in_table_c7, stringprep.in_table_c8,
    stringprep.in_table_c9,
)  # fmt: skip
MODES = {
    "": "rw", "rw": "rw", "readwrite": "rw", "ro": "r", "readonly": "r", "wo": "w", "writeonly": "w", "admin": "rwa",
}  # fmt: skip
RIGHTS = {"r": "read", "w": "write", "a": "order ADMIN: NAME:admin in users_file may"}
USERS_MAX = 10_000
_VERIFIER = re.compile(r"SCRAM-SHA-256\$(\d{4,7}):([\w+/=]+)\$([\w+/=]+):([\w+/=]+)")
_FIRST = re.compile(r"(?P<header>[ny],(?:a=[^,]*)?,)(?P<bare>n=[^,]*,r=(?P<nonce>[!-+\--~]+))(?:,.*)?")
_FINAL = re.compile(r"(?P<before>c=(?P<header>[\w+/=]+),r=(?P<nonce>[!-+\--~]+)),p=(?P<proof>[\w+/=]+)")


class NotLetIn(MetasrvError):
    """The user name or the password is wrong: it does not say which."""


class NotAllowed(MetasrvError):
    """This user may come in, but not do that."""


class Verifier(NamedTuple):
    """What tells a right password, and cannot be turned back into it."""

    iterations: int
    salt: bytes
    stored_key: bytes
    server_key: bytes

    def __str__(self) -> str:
        salt, stored, server = (base64.b64encode(part).decode() for part in self[1:])
        return f"SCRAM-SHA-256${self.iterations}:{salt}${stored}:{server}"


class User(NamedTuple):
    """Somebody who may come in, and what for: the letters of `mode` are keys of RIGHTS."""

    name: str
    mode: str
    verifier: Verifier

    def check(self, right: str) -> None:
        """Raises NotAllowed unless this user has that right, a key of RIGHTS."""
        if right not in self.mode:
            raise NotAllowed(f"the user {self.name} may not {RIGHTS[right]}")


ANYBODY = User("", "rwa", Verifier(0, b"", b"", b""))  # where there are no users


def prepared(password: str) -> str:
    """Normalize a password as libpq does (SASLprep, RFC 4013). One that SASLprep rejects is returned unchanged."""
    if len(password) > PREPARED_CHARS_MAX:
        return password
    spaced = (" " if stringprep.in_table_c12(char) else char for char in password)
    mapped = "".join(char for char in spaced if not stringprep.in_table_b1(char))
    if not mapped or any(forbids(char) for char in set(mapped) for forbids in _FORBIDDEN):
        return password
    from_right = [stringprep.in_table_d1(char) for char in mapped]
    if any(from_right) and (not from_right[0] or not from_right[-1] or any(map(stringprep.in_table_d2, mapped))):
        return password
    return unicodedata.normalize("NFKC", mapped)


def verifier_of(password: str, salt: bytes, iterations: int = ITERATIONS) -> Verifier:
    """What to keep of a password."""
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    return Verifier(iterations, salt, hashlib.sha256(client_key).digest(), hmac.digest(salted, b"Server Key", "sha256"))


def nobody(name: str, secret: str) -> User:
    """In the place of a user who is not there: takes as long, has a salt of its own, and knows no password."""
    salt = hmac.digest(secret.encode(), name.encode(), "sha256")[:16]
    return User(name, "", Verifier(ITERATIONS, salt, bytes(32), bytes(32)))


def has_password(user: User, password: str) -> bool:
    """Whether it is that user's, normalized or as typed: release 0.5 did not normalize. Each form takes 5 ms."""
    made = [verifier_of(form, user.verifier.salt, user.verifier.iterations) for form in {prepared(password), password}]
    return any(hmac.compare_digest(one.stored_key, user.verifier.stored_key) for one in made) and bool(user.mode)


def read_users(text: str) -> dict[str, User]:
    """The users of a file. Raises BadInput with the line that is wrong, never with what is in it."""
    found: dict[str, User] = {}
    for number, line in enumerate(text.removeprefix("\N{BYTE ORDER MARK}").splitlines(), 1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        who, _, kept = line.strip().partition("=")
        name, _, mode = who.partition(":")
        match = _VERIFIER.fullmatch(kept)
        if not name or mode not in MODES or name in found or match is None:
            raise BadInput(
                f"line {number}",
                "it is not NAME=VERIFIER or NAME:ro=VERIFIER, once for each name: `metactl user` makes one",
            )
        try:
            keys = [base64.b64decode(part, validate=True) for part in match.groups()[1:]]
        except ValueError as error:
            raise BadInput(f"line {number}", "the verifier is damaged: make a new one with `metactl user`") from error
        found[name] = User(name, MODES[mode], Verifier(int(match[1]), *keys))
    if not 0 < len(found) <= USERS_MAX:
        raise BadInput("users_file", f"it has {len(found)} users, not 1 to {USERS_MAX}")
    return found


class Scram:
    """The server's side of one SCRAM-SHA-256 exchange."""

    def __init__(self, user: User, nonce: str) -> None:
        self.user = user
        self._nonce = nonce
        self._header = ""
        self._said = ""

    def challenge(self, first: str) -> str:
        """The answer to the client's first message. Raises NotLetIn."""
        match = _FIRST.fullmatch(first)
        if match is None:
            raise NotLetIn("the password was not sent as SCRAM-SHA-256 without channel binding")
        verifier = self.user.verifier
        self._nonce = match["nonce"] + self._nonce
        self._header = base64.b64encode(match["header"].encode()).decode()
        salt = base64.b64encode(verifier.salt).decode()
        answer = f"r={self._nonce},s={salt},i={verifier.iterations}"
        self._said = f"{first.removeprefix(match['header'])},{answer}"
        return answer

    def finish(self, final: str) -> str:
        """The answer to the client's proof. Raises NotLetIn."""
        match = _FINAL.fullmatch(final)
        if match is None or match["header"] != self._header or match["nonce"] != self._nonce:
            raise NotLetIn("the user name or the password is wrong")
        said = f"{self._said},{match['before']}".encode()
        signature = hmac.digest(self.user.verifier.stored_key, said, "sha256")
        try:
            proof = base64.b64decode(match["proof"], validate=True)
        except ValueError:
            proof = b""
        key = bytes(a ^ b for a, b in zip(proof, signature, strict=False))
        right = hmac.compare_digest(hashlib.sha256(key).digest(), self.user.verifier.stored_key)
        if not (right and self.user.mode):
            raise NotLetIn("the user name or the password is wrong")
        return "v=" + base64.b64encode(hmac.digest(self.user.verifier.server_key, said, "sha256")).decode()
