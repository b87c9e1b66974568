"""Columns of a SELECT of InfluxQL that are not translated. Each refusal says what to write instead."""

from collections.abc import Collection, Sequence

from groundwork.core.errors import BadInput
from groundwork.core.table import ColumnRole, Table
from metasrv_frontend.core.influx_words import Token

_OF_ANY_TYPE = ("count", "first", "last", "min", "max", "percentile")
_END = Token("sign", "")


def check_column(tokens: Sequence[Token], table: Table, aggregates: Collection[str], changes: Collection[str]) -> None:
    """Raises BadInput. Only these functions are known, and only a change may take an aggregate in place of a field."""
    words = [*tokens, _END, _END, _END]
    if words[0].kind == "pattern":
        raise BadInput("q", "a pattern in place of a field is not known here: name each field, or take all by *")
    for word, sign, given, after in zip(words, words[1:], words[2:], words[3:], strict=False):
        if word.is_word("DISTINCT") and sign.kind in ("name", "word") and not sign.is_word("AS"):
            raise BadInput("q", "DISTINCT is not known here: ask in SQL, or by SHOW TAG VALUES for a tag")
        if word.kind != "word" or not sign.is_word("("):
            continue
        function = word.text.lower()
        if function not in aggregates and function not in changes:
            raise BadInput(
                "q", f"{function}() is not known here ({', '.join([*aggregates, *changes])} are): ask in SQL"
            )
        if given.kind != "word" or not after.is_word("("):
            _check_field(function, given, table)
        elif function not in changes or given.text.lower() not in aggregates:
            raise BadInput("q", f"{given.text}() within {function}() is not known here: ask in SQL")


def _check_field(function: str, given: Token, table: Table) -> None:
    if given.is_word("*") or given.kind == "pattern":
        raise BadInput(
            "q",
            f'{function}() of several fields is not known here: name each, as in {function}("a"), {function}("b"). '
            "SHOW FIELD KEYS lists them. Only count(*), first(*) or last(*) may stand as the one column, without AS",
        )
    column = table.schema.column(given.text)
    if column and column.type in ("string", "bool") and function not in _OF_ANY_TYPE:
        is_tag = column.role is ColumnRole.TAG
        what = "tag: name a field" if is_tag else f"{column.type}: take count(), first() or last()"
        raise BadInput("q", f"{function}() takes numbers, and {given.text!r} is a {what}")
