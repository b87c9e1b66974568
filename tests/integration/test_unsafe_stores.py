"""Servers that speak S3, and do not keep its promises."""

import re
import time
from http.server import BaseHTTPRequestHandler

import pytest

from datanode_agent.stores import check_access
from groundwork.core.errors import BadInput
from tests.integration.test_s3_answers import served, xml


@pytest.mark.parametrize(
    ("flaw", "said"),
    [("replaces", "it replaces objects"), ("hides", "it does not list what"), ("races", "it takes two creates")],
)
async def test_p2_a_store_that_does_not_do_what_safety_rests_on_is_refused(
    flaw: str, said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some servers take a conditional write for any other, or list it later, or look first and write later."""
    kept: set[str] = set()

    class Handler(BaseHTTPRequestHandler):
        def answer(self, status: int, body: str = "") -> None:
            self.send_response(status)
            self.send_header("etag", '"1"')
            self.send_header("last-modified", "Sun, 20 Dec 2026 10:00:00 GMT")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def do_PUT(self) -> None:
            exists = self.path in kept and flaw != "replaces"
            time.sleep(0.2 if flaw == "races" else 0)
            kept.add(self.path)
            self.answer(412 if exists else 200, xml("PreconditionFailed", "It exists.") if exists else "")

        def do_POST(self) -> None:
            keys = re.findall("<Key>.*?</Key>", self.rfile.read(int(self.headers["content-length"])).decode())
            self.answer(200, f"<DeleteResult>{''.join(f'<Deleted>{key}</Deleted>' for key in keys)}</DeleteResult>")

        def do_GET(self) -> None:
            found = "".join(
                f"<Contents><Key>{key.removeprefix('/b/')}</Key><LastModified>2026-12-20T10:00:00.000Z</LastModified>"
                "<Size>0</Size></Contents>"
                for key in (() if flaw == "hides" else kept)
            )
            self.answer(200, f"<ListBucketResult>{found}</ListBucketResult>" if "list-type" in self.path else "")

        def log_message(self, format: str, *args: object) -> None:
            """Say nothing."""

    with served(Handler, monkeypatch) as (store, _), pytest.raises(BadInput, match=said):
        await check_access(store, "dn-1")
