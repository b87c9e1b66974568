"""The template of an engine that hangs, as one does whose disk does not answer while it loads."""

import signal


def main() -> None:
    """Say nothing, and do not end."""
    signal.pause()
