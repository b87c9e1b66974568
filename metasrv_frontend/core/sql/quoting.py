"""Names and text as a statement has them."""

from string import ascii_lowercase, ascii_uppercase

from groundwork.core.table import Column

# Strings, quoted names and comments, in which nothing else begins. Nothing is looked at twice, and what has no end goes
# to the end.
HIDDEN = r"""(?P<hidden>(?<![\w$])[eE]'(?>[^'\\]++|\\.|'')*+(?:'|\Z)|'(?>[^']++|'')*+(?:'|\Z)
    |"(?>[^"]++|"")*+(?:"|\Z)|`[^`]*+(?:`|\Z)|--[^\n]*+|/\*(?>.*?(?:\*/|\Z))
    |(?<![\w$])\$(?P<tag>(?!\d)\w*+)\$(?>.*?(?:\$(?P=tag)\$|\Z)))"""
_LOWER = str.maketrans(ascii_uppercase, ascii_lowercase)


def folded(name: str) -> str:
    """A name that had no quotes. The engine and PostgreSQL make only the letters of ASCII lower case."""
    return name.translate(_LOWER)


def quoted(name: str) -> str:
    """A name as it is, whatever is in it."""
    return '"' + name.replace('"', '""') + '"'


def literal(text: str) -> str:
    """A value in quotes."""
    return "'" + text.replace("'", "''") + "'"


def as_text(tag: Column) -> str:
    """The values of a tag as text: SQL makes tags of any type."""
    return quoted(tag.name) if tag.type == "string" else f"CAST({quoted(tag.name)} AS STRING)"
