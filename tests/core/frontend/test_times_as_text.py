"""A time that is written as text loses only the digits of a second that its column does not keep."""

import pyarrow as pa
import pytest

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
