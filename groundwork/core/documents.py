"""A protobuf message as JSON, and the schema of that JSON: the names of the .proto files, and whole numbers as numbers.

Protobuf's own form writes 64-bit numbers as text. Its converter is also several times slower. Our numbers stay below
2**53, up to which every program reads them exactly. Only the ids of regions may not: see docs/routes.md.
"""

from base64 import b64encode
from collections.abc import Callable
from functools import cache
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

_TYPES = {
    FieldDescriptor.CPPTYPE_STRING: "string",
    FieldDescriptor.CPPTYPE_BOOL: "boolean",
    FieldDescriptor.CPPTYPE_DOUBLE: "number",
}
_Convert = Callable[[Any], Any]


def document(message: Message) -> dict[str, Any]:
    """All fields in the order of the .proto file, the defaults too. An optional one that is not set is left out."""
    return {
        name: convert(getattr(message, name))
        for name, is_optional, convert in _fields(message.DESCRIPTOR)
        if not is_optional or message.HasField(name)
    }


@cache
def _fields(descriptor: Any) -> list[tuple[str, bool, _Convert]]:
    return [(field.name, field.has_presence, _of_field(field)) for field in descriptor.fields]


def _of_field(field: FieldDescriptor) -> _Convert:
    inner = field.message_type
    if inner is not None and inner.GetOptions().map_entry:
        of_item = _of_value(inner.fields_by_name["value"])
        return lambda items: {str(key): of_item(item) for key, item in items.items()}
    one = _of_value(field)
    return (lambda values: list(map(one, values))) if field.is_repeated else one


def _of_value(field: FieldDescriptor) -> _Convert:
    if field.message_type is not None:
        return document
    if field.enum_type is not None:
        names = {value.number: value.name for value in field.enum_type.values}
        return lambda number: names.get(number, number)  # a newer release may know more of them
    if field.type == FieldDescriptor.TYPE_BYTES:
        return lambda raw: b64encode(raw).decode()
    return lambda value: value


def add_schema(schemas: dict[str, Any], descriptor: Any) -> dict[str, Any]:
    """A reference to the JSON schema of a message, which is among `schemas` afterwards, with all that it contains."""
    if descriptor.name not in schemas:
        fields = schemas[descriptor.name] = {"type": "object", "properties": {}}
        fields["properties"] = {field.name: _schema(schemas, field) for field in descriptor.fields}
    return {"$ref": f"#/components/schemas/{descriptor.name}"}


def _schema(schemas: dict[str, Any], field: FieldDescriptor) -> dict[str, Any]:
    inner = field.message_type
    if inner is not None and inner.GetOptions().map_entry:
        return {"type": "object", "additionalProperties": _schema(schemas, inner.fields_by_name["value"])}
    if inner is not None:
        one = add_schema(schemas, inner)
    elif field.enum_type is not None:
        one = {"type": "string", "enum": [value.name for value in field.enum_type.values]}
    else:
        one = {"type": _TYPES.get(field.cpp_type, "integer")}
    return {"type": "array", "items": one} if field.is_repeated else one
