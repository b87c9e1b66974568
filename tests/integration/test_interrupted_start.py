"""While a program still loads: Ctrl-C, and the collector of garbage."""

import signal
import subprocess
import sys

# Where a script runs the tests in the background, SIGINT is ignored in all that they start.
SLOW = """
import signal, sys, time

signal.signal(signal.SIGINT, signal.default_int_handler)

class Slow:
    def find_spec(self, name, path, target=None):
        if name == "metactl.main":
            print("loads", flush=True)
            time.sleep(60)

sys.meta_path.insert(0, Slow())
from metactl.start import main
main()
"""
COUNTED = """
import atexit, gc, sys
from metactl.start import main

atexit.register(lambda: print(gc.isenabled(), len(gc.get_objects()) < gc.get_freeze_count(), file=sys.stderr))
main()
"""


def test_metactl_ends_without_a_word() -> None:
    """Whoever mistyped something interrupts it at once, and is not shown where it was just then."""
    with subprocess.Popen([sys.executable, "-c", SLOW], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"loads\n"
        process.send_signal(signal.SIGINT)
        assert (*process.communicate(), process.returncode) == (b"", b"", -signal.SIGINT)


def test_the_collector_passes_over_what_metactl_has_loaded() -> None:
    """It looked at all of that several times in each command. It must still run, since some commands run for months."""
    done = subprocess.run([sys.executable, "-c", COUNTED, "--help"], capture_output=True, text=True, check=True)
    assert done.stderr == "True True\n"
