"""Texts and comments that the tokenizer would read otherwise than the engine, written so that both read them alike."""

import re

from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.quoting import literal

_MAY_DIFFER = re.compile(r"(?<![\w$])(?:[eE]'|\$(?!\d)\w*+\$)|/\*!")
_PART = re.compile(
    r"""(?<![\w$])[eE]'(?P<escaped>(?>[^'\\]++|\\.|'')*+)(?P<closed>')?
    |(?<![\w$])\$(?P<tag>(?!\d)\w*+)\$
    |'[^']*+'?|"[^"]*+"?|`[^`]*+`?|--[^\r\n]*+|(?P<comment>/\*)""",
    re.DOTALL | re.VERBOSE,
)
_COMMENT_EDGE = re.compile(r"/\*|\*/")
_ESCAPE = re.compile(rb"''|\\(?:([0-7]{1,3})|x([0-9a-fA-F]{1,2})|(u.{0,4}|U.{0,8})|(.))", re.DOTALL)
_LETTERS = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t"}


def with_plain_texts(sql: str) -> str:
    """`E'..'` and `$$..$$` as `'..'`, and without `/*! .. */`, which the engine would run. Raises SqlSyntax."""
    if not _MAY_DIFFER.search(sql):
        return sql
    parts, at = [], 0
    while found := _PART.search(sql, at):
        put, end = found[0], found.end()
        if found["comment"]:
            put, end = " ", _end_of_comment(sql, end)
        elif found["tag"] is not None:
            if (close := sql.find(found[0], end)) < 0:
                raise SqlSyntax(f"a text that begins with {found[0][:20]} has no end")
            put, end = f" {literal(sql[end:close])} ", close + len(found[0])
        elif found["escaped"] is not None:
            if not found["closed"]:
                raise SqlSyntax("a text that begins with E' has no end")
            put = f" {literal(_unescaped(found['escaped']))} "
        parts += [sql[at : found.start()], put]
        at = end
    return "".join([*parts, sql[at:]])


def _end_of_comment(sql: str, at: int) -> int:
    depth = 1
    for edge in _COMMENT_EDGE.finditer(sql, at):
        depth += 1 if edge[0] == "/*" else -1
        if not depth:
            return edge.end()
    raise SqlSyntax("a comment has no end")


def _unescaped(text: str) -> str:
    try:
        return _ESCAPE.sub(_meant, text.encode()).decode()
    except ValueError as error:
        raise SqlSyntax("an escape in E'...' is no character") from error


def _meant(found: re.Match[bytes]) -> bytes:
    if found[1] or found[2]:
        return bytes([int(found[1], 8) if found[1] else int(found[2], 16)])
    if found[3]:
        return found[0].decode("unicode_escape").encode()
    return _LETTERS.get(found[4], found[4] or b"'")
