"""Names and text as a statement has them."""

from groundwork.core.table import Column


def quoted(name: str) -> str:
    """A name as it is, whatever is in it."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """A value in quotes."""
    return "'" + text.replace("'", "''") + "'"


def as_text(tag: Column) -> str:
    """The values of a tag as text: SQL makes tags of any type."""
    return quoted(tag.name) if tag.type == "string" else f"CAST({quoted(tag.name)} AS STRING)"
