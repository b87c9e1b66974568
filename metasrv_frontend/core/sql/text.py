"""SQL text cut into statements, and each of them read."""

import re
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple, cast

from sqlglot import Token, TokenType
from sqlglot.errors import SqlglotError, TokenError

from metasrv_frontend.core.sql.dialect import QUERY_WORDS, People, StatementParser
from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported
from metasrv_frontend.core.sql.parts import NOT_SUPPORTED
from metasrv_frontend.core.sql.plain_inserts import plain_insert
from metasrv_frontend.core.sql.plain_texts import with_plain_texts
from metasrv_frontend.core.sql.quoting import folded
from metasrv_frontend.core.sql.statements import Insert, Parsed

SQL_BYTES_MAX = 1 << 20
QUERIES = frozenset({"SELECT", "WITH", "VALUES", "EXPLAIN", "(", "TABLE"})
PLANNED = QUERIES - {"EXPLAIN"}  # whose columns are known before they run
SHOWS = QUERIES | {"SHOW", "DESCRIBE", "DESC"}  # what changes nothing
READS = SHOWS | {"USE", "SET"}  # what changes nothing but its session
# What people know from other databases, and do not find here.
_ELSEWHERE = {
    **dict.fromkeys(("ANALYZE", "CALL", "GRANT", "MERGE", "REVOKE", "VACUUM"), ""),
    **dict.fromkeys(("UPDATE", "REPLACE"), "INSERT a row with the same key and time, which replaces it"),
    **dict.fromkeys(("BEGIN", "START", "COMMIT", "ROLLBACK"), "each statement counts by itself"),
    "TQL": "a Prometheus server answers PromQL over what is stored here, by remote read",
}
_KNOWN = (
    "there are SELECT, INSERT, DELETE, TRUNCATE, CREATE, ALTER, DROP, COPY, SHOW, DESCRIBE, EXPLAIN, ADMIN, USE and "
    "SET TIME_ZONE"
)
_CHANGES = ("ADMIN", "ALTER", "COPY", "CREATE", "DELETE", "DROP", "INSERT", "TRUNCATE")
_OF_POSTGRES = ("ABORT", "CLOSE", "DEALLOCATE", "DISCARD", "END", "RELEASE", "RESET", "SAVEPOINT", "UNLISTEN")
_VERBS = frozenset({*READS, *_CHANGES, *_OF_POSTGRES, *_ELSEWHERE})
_DIALECT = People()
_LONE_RETURN = re.compile(r"\r(?!\n)")


class Statement(NamedTuple):
    """One statement of a text: from its first word to its last, without the semicolon."""

    sql: str  # the text in which the words have their places
    words: Sequence[Token]
    values: tuple[list[str], ...] = ()  # of an INSERT of which only the beginning is in `words`
    size: int = 0  # of all its text

    @property
    def text(self) -> str:
        """The statement alone."""
        return self.sql[self.words[0].start : self.words[-1].end + 1]

    @property
    def verb(self) -> str:
        """The first word, in upper case."""
        return self.words[0].text.upper()

    @property
    def query_start(self) -> int:
        """The place of the first word of a query, behind EXPLAIN and its options."""
        begins = (*QUERY_WORDS, TokenType.VALUES, TokenType.FROM)
        for place, (word, behind) in enumerate(pairwise(self.words)):
            if (behind if word.token_type is TokenType.L_PAREN else word).token_type in begins:
                return place
        return 0

    @property
    def analyzes(self) -> bool:
        """Whether an EXPLAIN runs the query, too."""
        options = pairwise(word.text.upper() for word in self.words[: self.query_start + 1])
        return any(name == "ANALYZE" and value not in ("FALSE", "OFF", "0") for name, value in options)

    def names(self) -> set[str]:
        """What may be a table's name in it: lower case unless quoted."""
        return {as_name(word) for word in self.words if word.token_type is not TokenType.STRING}


def as_name(word: Token) -> str:
    """The name that this word means: lower case unless quoted."""
    return word.text if word.token_type is TokenType.IDENTIFIER else folded(word.text)


def statements(sql: str) -> list[Statement]:
    """Cut text at its semicolons. Raises SqlSyntax."""
    if len(sql.encode()) > SQL_BYTES_MAX:
        raise SqlSyntax(f"the text is longer than {SQL_BYTES_MAX} bytes")
    sql = sql.removeprefix("\N{BYTE ORDER MARK}")
    found = []
    start = 0
    while plain := plain_insert(sql, start):
        head = plain.head + "(0)"
        found.append(Statement(head, _words(head), plain.values, plain.end - start))
        start = plain.end
    rest = with_plain_texts(sql[start:])
    words = _words(rest)
    if "--" in rest and _LONE_RETURN.search(rest):
        rest = _with_line_feeds(rest, words)
    ends = [place for place, word in enumerate(words) if word.token_type is TokenType.SEMICOLON]
    for begin, end in zip([0, *(end + 1 for end in ends)], [*ends, len(words)], strict=True):
        if begin < end:
            if found and words[begin].text.upper() not in _VERBS:  # it may be the end of a DELETE's condition
                stray = f"there is a semicolon before {words[begin].text[:40]}, which begins no statement here"
                raise SqlSyntax(f"{stray}, so nothing was run")
            found.append(Statement(rest, words[begin:end], size=words[end - 1].end - words[begin].start))
    if not found:
        raise SqlSyntax("there is no statement")
    return found


def _with_line_feeds(sql: str, words: Sequence[Token]) -> str:
    """A carriage return ends a comment here and in PostgreSQL, but not in the engine. Each word keeps its place."""
    parts, at = [], 0
    for word in words:
        parts += [sql[at : word.start].replace("\r", "\n"), sql[max(at, word.start) : word.end + 1]]
        at = max(at, word.end + 1)
    return "".join([*parts, sql[at:]])


def _words(sql: str) -> list[Token]:
    try:
        return _DIALECT.tokenize(sql)
    except TokenError as error:
        raise SqlSyntax(f"cannot be read: {error}") from error


def parse(statement: Statement) -> Parsed:
    """Read a statement that is not a query. Raises SqlSyntax, BadInput."""
    if statement.words[0].token_type not in StatementParser.STATEMENT_PARSERS:
        raise (Unsupported if statement.verb in _ELSEWHERE else SqlSyntax)(
            f"{statement.verb} is not supported: {_ELSEWHERE.get(statement.verb) or _KNOWN}"
        )
    for before, word in pairwise(statement.words):
        if word.token_type is TokenType.COMMA and before.token_type in (TokenType.COMMA, TokenType.L_PAREN):
            raise SqlSyntax(f"there is nothing before a comma in line {word.line}")
    try:
        (parsed,) = _DIALECT.parser().parse(list(statement.words), statement.sql)
    except (SqlglotError, ValueError) as error:  # the library raises the second for an empty name
        raise (Unsupported if str(error).endswith(NOT_SUPPORTED) else SqlSyntax)(str(error)) from error
    except IndexError as error:  # the library takes the arguments of some functions without counting them
        raise SqlSyntax("a function has too few arguments") from error
    except RecursionError as error:
        raise SqlSyntax("the statement is too deep: put fewer brackets into each other") from error
    if isinstance(parsed, Insert) and statement.values:
        return parsed._replace(values=statement.values)
    return cast(Parsed, parsed)
