"""The healthy part of a recording, repeated with new ids and current times at a given rate."""

import heapq
import math
import random
import time
from collections.abc import Iterator, Sequence
from itertools import count, pairwise
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import Message
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status, TracesData

from benchmarks.accuracy.exports import Export, read_telemetry
from benchmarks.accuracy.recordings import read_recording
from zerostate.units import NS_PER_S

MESSAGES = {"traces": TracesData, "logs": LogsData, "metrics": MetricsData}

MARGIN_S = 30
"""The time around a fault or another event that does not count as healthy."""

EXCEPTIONS = ("KeyError", "ValueError", "TimeoutError")
STACK_TRACE = """Traceback (most recent call last):
  File "/app/shop/views.py", line 31, in checkout
    order = place_order(cart)
  File "/app/shop/orders.py", line 88, in place_order
    raise {kind}(message)
{kind}: {message}"""


class Request(NamedTuple):
    due_s: float
    signal: str
    body: bytes
    span_count: int


def healthy_exports(labels: Path) -> list[Export]:
    """Return the exports of the longest period without a labelled event."""
    recording = read_recording(labels)
    telemetry = read_telemetry(recording)
    events_s = [(each.earliest_s, each.end_s) for each in recording.faults]
    events_s += [(each.start_s, each.end_s) for each in recording.benign]
    events_s += [(telemetry.first_span_s,) * 2, (telemetry.last_span_s,) * 2]
    pauses_s = [(one[1], other[0]) for one, other in pairwise(sorted(events_s))]
    start_s, end_s = max(pauses_s, key=lambda each: each[1] - each[0])
    return [
        each
        for each in telemetry.exports
        if start_s + MARGIN_S <= each.arrival_s < end_s - MARGIN_S
    ]


def requests(
    exports: Sequence[Export], spans_per_s: float, failure_ratio: float
) -> Iterator[Request]:
    """Yield the requests of as many staggered copies as come closest to the rate.

    More traffic does not mean more metrics, so only the first copy has them.
    """
    length_s = math.ceil(exports[-1].arrival_s - exports[0].arrival_s)
    traces = (TracesData.FromString(e.body) for e in exports if e.signal == "traces")
    span_count = sum(len(_spans(each)) for each in traces)
    copies = max(1, round(spans_per_s * length_s / span_count))
    without_metrics = [each for each in exports if each.signal != "metrics"]
    now_s = time.time()
    return heapq.merge(
        *(
            _repeated(
                without_metrics if copy else exports,
                round(now_s - exports[0].arrival_s - copy * length_s / copies),
                length_s,
                failure_ratio,
                now_s,
            )
            for copy in range(copies)
        )
    )


def _repeated(
    exports: Sequence[Export],
    first_shift_s: int,
    length_s: int,
    failure_ratio: float,
    first_s: float,
) -> Iterator[Request]:
    for shift_s in count(first_shift_s, length_s):
        mask = random.getrandbits(128)
        for each in exports:
            if each.arrival_s + shift_s < first_s:
                continue
            message = MESSAGES[each.signal].FromString(each.body)
            spans = _spans(message) if each.signal == "traces" else []
            for span in spans:
                _move_span(span, shift_s * NS_PER_S, mask)
                if _is_chosen_to_fail(span, failure_ratio):
                    _fail(span)
            if not spans:
                shift_times(message, shift_s * NS_PER_S)
            if each.signal == "logs":
                _rename_logged_spans(message, mask)
            body = message.SerializeToString()
            yield Request(each.arrival_s + shift_s, each.signal, body, len(spans))


def shift_times(message: Message, shift_ns: int) -> None:
    for field, value in message.ListFields():
        if field.name.endswith("unix_nano"):
            setattr(message, field.name, value + shift_ns)
        elif field.message_type and field.name != "attributes":
            for child in [value] if isinstance(value, Message) else value:
                shift_times(child, shift_ns)


def _spans(traces: TracesData) -> list[Span]:
    scopes = (scope for each in traces.resource_spans for scope in each.scope_spans)
    return [span for scope in scopes for span in scope.spans]


def _renamed(trace_id: bytes, mask: int) -> bytes:
    return trace_id and (int.from_bytes(trace_id) ^ mask).to_bytes(16)


def _move_span(span: Span, shift_ns: int, mask: int) -> None:
    """Like `shift_times`, which is too slow for thousands of spans per second."""
    span.trace_id = _renamed(span.trace_id, mask)
    span.start_time_unix_nano += shift_ns
    span.end_time_unix_nano += shift_ns
    for event in span.events:
        event.time_unix_nano += shift_ns
    for link in span.links:
        link.trace_id = _renamed(link.trace_id, mask)


def _rename_logged_spans(logs: LogsData, mask: int) -> None:
    for resource in logs.resource_logs:
        for scope in resource.scope_logs:
            for record in scope.log_records:
                record.trace_id = _renamed(record.trace_id, mask)


def _is_chosen_to_fail(span: Span, ratio: float) -> bool:
    """Choose all requests of a trace or none, by bits that no sampler uses."""
    is_request = span.kind in (Span.SPAN_KIND_SERVER, Span.SPAN_KIND_CONSUMER)
    return is_request and int.from_bytes(span.trace_id[:4]) < ratio * 2**32


def _fail(span: Span) -> None:
    kind = EXCEPTIONS[span.trace_id[4] % len(EXCEPTIONS)]
    message = f"cannot place order {int.from_bytes(span.trace_id[5:8])}"
    span.status.code = Status.STATUS_CODE_ERROR
    for attribute in span.attributes:
        if attribute.key in ("http.status_code", "http.response.status_code"):
            attribute.value.int_value = 500
    event = span.events.add(name="exception", time_unix_nano=span.end_time_unix_nano)
    stack_trace = STACK_TRACE.format(kind=kind, message=message)
    fields = {"type": kind, "message": message, "stacktrace": stack_trace}
    for name, text in fields.items():
        event.attributes.add(key=f"exception.{name}").value.string_value = text
