"""Telegraf with the inputs of its stock configuration, by each output that writes here; and what of it is missing."""

import json
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from tests.ports import free_ports
from tests.services.provision import PACKAGES, program

LINES = Path(__file__).with_name("telegraf.lines")  # what it sent for docs/start.md, where it is not installed
RELEASE = PACKAGES["telegraf"].partition("@v")[2]
INPUTS = ("cpu", "disk", "diskio", "kernel", "mem", "net", "processes", "swap", "system")
DATABASES = ("v1", "v2", "v3")  # one for each output
CONFIGURATION = """
[agent]
  interval = "{interval_s}s"
  flush_interval = "{interval_s}s"
  hostname = "host-1"
[[outputs.influxdb]]
  urls = ["http://{lost}", "http://{address}"]
  database = "v1"
[[outputs.influxdb_v2]]
  urls = ["http://{lost}", "http://{address}"]
  bucket = "v2"
  organization = "any"
  token = "any"
[[outputs.influxdb_v3]]
  urls = ["http://{lost}", "http://{address}"]
  database = "v3"
  token = "any"
[[outputs.file]]
  files = ["{sent}"]
  data_format = "json"
  json_timestamp_units = "1ns"
"""
Row = tuple[frozenset[tuple[str, str]], int]  # tags and time
Fields = dict[str, Any]


def command(folder: Path, address: str, interval_s: int, lost: str = "") -> list[str]:
    """Telegraf that writes to a frontend, and beside it to the file `sent.json`. Another one is or gets lost."""
    lost = lost or f"127.0.0.1:{free_ports(1)[0]}"
    inputs = "\n".join(f"[[inputs.{name}]]" for name in INPUTS)
    configuration = CONFIGURATION.format(interval_s=interval_s, lost=lost, address=address, sent=folder / "sent.json")
    (folder / "telegraf.conf").write_text(configuration + inputs)
    return [str(program("telegraf")), "--config", str(folder / "telegraf.conf")]


class Sent(NamedTuple):
    """What Telegraf sent to one table: the fields of each key and time, put together."""

    table: str
    rows: Mapping[Row, Fields]

    @property
    def columns(self) -> list[str]:
        """Its tags and fields."""
        tags = {tag for key, _ in self.rows for tag, _ in key}
        return sorted(tags | {field for fields in self.rows.values() for field in fields})

    def question(self, database: str) -> str:
        """Asks for all of them, behind the time."""
        columns = ", ".join(f'"{name}"' for name in ("greptime_timestamp", *self.columns))
        return f'SELECT {columns} FROM {database}."{self.table}"'

    def missing(self, answer: Sequence[Sequence[Any]]) -> Iterator[str]:
        """Each row of which not every field is in the rows that the question gave."""
        tags = {tag for key, _ in self.rows for tag, _ in key}
        found = {}
        for time, *values in answer:
            row = {name: value for name, value in zip(self.columns, values, strict=True) if value not in (None, "")}
            key = frozenset((name, row.pop(name)) for name in tags & row.keys())
            found[key, time] = row
        for place, fields in self.rows.items():
            sent = {name: value for name, value in fields.items() if value != ""}
            if place not in found or not found[place].items() >= sent.items():
                yield f"{self.table} {place}: sent {sent}, found {found.get(place)}"


def sent_by(folder: Path) -> list[Sent]:
    """All that Telegraf wrote to its file, to which it may be adding a line."""
    tables: dict[str, dict[Row, Fields]] = defaultdict(lambda: defaultdict(dict))
    for line in (folder / "sent.json").read_text().rpartition("\n")[0].splitlines():
        metric = json.loads(line)
        key = frozenset(metric["tags"].items())
        tables[metric["name"]][key, metric["timestamp"]].update(metric["fields"])
    return [Sent(name, rows) for name, rows in tables.items()]
