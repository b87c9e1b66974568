"""Metrics as rows, as GreptimeDB has them: a table a metric, labels as tags, one number a row in `greptime_value`."""

import struct
from collections.abc import Mapping, Sequence

from metasrv_frontend.core.line_values import STRING_BYTES_MAX, TIME_NS_MAX, checked_name, decoded
from metasrv_frontend.core.refusals import BadLine, Refusals, TooCostly
from metasrv_frontend.core.table_rows import I64_MIN, FieldColumn, TableRows

VALUE = "greptime_value"
STALE = struct.unpack("<d", struct.pack("<Q", 0x7FF0000000000002))[0]  # Prometheus' sign that a series has ended
TABLES_MAX = 10_000  # a scrape of a big program has some thousand metrics, each with few samples
NULLS_MAX = 10_000_000
LABEL_CHARACTERS_MAX = 1 << 27  # of all rows: a request has a value once, and each of its samples gets it
SAMPLES_MAX = 2_000_000  # a bucket of a histogram takes one byte of a body, and becomes a row
LABELS_MAX = 10_000_000  # of all series: a request has those of a resource once, and each of its series gets them
SHORT_CHARACTERS = STRING_BYTES_MAX // 4  # no value of so many is too long: a character has at most four bytes


class Samples:
    """The samples of one request, by table. A series that cannot be stored is refused by its number."""

    def __init__(self, refusals: Refusals) -> None:
        self.tables: dict[str, TableRows] = {}
        self._refusals = refusals
        self._nulls = self._characters = self._samples = self._labels = 0

    def add(
        self, number: int, metric: str, labels: Mapping[str, str], times_ns: Sequence[int], values: Sequence[float]
    ) -> bool:
        """Samples of one series; whether they are taken. A label without a value is none. Raises TooCostly."""
        self._count(len(times_ns), len(labels))
        try:
            table = self.tables.get(metric)
            if table is None:
                checked_name(metric.encode(), number, "metric")
            tags = {label: value for label, value in labels.items() if value}
            characters = sum(map(len, tags.values()))
            # As a rule the names have been checked for a series before, and all values together are short.
            if table is None or not tags.keys() <= table.tags.keys() or characters > SHORT_CHARACTERS:
                for label, value in tags.items():
                    checked_name(label.encode(), number, "label")
                    decoded(value.encode(), number, f"label {label!r}")
            _check_times(number, times_ns)
        except BadLine as bad:
            self._count_characters(len(metric) + sum(map(len, labels)) + sum(map(len, labels.values())))
            self._refusals.add(bad.line, bad.reason)
            return False
        if table is None:
            if len(self.tables) >= TABLES_MAX:
                raise TooCostly(f"more than {TABLES_MAX} metrics")
            table = self.tables[metric] = TableRows(metric)
            table.fields[VALUE] = FieldColumn(VALUE, "float64", 0)
        self._nulls += table.add_series(tags)
        if self._nulls > NULLS_MAX:
            raise TooCostly(f"series with so different labels that they make more than {NULLS_MAX} nulls")
        self._count_characters(len(times_ns) * characters)
        table.row_series.extend([table.series - 1] * len(times_ns))
        table.times_ns.extend(times_ns)
        table.lines.extend([number] * len(times_ns))
        table.fields[VALUE].values.extend(values)
        return True

    def refuse(self, number: int, reason: str) -> None:
        """A series that is wrong by the rules of its protocol. Raises TooCostly."""
        self._count(1, 0)
        self._refusals.add(number, reason)

    def _count(self, samples: int, labels: int) -> None:
        """What is refused, and a label without a value, count as well: it takes time to look at them."""
        self._samples += samples
        self._labels += labels
        if self._samples > SAMPLES_MAX:
            raise TooCostly(f"more than {SAMPLES_MAX} samples")
        if self._labels > LABELS_MAX:
            raise TooCostly(f"series with more than {LABELS_MAX} labels in all")

    def _count_characters(self, characters: int) -> None:
        self._characters += characters
        if self._characters > LABEL_CHARACTERS_MAX:
            raise TooCostly(f"samples whose labels have more than {LABEL_CHARACTERS_MAX} characters in all")


def _check_times(number: int, times_ns: Sequence[int]) -> None:
    if times_ns and not I64_MIN <= min(times_ns) <= max(times_ns) <= TIME_NS_MAX:
        raise BadLine(number, "a time is outside the years 1677 to 2262")
