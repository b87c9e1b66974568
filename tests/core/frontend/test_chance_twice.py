"""The engine computes a query of WITH anew wherever it is named: one that draws numbers is then two queries."""

import pytest

from metasrv_frontend.core.sql.errors import Unsupported
from metasrv_frontend.core.sql.misread import check_conditions

SAMPLE = "WITH s AS (SELECT v FROM t WHERE random() < 0.5)"


@pytest.mark.parametrize(
    "sql",
    [
        f"{SAMPLE} SELECT v FROM s EXCEPT SELECT v FROM S",
        f"{SAMPLE}, u AS (SELECT v FROM s) SELECT * FROM u a, u b",
        "WITH s AS (SELECT uuid() AS id) SELECT * FROM s a JOIN s b USING (id)",
        "WITH s AS (SELECT rand() AS r) SELECT * FROM s a, s b",
    ],
)
def test_chance_that_is_named_twice_is_refused(sql: str) -> None:
    with pytest.raises(Unsupported, match="named twice"):
        check_conditions(sql)


@pytest.mark.parametrize(
    "sql",
    [
        f"{SAMPLE} SELECT * FROM s, lab.s AS other",
        "WITH s AS (SELECT v FROM t) SELECT random() FROM s a, s b",
        "WITH t AS (SELECT v FROM t WHERE random() < 0.5) SELECT * FROM t",
    ],
)
def test_chance_that_is_named_once_passes(sql: str) -> None:
    check_conditions(sql)
