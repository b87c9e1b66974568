"""Metrics as rows, as GreptimeDB has them: a table a metric, labels as tags, one number a row in `greptime_value`."""

import struct
from collections.abc import Mapping, Sequence

from metasrv_frontend.core.line_values import TIME_NS_MAX, checked_name, decoded
from metasrv_frontend.core.refusals import BadLine, Refusals, TooCostly
from metasrv_frontend.core.table_rows import I64_MIN, FieldColumn, TableRows

VALUE = "greptime_value"
STALE = struct.unpack("<d", struct.pack("<Q", 0x7FF0000000000002))[0]  # Prometheus' sign that a series has ended
TABLES_MAX = 10_000  # a scrape of a big program has some thousand metrics, each with few samples
NULLS_MAX = 10_000_000
LABEL_CHARACTERS_MAX = 1 << 27  # of all rows: a request has a value once, and each of its samples gets it


class Samples:
    """The samples of one request, by table. A series that cannot be stored is refused by its number."""

    def __init__(self, refusals: Refusals) -> None:
        self.tables: dict[str, TableRows] = {}
        self._refusals = refusals
        self._nulls = self._characters = 0

    def add(
        self, number: int, metric: str, labels: Mapping[str, str], times_ns: Sequence[int], values: Sequence[float]
    ) -> bool:
        """Samples of one series; whether they are taken. A label without a value is none. Raises TooCostly."""
        try:
            name = checked_name(metric.encode(), number, "metric")
            tags = {
                checked_name(label.encode(), number, "label"): decoded(value.encode(), number, f"label {label!r}")
                for label, value in labels.items()
                if value
            }
            _check_times(number, times_ns)
        except BadLine as bad:
            self._refusals.add(bad.line, bad.reason)
            return False
        table = self.tables.get(name)
        if table is None:
            if len(self.tables) >= TABLES_MAX:
                raise TooCostly(f"more than {TABLES_MAX} metrics")
            table = self.tables[name] = TableRows(name)
            table.fields[VALUE] = FieldColumn(VALUE, "float64", 0)
        self._nulls += table.add_series(tags)
        if self._nulls > NULLS_MAX:
            raise TooCostly(f"series with so different labels that they make more than {NULLS_MAX} nulls")
        self._characters += len(times_ns) * sum(map(len, tags.values()))
        if self._characters > LABEL_CHARACTERS_MAX:
            raise TooCostly(f"samples whose labels have more than {LABEL_CHARACTERS_MAX} characters in all")
        table.row_series.extend([table.series - 1] * len(times_ns))
        table.times_ns.extend(times_ns)
        table.lines.extend([number] * len(times_ns))
        table.fields[VALUE].values.extend(values)
        return True


def _check_times(number: int, times_ns: Sequence[int]) -> None:
    if times_ns and not I64_MIN <= min(times_ns) <= max(times_ns) <= TIME_NS_MAX:
        raise BadLine(number, "a time is outside the years 1677 to 2262")
