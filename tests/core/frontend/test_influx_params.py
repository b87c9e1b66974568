"""Values that are sent beside a statement of InfluxQL."""

import pytest

from groundwork.core.errors import BadInput
from metasrv_frontend.core.influxql import statements


@pytest.mark.parametrize("params", ['{"a": null}', '{"a": ["x"]}', '{"a": {"identifier": "x"}}'])
def test_values_do_not_count_where_none_is_named(params: str) -> None:
    """Programs send the same values with each of their statements."""
    assert len(statements("SHOW DATABASES", params)) == 1
    with pytest.raises(BadInput, match="params"):
        statements("SELECT v FROM m WHERE h = $a", params)
