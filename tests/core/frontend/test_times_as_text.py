"""A time that is written as text is read as it was meant, or refused."""

import pyarrow as pa
import pytest

from groundwork.core.errors import BadInput
from metactl.commands.restore import wall_ms
from metasrv_frontend.core.postgres.parameters import Use, literal
from metasrv_frontend.core.postgres.rows import TIMESTAMPTZ
from metasrv_frontend.core.sql.values import of_text


@pytest.mark.parametrize(
    ("kind", "kept"),
    [("timestamp_s", ""), ("timestamp_ms", ".123"), ("timestamp_us", ".123456"), ("timestamp_ns", ".123456789")],
)
def test_finer_digits_are_cut_off(kind: str, kept: str) -> None:
    """With a zone and without one."""
    texts = pa.array(["2026-03-04 10:30:45.1234567899", "2026-03-04T12:30:45.1234567899+02:00"])
    assert of_text(texts, kind).cast(pa.string()).to_pylist() == [f"2026-03-04 10:30:45{kept}"] * 2


@pytest.mark.parametrize("kind", ["timestamp_s", "timestamp_ms"])
@pytest.mark.parametrize("text", ["2026-03-04 10.30.45", "2026-03-04 10:30.45", "2026-03-04.10.30", "04.03.2026"])
def test_other_digits_behind_a_point_are_refused(text: str, kind: str) -> None:
    """Without them, the first would be ten o'clock. The refusal names the text as it came."""
    with pytest.raises(pa.ArrowInvalid) as told:
        of_text(pa.array([text]), kind)
    assert f"'{text}'" in str(told.value)


@pytest.mark.parametrize("text", ["2026-12-17 09.30", "2026-12-17 09:30.15", "2026-12-17+01:00", "1797121700000"])
def test_what_python_would_misread_is_refused(text: str) -> None:
    """As a parameter of a statement, and as the moment of a restore."""
    with pytest.raises(BadInput, match="not a time like"):
        literal(text.encode(), TIMESTAMPTZ, False, Use.STORED)
    with pytest.raises(BadInput, match="is no moment"):
        wall_ms(text)


@pytest.mark.parametrize(
    "text",
    ["1970-01-02", "19700102T000000Z", "1970-01-02 00:00", "1970-01-02T01:00:00.000+01", "1970-01-01 18:30:00 -0530"],
)
def test_the_forms_of_one_moment(text: str) -> None:
    """Without a zone it is in UTC."""
    assert wall_ms(text) == 86_400_000
