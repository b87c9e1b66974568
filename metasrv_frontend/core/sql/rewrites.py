"""What the rewrites of a query share: a tree that knows where its parts are in the text, and changes at such places."""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, ClassVar

from sqlglot import Token, TokenType, exp
from sqlglot.errors import SqlglotError
from sqlglot.parser import IsPredicatePrecedence

from metasrv_frontend.core.sql.dialect import People, StatementParser
from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported
from metasrv_frontend.core.sql.parts import BoundedParser
from metasrv_frontend.core.sql.text import SQL_BYTES_MAX, statements

_COMPARISONS = (exp.GTE, exp.LT, exp.LTE, exp.GT, exp.EQ, exp.NEQ, exp.NullSafeEQ, exp.NullSafeNEQ, exp.Between, exp.In)
_UNRESERVED = {  # names of columns in PostgreSQL
    TokenType.ALTER, TokenType.DROP, TokenType.GLOB, TokenType.INSERT, TokenType.REVOKE, TokenType.RLIKE,
    TokenType.ROLLBACK,
}  # fmt: skip
Change = tuple[int, int, str]  # from a place of the text up to another: what stands there instead


class _Placing(BoundedParser):
    """Notes where each side of an operator, each call and each subquery is, and where each column of a result ends."""

    FUNCTIONS: ClassVar = {}  # the engine knows what they take
    LAMBDA_ARG_TERMINATORS: ClassVar = frozenset()  # an argument of one word is read as any other, and gets its place
    RANGE_PARSERS: ClassVar = StatementParser.RANGE_PARSERS  # with `~`
    ID_VAR_TOKENS: ClassVar = BoundedParser.ID_VAR_TOKENS | _UNRESERVED
    IS_PREDICATE_PRECEDENCE = IsPredicatePrecedence.LOW  # `a < b IS TRUE` is `(a < b) IS TRUE`

    def _parse_bitwise(self) -> Any:
        return self._placed("place", self._curr, super()._parse_bitwise())

    def _parse_unary(self) -> Any:
        return self._placed("operand", self._curr, super()._parse_unary())

    def _parse_function(self, *given: Any, **named: Any) -> Any:
        return self._placed("call", self._curr, super()._parse_function(*given, **named))

    def _parse_order(self, *given: Any, **named: Any) -> Any:
        first, found = self._curr, super()._parse_order(*given, **named)
        return self._placed("clause", first, found) if isinstance(found, exp.Order) else found

    def _parse_ordered(self, *given: Any, **named: Any) -> Any:
        return self._placed("key", self._curr, super()._parse_ordered(*given, **named))

    def _placed(self, key: str, first: Token, found: exp.Expr | None) -> exp.Expr | None:
        """Of what was just read, from this word on."""
        if found is not None:
            found.meta[key] = (first.start, self._prev.end + 1)
        return found

    def _parse_paren(self) -> Any:
        start = self._curr.start if self._curr else 0
        found = super()._parse_paren()
        if isinstance(found, exp.Subquery):
            found.meta["brackets"] = (start, self._prev.end + 1)
        return found

    def _parse_expression(self) -> Any:
        found = super()._parse_expression()
        if found is not None:
            found.meta["end of column"] = self._prev.end + 1
        return found

    def _parse_between(self, this: exp.Expr | None) -> Any:
        return self._noted(partial(super()._parse_between, this))

    def _parse_in(self, this: exp.Expr | None, alias: bool = False) -> Any:
        return self._noted(partial(super()._parse_in, this, alias))

    def _noted(self, read: Callable[[], exp.Expr]) -> exp.Expr:
        """What stands behind BETWEEN or IN: where it begins and ends, and whether NOT stood before that word."""
        denied, behind = self._tokens[self._index - 2].token_type is TokenType.NOT, self._prev.end + 1
        found = read()
        found.meta.update(denied=denied, behind=behind, stop=self._prev.end + 1)
        return found


def with_comparisons(sql: str, anew: Callable[[exp.Expr], Change | None]) -> str:
    """The query with what `anew` says of each comparison: from where to where it is, and what stands there instead."""
    changes, size, tree = [], 0, tree_of(sql)
    for start, stop, put in filter(None, map(anew, comparisons(tree) if tree else ())):
        changes.append((start, stop, f"({put})"))
        if (size := size + len(put)) > SQL_BYTES_MAX:
            raise Unsupported(
                "so many comparisons of intervals or decimals are not supported: give the numbers in quotes"
            )
    return changed(sql, changes)


def comparisons(tree: exp.Expr) -> Iterable[exp.Expr]:
    """All that it has, the outer ones first."""
    return tree.find_all(*_COMPARISONS)


def tree_of(sql: str) -> exp.Expr | None:
    """Of a query, with the places of its parts; None where it cannot be read here."""
    statement = statements(sql)[0]
    try:
        (tree,) = _Placing(dialect=People).parse(list(statement.words[statement.query_start :]), sql)
    except (SqlglotError, SqlSyntax, ValueError, RecursionError):
        return None
    return tree


def changed(sql: str, changes: Iterable[Change]) -> str:
    """The text with these changes, but for those within another one."""
    parts, at = [], 0
    for start, stop, put in sorted(changes):
        if start >= at:
            parts += [sql[at:start], put]
            at = stop
    return "".join([*parts, sql[at:]])
