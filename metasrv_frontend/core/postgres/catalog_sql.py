"""Queries of PostgreSQL's system tables, written again for the engine that answers them (DuckDB).

It knows most of PostgreSQL's SQL, but has system tables of its own behind these names, no types such as regclass, and
settings of its own. So names lose their `pg_catalog.`, and what is about the session becomes a literal.
"""

import re
from collections.abc import Mapping

from sqlglot import exp, parse_one
from sqlglot.errors import SqlglotError

from metasrv_frontend.core.postgres.expression_types import function_of
from metasrv_frontend.core.postgres.rows import VECTORS
from metasrv_frontend.core.postgres.system_tables import LAYOUT
from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.sql.errors import in_one_line
from metasrv_frontend.core.sql.quoting import HIDDEN
from metasrv_frontend.core.sql.spellings import values_of_list
from metasrv_frontend.core.sql.text import PLANNED, Statement

INFORMATION = "information_schema"
_PREFIX = re.compile(
    rf'(?<![\w.])(?:(?:pg_catalog|"pg_catalog")\s*\.\s*|information_schema\s*\.\s*(?=_pg_))|{HIDDEN}',
    re.DOTALL | re.IGNORECASE | re.VERBOSE,
)
NAMES = frozenset({"pg_catalog", INFORMATION, *(name for name in LAYOUT if "." not in name)})
_FUNCTIONS = ("current_setting", "set_config", "current_database", "current_schema", "current_user", "session_user",
              "current_catalog", "current_role", "version", "pg_backend_pid", "pg_is_in_recovery", "to_regtype",
              "to_regclass", "quote_ident", "current_schemas")  # fmt: skip
_ASKED = re.compile(
    rf"{HIDDEN}|(?<![\w.])(?P<word>{'|'.join([*NAMES, *_FUNCTIONS, 'from'])})\b", re.DOTALL | re.IGNORECASE | re.VERBOSE
)
# Metabase and Sequel quote each name. Other names in quotes stay those of people's tables, such as "pg_locks".
_QUOTED_NAMES = frozenset({'"pg_catalog"', f'"{INFORMATION}"', '"pg_class"', '"pg_constraint"'})
_NAMED_SELECT = re.compile(rf"{HIDDEN}|\bas\s++select(?=\s*+,)", re.DOTALL | re.IGNORECASE | re.VERBOSE)
# asyncpg looks up each type of list before it uses it. Its own query for that would return a list of another type,
# which it would look up in turn, without end. So it gets the answer to a simpler query.
_ASKED_TYPES = re.compile(r"any\((NULL|'\{[\d,]*\}')::oid\[\]\)")
_TYPES_FOR_ASYNCPG = (
    "SELECT oid, 'pg_catalog' AS ns, typname AS name, typtype AS kind, typelem AS elemtype, typdelim AS elemdelim, "
    "name_of_type(typelem) AS elemtype_name, NULL AS basetype, NULL AS range_subtype, NULL AS attrtypoids "
    "FROM pg_type WHERE oid = any({}::int8[])"
)
_TYPE_LISTS = re.compile(rf"{HIDDEN}|::regtype\[\]", re.DOTALL | re.IGNORECASE | re.VERBOSE)  # sqlglot cannot read it
_ARRAY = re.compile(r"\{[\d,]*\}")
_FROM_ZERO = VECTORS | {"indclass", "indcollation"}
_OF_PLACES = ("generate_subscripts", "array_lower", "array_upper")
_TEXTS = frozenset({"name", "char", "bpchar", "regproc", "aclitem", "xid", "inet", "unknown"})
# Types of things that have a number and a name: the function from a number to a name, and back.
_THINGS = {
    "regclass": ("name_of_class", "to_regclass"),
    "regtype": ("name_of_type", "to_regtype"),
    "regnamespace": ("name_of_namespace", "to_regnamespace"),
    "regrole": ("pg_get_userbyid", "to_regrole"),
}
_SESSION: dict[type[exp.Expr], str] = {
    exp.CurrentUser: "user",
    exp.SessionUser: "user",
    exp.CurrentSchema: "schema",
    exp.CurrentDatabase: "database",
    exp.CurrentCatalog: "database",
    exp.CurrentVersion: "version",
}
_WORDS = {"user": "user", "current_role": "user", "version": "version"}

_SESSION_WORDS = {
    "current_user": "user", "session_user": "user", "current_role": "user", "current_database": "database",
    "current_catalog": "database", "current_schema": "schema", "database": "schema", "version": "version",
}  # fmt: skip
_SESSION_CALL = re.compile(
    rf"{HIDDEN}|(?<![\w.])(?P<word>(?:current_(?:user|role|catalog|schema)|session_user)\b(?!\s*\()"
    rf"|(?:current_(?:database|schema)|database|version)(?=\s*\(\s*\)))(?:\s*\(\s*\))?",
    re.DOTALL | re.IGNORECASE | re.VERBOSE,
)
_SELECT, _ENDS = re.compile(r"\bselect\s+\Z", re.IGNORECASE), re.compile(r"\s*(?:,|from\b|;|\Z)", re.IGNORECASE)


def is_of_system(sql: str) -> bool:
    """Whether a query asks PostgreSQL's system tables, or for nothing but what they and the session know."""
    matches = (match for match in _ASKED.finditer(sql) if match["word"] or match[0] in _QUOTED_NAMES)
    found = {match[0].strip('"').lower() for match in matches if sql[match.start() - 1 : match.start()] != "."}
    return bool(found - {"from"} if "from" not in found else found & {*NAMES, "current_schemas"})


def can_flow(statement: Statement) -> bool:
    """Whether it is a query whose columns are known before, and whose rows can leave while it runs."""
    return statement.verb in PLANNED and not is_of_system(statement.text)


def with_session(sql: str, session: Mapping[str, str]) -> str:
    """Any other query, with what it asks of the session written in."""

    def put(found: re.Match[str]) -> str:
        if not found["word"]:
            return found[0]
        word = found["word"].lower()
        value = "'" + session[_SESSION_WORDS[word]].replace("'", "''") + "'"
        first = _SELECT.search(sql[max(0, found.start() - 10) : found.start()])
        return f'{value} AS "{word}"' if first and _ENDS.match(sql, found.end()) else value

    return _SESSION_CALL.sub(put, sql)


def rewritten(sql: str, session: Mapping[str, str], settings: Mapping[str, str]) -> str:
    """The query for the engine. Raises QueryFailed for what cannot be read, and for a setting that is not known."""
    plain = _PREFIX.sub(lambda found: found["hidden"] or "", sql)
    plain = _TYPE_LISTS.sub(lambda found: found["hidden"] or "::int8[]", plain)
    plain = _NAMED_SELECT.sub(lambda found: found["hidden"] or 'AS "select"', plain)
    if plain.startswith("WITH RECURSIVE typeinfo_tree") and (asked := _ASKED_TYPES.search(plain)):
        plain = _TYPES_FOR_ASYNCPG.format(asked[1])
    try:
        query = parse_one(plain, dialect="postgres")
    except (SqlglotError, ValueError, RecursionError, AttributeError) as error:  # the last is for `|> LIMIT 1`
        raise QueryFailed(Code.INVALID_SYNTAX, in_one_line(error)) from error
    if not isinstance(query, exp.Query):
        raise QueryFailed(Code.UNSUPPORTED, "the system tables can only be read")
    for column in query.selects:
        if isinstance(column, exp.CurrentVersion):  # knex reads it by its name when it connects
            column.replace(exp.alias_(column.copy(), "version"))
        elif isinstance(query, exp.Select) and _is_vector(vector := column.unalias()):
            text = exp.func("array_to_string", vector.copy(), exp.Literal.string(" "))
            column.replace(exp.alias_(text, column.args.get("alias") or vector.this))
    _count_from_zero(query)
    lower = {name.lower(): value for name, value in settings.items()}
    for node in reversed(list(query.walk())):  # what is inside comes first
        made = _changed(node, session, lower)
        if made is not node:
            node.replace(made)
    return query.sql(dialect="duckdb")


def _changed(node: exp.Expr, session: Mapping[str, str], settings: Mapping[str, str]) -> exp.Expr:
    if type(node) in _SESSION:
        return exp.Literal.string(session[_SESSION[type(node)]])
    match node:
        case exp.Table():
            return _table(node)
        case exp.Unnest() if node.alias and not node.alias_column_names:  # its one column has the same name
            node.args["alias"].set("columns", [node.args["alias"].this.copy()])
        case exp.Select() if not node.expressions:  # which PostgreSQL takes behind EXISTS
            return node.select("1")
        case exp.Column() if node.name.lower() in _WORDS and not (node.table or node.this.quoted):
            return exp.Literal.string(session[_WORDS[node.name.lower()]])
        case exp.Column(parent=exp.EQ() | exp.NEQ() as comparison) if node.name.lower() in ("typreceive", "typinput"):
            by_name = any(literal.is_string for literal in comparison.find_all(exp.Literal))
            return node if by_name else exp.func("to_regproc", node.copy())  # a function has a name and a number
        case exp.Column() if node.db.lower() == INFORMATION:
            node.set("db", None)
        case exp.Operator() if node.text("operator") == "~":
            return exp.RegexpLike(this=node.this, expression=node.expression)
        case exp.Like() | exp.ILike() if not isinstance(node.parent, exp.Escape) and _has_backslash(node.expression):
            return exp.Escape(this=node.copy(), expression=exp.Literal.string("\\"))  # the engine has no default
        case exp.CurrentSchemas():
            implicit = ["pg_catalog"] if node.this == exp.true() else []
            return exp.array(*map(exp.Literal.string, [*implicit, session["schema"]]))
        case exp.EQ() | exp.NEQ() if (function_of(node.this), function_of(node.expression)) in _THINGS.values():
            node.set("this", node.this.expressions[0])  # in `oid::regtype = 'text'::regtype` numbers are compared
        case exp.Format() if node.this.is_string:
            return _formatted(node)
        case exp.Collate():
            inner: exp.Expr = node.this
            return inner
        case exp.Cast():
            return _cast(node)
        case exp.EQ(expression=exp.Any(this=exp.Paren(this=exp.Literal(is_string=True) as listed))):
            return _among(node, listed.name)
        case exp.EQ(expression=exp.Any(this=exp.Paren(this=exp.Column() as listed))):
            return exp.func("list_contains", listed, node.this)  # as a subquery, no outer join would take it
        case exp.Literal(parent=exp.Paren(parent=exp.Any())):
            return node
        case exp.Literal() if node.is_string and _ARRAY.fullmatch(node.name):
            return exp.Literal.string(f"[{node.name[1:-1]}]")
        case exp.Anonymous():
            return _function(node, session, settings)
    return node


def _count_from_zero(query: exp.Query) -> None:
    """The engine counts each list from 1. A vector counts from 0, also under another name and as `indkey::int2[]`.

    Vectors are known by their names in the whole query. So another list that has such a name counts from 0, too.
    """
    names = {*_FROM_ZERO}

    def is_from_zero(value: exp.Expr) -> bool:
        while isinstance(value, exp.Paren | exp.Coalesce) or (isinstance(value, exp.Cast) and value.is_type("array")):
            value = value.this
        return isinstance(value, exp.Column) and value.name.lower() in names

    for named in reversed(list(query.find_all(exp.Alias, exp.CTE, exp.Subquery))):
        if isinstance(named, exp.Alias):
            columns = [(named.alias, named.this)]
        else:
            columns = list(zip(named.alias_column_names, named.this.expressions, strict=False))  # as in `i(k, n)`
        names.update(name.lower() for name, value in columns if is_from_zero(value.unalias()))
    for node in reversed(list(query.walk())):
        if isinstance(node, exp.Bracket) and is_from_zero(node.this):
            for place in node.expressions:
                for end in list(place.iter_expressions()) if isinstance(place, exp.Slice) else [place]:
                    end.replace(exp.paren(end) + 1)
        elif isinstance(node, exp.ArrayPosition) and is_from_zero(node.this):
            node.replace(exp.paren(node - 1))
        elif function_of(node) in _OF_PLACES and any(map(is_from_zero, node.expressions)):
            node.set("this", f"{function_of(node)}_from_zero")


def _is_vector(value: exp.Expr) -> bool:
    """PostgreSQL writes these lists as `1 2`."""
    return isinstance(value, exp.Column) and value.name.lower() in VECTORS


def _formatted(call: exp.Expr) -> exp.Expr:
    """The engine's `format` has other marks, and its `printf` has none for a name."""
    marks = [mark for mark in re.findall("%.", call.name) if mark != "%%"]
    given = zip(marks, call.expressions, strict=False)
    values = (exp.func("quote_ident", one) if mark == "%I" else exp.cast(one, "TEXT") for mark, one in given)
    pattern = exp.Literal.string(re.sub("%.", lambda mark: mark[0].replace("I", "s"), call.name))
    return exp.Anonymous(this="printf", expressions=[pattern, *values])


def _has_backslash(pattern: exp.Expr) -> bool:
    return not isinstance(pattern, exp.Any | exp.All) and any("\\" in one.name for one in pattern.find_all(exp.Literal))


def _among(comparison: exp.Expr, listed: str) -> exp.Expr:
    """`= ANY ('{a,b}')`, as clients send a list."""
    if (values := values_of_list(listed)) is None:
        return comparison
    among = [parse_one(one, dialect="postgres") for one in values]
    return exp.In(this=comparison.this, expressions=among) if among else exp.false()


def _table(table: exp.Table) -> exp.Expr:
    alias = table.args.get("alias")
    if isinstance(table.this, exp.Func) and alias is not None and not alias.columns:
        if not isinstance(table.this, exp.ExplodingGenerateSeries):  # one value is a table of one row there
            return exp.select(exp.alias_(table.this, alias.name)).subquery(alias.name)
        alias.set("columns", [alias.this.copy()])
    elif table.db.lower() == INFORMATION:
        name = exp.to_identifier(f"{INFORMATION}.{table.name.lower()}", quoted=True)
        return exp.Table(this=name, alias=alias or exp.TableAlias(this=table.this), joins=table.args.get("joins"))
    return table


def _cast(cast: exp.Cast) -> exp.Expr:
    kind = cast.to.sql(dialect="postgres").lower().strip('"')
    if kind in _THINGS:
        named = cast.this.is_string or function_of(cast.this) == "printf"
        return exp.func(_THINGS[kind][named], cast.this)
    if kind.endswith("[]") and cast.this.is_string and cast.this.name[:1] == "{":
        return exp.cast(exp.Literal.string(f"[{cast.this.name[1:-1]}]"), cast.to)
    if kind == "regprocedure" and cast.this.is_string:  # no two functions here have one name
        return exp.Literal.string(cast.this.name.partition("(")[0])
    if kind == "oid":
        return exp.cast(cast.this, "BIGINT")
    return exp.cast(cast.this, "TEXT") if kind in _TEXTS else cast


def _function(call: exp.Anonymous, session: Mapping[str, str], settings: Mapping[str, str]) -> exp.Expr:
    name = call.name.lower()
    if name == "json_build_object":
        return exp.func("json_object", *call.expressions)
    if name == "pg_backend_pid":
        return exp.cast(exp.Literal.number(0), "int")
    if name in _WORDS:
        return exp.Literal.string(session[_WORDS[name]])
    if name not in ("current_setting", "set_config") or not call.expressions:
        return call
    if call.expressions[0].find(exp.Null) is not None:  # the statement has no values yet
        return exp.cast(exp.null(), "text")
    if name == "current_setting" and isinstance(call.expressions[0], exp.Column):
        return exp.func("setting_named", call.expressions[0])
    asked = call.expressions[0].name
    if name == "set_config":
        value: exp.Expr = call.expressions[1]
        if asked.lower() in ("timezone", "search_path") and not isinstance(value, exp.Null):  # NULL: it is described
            raise QueryFailed(Code.UNSUPPORTED, f"set_config of {asked} within a query is not supported: write SET")
        return value
    if asked.lower() not in settings:
        if len(call.expressions) > 1:
            return exp.null()
        raise QueryFailed(Code.INVALID_ARGUMENTS, f"there is no setting {asked!r}")
    return exp.Literal.string(settings[asked.lower()])
