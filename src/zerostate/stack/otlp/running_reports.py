"""Extraction of running spans from OTLP requests.

Two encodings exist: heartbeats in log records (G-Research's partial spans, which the
ZeroState library also sends) and Logfire's pending spans.
"""

import json
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeAlias, cast, final

from google.protobuf.message import DecodeError
from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.logs.v1.logs_pb2 import (
    LogRecord,
    LogsData,
    ResourceLogs,
    ScopeLogs,
)
from opentelemetry.proto.trace.v1.trace_pb2 import (
    ResourceSpans,
    ScopeSpans,
    Span,
    TracesData,
)

from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_changes import parse_request
from zerostate.stack.otlp.json_codec.json_decode import decode_json
from zerostate.stack.otlp.json_codec.json_encode import resource_spans_to_json
from zerostate.stack.otlp.masking import MALFORMED, repair_request
from zerostate.stack.otlp.model import id_problem, service_name
from zerostate.stack.otlp.protobuf_decode import decode_protobuf, resource_of
from zerostate.units import NS_PER_S, RULE_UNITS, parse_duration

HEARTBEAT_KEY: Final = "partial.event"
PROBE_KEY: Final = "zerostate.probe"
"""Resource attribute of the empty request with which the library detects a stack."""

PROBE_RESPONSE: Final = "zerostate: running spans are supported"

DEFAULT_INTERVAL_NS: Final = 5 * NS_PER_S
MIN_INTERVAL_NS: Final = 2 * NS_PER_S
"""Shorter intervals are raised to this, because SDKs delay log records in batches."""
MAX_INTERVAL_NS: Final = 3600 * NS_PER_S

MAX_GROWTH_BYTES: Final = 16 << 20
"""Limit on what a request may grow by when each span gets a copy of its resource."""

_PENDING_PARENT: Final = "logfire.pending_parent_id"
_SPAN_TYPE: Final = "logfire.span_type"

SpanKey: TypeAlias = tuple[bytes, bytes]
"""Trace id and span id."""


@dataclass(slots=True)
class Reports:
    """The running spans of one request, and what remains of the request."""

    rest: bytes | None
    """The request without the reports; None if it had nothing else."""
    traces: TracesData = field(default_factory=TracesData)
    """The reported spans, each of which ends at the time of its report."""
    intervals_ns: dict[SpanKey, int] = field(default_factory=dict)
    """Heartbeat interval of each span; absent for a span that is reported only once."""
    ended: set[SpanKey] = field(default_factory=set)
    malformed: int = 0
    problem: str = ""
    is_probe: bool = False
    inherited_bytes: int = 0
    """The size of the resources that heartbeats without one took from their log records."""


class ReportedSpan(NamedTuple):
    key: SpanKey
    service: str
    elapsed_ns: int
    payload: bytes | None
    """``TracesData`` with only this span; None if the request exceeded its budget."""


def separate_spans(body: bytes) -> list[ReportedSpan]:
    """Split a valid ``TracesData`` into its spans."""
    spans, budget_bytes = [], len(body) + MAX_GROWTH_BYTES
    for resource in TracesData.FromString(body).resource_spans:
        service = service_name(resource_of(resource).resource)
        for scope in resource.scope_spans:
            for span in scope.spans:
                payload = None
                if budget_bytes > 0:
                    payload = _subset(resource, scope, [span]).SerializeToString()
                    budget_bytes -= len(payload)
                elapsed_ns = max(0, span.end_time_unix_nano - span.start_time_unix_nano)
                key = span.trace_id, span.span_id
                spans.append(ReportedSpan(key, service, elapsed_ns, payload))
    return spans


def split_heartbeats(body: bytes) -> Reports:
    """Separate the heartbeats of an ``ExportLogsServiceRequest`` from its other records.

    A request that cannot be repaired is left to the log decoder, which rejects it.
    """
    reports, remaining = Reports(None), 0
    try:
        request = _parse_or_repair(body, reports)
    except (DecodeError, OtlpDecodeError):
        return Reports(body)
    for group in request.resource_logs:
        reports.is_probe |= PROBE_KEY in _strings(group.resource.attributes)
        for scope in group.scope_logs:
            kept = [r for r in scope.log_records if not _take(r, group, reports)]
            del scope.log_records[:]
            scope.log_records.extend(kept)
            remaining += len(kept)
    reports.rest = request.SerializeToString() if remaining else None
    return reports


def _parse_or_repair(body: bytes, reports: Reports) -> LogsData:
    request: LogsData
    try:
        request = parse_request(body, "logs")
    except DecodeError:
        # A later repair would store the heartbeats as log records, with their spans unmasked.
        repaired = repair_request(body, "logs")
        if repaired.malformed:
            reports.malformed, reports.problem = repaired.malformed, MALFORMED
        request = parse_request(repaired.body, "logs")
    return cast("LogsData", request)


@final
class HeartbeatRequest:
    """An ``ExportLogsServiceRequest`` in whose heartbeats the spans can be replaced.

    Attributes:
        spans: The ``TracesData`` of each heartbeat; empty for a malformed one.
        reports: Counts the malformed heartbeats.
    """

    def __init__(self, body: bytes) -> None:
        """Parse `body`, or raise `OtlpDecodeError`."""
        try:
            self._request: LogsData = parse_request(body, "logs")
        except DecodeError as error:
            raise OtlpDecodeError("cannot decode the request as OTLP logs") from error
        self.spans: list[bytes] = []
        self.reports = Reports(None)
        self._places: list[tuple[ScopeLogs, int, bool]] = []
        for group in self._request.resource_logs:
            for scope in group.scope_logs:
                for index, record in enumerate(scope.log_records):
                    self.reports.traces = TracesData()
                    before = self.reports.inherited_bytes
                    if _take(record, group, self.reports):
                        self.spans.append(self.reports.traces.SerializeToString())
                        inherits = self.reports.inherited_bytes > before
                        self._places.append((scope, index, inherits))

    def with_spans(self, spans: list[bytes]) -> bytes:
        """Encode the request with new `spans`, omitting heartbeats that have none. Call once."""
        # In reverse, so that a removal does not shift the remaining indices.
        for place, payload in zip(self._places[::-1], spans[::-1], strict=True):
            scope, index, inherits = place
            if not payload:
                del scope.log_records[index]
                continue
            body, traces = scope.log_records[index].body, TracesData.FromString(payload)
            # A copy of the record's resource would evade the logs pipeline's processors.
            for resource in traces.resource_spans if inherits else ():
                resource.ClearField("resource")
            encoded = traces.SerializeToString()
            if _is_json(body.string_value):
                groups = decode_protobuf(encoded).batch.resource_spans
                document = resource_spans_to_json(groups)
                body.string_value = json.dumps(document, ensure_ascii=False)
            else:
                body.string_value = b64encode(encoded).decode()
        return self._request.SerializeToString()


def _is_json(text: str) -> bool:
    return text.lstrip().startswith("{")


def _take(record: LogRecord, group: ResourceLogs, reports: Reports) -> bool:
    """Add `record` to `reports` if it is a heartbeat or a stop event."""
    attributes = _strings(record.attributes)
    event = attributes.get(HEARTBEAT_KEY)
    if event not in ("heartbeat", "stop"):
        return False
    try:
        traces = _decode_body(record.body.string_value)
    except (ValueError, DecodeError, OtlpDecodeError) as error:
        reports.malformed += 1
        reports.problem = (
            f"the body of a {HEARTBEAT_KEY} record must be TracesData with valid ids, "
            f"as JSON or base64 protobuf: {error}"
        )
        return True
    interval_ns = _interval_ns(attributes.get("partial.frequency", ""))
    for resource in traces.resource_spans:
        if not resource.resource.attributes:
            if reports.inherited_bytes > MAX_GROWTH_BYTES:
                reports.malformed += 1
                reports.problem = "too many heartbeats for the size of their resource"
                return True
            resource.resource.CopyFrom(group.resource)
            reports.inherited_bytes += resource.resource.ByteSize()
    for _, _, span in _spans_in(traces):
        if span.end_time_unix_nano <= span.start_time_unix_nano:
            sent_ns = record.time_unix_nano or record.observed_time_unix_nano
            span.end_time_unix_nano = max(sent_ns, span.start_time_unix_nano)
        reports.intervals_ns[span.trace_id, span.span_id] = interval_ns
        if event == "stop":
            reports.ended.add((span.trace_id, span.span_id))
    reports.traces.MergeFrom(traces)
    return True


def _decode_body(text: str) -> TracesData:
    if _is_json(text):
        payload = decode_json(text.encode()).batch.payload
    else:
        payload = b64decode(text, validate=True)
    traces = TracesData.FromString(payload)
    spans = [span for _, _, span in _spans_in(traces)]
    if not spans:
        raise ValueError("it has no spans")
    for span in spans:
        if problem := id_problem(span.trace_id, span.span_id, span.parent_span_id):
            raise ValueError(problem)
    return traces


def _interval_ns(text: str) -> int:
    try:
        interval_ns = parse_duration(text, RULE_UNITS)
    except ValueError:
        return DEFAULT_INTERVAL_NS
    return min(max(interval_ns, MIN_INTERVAL_NS), MAX_INTERVAL_NS)


def split_pending(body: bytes) -> Reports:
    """Separate the pending spans of an ``ExportTraceServiceRequest`` from the finished ones.

    `Reports.ended` lists the latter. A malformed request is left to the span decoder.
    """
    try:
        request = parse_request(body, "traces")
    except DecodeError:
        return Reports(body)
    reports, has_pending = Reports(body), False
    for resource in request.resource_spans:
        for scope in resource.scope_spans:
            kept, pending = [], []
            for span in scope.spans:
                if (announced := _announced_span(span)) is None:
                    kept.append(span)
                    reports.ended.add((span.trace_id, span.span_id))
                else:
                    pending.append(announced)
            if pending:
                reports.traces.MergeFrom(_subset(resource, scope, pending))
                has_pending = True
                del scope.spans[:]
                scope.spans.extend(kept)
    if has_pending:
        reports.rest = request.SerializeToString() if reports.ended else None
    return reports


def _announced_span(pending: Span) -> Span | None:
    """Return the span that a pending span stands for, or None for an ordinary span."""
    if pending.end_time_unix_nano > pending.start_time_unix_nano:
        return None
    attributes = _strings(pending.attributes)
    if attributes.get(_SPAN_TYPE) != "pending_span":
        return None
    span = Span()
    span.CopyFrom(pending)
    # A pending span has a random id, and the real span as its parent.
    span.span_id = pending.parent_span_id
    try:
        span.parent_span_id = bytes.fromhex(attributes.get(_PENDING_PARENT, ""))
    except ValueError:
        span.parent_span_id = b""
    del span.attributes[:]
    span.attributes.extend(
        pair
        for pair in pending.attributes
        if pair.key not in (_SPAN_TYPE, _PENDING_PARENT)
    )
    return span


def _spans_in(traces: TracesData) -> Iterator[tuple[ResourceSpans, ScopeSpans, Span]]:
    for resource in traces.resource_spans:
        for scope in resource.scope_spans:
            for span in scope.spans:
                yield resource, scope, span


def _subset(
    resource: ResourceSpans, scope: ScopeSpans, spans: list[Span]
) -> TracesData:
    scope_spans = ScopeSpans(
        scope=scope.scope, schema_url=scope.schema_url, spans=spans
    )
    group = ResourceSpans(
        resource=resource.resource,
        schema_url=resource.schema_url,
        scope_spans=[scope_spans],
    )
    return TracesData(resource_spans=[group])


def _strings(attributes: Iterable[KeyValue]) -> dict[str, str]:
    return {pair.key: pair.value.string_value for pair in attributes}
