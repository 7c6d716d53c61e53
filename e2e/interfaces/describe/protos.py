"""Services, messages and enums, from the descriptors that the generated code is tested against."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet

_PEERS = "lockstep.raft."


def files(source: Path) -> Any:
    """Return the descriptors of all .proto files."""
    return FileDescriptorSet.FromString((source / "libs/proto/src/gen/descriptors.bin").read_bytes()).file


def public(source: Path) -> Iterator[str]:
    """Describe what clients speak."""
    return (fact for file in files(source) if not file.package.startswith(_PEERS) for fact in _file(file))


def peers(source: Path) -> Iterator[str]:
    """Describe what nodes speak among themselves."""
    return (fact for file in files(source) if file.package.startswith(_PEERS) for fact in _file(file))


def _file(file: Any) -> Iterator[str]:
    for service in file.service:
        for method in service.method:
            request = "stream " * method.client_streaming + method.input_type[1:]
            response = "stream " * method.server_streaming + method.output_type[1:]
            yield f"rpc {file.package}.{service.name}/{method.name}({request}) returns ({response})"
    yield from _types(file.package, file.message_type, file.enum_type)


def _types(scope: str, messages: Any, enums: Any) -> Iterator[str]:
    for enum in enums:
        for value in enum.value:
            yield f"{scope}.{enum.name}.{value.name} = {value.number}"
    for message in messages:
        name = f"{scope}.{message.name}"
        yield name
        for field in message.field:
            yield f"{name}.{field.name} = {field.number}: {_type(field, message)}"
        yield from _types(name, message.nested_type, message.enum_type)


def _type(field: Any, message: Any) -> str:
    name = field.type_name[1:] or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    if field.label == FieldDescriptorProto.LABEL_REPEATED:
        return f"repeated {name}"
    if field.proto3_optional:
        return f"optional {name}"
    if field.HasField("oneof_index"):
        return f"{name} in oneof {message.oneof_decl[field.oneof_index].name}"
    return name
