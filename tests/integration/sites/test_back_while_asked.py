"""A lost site comes back while `begin-again` waits for the answer to its question."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.integration.cluster.metactl_runner import METACTL, environment
from tests.integration.sites.test_last_site import BEGIN, Left

AGAIN = ("begin-again", "--generation", "2", "--config")


@pytest.mark.parametrize(
    ("program", "arguments", "back"),
    [
        ("metactl", BEGIN, "store-1"),
        ("sitestore", (*AGAIN, "files/sitestore.toml"), "store-1"),
        ("metasrv", (*AGAIN, "files/metasrv.toml"), "metasrv-1"),
    ],
)
@pytest.mark.slow
def test_p1_it_is_not_given_up(tmp_path: Path, program: str, arguments: tuple[str, ...], back: str) -> None:
    """P1: it may have the newest rows. The command had looked for it only before the question, which may take long."""
    left, (person, terminal) = Left(tmp_path), os.openpty()
    before = left.logs()
    with subprocess.Popen(
        [METACTL.with_name(program), *arguments], env=environment(tmp_path), cwd=tmp_path, text=True, stdin=terminal,
        stdout=subprocess.PIPE, stderr=subprocess.PIPE,
    ) as process:  # fmt: skip
        assert process.stdout is not None
        assert process.stdout.readline()  # the plan
        with left.running(back):
            os.write(person, b"y\n")
            _, said = process.communicate(timeout=60)
    os.close(person)
    os.close(terminal)
    assert (process.returncode, f"{back} answers" in said) == (2, True), said
    assert left.logs() == before
