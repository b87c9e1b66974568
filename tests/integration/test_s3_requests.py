"""What is sent to an S3 server."""

import base64
import hashlib
from http.server import BaseHTTPRequestHandler

import pytest

from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.objects.s3 import open_s3
from groundwork.runtime.config import ObjectStoreConfig
from tests.integration.test_s3_answers import answering, served


async def test_each_put_has_a_checksum(monkeypatch: pytest.MonkeyPatch) -> None:
    """Amazon refuses any other in a bucket that retains its objects."""
    seen = []

    class Handler(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"]))
            seen.append((self.headers["x-amz-checksum-sha256"], body))
            self.send_response(200)
            self.send_header("etag", '"1"')
            self.end_headers()

    with served(Handler, monkeypatch) as (store, _):
        await store.create("a/b", b"body")
    assert seen == [(base64.b64encode(hashlib.sha256(b"body").digest()).decode(), b"body")]


def test_a_prefix_with_an_empty_part() -> None:
    """One line, and no traceback."""
    with pytest.raises(BadInput, match="leave out empty parts"):
        open_s3(ObjectStoreConfig(s3_bucket="b", s3_prefix="a//b"))


@pytest.mark.parametrize("body", ["<html><body>Back soon</body></html>", ""], ids=["page", "empty"])
async def test_p1_the_page_of_a_proxy_is_no_object(body: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """P1: a replay took it for a damaged part of the log, and the region answered queries without those rows."""
    with answering(200, body, monkeypatch, etag=False) as (store, _), pytest.raises(StoreUnavailable, match="no ETag"):
        await store.get_many(["a/b"])
