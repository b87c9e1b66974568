"""The engine on a machine that has room for its process, and for none of its threads."""

import os

os.environ["RUST_MIN_STACK"] = str(1 << 60)

from metasrv_frontend.query_engine.engine import main

__all__ = ["main"]
