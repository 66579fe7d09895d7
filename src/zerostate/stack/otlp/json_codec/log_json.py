"""Conversion of OTLP/JSON log requests to protobuf."""

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from zerostate.stack.otlp.json_codec.json_messages import message_from_json
from zerostate.stack.otlp.json_codec.json_text import json_objects


def logs_from_json(
    body: bytes, observed_ns: int, rejected: list[str] | None = None
) -> bytes:
    """Convert an ``ExportLogsServiceRequest`` from OTLP/JSON to protobuf.

    Concatenated requests are merged; see `decode_json` for other accepted variants.
    Records without any timestamp get `observed_ns` as their observed time. For `rejected`,
    see `message_from_json`.

    Raises:
        OtlpDecodeError: `body` is not a valid request. The message names the field.
    """
    requests = [
        message_from_json(LogsData, each, rejected) for each in json_objects(body)
    ]
    for request in requests:
        for group in request.resource_logs:
            for scope in group.scope_logs:
                for record in scope.log_records:
                    if not record.time_unix_nano and not record.observed_time_unix_nano:
                        record.observed_time_unix_nano = observed_ns
    return b"".join(request.SerializeToString() for request in requests)
