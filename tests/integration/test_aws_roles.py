"""Roles that Amazon's services give to pods and machines, and what else the environment says to the S3 client."""

import asyncio
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from groundwork.core.errors import BadInput, StoreRefused, StoreUnavailable
from groundwork.objects.s3 import open_s3
from groundwork.runtime.config import ObjectStoreConfig
from tests.authority import Authority

ENDS = "2099-01-01T00:00:00Z"
ROLE = {"Code": "Success", "AccessKeyId": "KEY-ROLE", "SecretAccessKey": "s", "Token": "t", "Expiration": ENDS}
SIGNED_ON = f"""<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>KEY-ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>
<Expiration>{ENDS}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""


class Amazon(BaseHTTPRequestHandler):
    """A bucket, and the services that say who somebody is. Each gives its role only to who shows its token."""

    puts: list[dict[str, str]]  # the headers of each object, with its path

    def _answer(self) -> None:
        self.rfile.read(int(self.headers.get("content-length", 0)))
        body = self._body()
        self.send_response(403 if body is None else 200)
        self.send_header("etag", '"1"')
        self.send_header("content-length", str(len(body or "")))
        self.end_headers()
        self.wfile.write((body or "").encode())

    def _body(self) -> str | None:
        told = self.headers
        if "Action=AssumeRoleWithWebIdentity" in self.path:
            return SIGNED_ON if "WebIdentityToken=token-of-the-pod" in self.path else None
        if self.path == "/latest/api/token":
            return "token-of-the-machine"
        if self.path.startswith("/latest/meta-data/iam/security-credentials/"):
            named = self.path.endswith("/metasrv")
            known = told["x-aws-ec2-metadata-token"] == "token-of-the-machine"
            return (json.dumps(ROLE) if named else "metasrv") if known else None
        if self.path == "/role":
            return json.dumps(ROLE) if told["authorization"] == "token-of-the-pod" else None
        self.puts.append({"path": self.path, **{name.lower(): value for name, value in told.items()}})
        return ""

    do_GET = do_PUT = do_POST = _answer

    def log_message(self, format: str, *args: object) -> None:
        """Say nothing."""


@contextmanager
def _serving(tls: ssl.SSLContext | None = None) -> Iterator[int]:
    """The port where they are."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Amazon) as server:
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@pytest.fixture
def places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """Where Amazon is, and a token; nothing else says who we are."""
    for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "PROFILE", "REGION", "DEFAULT_REGION", "ENDPOINT_URL"):
        monkeypatch.delenv(f"AWS_{name}", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(Amazon, "puts", [], raising=False)
    (tmp_path / "token").write_text("token-of-the-pod")
    signed = Authority(tmp_path / "tls").issue("sts")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(signed.certificate, signed.key)
    monkeypatch.setenv("SSL_CERT_FILE", signed.authority)
    with _serving() as port, _serving(tls) as tls_port:
        yield {
            "amazon": f"http://127.0.0.1:{port}",
            "sts": f"https://127.0.0.1:{tls_port}",
            "token": str(tmp_path / "token"),
        }


async def _put(places: dict[str, str], environment: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """What the bucket is told with an object."""
    for name, value in environment.items():
        monkeypatch.setenv(name, value.format(**places))
    await open_s3(ObjectStoreConfig(s3_bucket="b", s3_endpoint=places["amazon"])).create("a/b", b"body")
    [put] = Amazon.puts
    return put


@pytest.mark.parametrize(
    "environment",
    [
        {"AWS_CONTAINER_CREDENTIALS_FULL_URI": "{amazon}/role", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "{token}"},
        {
            "AWS_ROLE_ARN": "arn:aws:iam::1:role/metasrv", "AWS_WEB_IDENTITY_TOKEN_FILE": "{token}",
            "AWS_ENDPOINT_URL_STS": "{sts}",
        },
        {"AWS_METADATA_ENDPOINT": "{amazon}"},
    ],
    ids=["pod identity", "web identity", "machine"],
)  # fmt: skip
async def test_a_role_signs_requests(
    environment: dict[str, str], places: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """That of a pod in EKS by either of its ways, and that of a machine in EC2."""
    put = await _put(places, environment, monkeypatch)
    assert "Credential=KEY-ROLE/" in put["authorization"]
    assert put["x-amz-security-token"] == "t"


@pytest.mark.parametrize(
    ("environment", "named"),
    [
        (
            {
                "AWS_CONTAINER_CREDENTIALS_FULL_URI": "{amazon}/role",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "{token}",
            },
            "container",
        ),
        (
            {"AWS_ROLE_ARN": "arn:role", "AWS_WEB_IDENTITY_TOKEN_FILE": "{token}", "AWS_ENDPOINT_URL_STS": "{sts}"},
            "STS",
        ),
    ],
    ids=["pod identity", "web identity"],
)  # fmt: skip
async def test_who_refuses_a_role_is_named(
    environment: dict[str, str], named: str, places: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The store was not asked: nothing is wrong with s3_endpoint, and there is no key to correct."""
    (tmp_path / "token").write_text("too-old")
    with pytest.raises(StoreRefused, match=f"{named}.* gives no credentials: 403"):
        await _put(places, environment, monkeypatch)


KEYS = {"AWS_ACCESS_KEY_ID": "KEY", "AWS_SECRET_ACCESS_KEY": "secret"}


@pytest.mark.parametrize(
    ("environment", "told"),
    [
        ({"AWS_SERVER_SIDE_ENCRYPTION": "AES256"}, {"x-amz-server-side-encryption": "AES256"}),
        (
            {"AWS_SERVER_SIDE_ENCRYPTION": "aws:kms", "AWS_SSE_KMS_KEY_ID": "our-key"},
            {"x-amz-server-side-encryption": "aws:kms", "x-amz-server-side-encryption-aws-kms-key-id": "our-key"},
        ),
        ({}, {"path": "/b/a/b"}),
        ({"AWS_VIRTUAL_HOSTED_STYLE_REQUEST": "true"}, {"path": "/a/b"}),
    ],
    ids=["encrypted", "encrypted with a key", "path style", "host style"],
)
async def test_what_the_environment_says_of_the_bucket_is_told_to_it(
    environment: dict[str, str], told: dict[str, str], places: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """How it encrypts each object, and whether the endpoint names it already."""
    put = await _put(places, KEYS | environment, monkeypatch)
    assert put.items() >= told.items()


async def test_the_secret_part_of_the_address_of_a_role_is_not_told(
    places: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """In ECS the path is all that it takes to get the credentials, and errors reach logs and clients."""
    environment = {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": "http://127.0.0.1:1/v2/credentials/secret-id",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "{token}",
    }
    with pytest.raises(StoreUnavailable, match="gives no credentials") as raised:
        await _put(places, environment, monkeypatch)
    assert "secret-id" not in str(raised.value)


async def test_a_token_with_the_end_of_a_line_is_refused_in_words(
    places: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """`echo` writes such a file, and the client panicked at it. Beside keys it is not used, and does no harm."""
    await asyncio.to_thread(Path(places["token"]).write_text, "token-of-the-pod\n")
    environment = {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": "{amazon}/role",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "{token}",
    }
    with pytest.raises(BadInput, match="AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: its file has the end of a line"):
        await _put(places, environment, monkeypatch)
    assert await _put(places, KEYS, monkeypatch)
