"""An engine that deals even a few rows out to several partitions, as the usual one does with many."""

from metasrv_frontend.query_engine import engine


def main() -> None:
    """As the engine's."""
    engine.FEW_BYTES = 0
    engine.main()
