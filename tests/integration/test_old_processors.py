"""Many small machines have no AVX, and the wheel of a library may begin to need it with any release."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

QEMU = shutil.which("qemu-x86_64") or shutil.which("qemu-x86_64-static")
WORK = """
import metactl.main, metasrv.main, sitestore.main, datanode_agent.service, metasrv_frontend.service
import cramjam, datafusion, duckdb, obstore

print(datafusion.SessionContext().sql("SELECT sum(value) AS s FROM range(1000) GROUP BY value < 0").to_pydict()["s"])
print(duckdb.sql("SELECT sum(range) FROM range(1000) GROUP BY range < 0").fetchall())
"""


@pytest.mark.long
@pytest.mark.skipif(QEMU is None or os.uname().machine != "x86_64", reason="it needs x86-64, and Debian's qemu-user")
@pytest.mark.xfail(sys.version_info >= (3, 15), reason="DuckDB needs AVX2 with this Python", strict=True)
def test_the_libraries_run_on_a_processor_without_avx() -> None:
    """DuckDB 2.0 did not, so no tool of PostgreSQL could list the tables."""
    command = [str(QEMU), "-cpu", "Westmere", sys.executable, "-c", WORK]
    done = subprocess.run(command, env={}, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "[499500]\n[(499500,)]\n"), done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("flags", "warned"), [("fpu sse2 pni cx16", True), ("fpu sse2 sse4_2", False)])
def test_a_processor_that_is_too_old_is_named(tmp_path: Path, flags: str, warned: bool) -> None:
    """A frontend ended there with `Illegal instruction`, and nothing else."""
    (tmp_path / "cpuinfo").write_text(f"processor\t: 0\nflags\t\t: {flags}\n")
    script = 'mount --bind cpuinfo /proc/cpuinfo && exec "$@"'
    there = ["/usr/bin/env", "unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh"]
    if subprocess.run([*there, "true"], cwd=tmp_path, check=False, capture_output=True).returncode:
        pytest.skip("this account may make no namespaces")
    command = [*there, sys.executable, "-m", "metasrv_frontend.main", "--help"]
    done = subprocess.run(command, cwd=tmp_path, check=True, capture_output=True, text=True)
    assert ("x86-64-v2" in done.stderr) is warned
