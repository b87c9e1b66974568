"""The dialect of sqlglot in which people write to us: what GreptimeDB adds to SQL, and names in "..." or `...`.

Only statements that are not queries are parsed here; queries go to the engine as they are.
"""

from collections.abc import Callable
from typing import Any, ClassVar

from sqlglot import TokenType, exp, tokens
from sqlglot.dialects.dialect import Dialect

from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.admin import order_of
from metasrv_frontend.core.sql.copy_options import file_form, sent_form
from metasrv_frontend.core.sql.errors import SqlSyntax
from metasrv_frontend.core.sql.nodes import Source, database_of, name_of, options_of, table_of
from metasrv_frontend.core.sql.parts import PartsParser
from metasrv_frontend.core.sql.statements import (
    AddColumns,
    ChangeType,
    CopyFrom,
    CopyIn,
    CopyOut,
    CopyTo,
    CreateLike,
    CreateView,
    Delete,
    Describe,
    DropColumns,
    DropDatabase,
    DropTable,
    DropView,
    Insert,
    InsertQuery,
    Parsed,
    RenameColumn,
    RenameTable,
    SetDatabaseTtl,
    SetTtl,
    SetZone,
    Show,
    Use,
)  # fmt: skip
from metasrv_frontend.core.sql.tables import (
    added_columns,
    check_options,
    create_as,
    create_database,
    create_table,
    ttl_ms,
)
from metasrv_frontend.core.sql.types import column_type
from metasrv_frontend.core.sql.values import DEFAULT
from metasrv_frontend.core.sql.written import select_of

QUERY_WORDS = frozenset({TokenType.SELECT, TokenType.WITH, TokenType.L_PAREN})  # with which a query begins


class Tokenizer(tokens.Tokenizer):
    """Every word is a token, also behind a word that begins a command elsewhere."""

    IDENTIFIERS: ClassVar = ['"', "`"]
    COMMANDS: ClassVar = set()
    KEYWORDS: ClassVar = {
        **{word: kind for word, kind in tokens.Tokenizer.KEYWORDS.items() if kind is not TokenType.COMMAND},
        "INT8": TokenType.BIGINT,  # of eight bytes, as in PostgreSQL
        "ADMIN": TokenType.COMMAND,
    }


class StatementParser(PartsParser):
    """Reads one statement."""

    STATEMENT_PARSERS: ClassVar = {
        TokenType.COMMAND: lambda self: self.admin(),
        TokenType.COPY: lambda self: self.copy(),
        TokenType.CREATE: lambda self: self.create(),
        TokenType.DROP: lambda self: self.drop(),
        TokenType.ALTER: lambda self: self.alter(),
        TokenType.DELETE: lambda self: self.delete(),
        TokenType.TRUNCATE: lambda self: self.truncate(),
        TokenType.DESC: lambda self: self.describe(),
        TokenType.DESCRIBE: lambda self: self.describe(),
        TokenType.INSERT: lambda self: self.insert(),
        TokenType.SET: lambda self: self.set(),
        TokenType.SHOW: lambda self: self.show(),
        TokenType.USE: lambda self: self.use(),
    }
    RANGE_PARSERS: ClassVar = {**PartsParser.RANGE_PARSERS, TokenType.TILDE: PartsParser.RANGE_PARSERS[TokenType.RLIKE]}

    def _parse_statement(self) -> Any:
        """One of ours, in place of a tree. Within one, as behind WITH, only a query can stand."""
        if self._index:
            return self._parse_select() or self.expected("a query")
        self._advance()
        read: Callable[[StatementParser], Parsed] = self.STATEMENT_PARSERS[self._prev.token_type]
        return read(self)

    def _parse_types(self, *given: Any, **named: Any) -> Any:
        """Who writes TIMESTAMP WITHOUT TIME ZONE comes from PostgreSQL, where that has microseconds."""
        kind = super()._parse_types(*given, **named)
        if not isinstance(kind, exp.DataType):
            return kind
        if not self._curr and self._prev.token_type is TokenType.ARRAY:
            self.unsupported("type ARRAY")  # at the end of a statement the library passes over that word
        last = kind.meta["last_word"] = self._prev.text.upper()  # to the parser, FLOAT, REAL and FLOAT4 are one
        bare = kind.is_type("timestamp") and not kind.expressions
        return exp.DataType.build("timestamp(6)") if bare and last == "ZONE" else kind

    def create(self) -> Parsed:
        """CREATE."""
        created = self._parse_create()
        assert isinstance(created, exp.Create)
        if created.args.get("clone"):
            self.unsupported("CLONE or COPY in CREATE")
        if created.args["kind"] in ("DATABASE", "SCHEMA"):
            return create_database(created)
        properties = created.args.get("properties")
        if created.args["kind"] == "VIEW" and not properties:
            return _create_view(created) if created.expression else self.expected("AS and a query")
        if created.args["kind"] != "TABLE":
            self.unsupported(f"CREATE {created.args['kind']}")
        if properties and isinstance(properties.expressions[0], exp.LikeProperty):
            if len(properties.expressions) > 1 or created.expression or created.args.get("replace"):
                self.unsupported("CREATE TABLE ... LIKE with other clauses")
            like = table_of(properties.expressions[0].this)
            return CreateLike(table_of(created.this), like, bool(created.args.get("exists")))
        for clause, value in created.args.items():
            if value and clause not in ("this", "kind", "exists", "properties", "expression"):
                self.unsupported(f"{clause.upper()} in CREATE TABLE")
        return create_as(created) if created.expression else create_table(created)

    def _parse_ddl_select(self) -> exp.Expr | None:
        """Behind AS: the engine reads it."""
        if self._prev.token_type is not TokenType.ALIAS:
            return None
        if self._curr.token_type not in (*QUERY_WORDS, TokenType.VALUES):
            self.expected("a query")
        return Source(this=self.rest())

    def drop(self) -> Parsed:
        """DROP."""
        dropped = self._parse_drop()
        for clause, value in dropped.args.items():
            if value and clause not in ("kind", "tables", "exists", "cascade", "restrict", "purge", "constraints"):
                self.unsupported(f"{'ON' if clause == 'cluster' else clause.upper()} in DROP")
        if dropped.args["kind"] in ("DATABASE", "SCHEMA"):
            if len(dropped.args["tables"]) > 1:
                self.unsupported("DROP of several databases")
            if_empty = dropped.args["restrict"] or (dropped.args["kind"] == "SCHEMA" and not dropped.args["cascade"])
            name = database_of(dropped.args["tables"][0])
            return DropDatabase(name, bool(dropped.args.get("exists")), bool(if_empty))
        if dropped.args["kind"] not in ("TABLE", "VIEW"):
            self.unsupported(f"DROP {dropped.args['kind']}")
        if dropped.args["restrict"]:
            self.unsupported("RESTRICT, which keeps what a view reads,")
        names = tuple(map(table_of, dropped.args["tables"]))
        return (DropView if dropped.args["kind"] == "VIEW" else DropTable)(names, bool(dropped.args.get("exists")))

    def describe(self) -> Parsed:
        """DESCRIBE."""
        self._match(TokenType.TABLE)
        return Describe(self.table())

    def show(self) -> Parsed:
        """SHOW."""
        self._match_texts(("FULL", "GLOBAL", "SESSION"))
        if self._match_texts(("DATABASES", "SCHEMAS")):
            return Show("databases", like=self.like())
        if self._match_text_seq("CREATE", "DATABASE"):
            return Show("create database", TableName(self.name(), ""))
        if self._match_text_seq("CREATE", "TABLE"):
            return Show("create table", self.table())
        if self._match_text_seq("CREATE", "VIEW"):
            return Show("create view", self.table())
        if self._match_text_seq("VIEWS"):
            return Show("views", TableName(self.of_database(), ""), self.like())
        if self._match_texts(("COLUMNS", "FIELDS")):
            return Show("columns", self.of_table(), self.like())
        if self._match_texts(("INDEX", "INDEXES", "KEYS")):
            return Show("indexes", self.of_table())
        if self._match_texts(("REGION", "REGIONS")):
            return Show("regions", self.of_table())
        if self._match_text_seq("VARIABLES"):
            return Show("variables", like=self.like())
        if self._match_text_seq("STATUS"):
            return Show("status", like=self.like())
        if not self._match_text_seq("TABLES"):
            self.expected(
                "TABLES, VIEWS, DATABASES, COLUMNS, INDEX, REGIONS, VARIABLES, STATUS, CREATE TABLE or CREATE VIEW"
            )
        return Show("tables", TableName(self.of_database(), ""), self.like())

    def of_table(self) -> TableName:
        """FROM and a table, perhaps with FROM and its database."""
        if not self._match_texts(("FROM", "IN")):
            self.expected("FROM and a table")
        table = self.table()
        return TableName(self.of_database() or table.database, table.name)

    def of_database(self) -> str:
        """FROM and a database, or none."""
        return self.name() if self._match_texts(("FROM", "IN")) else ""

    def delete(self) -> Parsed:
        """DELETE."""
        if not self._match(TokenType.FROM):
            self.expected("FROM")
        table = self.table()
        if not self._curr:
            return Delete(table, "")
        if not self._match(TokenType.WHERE):
            self.expected("WHERE")
        return Delete(table, self.source(self._parse_disjunction).name)

    def truncate(self) -> Parsed:
        """TRUNCATE."""
        self._match(TokenType.TABLE)
        return Delete(self.table(), "")

    def alter(self) -> Parsed:
        """ALTER TABLE, with one kind of change."""
        if self._match_texts(("DATABASE", "SCHEMA")):
            return SetDatabaseTtl(self.name(), self.new_ttl() or 0)
        if not self._match(TokenType.TABLE):
            self.unsupported(f"ALTER {self._curr.text.upper()}")
        table = self.table()
        if self._curr.text.upper() == "ADD":
            added = self._parse_csv(self.added_column)
            columns = added_columns(part for part, _ in added)
            may_exist = (new.name for new, (_, if_not_exists) in zip(columns, added, strict=True) if if_not_exists)
            return AddColumns(table, columns, tuple(may_exist))
        if self._match(TokenType.DROP, advance=False):
            dropped = self._parse_csv(self.dropped_column)
            return DropColumns(
                table, tuple(name for name, _ in dropped), tuple(name for name, if_exists in dropped if if_exists)
            )
        if self._match_text_seq("RENAME"):
            return self.renamed(table)
        if self._match_texts(("MODIFY", "ALTER")):
            self._match(TokenType.COLUMN)
            column = self.name()
            self._match_text_seq("SET", "DATA")
            self._match_text_seq("TYPE")
            kind = self._parse_types(schema=True)
            return ChangeType(
                table, column, column_type(kind) if isinstance(kind, exp.DataType) else self.expected("a type")
            )
        return SetTtl(table, self.new_ttl())

    def renamed(self, table: TableName) -> Parsed:
        """Behind RENAME: a column, or the table."""
        if self._match_text_seq("TO"):
            return RenameTable(table, self.name())
        of_column = self._match(TokenType.COLUMN)
        name = self.name()
        if self._match_text_seq("TO"):
            return RenameColumn(table, name, self.name())
        return self.expected("TO") if of_column else RenameTable(table, name)

    def new_ttl(self) -> int | None:
        """SET 'ttl' = ..., or UNSET."""
        if self._match_text_seq("UNSET"):
            check_options({self.word(): ""}, ("ttl",))
            return None
        if not self._match(TokenType.SET):
            self.unsupported(f"ALTER ... {self._curr.text.upper()}")
        options = options_of(self._parse_wrapped_csv(self.option, optional=True))
        check_options(options, ("ttl",))
        return ttl_ms(options["ttl"]) if "ttl" in options else self.unsupported("SET without 'ttl'")

    def dropped_column(self) -> tuple[str, bool]:
        """DROP COLUMN, its name, and whether it says IF EXISTS."""
        self._match(TokenType.DROP)
        self._match(TokenType.COLUMN)
        if_exists = bool(self._parse_exists())
        return self.name(), if_exists

    def added_column(self) -> tuple[exp.Expr, bool] | None:
        """ADD COLUMN, the column, and whether it says IF NOT EXISTS."""
        is_bare = self._curr.token_type is not TokenType.IDENTIFIER  # in quotes, it is the name of a column
        if is_bare and self._curr.text.upper() in ("DROP", "RENAME", "MODIFY", "ALTER", "SET", "UNSET"):
            self.unsupported("more than one kind of change in an ALTER TABLE")
        self._match_text_seq("ADD")
        self._match(TokenType.COLUMN)
        if_not_exists = bool(self._parse_exists(not_=True))
        column = self._parse_field_def()
        return None if column is None else (column, if_not_exists)

    def copy(self) -> Parsed:
        """COPY."""
        table: TableName | None = None
        columns: tuple[str, ...] = ()
        if self._match(TokenType.L_PAREN, advance=False):
            sql = self.in_brackets()
        else:
            table = self.table()
            if self._match(TokenType.L_PAREN, advance=False):
                columns = tuple(map(name_of, self._parse_wrapped_id_vars()))
            sql = select_of(table, columns)
        if not self._match_texts(("TO", "FROM")):
            self.expected("TO or FROM")
        saves = self._prev.text.upper() == "TO"
        if not saves and table is None:
            self.raise_error("expected a table, to copy into")
        if self._match_texts(("STDOUT", "STDIN")):
            sent = sent_form(self.copy_options())
            return CopyOut(sql, sent) if table is None or saves else CopyIn(table, columns, sent)
        if not self._match(TokenType.STRING):
            self.expected("the name of a file, in quotes")
        place = self._prev.text
        form = file_form(place, self.copy_options())
        return CopyTo(sql, place, form) if table is None or saves else CopyFrom(table, columns, place, form)

    def in_brackets(self) -> str:
        """What stands between brackets, as text."""
        start, depth = self._next, 0
        while self._curr:
            depth += {TokenType.L_PAREN: 1, TokenType.R_PAREN: -1}.get(self._curr.token_type, 0)
            self._advance()
            if not depth:
                return str(self._find_sql(start, self._tokens[self._index - 2]))
        return self.expected("a closing bracket")

    def admin(self) -> Parsed:
        """ADMIN, and a function that GreptimeDB's users know."""
        function = self.word().lower()
        values = self._parse_wrapped_csv(lambda: None if self._curr.token_type is TokenType.R_PAREN else self.word())
        return order_of(function, values)

    def use(self) -> Parsed:
        """USE."""
        return Use(self.name())

    def set(self) -> Parsed:
        """SET."""
        if not (self._match_text_seq("TIME", "ZONE") or self._match_texts(("TIME_ZONE", "TIMEZONE"))):
            self.unsupported(f"SET {self._curr.text.upper()}")
        self._match_texts(("=", "TO"))
        return SetZone(self.word())

    def insert(self) -> Parsed:
        """INSERT."""
        if not self._match(TokenType.INTO):
            self.expected("INTO")
        self._match(TokenType.TABLE)
        table = self.table()
        columns: tuple[str, ...] = ()
        if self._curr.token_type is TokenType.L_PAREN and self._next.token_type not in QUERY_WORDS:
            columns = tuple(map(name_of, self._parse_wrapped_id_vars()))
        if self._curr.token_type in QUERY_WORDS:
            return InsertQuery(table, columns, self.rest())
        if not self._match(TokenType.VALUES):
            self.expected("VALUES or SELECT")
        rows = self._parse_csv(self.row)
        if not rows or not rows[0]:
            self.expected("rows of values")
        for number, row in enumerate(rows, 1):
            if len(row) != len(rows[0]):
                raise SqlSyntax(f"row {number} has {len(row)} values, and the first one {len(rows[0])}")
        return Insert(table, columns, tuple(map(list, zip(*rows, strict=True))))

    def row(self) -> list[str] | None:
        """Values in brackets, as SQL."""
        return self._parse_wrapped_csv(self.value) if self._curr else None

    def value(self) -> str | None:
        """One of them; None behind a last comma."""
        if self._curr.token_type is TokenType.R_PAREN:
            return None
        if self._match(TokenType.DEFAULT):
            return DEFAULT
        if self._next.token_type in (TokenType.COMMA, TokenType.R_PAREN):
            self._advance()
            return self._find_sql(self._prev, self._prev)
        return str(self.source(self._parse_disjunction).name)


def _create_view(created: exp.Create) -> CreateView:
    named = created.this if isinstance(created.this, exp.Schema) else exp.Schema(this=created.this)
    return CreateView(
        table_of(named.this), created.expression.name, tuple(map(name_of, named.expressions)),
        bool(created.args.get("replace")), bool(created.args.get("exists")),
    )  # fmt: skip


class People(Dialect):
    """See the module docstring."""

    Tokenizer = Tokenizer
    Parser = StatementParser
