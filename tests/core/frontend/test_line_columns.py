"""Lines of one shape are read by columns, to the same rows as line by line."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from metasrv_frontend.core import line_columns
from metasrv_frontend.core.line_protocol import parse_lines
from metasrv_frontend.core.refusals import Refusal, Refusals
from tests.core.frontend.test_line_protocol import outcome
from tests.effort import examples

TAGS = st.sampled_from(["a", "b", "", "0x1", "i", "é", "a=b", "#", "a "])
TIMES = st.sampled_from(["6", "-5", "+5", "05", "0x5", "", "5 ", "1700000000", "9" * 19, "9" * 20, "0" * 20 + "1"])
NUMBERS = ["1", "2.5", "-1", "+1", "1.", ".5", "1e5", "1e400", "nan", "inf", "0x1", "1_0", "", " 1", "1f", "1=2", '"s"']
WHOLE = ["1i", "2i", "-3i", "+3i", "0x1i", "1.5i", "i", "9223372036854775808i", "0" * 20 + "1i", "1u", "2u", "-1u"]
VALUES = st.sampled_from([*NUMBERS, *WHOLE, "t", "false", "True", "x"])
HEADS = st.sampled_from(["m,t=%s"] * 4 + ["m,u=%s", "n,t=%s", "m,t=%s,u=1", "m", "#m,t=%s", ",t=%s"])


@pytest.mark.more
@settings(max_examples=examples(300))
@given(st.data())
def test_reading_by_columns_agrees(data: st.DataObject) -> None:
    """Lines that have nearly, or wholly, one shape give the same rows and refusals by columns as one by one."""
    common = data.draw(st.lists(VALUES, min_size=2, max_size=2))
    names = data.draw(st.sampled_from([("f", "g"), ("f", "f"), ("f", ""), ("t", "f"), ("é", "f")]))
    lines = []
    for _ in range(data.draw(st.integers(1, 5))):
        values = [data.draw(st.one_of(st.just(value), st.just(value), VALUES)) for value in common]
        head = data.draw(HEADS).replace("%s", data.draw(TAGS))
        fields = ",".join(f"{name}={value}" for name, value in zip(names, values, strict=True))
        lines.append(f"{head} {fields} {data.draw(st.one_of(st.just('5'), TIMES))}")
    body = "\n".join(lines).encode()
    precision = data.draw(st.sampled_from([1, 1_000, 0]))
    line_by_line = outcome(body, exact_only=True, unit_ns=precision)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(line_columns, "ROWS_MIN", 1)
        patch.setattr(line_columns, "LOOK_BYTES", data.draw(st.sampled_from([1, 7, 1_000])))
        assert outcome(body, exact_only=False, unit_ns=precision) == line_by_line


PLAIN = ["m,t=a f=1 5", "m,t=b f=2 6", "n,t=a g=1i 5", "n,t=a g=-2i 5"]
ODD = [
    'm,t=a s="x y" 5', 'm s="a,b=c" 5', 'm,t=a f="open', 'f=1" 5', r'm,t=a s="a\"" 5', r'm,t=a s="\\" 5',
    'm,t="a f=1 5', r"m\ o,t=a f=1 5", r"m\,t,t=a f=1 5", r"m,t=a\,b f=1 5", r"m,t=a\\ f=1 5", r"m,t=\a f=1 5",
    r'm\ f="1 5', " m,t=a f=3 5", "\tm f=1 5", "", " ", "#c", '# "x', "m,t=a f=1 5\r", "m,t=a f=1",
    "m,t=a f=1,f=2 5", "m,t=a f=1 5 6", "m,t=a f=t 5", "m,t=a f=1u 5", "m,t=a f=NaN 5", "m,t= f=1 5", "m,t=a f= 5",
    "m,t=a f=1e999 5", "n,t=a g=99999999999999999999i 5", "m,t=a,t=a f=1 5", "m=n,t=a f=1 5", ",t=a f=1 5",
]  # fmt: skip


@pytest.mark.more
@settings(max_examples=examples(500))
@example(["m,t=a f=1 5", "", "n,t=a g=1i 5"])
@example(["m,t=a f=1 5", "n,t=a g=1i 5", " m,t=a f=3 5"])  # a line that does not begin with its measurement
@given(st.lists(st.one_of(*[st.sampled_from(PLAIN)] * 3, st.sampled_from(ODD)), max_size=9))
@pytest.mark.slow
def test_lines_of_one_shape_between_others(lines: list[str]) -> None:
    """What is read by columns changes nothing of the lines around it, nor of what is said of the bad ones."""
    body = "\n".join(lines).encode()
    line_by_line, exact, said = outcome(body, exact_only=False), outcome(body, exact_only=True), refused(body)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(line_columns, "ROWS_MIN", 1)
        assert outcome(body, exact_only=False) == line_by_line == exact
        assert refused(body) == said


def refused(body: bytes) -> list[Refusal]:
    """The bad lines, and why."""
    refusals = Refusals()
    parse_lines(body, refusals=refusals)
    return refusals.listed


@pytest.mark.parametrize(
    "lines",
    [
        ["m,t=a f=1 5", "m t=2,f=1 5"],  # a tag of one is a field of the other
        ["m t=2,f=1 5", "m,t=3 f=1 5"],
        ["m,t=a f=1 5", "m,u=a f=1 5"],
        ["m,t=a,u=x f=1 5", "m,t=b,u=x f=1 6"],
        ["m f=1i 5", "m f=12 5"],
        ["m f=1 5", "m f=inf 5"],
        ["m f=1 5", "m f=1"],  # the last line has no line end, and less
        ["m f=1 5", "m"],
        ["m f=1,g=2 5", "m g=2,f=1 5"],
        ["m f=1 5", "mm f=1 5", "m f=1 6"],
        ["m,t=a f=1 5", "mm,t=a f=1 5", "m,t=a f=1 6"],
        ["m,t=a f=1 5", "m,t=a=b f=1 5"],
        ["m,t=a f=1 5", "m,t= f=1 5"],
        ["m,t=a f=1i 5", "m,t=a f=i 5"],
        ["m,t=a f=1i 5", "m,t=a f=0x1i 5"],
        ["m,t=a f=1 5", "m,t=a\tf=1 5"],
        ["m,t=a long_name=1 5", "m,t=a f=1 5"],
        ["m f=1 1700000000", "m f=1 1700000000000000000"],  # seconds, and nanoseconds
    ],
)
def test_lines_that_only_look_alike(lines: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """They are parsed one by one, to what each of them says."""
    monkeypatch.setattr(line_columns, "ROWS_MIN", 1)
    body = "\n".join(lines).encode()
    assert outcome(body, exact_only=False, unit_ns=0) == outcome(body, exact_only=True, unit_ns=0)


@pytest.mark.parametrize("value", [b"\xff", b"ab\xc3", "é".encode(), b"x" * 65_536, b"x" * 65_537], ids=len)
def test_tags_that_are_no_text_or_too_long(value: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    """Their lines are refused as the parser refuses them, and no others."""
    body = b"m,t=a f=1 5\nm,t=%s f=2 5" % value
    line_by_line = outcome(body, exact_only=True)
    monkeypatch.setattr(line_columns, "ROWS_MIN", 1)
    assert outcome(body, exact_only=False) == line_by_line


def test_a_string_with_a_line_end_between_lines_of_one_shape() -> None:
    """What looks like a line in it is text."""
    lines = [f"m,t=a f={n}.5 {n}" for n in range(200)]
    tables = parse_lines("\n".join([*lines, 'n s="a', 'o f=1 999" 5']).encode())
    assert {name: len(table.row_series) for name, table in tables.items()} == {"m": 200, "n": 1}
    assert tables["n"].fields["s"].values == ["a\no f=1 999"]
