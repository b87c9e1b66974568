"""Messages as JSON, held against protobuf's own form of it."""

from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict
from google.protobuf.message_factory import GetMessageClass

from groundwork.core.documents import add_schema, document
from groundwork.protos.metasrv.v1 import admin_pb2, catalog_pb2, routes_pb2, types_pb2
from groundwork.protos.sitestore.v1 import sitestore_pb2

WIDE = 2**40


def value_for(field: Any) -> Any:
    by_type = {field.TYPE_STRING: "text", field.TYPE_BYTES: b"\xff", field.TYPE_BOOL: True, field.TYPE_DOUBLE: 0.5}
    return WIDE if field.cpp_type in (field.CPPTYPE_INT64, field.CPPTYPE_UINT64) else by_type.get(field.type, 1)


def filled(descriptor: Any) -> Any:
    """A message in which every field has a value, except those of its own type."""
    values = {}
    for field in descriptor.fields:
        inner = field.message_type
        if inner is descriptor:
            continue
        one = filled(inner) if inner else value_for(field)
        is_map = inner and inner.GetOptions().map_entry
        values[field.name] = {one.key: one.value} if is_map else [one, one] if field.is_repeated else one
    return GetMessageClass(descriptor)(**values)


def with_numbers(found: Any) -> Any:
    if isinstance(found, dict):
        return {name: with_numbers(value) for name, value in found.items()}
    if isinstance(found, list):
        return list(map(with_numbers, found))
    return int(found) if found in ("0", str(WIDE)) else found


@pytest.mark.parametrize("module", [admin_pb2, catalog_pb2, routes_pb2, types_pb2, sitestore_pb2])
def test_only_wide_numbers_are_written_in_another_way(module: Any) -> None:
    for descriptor in module.DESCRIPTOR.message_types_by_name.values():
        for message in (filled(descriptor), GetMessageClass(descriptor)()):
            theirs = MessageToDict(message, preserving_proto_field_name=True, always_print_fields_with_no_presence=True)
            assert document(message) == with_numbers(theirs)


def test_a_phase_of_a_newer_release_is_a_number() -> None:
    unknown: Any = 99
    assert document(types_pb2.Route(phase=unknown))["phase"] == 99


def test_the_schema_allows_settings_that_are_fractions() -> None:
    schemas: dict[str, Any] = {}
    add_schema(schemas, admin_pb2.StatusReply.DESCRIPTOR)
    assert schemas["StatusReply"]["properties"]["settings"]["additionalProperties"] == {"type": "number"}
