"""Any text ends soon, with a statement or a refusal; long INSERTs take a quick way to the same answer."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from groundwork.core.errors import BadInput
from groundwork.runtime.clock import SystemClock
from metasrv_frontend.core.sql.plain_inserts import plain_insert
from metasrv_frontend.core.sql.statements import Insert, Parsed
from metasrv_frontend.core.sql.text import SQL_BYTES_MAX, parse, statements

WORDS = r"""CREATE TABLE DROP INSERT INTO VALUES SHOW TABLES DATABASES DESCRIBE LIKE FROM IF NOT EXISTS PRIMARY KEY TIME
INDEX DEFAULT NULL TRUE COMMENT WITH ENGINE PARTITION BY HASH PARTITIONS ON COLUMNS TIMESTAMP STRING DOUBLE INT DECIMAL
SELECT CASE WHEN CAST AS INTERVAL ARRAY STRUCT BETWEEN AND OR IN now() t ts host `a` "b" 'c' 5 -1.5e3 ( ) ( ) , , ; = <
> :: . [ ] { } $1 ? -- /* */ ' " ` \ é 𝄞 0x1f E'\n' $$ # @ @@ ~ || -> ->> ! % ^ & |""".split()  # noqa: SIM905  # as a list it would fill the page


def read_all(sql: str) -> list[Parsed] | None:
    """The statements of a text that are none of the engine's, or None where it is refused."""
    try:
        return [parse(statement) for statement in statements(sql)]
    except BadInput:
        return None


def _mutated(chance: random.Random, sql: str) -> str:
    """A statement with words taken out, put in, repeated and swapped."""
    words = sql.split(" ")
    for _ in range(chance.randint(0, 3)):
        place = chance.randrange(len(words) + 1)
        match chance.randrange(4):
            case 0:
                words[place:place] = chance.choices(WORDS, k=chance.randint(1, 4))
            case 1:
                del words[place : place + chance.randint(1, 3)]
            case 2:
                words[place:place] = words[place : place + 5] * chance.randint(1, 20)
            case 3:
                words[place : place + 1] = [chance.choice(WORDS)]
    return " ".join(words)


def test_a_thousand_broken_statements() -> None:
    """Each is read or refused in words, and nothing else happens: no defect of the parser comes through."""
    chance = random.Random(17)
    whole = (
        "CREATE TABLE IF NOT EXISTS t ( host STRING DEFAULT 'a' , ts TIMESTAMP ( 3 ) TIME INDEX , v DOUBLE NOT NULL "
        "COMMENT 'x' , PRIMARY KEY ( host ) ) PARTITION BY HASH ( host ) PARTITIONS 4 WITH ( ttl = '7d' )",
        "INSERT INTO t ( host , ts ) VALUES ( 'a' , now() - INTERVAL '1 day' ) , ( \"b\" , 5 )",
        "SHOW TABLES FROM public LIKE 'c%'",
        "DROP TABLE IF EXISTS t , u",
        " ".join(chance.choices(WORDS, k=30)),
    )
    read = sum(read_all(_mutated(chance, chance.choice(whole))) is not None for _ in range(1_000))
    assert 50 < read < 700, "most are refused, and not all"


COSTLY = {
    "brackets": "CREATE TABLE t (a INT DEFAULT " + "(" * 10_000,
    "whole brackets": "CREATE TABLE t (a INT DEFAULT " + "(" * 300 + "1" + ")" * 300 + ", ts TIMESTAMP TIME INDEX)",
    "types": "CREATE TABLE t (a " + "STRUCT<a " * 2_000,
    "columns": "CREATE TABLE t (" + "a INT, " * 2_000 + ")",
    "cases": "INSERT INTO t VALUES (" + "CASE WHEN " * 2_000,
    "functions": "INSERT INTO t VALUES (" + "f(" * 3_000,
    "signs": "INSERT INTO t VALUES (" + "- " * 5_000 + "1)",
    "elements": "INSERT INTO t VALUES (" + "a[" * 3_000,
    "arrows": "INSERT INTO t VALUES (" + "x -> " * 3_000,
    "ways": "INSERT INTO t VALUES (" + "STRUCT(" * 30,
    "quotes": "INSERT INTO t VALUES (" + "'" * 100_001,
    "spaces": "INSERT " + " " * 1_000_000,
    "no verb": "((" * 20_000,
    "nothing": ";" * 40_000,
    "too long": "x" * (SQL_BYTES_MAX + 1),
}


@pytest.mark.parametrize("sql", COSTLY.values(), ids=COSTLY)
@pytest.mark.slow
def test_text_that_costs_much(sql: str) -> None:
    """What is deep, long or ambiguous is refused soon, and takes no process with it."""
    began_ms = SystemClock().now_ms()
    assert read_all(sql) is None
    print(f"{SystemClock().now_ms() - began_ms:.0f} ms")


TEXTS = st.text(st.sampled_from("ab'\"(),;\\ -\né"), max_size=6)
VALUES = st.one_of(
    TEXTS.map(lambda text: "'" + text.replace("'", "''") + "'"),
    TEXTS.map(lambda text: '"' + text.replace('"', '""') + '"'),
    st.integers().map(str),
    st.floats().map(repr),  # inf and nan are names
    st.sampled_from(
        ["NULL", "null", "TRUE", "false", ".5", "5.", "+3", "1e5", "DEFAULT", "1+1", "- 1", "5a", "''''", ""]
    ),
)
SPACE = st.sampled_from(["", " ", "\n", "  ", "\t"])


@st.composite
def inserts(draw: st.DrawFn) -> str:
    """INSERTs that are plain, nearly plain, and wrong."""
    width = draw(st.integers(1, 3))
    more = draw(st.booleans())
    rows = draw(st.lists(st.lists(VALUES, min_size=width, max_size=width + more), min_size=1, max_size=4))
    comma = draw(SPACE) + "," + draw(SPACE)
    body = comma.join(f"({draw(SPACE)}{comma.join(row)}{draw(SPACE)})" for row in rows)
    head = draw(st.sampled_from(["INSERT INTO t VALUES", "insert into t (a, b)values ", 'INSERT INTO "values" VALUES']))
    return head + draw(SPACE) + body + draw(st.sampled_from(["", ";", " ; ", ",", " x"]))


@given(inserts())
def test_the_quick_way_and_the_parser_agree(sql: str) -> None:
    """Where the regular expression takes an INSERT, the parser finds the same values in it."""
    plain = plain_insert(sql, 0)
    if plain is not None:
        (parsed,) = read_all("/* which only the parser reads */" + sql) or [None]
        assert isinstance(parsed, Insert)
        assert parsed.values == plain.values
