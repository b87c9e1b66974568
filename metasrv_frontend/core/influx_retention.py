"""What InfluxQL calls a retention policy: here that is the time to live of a database."""

from typing import Any

from groundwork.core.database import Database
from groundwork.core.errors import BadInput
from metasrv_frontend.core.influx_words import Words
from metasrv_frontend.core.sql.quoting import quoted

DURATION_MS_MIN = 3_600_000  # as in InfluxDB: who writes 6m may mean months


def duration_ms(words: Words) -> int | None:
    """How long a database keeps its rows, if it says so; 0: for ever. Words about copies and shards mean nothing."""
    if not words.took("WITH"):
        return None
    ttl_ms = (0 if words.took("INF") else words.span_ns() // 10**6) if words.took("DURATION") else None
    if ttl_ms and ttl_ms < DURATION_MS_MIN:
        raise BadInput("q", "DURATION must be at least 1h, and m means minutes: nothing was changed")
    if words.took("REPLICATION"):
        words.whole()
    if words.took("SHARD", "DURATION") and not words.took("INF"):
        words.span_ns()
    if words.took("NAME"):
        words.name()
    return ttl_ms


def check_not_shorter(there: Database | None, ttl_ms: int | None) -> None:
    """Raises BadInput where rows would go sooner than the statement says. Clients send it at each of their starts."""
    if there is not None and ttl_ms is not None and 0 < there.ttl_ms < (ttl_ms or float("inf")):
        cure = f"in SQL, write ALTER DATABASE {quoted(there.name)} SET ttl = '...'"
        raise BadInput("q", f"it is there with a DURATION of only {policy(there)[1]}, and nothing was changed: {cure}")


def policy(database: Database) -> list[Any]:
    """Clients look for a retention policy. Of one, a database has only the time to live."""
    minutes, seconds = divmod(database.ttl_ms // 1000, 60)
    duration = f"{minutes // 60}h{minutes % 60}m{seconds}s" if minutes else f"{seconds}s"
    return ["autogen", duration, "168h0m0s", 1, True]
