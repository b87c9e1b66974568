"""The template of an engine whose library was built for a newer processor."""

import resource
import signal


def main() -> None:
    """End without a word."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    signal.raise_signal(signal.SIGILL)
