"""One present for a query. The engine would look at its clock when it plans, and again when it runs.

Regions send the rows of the first moment, and a condition of the second would leave only a part of them.
"""

import re
from typing import Any

import pyarrow as pa
from datafusion import SessionContext, udf

from metasrv_frontend.query_engine.wire import Query

_CLOCKS = re.compile(r"\b(?:now|today|current_timestamp|current_date|current_time)\b")


def hold_the_present(session: SessionContext, query: Query) -> None:
    """Let the functions that tell the time give `present_ns`, each in the type that the engine has for it."""
    texts = (query.sql, *(view.sql for view in query.views))
    names = {name for text in texts for name in _CLOCKS.findall(text.lower())}
    if not names or not query.present_ns:
        return
    present: Any = pa.array([query.present_ns], pa.timestamp("ns", query.session.zone))
    for name in names:
        (field,) = session.sql(f"SELECT {name}()").schema()
        value = present.cast(field.type)
        session.register_udf(udf(lambda value=value: value, [], field.type, "stable", name))
