"""Damage of one bit."""

from collections.abc import Iterator


def flips(whole: bytes, start: int = 0, end: int | None = None) -> Iterator[bytes]:
    """A copy for each bit of the bytes in [start, end), with that bit flipped."""
    for at in range(len(whole))[start:end]:
        for bit in range(8):
            yield whole[:at] + bytes([whole[at] ^ 1 << bit]) + whole[at + 1 :]
