"""The engine finds with a pattern what RE2 finds, whose syntax Go has."""

import pyarrow as pa
import pyarrow.compute as pc
from datafusion import SessionContext
from hypothesis import example, given, reject
from hypothesis import strategies as st

from metasrv_frontend.core.go_patterns import for_engine
from metasrv_frontend.core.sql.quoting import literal

CHARACTERS = "ab1é ,./-&~[]{}^\\"
TEXTS = pa.array(["", "a{1", "a{,1}", "a{01}", *CHARACTERS, *(one + two for one in CHARACTERS for two in CHARACTERS)])
PARTS = [*CHARACTERS[:-1], "&&", "--", "~~", "{2}", "{1,}", "|", r"\\", r"\]", r"\d", r"\W", r"\p{Ll}", r"\x{2d}"]
IN_BRACKETS = st.lists(st.sampled_from([*PARTS, "[:digit:]", r"\x2d"]), min_size=1, max_size=4).map("".join)
PATTERNS = st.lists(
    st.sampled_from(PARTS) | IN_BRACKETS.map("[{}]".format) | IN_BRACKETS.map(r"\Q{}\E".format), max_size=3
).map("".join)
ENGINE = SessionContext()
ENGINE.from_arrow(pa.table({"text": TEXTS}), "texts")


@given(PATTERNS)
@example("a{")
@example("a{,1}|a{01}")
@example(r"\Q.[\E")
@example("[a&&b]")
@example("[a[b]")
@example("[--/]")
@example("[--[:digit:]]")
@example(r"[\d-a]")
def test_the_engine_finds_what_go_finds(pattern: str) -> None:
    """Braces that repeat nothing, quoted text, and what the engine takes for operators between classes."""
    try:
        expected = pc.match_substring_regex(TEXTS, f"^(?:{pattern})$")
    except pa.ArrowInvalid:
        reject()
    asked = literal(for_engine(f"()^(?:{pattern})$"))  # the empty group keeps the engine from making LIKE of it
    found = ENGINE.sql(f"SELECT text FROM texts WHERE text ~ {asked}").to_pydict()["text"]
    assert sorted(found) == sorted(TEXTS.filter(expected).to_pylist(), key=str)
