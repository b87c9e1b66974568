"""What a frontend and its engines say to each other, read by many threads."""

import subprocess
import sys

import pytest

# Each round is the first of a new process: the types are new.
FIRST_ANSWERS = """
import importlib, socket, sys, threading
from metasrv_frontend.query_engine import wire

def read(go):
    ours, theirs = socket.socketpair()
    here, there = wire.Wire(ours), wire.Wire(theirs)
    there.send(wire.Answer(rows=3))
    go.wait()
    assert here.receive(wire.Answer).rows == 3
    here.close()
    there.close()

sys.setswitchinterval(1e-6)
for _ in range(150):
    importlib.reload(wire)
    go = threading.Barrier(4)
    threads = [threading.Thread(target=read, args=(go,)) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
"""


@pytest.mark.slow
def test_first_answers_that_come_at_once() -> None:
    """They ended the frontend: msgspec is not ready for two threads that meet a new type."""
    assert subprocess.run([sys.executable, "-c", FIRST_ANSWERS], check=False).returncode == 0
