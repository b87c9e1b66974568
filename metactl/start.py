"""How `metactl` begins. Loading it takes a moment, in which Ctrl-C just ends it: nothing was done yet."""

import gc
import signal


def main() -> None:
    """The console script."""
    interrupted = signal.getsignal(signal.SIGINT)  # nothing where a script runs it in the background
    if interrupted is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.disable()  # what is loaded stays, so the collector need not look at it: neither now nor at the end
    from metactl.main import main as command

    gc.freeze()
    gc.enable()
    signal.signal(signal.SIGINT, interrupted)
    command()
