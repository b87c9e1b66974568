"""Handles of processes: unlike a number, a handle never means another process.

The system calls by their numbers: the Python of conda is built on old headers, and has no functions for them.
"""

import ctypes
import os
import select
import signal

_SEND_SIGNAL, _OPEN = 424, 434  # the same on every architecture that Python is built for
_call = ctypes.CDLL(None, use_errno=True).syscall
_call.restype = ctypes.c_long


def open_handle(pid: int) -> int:
    """A descriptor that is readable once that process is dead. Raises OSError."""
    return _checked(_call(ctypes.c_long(_OPEN), ctypes.c_long(pid), ctypes.c_long(0)))


def wait_for_end(handle: int) -> None:
    """Block until the process is dead."""
    watch = select.poll()  # select() refuses a descriptor above 1,023
    watch.register(handle, select.POLLIN)
    watch.poll()


def kill_process(handle: int) -> None:
    """End the process at once. Raises ProcessLookupError where it is dead already."""
    number, flags = ctypes.c_long(signal.SIGKILL), ctypes.c_long(0)
    _checked(_call(ctypes.c_long(_SEND_SIGNAL), ctypes.c_long(handle), number, None, flags))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
