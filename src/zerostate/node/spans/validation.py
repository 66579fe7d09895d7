"""Validation of returned spans, which are untrusted input."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice
from time import time_ns
from typing import Final, Literal, final

from google.protobuf.message import DecodeError

from zerostate.ids import PeerId
from zerostate.node.spans import limits
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.clocks import MAX_SKEW_NS, shift
from zerostate.node.spans.tasks import CollectedTask, Parent, Reporter
from zerostate.p2p.types import TASK_REQUEST
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans

Violation = Literal[
    "malformed",
    "unknown_task",
    "too_large",
    "too_many",
    "other_receipt",
    "other_trace",
    "unknown_parent",
    "id_collision",
    "reserved_name",
    "bad_time",
]

MAX_NAME_CHARS: Final = 128
"""Maximum length of a span, scope or service name."""

TRANSFER_PREFIX: Final = "task.transfer."
"""Prefix of the only ``task.*`` spans that an executor records."""

STATUS_ERROR: Final = 2
"""The highest status code of OTLP."""

_SPAN_ID_BYTES: Final = 8
_MAX_KIND: Final = 5

_REQUESTER_NAMES: Final = frozenset(
    spec.name
    for spec in (
        spans.JOB_RUN,
        spans.GUILD_CREATE,
        spans.PAYMENT_FLOW,
        spans.PAYMENT_TRANSACTION,
    )
)
"""Spans that verification reads as the requester's own statements, besides ``task.*``."""

_PARTY_NAMES: Final = ("execution.", "payment.")
_PARTY_EVENTS: Final = (attr.EVENT_RECEIPT_ISSUED, attr.EVENT_PAYMENT_STATE)
_PARTY_MESSAGES: Final = ("task_request", "payment_", "channel_")
"""Only the recipient of these messages may report `_PARTY_NAMES` and `_PARTY_EVENTS`.

Otherwise any guild member could make an honest task fail verification.
"""


@final
@dataclass(slots=True)
class ReturnedSpan:
    scope: str
    span: pb.Span
    is_finished: bool
    original: bytes | None
    """The bytes as received; None if the span was modified or had unknown fields."""

    def encode(self) -> bytes:
        """Return the original bytes if possible: a shared stack drops identical copies."""
        return self.original or self.span.SerializeToString()

    def shift(self, by_ns: int) -> None:
        self.original = None
        shift(self.span, by_ns)


@final
@dataclass(slots=True)
class Accepted:
    spans: list[ReturnedSpan] = field(default_factory=list)
    """Parents first."""

    resource: dict[str, str] = field(default_factory=dict)
    """The string attributes that the peer claims."""


def accept(
    task: CollectedTask, author: PeerId, report: pb.TaskSpans, counts: Counter[str]
) -> Accepted:
    """Return the valid spans of `report`, and charge them to the author's limits.

    A violation is counted as ``spans.rejected.<violation>``: once per span, or once
    if the whole report is rejected. The descendants of a rejected span are rejected.
    """
    accepted = Accepted()
    violation = _report_violation(task, author, report)
    if violation is not None:
        counts[f"spans.rejected.{violation}"] += 1
        return accepted
    try:
        candidates = list(
            islice(_parse(report, accepted.resource), limits.MAX_SPANS + 1)
        )
    except DecodeError:
        counts["spans.rejected.malformed"] += 1
        return accepted
    if len(candidates) > limits.MAX_SPANS:
        counts["spans.rejected.too_many"] += 1
        return accepted
    reporter = task.reporters.get(author) or Reporter()
    children: defaultdict[bytes, list[ReturnedSpan]] = defaultdict(list)
    for candidate in candidates:
        children[_cause_of(task, candidate.span)].append(candidate)
    queue = [parent_id for parent_id in children if _may_use(task, author, parent_id)]
    validator = _Validator(task, author, reporter)
    # Breadth-first traversal: the queue grows during iteration.
    for parent_id in queue:
        for candidate in children.pop(parent_id, ()):
            violation = validator.admit(candidate, task.parents[parent_id])
            if violation is None:
                accepted.spans.append(candidate)
                queue.append(candidate.span.span_id)
            else:
                counts[f"spans.rejected.{violation}"] += 1
    if unreachable := sum(map(len, children.values())):
        counts["spans.rejected.unknown_parent"] += unreachable
    if accepted.spans:
        reporter.finished_bytes += len(report.finished)
        task.reporters[author] = reporter
    return accepted


def _cause_of(task: CollectedTask, span: pb.Span) -> bytes:
    """Return the id of the span that must entitle a peer to report `span`.

    This is its parent, except for an execution under the task's root, which must link to
    a task request.
    """
    if (
        span.name == spans.EXECUTION_TASK.name
        and span.parent_span_id == task.root.span_id.to_bytes(_SPAN_ID_BYTES)
        and len(span.links) == 1
    ):
        linked = task.parents.get(span.links[0].span_id)
        if linked is not None and linked.message_type == TASK_REQUEST:
            return span.links[0].span_id
    return span.parent_span_id


def _may_use(task: CollectedTask, author: PeerId, parent_id: bytes) -> bool:
    parent = task.parents.get(parent_id)
    return parent is not None and parent.peer_id in (None, author)


def _report_violation(
    task: CollectedTask, author: PeerId, report: pb.TaskSpans
) -> Violation | None:
    reporter = task.reporters.get(author)
    used_bytes = reporter.finished_bytes if reporter else 0
    if (
        used_bytes + len(report.finished) > limits.MAX_FINISHED_BYTES
        or len(report.running) > limits.MAX_RUNNING_BYTES
    ):
        return "too_large"
    if reporter is None and len(task.reporters) >= limits.MAX_REPORTERS:
        return "too_many"
    result = task.results.get(author)
    received = result and result.raw_attributes.get(attr.RECEIPT_SHA256)
    if received and report.receipt_sha256 and received != report.receipt_sha256.hex():
        return "other_receipt"
    return None


def _parse(report: pb.TaskSpans, resource: dict[str, str]) -> Iterator[ReturnedSpan]:
    for data, is_finished in ((report.running, False), (report.finished, True)):
        for group in pb.TracesData.FromString(data).resource_spans:
            for pair in group.resource.attributes:
                resource[pair.key] = pair.value.string_value[:MAX_NAME_CHARS]
            for scope_spans in group.scope_spans:
                scope = scope_spans.scope.name[:MAX_NAME_CHARS]
                for raw in scope_spans.spans:
                    span = pb.Span.FromString(raw)
                    span.DiscardUnknownFields()
                    # Unknown, repeated or padded fields would make `raw` longer.
                    original = raw if span.ByteSize() == len(raw) else None
                    yield ReturnedSpan(scope, span, is_finished, original)


@final
class _Validator:
    def __init__(self, task: CollectedTask, author: PeerId, reporter: Reporter) -> None:
        self._task = task
        self._author = author
        self._reporter = reporter
        root = task.root
        self._trace_id = root.trace_id.to_bytes(16)
        self._trace_state = root.trace_state.to_header() if root.trace_state else ""
        self._times = range(root.start_time - MAX_SKEW_NS, time_ns() + MAX_SKEW_NS)
        self._seen: set[bytes] = set()

    def admit(self, candidate: ReturnedSpan, parent: Parent) -> Violation | None:
        """Register a span whose parent is valid, or return its violation."""
        span, reporter = candidate.span, self._reporter
        violation = self._content_violation(span, parent)
        if violation is not None:
            return violation
        span_id = span.span_id
        if span_id in self._seen:
            return "id_collision"
        if span_id not in reporter.open_ids:
            number = int.from_bytes(span_id)
            if number in self._task.trace.span_ids:
                return "id_collision"
            if reporter.span_count >= limits.MAX_SPANS:
                return "too_many"
            reporter.span_count += 1
            self._task.reserve(number)
            self._task.parents[span_id] = Parent(self._author, parent.message_type)
        self._seen.add(span_id)
        if candidate.is_finished:
            reporter.open_ids.discard(span_id)
        else:
            reporter.open_ids.add(span_id)
        # The sampling threshold in the tracestate is the span's weight in metrics.
        if span.trace_state != self._trace_state:
            span.trace_state, candidate.original = self._trace_state, None
        return None

    def _content_violation(self, span: pb.Span, parent: Parent) -> Violation | None:
        # A link would make the span appear among the linked traces of its target.
        if span.trace_id != self._trace_id or any(
            link.trace_id != self._trace_id for link in span.links
        ):
            return "other_trace"
        if not _is_well_formed(span):
            return "malformed"
        times = self._times
        start_ns, end_ns = span.start_time_unix_nano, span.end_time_unix_nano
        if not times.start <= start_ns <= end_ns < times.stop or any(
            event.time_unix_nano not in times for event in span.events
        ):
            return "bad_time"
        if span.name in _REQUESTER_NAMES or (
            span.name.startswith("task.") and not span.name.startswith(TRANSFER_PREFIX)
        ):
            return "reserved_name"
        if not parent.message_type.startswith(_PARTY_MESSAGES) and (
            span.name.startswith(_PARTY_NAMES)
            or any(event.name in _PARTY_EVENTS for event in span.events)
        ):
            return "reserved_name"
        return None


def _is_well_formed(span: pb.Span) -> bool:
    """Return whether an OTLP receiver accepts `span`; it may reject a batch otherwise."""
    span_ids = (span.span_id, *(link.span_id for link in span.links))
    return (
        all(len(span_id) == _SPAN_ID_BYTES and any(span_id) for span_id in span_ids)
        and 0 < len(span.name) <= MAX_NAME_CHARS
        and span.kind <= _MAX_KIND
        and span.status.code <= STATUS_ERROR
    )
