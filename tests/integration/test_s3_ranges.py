"""Servers that answer a request for a part in another way than Amazon's."""

import pytest

from tests.integration.test_s3_answers import answering


async def test_a_part_is_read_where_the_server_sends_the_whole_object(monkeypatch: pytest.MonkeyPatch) -> None:
    """Else backups into `rclone serve s3` are done, and none of them can be read."""
    with answering(200, "0123456789", monkeypatch) as (store, _):
        assert await store.get_part("a/b", 0, 1 << 20) == b"0123456789"
        assert await store.get_part("a/b", 2, 5) == b"234"
