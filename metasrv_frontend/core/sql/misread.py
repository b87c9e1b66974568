"""Conditions that the engine would answer wrongly without a word, and that are not written anew: they are refused."""

import re

from sqlglot import exp

from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.quoting import HIDDEN
from metasrv_frontend.core.sql.rewrites import tree_of

_BIT_RANKS = {exp.BitwiseOr: 0, exp.BitwiseLeftShift: 1, exp.BitwiseRightShift: 1, exp.BitwiseAnd: 2}  # in the engine
_TEXTS = re.compile(HIDDEN, re.DOTALL | re.VERBOSE)
_SIGNS = re.compile(r"<<|>>|&|\|\|?|\)\s*+is\b|\b(?:exists|offset|limit|case|in|with|rand|random|uuid)\b")
_CHANCE = ("rand", "random", "uuid")


def check_conditions(sql: str) -> None:
    """Raises Unsupported, with what to write instead."""
    if _may_be_misread(sql) and (tree := tree_of(sql)):
        for check in (_check_exists, _check_bits, _check_rows, _check_lists, _check_chance):
            check(tree)


def _may_be_misread(sql: str) -> bool:
    """Whether it has the words of such a condition. To parse every query would take seconds for a long one."""
    signs = _SIGNS.findall(_TEXTS.sub(" ", sql).lower())
    there = set(signs)
    return (
        len(there & {"<<", ">>", "&", "|"}) > 1
        or any(sign.startswith(")") for sign in there)
        or ("exists" in there and not there.isdisjoint(("offset", "limit")))
        or ("in" in there and "case" in signs[signs.index("in") :])
        or ("with" in there and not there.isdisjoint(_CHANCE))
    )


def _check_exists(tree: exp.Expr) -> None:
    """The engine turns a subquery with a condition into a join, and passes over its OFFSET then."""
    for exists in tree.find_all(exp.Exists):
        if exists.find(exp.Where) and any(offset.expression.name != "0" for offset in exists.find_all(exp.Offset)):
            raise Unsupported("OFFSET within EXISTS is not supported: write (SELECT count(*) ...) > n")


def _check_bits(tree: exp.Expr) -> None:
    """In PostgreSQL these go from left to right. In the engine `&` comes first, then the shifts, then `|`."""
    for one in tree.find_all(*_BIT_RANKS):
        if _BIT_RANKS[type(one)] > _BIT_RANKS.get(type(one.this), len(_BIT_RANKS)):
            raise Unsupported("a mix of &, |, << and >> is not supported: write brackets, as in (n >> 1) & 1")


def _check_rows(tree: exp.Expr) -> None:
    """To the engine a row is never null."""
    for one in tree.find_all(exp.Is):
        row = one.this.unnest()
        if isinstance(row, exp.Tuple) or (isinstance(row, exp.Anonymous) and row.name.lower() == "row"):
            raise Unsupported("IS NULL of a row is not supported: write IS NULL for each column")


def _check_lists(tree: exp.Expr) -> None:
    """The engine may work out a CASE in a list once, without any row, and take that for all."""
    for one in tree.find_all(exp.In):
        cases = (case for value in one.expressions for case in value.find_all(exp.Case))
        if any(case.find(exp.Column) and case.parent_select is one.parent_select for case in cases):
            raise Unsupported("CASE with a column in the list of IN is not supported: write = and OR")


def _check_chance(tree: exp.Expr) -> None:
    """PostgreSQL computes a query of WITH once. The engine does it wherever it is named, and draws anew."""
    for clause in tree.find_all(exp.With):
        drawn: set[str] = set()
        for one in clause.expressions:
            calls = {call.name.lower() for call in one.find_all(exp.Anonymous)}
            if one.find(exp.Rand, exp.Uuid) or not calls.isdisjoint(_CHANCE) or not drawn.isdisjoint(_named(one)):
                name = one.alias.lower()
                drawn.add(name)
                if _named(clause.parent or tree).count(name) - _named(one).count(name) > 1:
                    raise Unsupported(
                        f"{one.alias} of WITH is named twice, and would have other values of random() or uuid() each "
                        "time: keep its rows by CREATE TABLE ... AS"
                    )


def _named(query: exp.Expr) -> list[str]:
    return [table.name.lower() for table in query.find_all(exp.Table) if not table.db]
