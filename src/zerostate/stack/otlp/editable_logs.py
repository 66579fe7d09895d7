"""Log records as protobuf messages, for pipelines that filter or edit them."""

import base64
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import attrgetter
from typing import Any, final

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.logs.v1 import logs_pb2

from zerostate.stack.otlp.attribute_changes import (
    AttributeEdit,
    edit_attributes,
    parse_request,
)
from zerostate.stack.otlp.model import (
    SPAN_ID_BYTES,
    TRACE_ID_BYTES,
    AnyValue,
    Resource,
    Scope,
)
from zerostate.stack.otlp.protobuf_decode import attribute_of, value_of


@final
class LogOrigin:
    def __init__(self, resource: Resource, group: Any, scope: Any) -> None:  # noqa: ANN401  # protobuf messages
        self.resource = resource
        self.scope = Scope(scope.scope.name, scope.scope.version)
        self.group_message = group
        self.scope_message = scope


@dataclass(frozen=True, slots=True)
class LogEntry:
    """A log record with its origin. The message is never modified."""

    origin: LogOrigin
    message: logs_pb2.LogRecord

    @property
    def body(self) -> AnyValue:
        return value_of(self.message.body)

    def attribute(self, key: str) -> AnyValue:
        """Return the last attribute named `key`, or None."""
        for attribute in reversed(self.message.attributes):
            if attribute.key == key:
                return value_of(attribute.value)
        return None

    def with_attributes(self, edit: AttributeEdit) -> "LogEntry":
        message = logs_pb2.LogRecord()
        message.CopyFrom(self.message)
        edit_attributes(message, edit)
        return LogEntry(self.origin, message)


def decode_entries(request: bytes) -> list[LogEntry]:
    """Return the records of a validated ``ExportLogsServiceRequest``.

    Malformed ids are cleared, as in the store, because downstream receivers would
    reject the whole request.
    """
    entries = []
    for group in parse_request(request, "logs").resource_logs:
        resource = Resource(tuple(map(attribute_of, group.resource.attributes)))
        for scope in group.scope_logs:
            origin = LogOrigin(resource, group, scope)
            for record in scope.log_records:
                if len(record.trace_id) not in {0, TRACE_ID_BYTES}:
                    record.trace_id = b""
                if len(record.span_id) not in {0, SPAN_ID_BYTES}:
                    record.span_id = b""
                entries.append(LogEntry(origin, record))
    return entries


def encode_entries(entries: Sequence[LogEntry]) -> bytes:
    request = ExportLogsServiceRequest()
    resource = None
    for origin, run in groupby(entries, attrgetter("origin")):
        if origin.resource is not resource:
            resource = origin.resource
            request.resource_logs.add(
                resource=origin.group_message.resource,
                schema_url=origin.group_message.schema_url,
            )
        request.resource_logs[-1].scope_logs.add(
            scope=origin.scope_message.scope,
            schema_url=origin.scope_message.schema_url,
            log_records=[entry.message for entry in run],
        )
    return request.SerializeToString()


def logs_to_json(request: bytes) -> dict[str, Any]:
    content = MessageToDict(parse_request(request, "logs"), use_integers_for_enums=True)
    for record in _json_records(content):
        # OTLP/JSON deviates from protobuf's mapping here: ids are hexadecimal.
        for name in record.keys() & {"traceId", "spanId"}:
            record[name] = base64.b64decode(record[name]).hex()
    return content


def _json_records(content: dict[str, Any]) -> Iterable[dict[str, Any]]:
    for group in content.get("resourceLogs", ()):
        for scope in group.get("scopeLogs", ()):
            yield from scope.get("logRecords", ())
