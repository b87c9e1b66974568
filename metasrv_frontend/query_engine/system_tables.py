"""Answers queries of PostgreSQL's system tables, in a process of its own as every query.

The engine is DuckDB: what tools ask has subqueries and functions that DataFusion does not have.
"""

import json
import re
from collections.abc import Mapping
from typing import Any

import duckdb
import pyarrow as pa
from msgspec.structs import replace

from metasrv_frontend.core.postgres.catalog_sql import rewritten
from metasrv_frontend.core.postgres.system_tables import LAYOUT, filled, helper_tables, system_tables
from metasrv_frontend.core.results import Code, QueryFailed, arrow_stream
from metasrv_frontend.query_engine.answering import begin
from metasrv_frontend.query_engine.wire import Answer, SystemQuestion

_VIEWS = (
    "pg_views JOIN pg_namespace ON nspname = schemaname "
    "JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = viewname"
)


def _at(value: str, rows: str, key: str, asked: str = "a") -> str:
    """A look-up, as SQL. Its columns get other names: else an argument such as `oid` would mean one of them."""
    pairs = f"SELECT {value} AS its_value, {key} AS its_key FROM {rows}"  # noqa: S608  # all are constants
    return f"(SELECT any_value(its_value) FROM ({pairs}) WHERE its_key = {asked})"  # noqa: S608


# What PostgreSQL has as functions, and the engine does not, or with other arguments. NULL: there is nothing to tell.
FUNCTIONS = f"""
pg_table_is_visible(a) AS a IN (SELECT oid FROM visible)
pg_type_is_visible(a) AS true
pg_function_is_visible(a) AS true
pg_collation_is_visible(a) AS true
pg_relation_is_publishable(a) AS false
has_table_privilege(a, b) AS true, (a, b, c) AS true
has_any_column_privilege(a, b) AS true, (a, b, c) AS true
has_schema_privilege(a, b) AS true, (a, b, c) AS true
has_database_privilege(a, b) AS true, (a, b, c) AS true
pg_is_in_recovery() AS false
name_of_class(a) AS {_at("relname", "pg_class", "oid")}
name_of_namespace(a) AS {_at("nspname", "pg_namespace", "oid")}
pg_get_userbyid(a) AS {_at("rolname", "pg_roles", "oid")}
last_names(a) AS array_to_string(list_transform(split(a, '.')[-2:], lambda x: replace(trim(x), '"', '')), '.')
thing_named(a) AS {_at("oid", "things", "name")}
to_regclass(a) AS coalesce(thing_named(last_names(a)), thing_named(last_names(if(contains(a, '"'), a, lower(a)))))
to_regnamespace(a) AS {_at("oid", "pg_namespace", "nspname")}
to_regproc(a) AS {_at("oid", "pg_proc", "proname")}
to_regrole(a) AS {_at("oid", "pg_roles", "rolname")}
to_regtype(a) AS coalesce({_at("oid", "type_titles", "name")}, {_at("oid", "type_titles", "title")})
digits_of(a, b) AS if(a = 1700 AND b >= 0, '(' || (b >> 16) || ',' || (b & 65535) || ')', '')
format_type(a, b) AS {_at("title", "type_titles", "oid")} || digits_of(a, b::INT - 4)
name_of_type(a) AS format_type(a, NULL)
pg_get_expr(a, b) AS a, (a, b, c) AS a
key_columns(a) AS {_at("columns", "key_texts", "oid")}
pg_get_constraintdef(a) AS 'PRIMARY KEY (' || key_columns(a) || ')', (a, b) AS 'PRIMARY KEY (' || key_columns(a) || ')'
pg_get_indexdef(a) AS 'CREATE UNIQUE INDEX ' || name_of_class(a) || ' USING btree (' || key_columns(a) || ')', \
    (a, b, c) AS if(b = 0, 'CREATE UNIQUE INDEX ' || name_of_class(a) || ' USING btree (' || key_columns(a) || ')', \
        split_part(key_columns(a), ', ', b))
pg_get_serial_sequence(a, b) AS NULL::TEXT
pg_get_statisticsobjdef_columns(a) AS NULL::TEXT
pg_get_function_result(a) AS NULL::TEXT
pg_get_function_arguments(a) AS NULL::TEXT
pg_get_function_identity_arguments(a) AS NULL::TEXT
view_text(a) AS {_at("definition", _VIEWS, "pg_class.oid")}
pg_get_viewdef(a) AS view_text(a), (a, b) AS view_text(a)
pg_get_triggerdef(a) AS NULL::TEXT, (a, b) AS NULL::TEXT
pg_get_partkeydef(a) AS NULL::TEXT
pg_partition_ancestors(a) AS unnest([]::BIGINT[])
col_description(a, b) AS {_at("description", "pg_description", "[objoid, objsubid]", "[a::BIGINT, b::BIGINT]")}
obj_description(a) AS col_description(a, 0), (a, b) AS col_description(a, 0)
shobj_description(a, b) AS NULL::TEXT
pg_encoding_to_char(a) AS 'UTF8'
pg_table_size(a) AS NULL::BIGINT
pg_relation_size(a) AS NULL::BIGINT, (a, b) AS NULL::BIGINT
pg_total_relation_size(a) AS NULL::BIGINT
pg_indexes_size(a) AS NULL::BIGINT
pg_database_size(a) AS NULL::BIGINT
pg_size_pretty(a) AS format_bytes(a)
pg_stat_get_numscans(a) AS NULL::BIGINT
pg_get_keywords() AS TABLE SELECT keyword_name AS word, keyword_category AS catdesc FROM duckdb_keywords()
pg_available_extensions() AS TABLE SELECT name, default_version, comment FROM pg_available_extensions
setting_named(a) AS {_at("setting", "pg_settings", "lower(name)", "lower(a)")}
_pg_expandarray(a) AS unnest(list_transform(a, lambda v, i: {{'x': v, 'n': i}}))
pg_tablespace_location(a) AS NULL::TEXT
quote_ident(a) AS if(regexp_full_match(a, '[a-z_][a-z0-9_$]*'), a, '"' || replace(a, '"', '""') || '"')
parse_ident(a) AS list_transform(regexp_extract_all(a, '"(?:[^"]|"")*"|[^.]+'), lambda x: \
    if(starts_with(x, '"'), replace(trim(x, '"'), '""', '"'), lower(x)))
array_lower(a, b) AS if(len(a) > 0, 1, NULL)
array_upper(a, b) AS if(len(a) > 0, len(a), NULL)
array_lower_from_zero(a, b) AS array_lower(a, b) - 1
array_upper_from_zero(a, b) AS array_upper(a, b) - 1
generate_subscripts_from_zero(a, b) AS generate_subscripts(a, b) - 1
"""  # noqa: S608
# Of the functions that stand for a table, those that only give rows: others keep things, or turn a log on.
TABLE_FUNCTIONS = ("generate_series", "range", "unnest", "json_each", "pg_get_keywords", "pg_timezone_names",
                   "pg_available_extensions")  # fmt: skip
_NO_TABLE = re.compile(r"Table with name (\S+) does not exist")
_CODES: dict[type[duckdb.Error], Code] = {
    duckdb.ParserException: Code.INVALID_SYNTAX,
    duckdb.CatalogException: Code.UNSUPPORTED,
    duckdb.BinderException: Code.PLAN_QUERY,
    duckdb.OutOfMemoryException: Code.RESOURCES_EXHAUSTED,
}


class SystemTables:
    """See the module docstring."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._filled: SystemQuestion | None = None  # what the tables tell of now
        self._engine = duckdb.connect(
            config={
                "threads": 1, "memory_limit": f"{bytes_max}B", "enable_external_access": "false", "temp_directory": "",
                "autoinstall_known_extensions": "false", "autoload_known_extensions": "false",
                "python_enable_replacements": "false",
            }
        )  # fmt: skip
        self._engine.execute("SET integer_division = true")
        for name in LAYOUT:
            self._engine.register(name, filled(name, {}))
        self._show(helper_tables((), ""))
        for function in FUNCTIONS.strip().replace("\\\n", "").splitlines():
            self._engine.execute(f"CREATE MACRO {function}")
        self._engine.execute("SET lock_configuration = true")

    def answer(self, question: SystemQuestion) -> tuple[Answer, bytes]:
        """What the other end is told, and the rows behind it, as an Arrow stream."""
        try:
            found = self.run(question)
        except QueryFailed as error:
            return Answer(refused=error.code, message=str(error)), b""
        body = arrow_stream(found)
        if len(body) > self._bytes_max:
            why = f"the answer is bigger than {self._bytes_max} bytes (query_bytes_max): add a LIMIT"
            return Answer(refused=Code.RESOURCES_EXHAUSTED, message=why), b""
        return Answer(rows=found.num_rows, size=len(body)), body

    def run(self, question: SystemQuestion) -> pa.Table:
        """Raises QueryFailed."""
        query = rewritten(question.sql, question.session, question.settings)
        self._fill(replace(question, sql=""))
        try:
            # Whatever a statement left in this engine, later ones of all users would find.
            if [one.type for one in self._engine.extract_statements(query)] != [duckdb.StatementType.SELECT]:
                raise QueryFailed(Code.UNSUPPORTED, "the system tables can only be read")
            self._check_functions(query)
            found: pa.Table = self._engine.sql(query).to_arrow_table()
        except duckdb.Error as error:
            raise _refusal(error) from error
        return found

    def _fill(self, known: SystemQuestion) -> None:
        """Only where something has changed: tools ask several times for each of thousands of tables."""
        if known == self._filled:
            return
        self._filled = None  # a failure may leave some of each
        tables, views = known.tables, known.views
        self._show(system_tables(tables, views, known.databases, known.session, known.settings))
        self._show(helper_tables([*tables, *(view.table for view in views)], known.session["schema"]))
        self._filled = known

    def _check_functions(self, query: str) -> None:
        """By the tree that the engine itself makes of a query. Raises QueryFailed."""

        def check(node: dict[str, Any]) -> dict[str, Any]:
            if node.get("error"):
                raise QueryFailed(Code.UNSUPPORTED, f"the system tables can only be read: {node['error_message']}")
            if node.get("type") == "TABLE_FUNCTION":
                name = node["function"].get("function_name", "").lower()
                if name not in TABLE_FUNCTIONS:
                    raise QueryFailed(Code.UNSUPPORTED, f"the system tables can only be read, and not by {name}()")
            return node

        [(tree,)] = self._engine.execute("SELECT json_serialize_sql(?)", [query]).fetchall()
        json.loads(tree, object_hook=check)

    def _show(self, tables: Mapping[str, pa.Table]) -> None:
        for name, rows in tables.items():
            self._engine.register(name, rows)


def _refusal(error: duckdb.Error) -> QueryFailed:
    text = " ".join(str(error).partition("\n")[0].split())
    missing = _NO_TABLE.search(text)
    if missing:
        return QueryFailed(
            Code.TABLE_NOT_FOUND,
            f"there is no system table {missing[1]}; a query of PostgreSQL's system tables can read no others",
        )
    return QueryFailed(_CODES.get(type(error), Code.ENGINE_EXECUTE_QUERY), text)


def main() -> None:
    """Answer one question after another, until the frontend is gone."""
    bytes_max, wire = begin()
    tables = SystemTables(bytes_max)
    while True:
        try:
            question = wire.receive(SystemQuestion)
        except EOFError:
            return
        answer, body = tables.answer(question)
        wire.send(answer, [body])
