"""Statements about the connection are read to their end. Where a semicolon is missing, the next one is not lost."""

import re
from itertools import pairwise

from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.sql.text import Statement

_VERBS = frozenset({"BEGIN", "START", "COMMIT", "END", "ROLLBACK", "ABORT", "SAVEPOINT", "RELEASE", "SET"})
_VALUE = r"""(?>'[^']*+'|"[^"]*+"|[^\s,'"])++"""
_MODES = r"(?>[\s,]++(?:ISOLATION|LEVEL|SERIALIZABLE|REPEATABLE|READ|(?:UN)?COMMITTED|ONLY|WRITE|NOT|DEFERRABLE)\b)*+"
_WORK = r"(?:\s(?:WORK|TRANSACTION)\b)?"
_WHOLE = re.compile(
    rf"""(?:BEGIN|START){_WORK}{_MODES}
    | (?:ROLLBACK{_WORK}\sTO|RELEASE)(?:\sSAVEPOINT)?\s{_VALUE} | SAVEPOINT\s{_VALUE}
    | (?:COMMIT|END|ROLLBACK|ABORT){_WORK}(?:\sAND(?:\sNO)?\sCHAIN)?
    | SET\s(?:SESSION\s|LOCAL\s)?(?:
        (?:CHARACTERISTICS\sAS\s)?TRANSACTION\b{_MODES}
        | TIME\sZONE\sINTERVAL\s?{_VALUE}(?:\sHOUR\sTO\sMINUTE)?
        | (?:TIME\sZONE\s|NAMES\s|[\w."]++(?:\s?=|\sTO\b)\s?){_VALUE}(?>\s?,\s?{_VALUE})*+
    )""",
    re.IGNORECASE | re.VERBOSE,
)


def checked_text(statement: Statement) -> str:
    """The text; of BEGIN, SET and the like without comments. Raises QueryFailed where such a one goes on."""
    if statement.verb not in _VERBS:
        return statement.text
    parts = [statement.words[0].text]
    for before, word in pairwise(statement.words):
        parts += [" " * (word.start > before.end + 1), statement.sql[max(word.start, before.end + 1) : word.end + 1]]
    text = "".join(parts)
    if (whole := _WHOLE.match(text)) and (rest := text[whole.end() :].split()):
        said = f"{statement.verb} does not go on with {rest[0][:40]!r} here: is a semicolon missing before it?"
        raise QueryFailed(Code.INVALID_SYNTAX, said)
    if whole is None and statement.verb != "SET":
        raise QueryFailed(Code.INVALID_SYNTAX, f"{statement.verb} takes the name of a savepoint")
    return text
