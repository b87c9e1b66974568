"""The name of a loss. A report has it, and the order that follows an acceptance brings it back.

Who opens the region looks again at what is lost, and gives that up only if it has the same name.
"""

import hashlib
from collections.abc import Iterable


def loss_name(parts: Iterable[str]) -> str:
    """The same for the same parts, in any order. It is short, since metasrv keeps only the beginning of a report."""
    return "loss " + hashlib.sha256("\n".join(sorted(parts)).encode()).hexdigest()[:12]
