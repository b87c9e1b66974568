"""How much is tried: `make test` tries a little, and more where METASRV_SEEDS is set, as by `make test-long`.

A test marked `long` runs only there. One marked `more` runs everywhere, and tries more there. One marked `slow` runs
in `make test-slow` instead of `make test`.
"""

import os

LONG = "METASRV_SEEDS" in os.environ
SEEDS = int(os.environ.get("METASRV_SEEDS", "5"))  # of random histories
TIMED_OUT = "it took longer than"  # whoever plants defects must tell that from another failure


def examples(most: int) -> int:
    """How many examples of a property: `most`, or a quarter of them."""
    return most if LONG else max(1, most // 4)
