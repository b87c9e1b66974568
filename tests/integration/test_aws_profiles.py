"""Profiles of Amazon's own tools, as they write them: the S3 client signs with their keys."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest
from msgspec.structs import replace

from groundwork.core.errors import BadInput
from groundwork.objects import profiles
from groundwork.objects.s3 import ObstoreStore, open_s3
from groundwork.runtime.config import ObjectStoreConfig
from tests.integration.test_s3_answers import served

CONFIG = """\
[default]
region = eu-west-1
s3 =
  max_concurrent_requests = 20

[profile night]
region = eu-central-1

[profile role]
role_arn = arn:aws:iam::123456789012:role/metasrv
"""
CREDENTIALS = """\
[default]
aws_access_key_id = KEY-DEFAULT
aws_secret_access_key = secret%d

[night]
aws_access_key_id = KEY-NIGHT
aws_secret_access_key = secret%n
aws_session_token = token
"""


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home with both files, and nothing else that says who we are."""
    folder = tmp_path / ".aws"
    folder.mkdir()
    (folder / "config").write_text(CONFIG)
    (folder / "credentials").write_text(CREDENTIALS)
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("REGION", "DEFAULT_REGION", "PROFILE", "CONFIG_FILE", "SHARED_CREDENTIALS_FILE", "ACCESS_KEY_ID"):
        monkeypatch.delenv(f"AWS_{name}", raising=False)
    return folder


@contextmanager
def bucket(monkeypatch: pytest.MonkeyPatch, environment: dict[str, str]) -> Iterator[tuple[ObstoreStore, list[str]]]:
    """An empty one, and by which key and for which region its requests were signed."""
    told: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            _, _, credential = self.headers["authorization"].partition("Credential=")
            key, _, region, *_ = credential.split("/")
            told.append(f"{key}/{region}")
            body = b"<ListBucketResult></ListBucketResult>"
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            """Say nothing."""

    with served(Handler, monkeypatch) as (_, endpoint):
        monkeypatch.delenv("AWS_ACCESS_KEY_ID")
        monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
        for name, value in environment.items():
            monkeypatch.setenv(name, value)
        yield open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=endpoint)), told


@pytest.mark.parametrize(
    ("environment", "signed"),
    [
        ({}, "KEY-DEFAULT/eu-west-1"),
        ({"AWS_PROFILE": "night"}, "KEY-NIGHT/eu-central-1"),
        ({"AWS_PROFILE": "night", "AWS_REGION": "us-east-2"}, "KEY-NIGHT/us-east-2"),
        ({"AWS_ACCESS_KEY_ID": "KEY-HERE", "AWS_SECRET_ACCESS_KEY": "secret"}, "KEY-HERE/eu-west-1"),
    ],
)
async def test_requests_are_signed_with_the_keys_of_the_profile(
    home: Path, environment: dict[str, str], signed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By AWS_PROFILE or the default; what the environment says goes first."""
    with bucket(monkeypatch, environment) as (store, told):
        assert await store.list("a/") == []
    assert told == [signed]


async def test_keys_that_were_renewed_count_without_a_restart(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those of a session end within hours, and a tool writes the next ones. Half a file changes nothing."""
    monkeypatch.setattr(profiles, "READ_AGAIN_S", 0)
    with bucket(monkeypatch, {}) as (store, told):
        await store.list("a/")
        for text, signed in (("[default", "KEY-DEFAULT"), (CREDENTIALS.replace("KEY-DEFAULT", "KEY-NEW"), "KEY-NEW")):
            (home / "credentials").write_text(text)
            await asyncio.sleep(0.2)  # the client asks for keys ten times a second at most
            await store.list("a/")
            assert told[-1] == f"{signed}/eu-west-1"


@pytest.mark.parametrize(
    ("profile", "said"), [("day", "there is no profile day"), ("role", "aws configure export-credentials")]
)
def test_a_profile_without_keys_is_refused(
    home: Path, profile: str, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its name is wrong, or it has a role or a login, which are not read: that is said before anything is asked."""
    monkeypatch.setenv("AWS_PROFILE", profile)
    with pytest.raises(BadInput, match=said):
        open_s3(ObjectStoreConfig(s3_bucket="b"))


def test_a_key_with_the_end_of_its_line_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """As one that was put into a secret by `echo`."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "KEY\n")
    with pytest.raises(BadInput, match="AWS_ACCESS_KEY_ID: it has the end of a line"):
        open_s3(ObjectStoreConfig(s3_bucket="b"))


def test_a_key_that_goes_on_in_the_next_line_is_refused(home: Path) -> None:
    """The client would panic."""
    (home / "credentials").write_text(CREDENTIALS.replace("KEY-DEFAULT", "KEY-\n  DEFAULT"))
    with pytest.raises(BadInput, match="credentials: aws_access_key_id goes on in the next line"):
        open_s3(ObjectStoreConfig(s3_bucket="b"))


def test_a_file_that_is_no_profile_is_named(home: Path) -> None:
    """One line with its path."""
    (home / "credentials").write_text("aws_access_key_id = KEY\n")
    with pytest.raises(BadInput, match=r"\.aws/credentials"):
        open_s3(ObjectStoreConfig(s3_bucket="b"))


@pytest.mark.parametrize(
    ("settings", "environment", "named"),
    [
        ({"s3_bucket": "b "}, {}, "object_store.s3_bucket"),
        ({"s3_bucket": "KEY:hidden@b"}, {}, "object_store.s3_bucket"),
        ({"s3_region": "eu-west-1 "}, {}, "object_store.s3_region"),
        ({"s3_endpoint": "http://localhost:99999"}, {}, "object_store.s3_endpoint"),
        ({}, {"AWS_REGION": "eu-west-1\r"}, "AWS_REGION"),
        ({}, {"AWS_PROFILE": "night"}, "the region of the AWS profile"),
        ({}, {"AWS_ACCESS_KEY_ID": "KEY", "AWS_SECRET_ACCESS_KEY": ""}, "AWS_SECRET_ACCESS_KEY"),
    ],
)
def test_what_the_client_cannot_use_is_named(
    home: Path, settings: dict[str, str], environment: dict[str, str], named: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It gave a page of its own defects. A line of a profile that is indented belongs to the one above it."""
    (home / "config").write_text(CONFIG.replace("eu-central-1", "eu-central-1\n  aws_secret_access_key = hidden"))
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(BadInput) as refused:
        open_s3(replace(ObjectStoreConfig(s3_bucket="b"), **settings))
    assert refused.value.field == named and "hidden" not in str(refused.value)


async def test_profiles_as_windows_saves_them(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The byte order mark hid their first section."""
    (home / "credentials").write_text(CREDENTIALS, encoding="utf-8-sig", newline="\r\n")
    with bucket(monkeypatch, {}) as (store, told):
        await store.list("a/")
    assert told == ["KEY-DEFAULT/eu-west-1"]
