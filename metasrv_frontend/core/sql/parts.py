"""What several statements have in common: names, values, options, and the clauses of a table.

A parse takes a bounded number of steps: text on which the parser would try one way after another, for hours, is
refused.
"""

from collections.abc import Callable
from itertools import pairwise
from typing import Any, ClassVar, NoReturn

from sqlglot import Token, TokenType, exp
from sqlglot.errors import ParseError
from sqlglot.parser import Parser

from metasrv_frontend.core.session import TableName
from metasrv_frontend.core.sql.errors import SqlSyntax, Unsupported
from metasrv_frontend.core.sql.nodes import (
    Options,
    Partition,
    SearchIndex,
    Source,
    TimeIndex,
    name_of,
    options_of,
    table_of,
)

STEPS_A_TOKEN = 20  # the statements that people write take 1 to 4
STEPS_MIN = 2_000
SPAN_CHARACTERS_MAX = 200
NOT_SUPPORTED = "is not supported"
# What other databases have in statements that we know.
_ELSEWHERE = frozenset(
    {"AUTOINCREMENT", "AUTO_INCREMENT", "CHECK", "COLLATE", "FOREIGN KEY", "GENERATED", "INHERITS", "REFERENCES",
     "RETURNING", "TABLESPACE", "UNIQUE", "VECTOR"}
)  # fmt: skip
# How sqlglot's messages begin, and what is said in their place.
_WORDS = {
    "Expecting ": "",
    "Expected ": "",
    "Required keyword": "expected more",
    "Invalid expression": "expected the end of the statement",
}


class BoundedParser(Parser):
    """Raises SqlSyntax once it has taken too many steps."""

    def reset(self) -> None:
        """Before each statement."""
        super().reset()
        self._steps = 0

    def _advance(self, times: Any = 1) -> None:
        self._steps += 1
        if self._steps > STEPS_MIN + STEPS_A_TOKEN * self._tokens_size:
            raise SqlSyntax("the statement can be read in too many ways: put fewer brackets into each other")
        super()._advance(times)

    def _parse_interval_span(self, this: exp.Expr, *given: Any, **named: Any) -> Any:
        """The time that sqlglot takes for its text grows with the square of the length."""
        if this.is_string and len(this.name) > SPAN_CHARACTERS_MAX:
            raise SqlSyntax(f"the text of an interval has at most {SPAN_CHARACTERS_MAX} characters")
        return super()._parse_interval_span(this, *given, **named)

    def _parse_pipe_syntax_limit(self, query: exp.Select) -> exp.Select:
        """Read `|> LIMIT 1`, on which sqlglot raises an AttributeError."""
        query.set("limit", self._parse_limit())
        query.set("offset", self._parse_offset())
        return query


class PartsParser(BoundedParser):
    """What it does not know it refuses, where other dialects of sqlglot keep it as text."""

    CONSTRAINT_PARSERS: ClassVar = {
        **{word: Parser.CONSTRAINT_PARSERS[word] for word in ("COMMENT", "NOT", "NULL", "PRIMARY KEY")},
        "DEFAULT": lambda self: exp.DefaultColumnConstraint(this=self.source(self._parse_bitwise)),
        "TIME": lambda self: self.time_index(),
        **dict.fromkeys(("FULLTEXT", "INVERTED", "SKIPPING"), lambda self: self.search_index()),
        "FOREIGN KEY": lambda self: self.unsupported("FOREIGN KEY"),
    }
    SCHEMA_UNNAMED_CONSTRAINTS: ClassVar = {"FOREIGN KEY", "PRIMARY KEY", "TIME"}
    PROPERTY_PARSERS: ClassVar = {
        **{word: Parser.PROPERTY_PARSERS[word] for word in ("COMMENT", "ENGINE", "LIKE")},
        "PARTITION": lambda self: self.partition_on_columns(),
        "PARTITION BY": lambda self: self.partition_by_hash(),
        "WITH": lambda self: self.options(),
    }

    def _parse_as_command(self, start: Token) -> exp.Command:
        if start is self._prev:
            self.unsupported(f"{start.text.upper()} {self._curr.text.upper()}")
        self.expected("the end of the statement")

    def raise_error(self, message: str, token: Token | None = None) -> None:
        """Say it in our words: what was expected, and what is there. Raises ParseError."""
        for theirs, ours in _WORDS.items():
            if message.startswith(theirs):
                message = ours or "expected " + message.removeprefix(theirs).partition(" but got")[0]
        found = self._curr.text if self._curr else ""
        if found.upper() == "ON" and self._next and self._next.text.upper() == "CONFLICT":
            raise Unsupported(f"ON CONFLICT {NOT_SUPPORTED}: a row of the same key and time is replaced anyway")
        text = f"{message}, found {repr(found) if found else 'the end of the statement'}"
        if found.upper() in _ELSEWHERE:
            text = f"{found.upper()} {NOT_SUPPORTED}"
        raise ParseError(text, [{"description": text}])

    def expected(self, what: str) -> NoReturn:
        """Say what should stand here. Raises ParseError."""
        self.raise_error(f"expected {what}")
        raise AssertionError

    def unsupported(self, what: str) -> NoReturn:
        """Say that it is known elsewhere. Raises Unsupported."""
        raise Unsupported(f"{what} {NOT_SUPPORTED}")

    def _parse_index_params(self) -> exp.IndexParameters:
        """Behind PRIMARY KEY (...) the library takes clauses for those of an index, which are meant for the table."""
        found = super()._parse_index_params()
        if any(found.args.get(clause) for clause in ("with_storage", "partition_by", "where")):
            raise SqlSyntax("a clause stands behind PRIMARY KEY (...): close the list of columns with ) before it")
        return found

    def time_index(self) -> exp.Expression | None:
        """Behind TIME: None where that is a column's name."""
        if not self._match_text_seq("INDEX"):
            return None
        return TimeIndex(expressions=self._parse_wrapped_id_vars() if self._curr.text == "(" else [])

    def search_index(self) -> exp.Expression:
        """Behind the kind of an index."""
        self._match_text_seq("INDEX")
        if self._match(TokenType.WITH):
            self.options()
        return SearchIndex()

    def partition_on_columns(self) -> exp.Expression:
        """Behind PARTITION."""
        if not self._match_text_seq("ON", "COLUMNS"):
            self.expected("ON COLUMNS, as in: PARTITION ON COLUMNS (host) (host < 'm', host >= 'm')")
        return Partition(expressions=self._parse_wrapped_id_vars(), ranges=self._parse_wrapped_csv(self.range))

    def range(self) -> exp.Expression | None:
        """One of them; None behind a last comma."""
        return None if self._curr.token_type is TokenType.R_PAREN else self.source(self._parse_disjunction)

    def partition_by_hash(self) -> exp.Expression:
        """Behind PARTITION BY."""
        if not self._match_text_seq("HASH"):
            self.expected("HASH, as in: PARTITION BY HASH (host) PARTITIONS 4")
        names = self._parse_wrapped_id_vars()
        if not self._match_text_seq("PARTITIONS"):
            self.expected("PARTITIONS and a number")
        return Partition(expressions=names, this=self.word())

    def options(self) -> exp.Expression:
        """Behind WITH."""
        return Options(pairs=self._parse_wrapped_csv(self.option, optional=True))

    def option(self) -> tuple[str, str] | None:
        """A name and its value; None behind a last comma."""
        if self._curr.token_type is TokenType.R_PAREN:
            return None
        name = self.word()
        while self._match(TokenType.DOT):
            name += "." + self.word()
        if not self._match(TokenType.EQ):
            self.expected("=")
        return name.lower(), self.word()

    def copy_options(self) -> dict[str, str]:
        """Of COPY: in brackets, or one behind the other as PostgreSQL's older clients write them."""
        self._match(TokenType.WITH)
        if self._match(TokenType.L_PAREN, advance=False):
            return options_of(self._parse_wrapped_csv(self.copy_option))
        found = {}
        while self._curr:
            if self._match_texts(("CSV", "BINARY")):
                found["format"] = self._prev.text
            elif self._match_texts(("HEADER",)):
                found["header"] = "true"
            elif self._match_texts(("DELIMITER", "DELIMITERS", "NULL", "QUOTE", "ESCAPE", "ENCODING")):
                name = self._prev.text.lower().removesuffix("s")
                self._match_text_seq("AS")
                found[name] = self.copy_value()
            else:
                self.expected("the end of the statement")
        return found

    def copy_option(self) -> tuple[str, str]:
        """A name, and its value unless that is true."""
        name = self.word().lower()
        self._match(TokenType.EQ)
        ends = self._curr is None or self._curr.token_type in (TokenType.COMMA, TokenType.R_PAREN)
        return name, "true" if ends else self.copy_value()

    def copy_value(self) -> str:
        r"""A word or a text; E'\t' is a tab."""
        escaped = self._match_text_seq("E")
        return self.word().replace(r"\t", "\t") if escaped else self.word()

    def like(self) -> str | None:
        """A pattern, or none."""
        if not self._match_text_seq("LIKE"):
            return None
        if not self._match(TokenType.STRING):
            self.expected("a pattern, in quotes")
        return self._prev.text

    def source(self, parse: Callable[[], exp.Expr | None]) -> Source:
        """An expression, as text."""
        start = self._curr
        tree = parse()
        if tree is None:
            self.expected("a value")
        return Source(this=self._find_sql(start, self._prev), tree=tree)

    def _parse_table_parts(self, *given: Any, **named: Any) -> Any:
        """The library passes over an empty part, as `$DB.cpu` has where the variable is not set."""
        start = self._index
        found = super()._parse_table_parts(*given, **named)
        dots = [word.token_type is TokenType.DOT for word in self._tokens[start : self._index]]
        if any(map(all, pairwise([True, *dots]))):
            raise SqlSyntax("a part of the name is empty: there is nothing before a dot")
        return found

    def table(self) -> TableName:
        """Its name."""
        return table_of(self._parse_table_parts(schema=True) or exp.Table())

    def name(self) -> str:
        """Any."""
        found = self._parse_id_var()
        if found is None:
            self.expected("a name")
        return name_of(found)

    def word(self) -> str:
        """A word, a number or a string."""
        if self._advance_any() is None:
            self.expected("a word")
        return self._prev.text

    def rest(self) -> str:
        """The query that the statement ends with: the engine reads it."""
        start = self._curr
        self._advance(self._tokens_size - self._index)
        return self._find_sql(start, self._prev)
