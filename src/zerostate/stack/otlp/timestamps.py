"""Access to the timestamps of validated trace, log and metric requests in protobuf."""

from collections.abc import Iterator
from typing import TypeAlias

from google.protobuf.message import Message
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.stack.otlp.json_codec.json_fields import UINT64_MAX

_Requests: TypeAlias = tuple[TracesData, LogsData, MetricsData]


def latest_timestamp_ns(traces: bytes, logs: bytes, metrics: bytes) -> int:
    """Return the latest timestamp in a request of each signal, or 0 if there is none."""
    fields = _time_fields(*_parse(traces, logs, metrics))
    return max((getattr(message, name) for message, name in fields), default=0)


def shift_timestamps(
    traces: bytes, logs: bytes, metrics: bytes, offset_ns: int
) -> list[bytes]:
    """Add `offset_ns` to every non-zero timestamp in a request of each signal."""
    requests = _parse(traces, logs, metrics)
    for message, name in _time_fields(*requests):
        # Zero means unset, as in the end time of an unfinished span.
        if time_ns := getattr(message, name):
            setattr(message, name, min(max(time_ns + offset_ns, 1), UINT64_MAX))
    return [request.SerializeToString() for request in requests]


def _parse(traces: bytes, logs: bytes, metrics: bytes) -> _Requests:
    return (
        TracesData.FromString(traces),
        LogsData.FromString(logs),
        MetricsData.FromString(metrics),
    )


def _time_fields(
    traces: TracesData, logs: LogsData, metrics: MetricsData
) -> Iterator[tuple[Message, str]]:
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
    points = (
        point
        for resource_metrics in metrics.resource_metrics
        for scope_metrics in resource_metrics.scope_metrics
        for metric in scope_metrics.metrics
        if (kind := metric.WhichOneof("data"))
        for point in getattr(metric, kind).data_points
    )
    for point in points:
        yield point, "start_time_unix_nano"
        yield point, "time_unix_nano"
        for exemplar in getattr(point, "exemplars", ()):
            yield exemplar, "time_unix_nano"
