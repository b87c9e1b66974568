"""A way around a fault of DataFusion 55, its issue 21246.

Above a right join, the engine may take a column of the left side for the one of that name on the right side. It moves
the condition there, if that side has a filter to take it. A full join is a right one where WHERE leaves no other rows.
"""

import re
from collections.abc import Callable

from datafusion import DataFrame, SessionContext

from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.query_engine.wire import Query

_SIDE = re.compile(r"\b(?:right|full)\b", re.IGNORECASE)
_FILTERED = re.compile(r"^( *)Filter: .*\n(?>\1  (?:Subquery:| ).*\n)*+\1  Right Join: (.*)", re.MULTILINE)
_COLUMNS = re.compile(r"(?>[^\s(]++ = [^\s(]++ ?)*+")


def may_mistake_sides(query: Query, frame: DataFrame) -> bool:
    """Whether this frame of a query has a right join between two filters."""
    if not any(_SIDE.search(text) for text in (query.sql, *(view.sql for view in query.views))):
        return False
    told = frame.optimized_logical_plan().display_indent()
    return "Filter: " in told.partition("Filter: ")[2].partition("Right Join: ")[2]


def with_sides_apart(session: SessionContext, planned: Callable[[], DataFrame]) -> DataFrame:
    """The query without a projection between filter and join, where the names are mistaken. Raises QueryFailed."""
    session.remove_optimizer_rule("optimize_projections")
    session.remove_optimizer_rule("common_sub_expression_eliminate")
    session.sql("SET datafusion.optimizer.join_reordering = false")
    frame = planned()
    for _, keys in _FILTERED.findall(frame.optimized_logical_plan().display_indent()):
        if not _COLUMNS.fullmatch(keys.partition(" Filter: ")[0]):  # the engine computes these in a projection
            raise QueryFailed(
                Code.PLAN_QUERY,
                "this WHERE behind a RIGHT or FULL JOIN by an expression is not supported: "
                "swap the sides, and write LEFT JOIN",
            )
    return frame
