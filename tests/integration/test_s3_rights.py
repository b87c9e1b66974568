"""Refusals of Amazon's S3 that do not have the status 403."""

import pytest

from groundwork.core.errors import StoreRefused, StoreUnavailable
from tests.integration.test_s3_answers import answering, xml

KEPT = "<DeleteResult><Error><Key>a/b</Key><Code>AccessDenied</Code><Message>No.</Message></Error></DeleteResult>"


@pytest.mark.parametrize(
    ("status", "body", "kind", "said"),
    [
        (200, KEPT, StoreRefused, "allow s3:DeleteObject"),
        (400, xml("ExpiredToken", "The provided token has expired."), StoreRefused, "renew AWS_SESSION_TOKEN"),
        (400, xml("KMS.DisabledException", "The key is disabled."), StoreUnavailable, "The key is disabled"),
    ],
    ids=["no right to delete", "token", "key"],
)
async def test_the_cause_is_named(
    status: int, body: str, kind: type[Exception], said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """None of them passes by itself."""
    with answering(status, body, monkeypatch) as (store, _), pytest.raises(kind, match=said):
        await store.delete(["a/b"])
