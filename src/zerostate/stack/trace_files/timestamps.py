"""Timestamp shifting for the spans and log records of imported files."""

from collections.abc import Iterator
from dataclasses import replace

from google.protobuf.message import Message
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.otlp.json_fields import UINT64_MAX
from zerostate.stack.trace_files.documents import Portion


def latest_time_ns(portion: Portion) -> int:
    """Return the latest timestamp in `portion`, or 0 if it has none."""
    fields = _time_fields(*_parse(portion))
    return max((getattr(message, name) for message, name in fields), default=0)


def shifted(portion: Portion, offset_ns: int) -> Portion:
    """Return `portion` with `offset_ns` added to every timestamp that is set."""
    if not offset_ns:
        return portion
    traces, logs = _parse(portion)
    for message, name in _time_fields(traces, logs):
        # Zero means unset, as in the end time of an unfinished span.
        if time_ns := getattr(message, name):
            setattr(message, name, min(max(time_ns + offset_ns, 1), UINT64_MAX))
    batch = decode_protobuf(traces.SerializeToString()).batch
    return replace(portion, batch=batch, logs=logs.SerializeToString())


def _parse(portion: Portion) -> tuple[TracesData, LogsData]:
    return TracesData.FromString(portion.batch.payload), LogsData.FromString(
        portion.logs
    )


def _time_fields(traces: TracesData, logs: LogsData) -> Iterator[tuple[Message, str]]:
    for resource_spans in traces.resource_spans:
        for scope_spans in resource_spans.scope_spans:
            for span in scope_spans.spans:
                yield span, "start_time_unix_nano"
                yield span, "end_time_unix_nano"
                yield from ((event, "time_unix_nano") for event in span.events)
    for resource_logs in logs.resource_logs:
        for scope_logs in resource_logs.scope_logs:
            for record in scope_logs.log_records:
                yield record, "time_unix_nano"
                yield record, "observed_time_unix_nano"
