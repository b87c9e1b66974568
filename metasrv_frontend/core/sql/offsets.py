"""Below an OFFSET without a LIMIT, the engine drops the sort of a subquery, and so leaves out other rows.

So each gets a LIMIT that no table reaches. The outermost query needs none, and its sort can still go to the disk.
"""

from collections.abc import Iterator, Sequence

from sqlglot import Token, TokenType

from metasrv_frontend.core.sql.rewrites import Change, changed
from metasrv_frontend.core.sql.text import statements

_ALL = f" {10**18} "
_COUNTS = (TokenType.NUMBER, TokenType.L_PAREN)  # before other words, `offset` may be a name


def with_limits_at_offsets(sql: str, is_view: bool) -> str:
    """The same query. All of a view is a subquery."""
    if "offset" not in sql.lower():
        return sql
    words, changes = statements(sql)[0].words, list[Change]()
    levels: list[dict[TokenType, int]] = [{}]  # of each open bracket: where the counts of its clauses are
    for at, word in enumerate(words):
        before = words[at - 1].token_type
        if before is TokenType.LIMIT or word.token_type in _COUNTS or word.text.lower() == "cast":
            levels[-1][before] = at
        if word.token_type is TokenType.L_PAREN:
            levels.append({})
        elif word.token_type is TokenType.R_PAREN and len(levels) > 1:
            changes += _limited(words, levels.pop())
    return changed(sql, [*changes, *(_limited(words, levels[0]) if is_view else ())])


def _limited(words: Sequence[Token], counts: dict[TokenType, int]) -> Iterator[Change]:
    offset, limit = counts.get(TokenType.OFFSET), counts.get(TokenType.LIMIT)
    if offset is None or words[offset].text == "0":
        return
    if limit is None:
        yield words[offset - 1].start, words[offset - 1].start, f" LIMIT{_ALL}"
    elif words[limit].token_type in (TokenType.ALL, TokenType.NULL):
        yield words[limit].start, words[limit].end + 1, _ALL
