"""Clauses that the engine reads and then passes over without a word: a query that has one is refused."""

import re
from collections.abc import Sequence

from sqlglot import Token, TokenType

from metasrv_frontend.core.sql.errors import Unsupported

_STAND_INS = {TokenType.STRING: "'", TokenType.IDENTIFIER: '"', TokenType.NUMBER: "0"}
_NO_NAME = r"(?! AS (?:NOT |MATERIALIZED )*\( | \( )"  # of a subquery, as in `WITH totals AS`
# Over words in upper case, with a space on each side.
_CLAUSES = {
    rf" WITH (?:ROLLUP|CUBE|TOTALS){_NO_NAME} |(?<! BY)(?<! [,(]) GROUPING SETS ": (
        "a total behind the columns of GROUP BY is not supported: write GROUP BY ROLLUP (a, b), or CUBE"
    ),
    rf" WITH ORDINALITY{_NO_NAME} ": "WITH ORDINALITY is not supported: write row_number() OVER ()",
    r" WITH \( ": "WITH (...) within a query is not supported: write the options of a new table before AS",
    r"(?<! \.)(?<! AS) PREWHERE ": "PREWHERE is not supported: write WHERE",
    r" PARTITION \( ": "PARTITION (...) is not supported: write WHERE with the columns of that partition",
    r" SAMPLE (?:\( )?0 ": "SAMPLE is not supported: write WHERE random() < 0.1",
    r" CONNECT BY ": "CONNECT BY is not supported: write WITH RECURSIVE",
    r" \* ILIKE ": "* ILIKE is not supported: write the names of the columns",
}


def check_clauses(words: Sequence[Token]) -> None:
    """Raises Unsupported, with what to write instead."""
    text = " ".join(["", *(_STAND_INS.get(word.token_type) or word.text.upper() for word in words), ""])
    for clause, said in _CLAUSES.items():
        if re.search(clause, text):
            raise Unsupported(said)
