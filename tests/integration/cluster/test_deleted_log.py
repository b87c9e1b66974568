"""Somebody deletes an object of the log while its writer is dead."""

from contextlib import closing
from pathlib import Path

import pytest

from metactl.drill.single import Single
from metactl.drill.sql import SqlFailed, run_sql


@pytest.mark.slow
def test_p1_the_operator_is_asked_and_the_writes_behind_a_deleted_object_are_kept(tmp_path: Path) -> None:
    """Of three writes the second is deleted. It once looked like the end of the log."""
    with closing(Single(tmp_path)) as alone:
        options = ("--data", str(tmp_path / "data"), "--port", str(alone.port))
        alone.start(*options)
        run_sql(alone.address, "CREATE TABLE t (word STRING, ts TIMESTAMP TIME INDEX)")
        for at, word in enumerate(("before", "deleted", "behind")):
            run_sql(alone.address, f"INSERT INTO t VALUES ('{word}', {at})")
        alone.kill()
        (second,) = (p for p in tmp_path.rglob("lanes/*/*/*/0*") if b"deleted" in p.read_bytes())
        second.unlink()
        alone.start(*options)
        with pytest.raises(SqlFailed, match=r"status 503 .*metactl accept-loss 1\.0"):
            run_sql(alone.address, "SELECT word FROM t")
        alone.command("accept-loss", "1.0", "--yes", "--wait")
        assert run_sql(alone.address, "SELECT word FROM t ORDER BY ts") == [["before"], ["behind"]]
