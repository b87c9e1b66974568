"""All that is written anew in a query before the engine gets it, in the order in which it is done."""

from collections.abc import Sequence

from msgspec.structs import replace

from groundwork.core.table import Table
from metasrv_frontend.core.postgres.computing import with_usual_arithmetic
from metasrv_frontend.core.postgres.expression_types import Relations
from metasrv_frontend.core.postgres.quoted_numbers import with_plain_numbers
from metasrv_frontend.core.session import UTC
from metasrv_frontend.core.sql.assumed import with_nothing_assumed
from metasrv_frontend.core.sql.decimal_bounds import with_exact_numbers
from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.meanings import with_usual_meanings
from metasrv_frontend.core.sql.scopes import Readable
from metasrv_frontend.core.sql.typed_texts import with_typed_texts
from metasrv_frontend.core.sql.zones import (
    kinds_of_columns,
    with_days_as_written,
    with_moments_at_zones,
    with_times_of_the_zone,
)
from metasrv_frontend.query_engine.wire import Query


def for_the_engine(query: Query, views: Sequence[Table] = ()) -> Query:
    """The same query, as the engine gets it right. `views` has the columns of its views. Raises Unsupported."""
    kinds = [] if query.session.zone == UTC else kinds_of_columns(query.tables, (view.sql for view in query.views))
    readable = Readable(query.tables, query.session.database, query.views, query.system)
    relations = Relations(query.tables, views, query.session)
    has_days = any(column.type == "date" for table in (*query.tables, *views) for column in table.schema.columns)

    def exact(sql: str) -> str:
        sql = with_usual_arithmetic(sql, relations, has_days)
        sql = with_plain_numbers(sql, relations)
        sql = with_typed_texts(sql, query.tables, bool(query.views))
        sql = with_usual_meanings(sql, query.tables, readable)  # first: it makes a time of a day with hours added
        sql = with_days_as_written(sql, query.tables, (view.sql for view in query.views))
        sql = with_exact_numbers(sql, query.tables)
        sql = with_moments_at_zones(sql, query.session.zone)
        sql = sql if query.session.zone == UTC else with_times_of_the_zone(sql, kinds)
        return with_nothing_assumed(sql)  # last: it hides the types of some columns from the others

    try:
        return replace(query, sql=exact(query.sql), views=tuple(v._replace(sql=exact(v.sql)) for v in query.views))
    except RecursionError as error:
        raise Unsupported("so long a chain of operators is not supported: write fewer of them") from error
