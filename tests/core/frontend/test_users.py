"""Who is let in: right passwords only, in every form in which they come, and in the same time whatever is wrong."""

import asyncio
import base64
import hashlib
import hmac
from pathlib import Path

import pytest
from starlette.datastructures import Headers
from starlette.responses import Response
from starlette.types import Message

from groundwork.core.errors import BadInput
from metasrv_frontend import users as people
from metasrv_frontend.core.users import NotLetIn, Scram, User, has_password, nobody, read_users, verifier_of
from metasrv_frontend.protocols.guard import Guard, credentials
from metasrv_frontend.users import LOOK_MS, TooManyTries, Users
from tests.sim.clock import SimClock, run_sim
from tests.sim.workers import InlineWorkers

ANN = verifier_of("right", b"0123456789abcdef")


def test_a_file_of_users() -> None:
    """Names with and without a mode; a mistake is told with its line, and without what is in it."""
    users = read_users(f"# people\nann={ANN}\n\nbob:readonly={ANN}\nagent:wo={ANN}\nroot:admin={ANN}\n")
    assert {name: user.mode for name, user in users.items()} == {
        "ann": "rw", "bob": "r", "agent": "w", "root": "rwa",
    }  # fmt: skip
    assert has_password(users["bob"], "right")
    assert not has_password(users["bob"], "wrong")
    for wrong in ("ann=secret", f"ann:all={ANN}", f"={ANN}", f"ann={ANN}\nann={ANN}", "", f"ann={str(ANN)[:-9]}!"):
        with pytest.raises(BadInput) as told:
            read_users(wrong)
        assert "secret" not in str(told.value)


def test_a_byte_order_mark_is_no_part_of_the_first_name() -> None:
    """Some editors of Windows begin a file with one."""
    assert list(read_users(f"\ufeffann={ANN}\r\n")) == ["ann"]


def test_nobody_has_a_password() -> None:
    """One who is not there gets the same questions each time, and is refused whatever the answer."""
    assert nobody("eve", "cluster") == nobody("eve", "cluster") != nobody("eva", "cluster")
    assert not has_password(nobody("eve", "cluster"), "")


def _client(user: User, password: str, header: str = "n,,") -> str:
    """What a client of PostgreSQL would say; the server's last answer."""
    exchange = Scram(user, "server")
    challenge = exchange.challenge(f"{header}n=,r=client")
    fields = dict(part.split("=", 1) for part in challenge.split(","))
    assert fields["r"] == "clientserver"
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
    key = hmac.digest(salted, b"Client Key", "sha256")
    before = f"c={base64.b64encode(header.encode()).decode()},r={fields['r']}"
    signature = hmac.digest(hashlib.sha256(key).digest(), f"n=,r=client,{challenge},{before}".encode(), "sha256")
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()
    return exchange.finish(f"{before},p={proof}")


def test_scram() -> None:
    """The right password is proven without being sent; everything else is refused in the same words."""
    ann = User("ann", "rw", ANN)
    assert _client(ann, "right").startswith("v=")
    said = set()
    for user, password in ((ann, "wrong"), (ann, ""), (nobody("eve", "cluster"), "right")):
        with pytest.raises(NotLetIn) as told:
            _client(user, password)
        said.add(str(told.value))
    assert said == {"the user name or the password is wrong"}
    for first in ("", "n,,n=,r=", "p=tls-server-end-point,,n=,r=x", "n,,r=x"):
        with pytest.raises(NotLetIn):
            Scram(ann, "server").challenge(first)
    exchange = Scram(ann, "server")
    exchange.challenge("n,,n=,r=client")
    for final in ("", "c=biws,r=other,p=AAAA", "c=biws,r=clientserver,p=AAAA", "c=biws,r=clientserver,p=A"):
        with pytest.raises(NotLetIn):
            exchange.finish(final)


def test_a_password_that_is_changed_while_it_is_looked_at_is_good_once(tmp_path: Path) -> None:
    """What was found right is remembered, and forgotten with the file that said so: also when both meet."""
    path = tmp_path / "users"
    path.write_text(f"ann={ANN}\n")

    async def story() -> None:
        users = Users(str(path), 3, "secret", SimClock(), InlineWorkers())
        asked = asyncio.create_task(users.by_password("ann", "right", "10.0.0.1"))
        await asyncio.sleep(0)
        path.write_text(f"ann={verifier_of('another', b'0123456789abcdef')}\n# changed\n")
        users._looked_ms -= LOOK_MS
        users.named("ann")
        await asked
        with pytest.raises(NotLetIn):
            await users.by_password("ann", "right", "10.0.0.1")

    run_sim(story())


def test_a_file_that_cannot_be_taken_is_told_for_as_long_as_it_is_so(tmp_path: Path) -> None:
    """Whoever was to be taken out with it still comes in, so somebody has to hear of it."""
    path = tmp_path / "users"
    path.write_text(f"ann={ANN}\n")

    async def story() -> None:
        clock = SimClock()
        users = Users(str(path), 3, "secret", clock, InlineWorkers())

        async def seen() -> tuple[bool, bool]:
            await clock.sleep(LOOK_MS + 1)
            return users.is_stale(), users.named("ann") is not None

        assert await seen() == (False, True)
        path.rename(tmp_path / "away")
        assert await seen() == (True, True)
        (tmp_path / "away").rename(path)
        assert await seen() == (False, True)
        path.write_text("bert\n")
        assert [await seen(), await seen()] == [(True, True)] * 2
        path.write_text(f"bert={ANN}\n")
        assert await seen() == (False, False)

    run_sim(story())


def test_wrong_passwords_are_remembered_of_so_many_addresses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever has a botnet does not fill the memory of a frontend."""
    path = tmp_path / "users"
    path.write_text(f"ann={ANN}\n")

    async def story() -> None:
        users = Users(str(path), 3, "secret", SimClock(), InlineWorkers())
        monkeypatch.setattr(people, "ADDRESSES_MAX", 10)
        for n in range(50):
            users.failed(f"10.0.0.{n}")
        assert len(users._wrong) == 10

    run_sim(story())


def test_who_has_guessed_too_often_learns_nothing_more(tmp_path: Path) -> None:
    """Neither by guesses that came all at once, nor of a password that its owner has used elsewhere."""
    path = tmp_path / "users"
    path.write_text(f"ann={ANN}\n")

    async def story() -> None:
        users = Users(str(path), 2, "secret", SimClock(), InlineWorkers())
        await users.by_password("ann", "right", "10.0.0.1")
        guesses = [users.by_password("ann", guess, "10.0.0.2") for guess in ("a", "b", "c", "right")]
        told = await asyncio.gather(*guesses, return_exceptions=True)
        assert [type(one) for one in told] == [NotLetIn, NotLetIn, TooManyTries, TooManyTries]
        with pytest.raises(TooManyTries):
            await users.by_password("ann", "right", "10.0.0.2")
        for _ in range(2):
            users.failed("10.0.0.1")
        assert (await users.by_password("ann", "right", "10.0.0.1")).name == "ann"
        path.write_text(f"ann:readonly={ANN}\nbob={ANN}\n")
        await SimClock().sleep(LOOK_MS + 1)
        assert (await users.by_password("ann", "right", "10.0.0.1")).mode == "r", "her password is as it was"
        path.write_text(f"ann={verifier_of('new', b'0123456789abcdef')}\n")
        await SimClock().sleep(LOOK_MS + 1)
        with pytest.raises(TooManyTries):
            await users.by_password("ann", "right", "10.0.0.1")

    run_sim(story())


@pytest.mark.parametrize(
    ("path", "query", "status", "known"),
    [
        ("/metrics", "u=ann&p=right", 200, True),
        ("/metrics", "u=ann&p=wrong", 401, False),
        ("/health", "", 200, False),
        pytest.param("/metrics", "a=1&" * 65, 401, False, id="many parameters"),
    ],
)
def test_whose_connection_is_no_strangers(path: str, query: str, status: int, known: bool, tmp_path: Path) -> None:
    """That of somebody who has proven who he is, and no other: it will not have to give way."""
    (tmp_path / "users").write_text(f"ann={ANN}\n")
    told, sent = list[bool](), asyncio.Queue[Message]()

    async def story() -> None:
        guard = Guard(Response(), Users(str(tmp_path / "users"), 3, "secret", SimClock(), InlineWorkers()))
        scope = {"type": "http", "method": "GET", "path": path, "query_string": query.encode(), "headers": []}
        await guard({**scope, "state": {"let_in": lambda: told.append(True)}}, sent.get, sent.put)

    run_sim(story())
    assert (sent.get_nowait()["status"], bool(told)) == (status, known)


def test_letters_outside_ascii_in_the_header_of_a_login() -> None:
    """A token is UTF-8, or else Latin-1. In the place of Base64 they were answered with 500."""
    for sent, found in (
        ("Token a:ä".encode(), ("a", "ä")), ("Token a:ä".encode("latin-1"), ("a", "ä")), (b"Basic \xe4", None),
    ):  # fmt: skip
        assert credentials(Headers(raw=[(b"authorization", sent)]), "") == found
