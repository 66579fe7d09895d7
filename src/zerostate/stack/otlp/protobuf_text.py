"""Repair of invalid UTF-8 in OTLP/protobuf strings.

The protobuf library rejects a whole message if any string is invalid. This module
parses the message with every string field redeclared as bytes, which has the same wire
format. All other fields, including unknown ones, are preserved.
"""

from functools import cache

from google.protobuf.descriptor import FieldDescriptor, FileDescriptor
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.descriptor_pool import Default, DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass


def repair_utf8(body: bytes, request: str) -> bytes:
    """Return `body` with invalid UTF-8 replaced by U+FFFD.

    `request` is the fully qualified name of the message type. Raises ``DecodeError`` if
    `body` is otherwise malformed.
    """
    message = _lenient(request).FromString(body)
    _repair(message)
    return message.SerializeToString()


def _repair(message: Message) -> None:
    # The library's nesting limit of 100 messages bounds the recursion.
    for field, value in message.ListFields():
        values = value if field.is_repeated else [value]
        if field.message_type is not None:
            for item in values:
                _repair(item)
        elif _is_text(field.full_name):
            valid = [item.decode(errors="replace").encode() for item in values]
            if field.is_repeated:
                value[:] = valid
            else:
                setattr(message, field.name, valid[0])


@cache
def _is_text(field_name: str) -> bool:
    return Default().FindFieldByName(field_name).type == FieldDescriptor.TYPE_STRING


@cache
def _lenient(request: str) -> type[Message]:
    strict = Default().FindMessageTypeByName(request)
    pool = DescriptorPool()
    _add_file(pool, strict.file, set())
    return GetMessageClass(pool.FindMessageTypeByName(strict.full_name))


def _add_file(pool: DescriptorPool, file: FileDescriptor, added: set[str]) -> None:
    if file.name in added:
        return
    added.add(file.name)
    for dependency in file.dependencies:
        _add_file(pool, dependency, added)
    definition = FileDescriptorProto()
    file.CopyToProto(definition)
    pending = list(definition.message_type)
    while pending:
        message = pending.pop()
        pending += message.nested_type
        for field in message.field:
            if field.type == FieldDescriptorProto.TYPE_STRING:
                field.type = FieldDescriptorProto.TYPE_BYTES
    pool.AddSerializedFile(definition.SerializeToString())
