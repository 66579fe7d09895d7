"""Access to the timestamps of validated trace and log requests in protobuf."""

from collections.abc import Iterator

from google.protobuf.message import Message
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.stack.otlp.json_fields import UINT64_MAX


def latest_timestamp_ns(traces: bytes, logs: bytes) -> int:
    """Return the latest timestamp in a trace request and a log request, or 0 if there is none."""
    fields = _time_fields(TracesData.FromString(traces), LogsData.FromString(logs))
    return max((getattr(message, name) for message, name in fields), default=0)


def shift_timestamps(traces: bytes, logs: bytes, offset_ns: int) -> tuple[bytes, bytes]:
    """Add `offset_ns` to every non-zero timestamp of a trace request and a log request."""
    traces_data, logs_data = TracesData.FromString(traces), LogsData.FromString(logs)
    for message, name in _time_fields(traces_data, logs_data):
        # Zero means unset, as in the end time of an unfinished span.
        if time_ns := getattr(message, name):
            setattr(message, name, min(max(time_ns + offset_ns, 1), UINT64_MAX))
    return traces_data.SerializeToString(), logs_data.SerializeToString()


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
