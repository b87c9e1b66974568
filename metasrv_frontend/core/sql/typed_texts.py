"""Text beside a column of bytes or of booleans: clients that know no types send every value so."""

import re
from collections.abc import Collection, Iterator

from sqlglot import exp

from groundwork.core.table import Table
from metasrv_frontend.core.sql.nodes import name_of
from metasrv_frontend.core.sql.rewrites import Change, changed, comparisons, tree_of

_MAY_BE = re.compile(r"'(?:\\\\?x|(?:t|f|true|false|1|0)')")
_HEX = re.compile(r"(?:'|[eE]'\\)\\x((?>[0-9a-fA-F]{2})*+)'")
_TRUTHS = {"'t'": "TRUE", "'true'": "TRUE", "'1'": "TRUE", "'f'": "FALSE", "'false'": "FALSE", "'0'": "FALSE"}


def with_typed_texts(sql: str, tables: Collection[Table], has_views: bool) -> str:
    """The same query over these tables. What may be another thing of such a column's name stays."""
    kinds: dict[str, str] = {}
    for column in (column for table in tables for column in table.schema.columns):
        kinds[column.name] = column.type if kinds.get(column.name, column.type) == column.type else ""
    if has_views or not {"binary", "bool"} & {*kinds.values()} or not _MAY_BE.search(sql) or not (tree := tree_of(sql)):
        return sql
    for alias in tree.find_all(exp.Alias):
        if not (isinstance(alias.this, exp.Column) and alias.this.name == alias.alias):
            kinds.pop(name_of(alias.args["alias"]), None)
    for name in (name for one in tree.find_all(exp.TableAlias) for name in one.columns):
        kinds.pop(name_of(name), None)
    return changed(sql, [change for compared in comparisons(tree) for change in _typed(sql, compared, kinds)])


def _typed(sql: str, compared: exp.Expr, kinds: dict[str, str]) -> Iterator[Change]:
    sides = [side.unnest() for side in compared.iter_expressions()]
    beside = {kinds.get(name_of(side.this)) for side in sides if isinstance(side, exp.Column)}
    for start, stop in (side.meta["place"] for side in sides if "place" in side.meta):
        if beside == {"binary"} and (found := _HEX.fullmatch(sql, start, stop)):
            yield start, stop, f" decode('{found[1]}', 'hex') "
        elif beside == {"bool"} and sql[start:stop] in _TRUTHS:
            yield start, stop, f" {_TRUTHS[sql[start:stop]]} "
