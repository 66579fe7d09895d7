"""Removal of the spans, log records and exemplars of given traces from export requests."""

from collections.abc import Container, Iterator
from typing import Any, Final, Literal

import numpy as np
from google.protobuf.message import DecodeError
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.fields import Numbers

Signal = Literal["traces", "logs", "metrics"]

_TRACE_ID_TAGS: Final = {"traces": 0x0A, "logs": 0x4A, "metrics": 0x2A}
"""The protobuf tag of ``trace_id`` in a span, a log record and an exemplar."""

_ID_BYTES: Final = 16


def candidate_trace_ids(body: bytes, signal: Signal) -> Numbers:
    """Return a superset of the trace ids in a request, without parsing it."""
    if len(body) < _ID_BYTES + 2:
        return np.empty(0, f"S{_ID_BYTES}")
    data = np.frombuffer(body, np.uint8)
    tags = np.flatnonzero(data[1:-_ID_BYTES] == _ID_BYTES)
    tags = tags[data[tags] == _TRACE_ID_TAGS[signal]]
    windows = np.ndarray(len(body) - _ID_BYTES + 1, f"S{_ID_BYTES}", body, strides=(1,))
    return np.asarray(windows[tags + 2])


def without_traces(
    body: bytes, signal: Signal, trace_ids: Container[bytes]
) -> tuple[bytes, int]:
    """Return the request without the items of `trace_ids`, and the number removed.

    Raises:
        OtlpDecodeError: `body` is malformed.
    """
    kind = {"traces": TracesData, "logs": LogsData, "metrics": MetricsData}[signal]
    request: Any = kind()
    try:
        request.ParseFromString(body)
    except DecodeError as error:
        raise OtlpDecodeError(f"cannot decode the request as OTLP {signal}") from error
    if signal == "metrics":
        removed = sum(_remove(items, trace_ids) for items in _exemplar_lists(request))
    else:
        plural = "spans" if signal == "traces" else "logs"
        records = "spans" if signal == "traces" else "log_records"
        groups, removed = getattr(request, f"resource_{plural}"), 0
        for group in groups:
            scopes = getattr(group, f"scope_{plural}")
            removed += sum(_remove(getattr(s, records), trace_ids) for s in scopes)
            # A resource or scope may be as personal as its records.
            _remove_empty(scopes, records)
        _remove_empty(groups, f"scope_{plural}")
    return (request.SerializeToString(), removed) if removed else (body, 0)


def _exemplar_lists(request: MetricsData) -> Iterator[Any]:
    for group in request.resource_metrics:
        for scope in group.scope_metrics:
            for metric in scope.metrics:
                if (kind := metric.WhichOneof("data")) and kind != "summary":
                    for point in getattr(metric, kind).data_points:
                        yield point.exemplars


def _remove(items: Any, trace_ids: Container[bytes]) -> int:  # noqa: ANN401  # a repeated field
    return _keep(items, [item for item in items if item.trace_id not in trace_ids])


def _remove_empty(items: Any, field: str) -> None:  # noqa: ANN401  # a repeated field
    _keep(items, [item for item in items if getattr(item, field)])


def _keep(items: Any, kept: list[Any]) -> int:  # noqa: ANN401  # a repeated field
    removed = len(items) - len(kept)
    if removed:
        del items[:]
        items.extend(kept)
    return removed
