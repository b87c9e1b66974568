"""A host without the package tzdata, as small images of containers are."""

import subprocess
import sys

import pytest

HIDDEN = ("/usr/bin/env", "unshare", "--map-root-user", "--mount", "sh", "-c",
          'mount -t tmpfs none /usr/share/zoneinfo && exec "$@"', "sh")  # fmt: skip


def test_a_zone_that_is_right_is_not_called_wrong() -> None:
    if subprocess.run([*HIDDEN, "true"], check=False, capture_output=True).returncode:
        pytest.skip("this account may make no namespaces")
    asks = "from metasrv_frontend.core.session import zone_of; zone_of('Europe/Oslo')"
    asks = f"from metasrv_frontend.core.influx_zones import Zone; Zone('UTC'); {asks}"  # which needs no package
    done = subprocess.run([*HIDDEN, sys.executable, "-c", asks], check=False, capture_output=True, text=True)
    assert "install the package tzdata" in done.stderr.splitlines()[-1]
