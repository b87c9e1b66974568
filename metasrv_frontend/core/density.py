"""Whether a body of protobuf, or of its JSON, can be read within a small multiple of its size.

An empty message takes two bytes in a body, but memory for each of its fields once it is parsed. So each message gets a
weight: about the size that it has when it is filled. A body is refused where the weights add up to far more than its
size.
"""

import functools
from typing import NamedTuple

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import DecodeError

from metasrv_frontend.core.refusals import TooCostly

# Some real messages are nearly empty, so a body may weigh more than its size. The allowance is its size once more,
# within these limits.
SPARE_MIN, SPARE_MAX = 64 << 10, 8 << 20
DEPTH_MAX = 100  # as the library has it
ELEMENT = 8  # the least weight of a message or a text in a list
HOLDER = 6  # more for a message that has lists, as a series or a metric: it takes time to look at each
NUMBER_BYTE = 2  # the weight of a byte in a list of whole numbers: it may become eight
BRACKET, COMMA = 12, 4  # of JSON
_VARINT, _EIGHT_BYTES, _SIZED, _FOUR_BYTES = 0, 1, 2, 5  # the wire types
_FIXED_BYTES = {_EIGHT_BYTES: 8, _FOUR_BYTES: 4}


class _Field(NamedTuple):
    """One that has a length in a body."""

    weight: int
    byte_weight: int = 0  # more for each of its bytes
    inner: "Descriptor | None" = None  # of a message that has lists or messages itself


def check_protobuf(body: bytes, message: Descriptor) -> None:
    """Raises TooCostly, DecodeError."""
    try:
        _weighed(body, 0, len(body), message, _weight_max(body), DEPTH_MAX)
    except IndexError as error:
        raise DecodeError("it is cut short") from error


def check_json(body: bytes) -> None:
    """Brackets and commas within texts count too, which is quick. Raises TooCostly."""
    if BRACKET * (body.count(b"}") + body.count(b"]")) + COMMA * body.count(b",") > _weight_max(body):
        raise _too_dense()


def _weight_max(body: bytes) -> int:
    return len(body) + min(max(len(body), SPARE_MIN), SPARE_MAX)


def _weighed(body: bytes, at: int, end: int, message: Descriptor, left: int, depth: int) -> int:
    """What is left of a weight behind the message between two places. Raises TooCostly, DecodeError, IndexError."""
    if depth < 0:
        raise DecodeError(f"it has more than {DEPTH_MAX} messages within each other")
    fields = _fields(message)
    while at < end:
        tag, size = body[at], body[at + 1]
        if tag < 128 and tag & 7 == _EIGHT_BYTES:
            at += 9
            continue
        if tag | size < 128 and tag & 7 in (_VARINT, _SIZED):
            at, size = at + 2, size if tag & 7 else 0
        else:
            tag, size, at = _head(body, at)
            left -= ELEMENT  # for the time that this takes
        if tag in fields:
            weight, byte_weight, inner = fields[tag]
            left -= weight + byte_weight * size
            if inner is not None and size:
                left = _weighed(body, at, at + size, inner, left, depth - 1)
        if left < 0:
            raise _too_dense()
        at += size
    if at > end:
        raise DecodeError("a field is longer than its message")
    return left


def _head(body: bytes, at: int) -> tuple[int, int, int]:
    """Of any field: its tag, the bytes of its value that follow, and where they begin."""
    tag, at = _number(body, at)
    if tag & 7 in _FIXED_BYTES:
        return tag, _FIXED_BYTES[tag & 7], at
    if tag & 7 not in (_VARINT, _SIZED):
        raise DecodeError(f"a field has the wire type {tag & 7}")
    number, at = _number(body, at)
    return tag, number if tag & 7 else 0, at


def _number(body: bytes, at: int) -> tuple[int, int]:
    """A varint, and the place behind it."""
    number = shift = 0
    while body[at] > 127:
        number, shift, at = number | (body[at] & 127) << shift, shift + 7, at + 1
        if shift > 63:
            raise DecodeError("a number has more than ten bytes")
    return number | body[at] << shift, at + 1


@functools.cache
def _fields(message: Descriptor) -> dict[int, _Field]:
    """Those that take more once they are read, by their tags."""
    return {one.number << 3 | _SIZED: _field(one) for one in message.fields if _grows(one)}


def _grows(field: FieldDescriptor) -> bool:
    return field.is_repeated or field.message_type is not None


def _field(field: FieldDescriptor) -> _Field:
    inner = field.message_type
    if inner is None:
        return _Field(ELEMENT, NUMBER_BYTE if field.type == field.TYPE_UINT64 else 0)
    places = len({one.containing_oneof or one for one in inner.fields})
    weight = 1 + 2 * places + (HOLDER if any(one.is_repeated for one in inner.fields) else 0)
    return _Field(max(weight, ELEMENT * field.is_repeated), 0, inner if any(map(_grows, inner.fields)) else None)


def _too_dense() -> TooCostly:
    return TooCostly("so many messages that are empty, or nearly so, that reading them would take too much memory")
