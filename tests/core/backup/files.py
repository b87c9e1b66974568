"""The files of world.py: numbers of rows as JSON, and as much of the end of a Parquet file as a backup looks at."""

import json

FOOTER = b"\x15\x04\x19\x03\0\0\0PAR1"


def file_of(rows: list[int]) -> bytes:
    """Its body."""
    return json.dumps(rows).encode() + FOOTER


def rows_in(body: bytes) -> list[int]:
    """The inverse."""
    rows: list[int] = json.loads(body.removesuffix(FOOTER))
    return rows
