"""Numbers in sentences that people read."""


def counted(count: int, noun: str, plural: str = "") -> str:
    """So many of a thing: 1 table, 2,000 tables."""
    return f"{count:,} {noun}" if count == 1 else f"{count:,} {plural or f'{noun}s'}"
