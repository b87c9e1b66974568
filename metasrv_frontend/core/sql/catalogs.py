"""Names of three parts, as tools write them over ODBC: the database of the connection, a schema and a table.

A database is a schema to these tools, so the last two parts say all.
"""

import re

from sqlglot import exp

from metasrv_frontend.core.session import STORED
from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.rewrites import changed, tree_of

_PART = r'(?:\w++|"[^"]*+")'
_THREE_PARTS = re.compile(rf"(?:\bfrom|\bjoin|,)[\s(]{{0,99}}+{_PART}\.{_PART}\.", re.IGNORECASE)


def without_catalogs(sql: str, database: str) -> str:
    """The same query. The first part may also be `postgres`: the driver reports the name that its user gave."""
    if database == STORED or not (_THREE_PARTS.search(sql) and (tree := tree_of(sql))):  # a DELETE needs that catalog
        return sql
    named = (table.parts for table in tree.find_all(exp.Table) if table.catalog and len(table.parts) == 3)
    placed = ((first, second) for first, second, _ in named if "start" in first.meta and "start" in second.meta)
    ours = [(first, second) for first, second in placed if name_of(first) in (database, "postgres")]
    return changed(sql, [(first.meta["start"], second.meta["start"], " ") for first, second in ours])
