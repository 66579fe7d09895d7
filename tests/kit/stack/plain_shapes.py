"""The reference implementation of the shapes of failed traces."""

import re
from collections import defaultdict
from collections.abc import Iterable

import pyarrow as pa

from zerostate.semconv.attributes import PEER_NAME, STDERR
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.aggregates.failure_shapes import (
    CALLEE_KEYS,
    CODE_KEYS,
    HASH_RANGE,
    SCHEMA,
    TARGET_KEYS,
    URL_ORIGIN,
    VERSION_KEY,
    merge_failed_traces,
    user_of,
)
from zerostate.stack.store.model.records import StoredSpan
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.trace_analysis.error_groups.fingerprint import (
    ERROR_CLASS,
    FRAME_LINE,
    SCHEMA_OBJECT,
    normalise_message,
)
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
)
from zerostate.trace_analysis.reading.tables.conventions import (
    MIN_WAIT_NS,
    RETRY_REASON,
    STACK_ATTRIBUTES,
    URL,
    first_text,
)


def failed_traces_of(failed: Iterable[StoredSpan]) -> pa.Table:
    """Return the shapes of the traces of failed spans."""
    traces = defaultdict(list)
    for row in failed:
        traces[row.span.trace_id].append(row)
    records = [
        (
            trace_id,
            min(row.span.start_ns for row in rows),
            max(row.span.start_ns for row in rows),
            max(weight_of(row.span.trace_state) for row in rows),
            *(sum(set(level)) for level in zip(*map(_hashes, rows), strict=True)),
            user_of(rows),
        )
        for trace_id, rows in traces.items()
    ]
    named = [dict(zip(SCHEMA.names, record, strict=True)) for record in records]
    return merge_failed_traces([pa.Table.from_pylist(named, SCHEMA)])


def _hashes(row: StoredSpan) -> list[int]:
    span, attributes = row.span, dict(row.span.attributes)
    resource = dict(row.origin.resource.attributes)
    events = [event.attributes for event in span.events if event.name == "exception"]
    exception = dict(events[-1] if events else ())
    call = attributes if span.kind == SpanKind.CLIENT else {}
    targets = URL if span.kind == SpanKind.CLIENT else TARGET_KEYS
    url = first_text(attributes, *targets).partition("?")[0]
    by_operation = (
        row.origin.service_name,
        first_text(resource, NAMESPACE_KEY),
        normalise_message(span.name),
        span.kind,
        not span.parent_span_id,
        first_text(call, *CALLEE_KEYS),
        first_text(attributes, PEER_NAME),
        *re.findall(URL_ORIGIN, url),
        first_text(attributes, *CODE_KEYS),
        first_text(exception, "exception.type") or first_text(attributes, "error.type"),
    )
    stacktrace = first_text(exception, "exception.stacktrace") or first_text(
        attributes, *STACK_ATTRIBUTES
    )
    by_frames = (
        by_operation,
        span.duration_ns >= MIN_WAIT_NS,
        first_text(resource, VERSION_KEY),
        *(first_text(resource, key) for key in ENVIRONMENT_KEYS),
        *re.findall(FRAME_LINE, stacktrace),
        *re.findall(ERROR_CLASS, first_text(attributes, STDERR)),
    )
    message = (
        first_text(exception, "exception.message")
        or span.status.message
        or first_text(attributes, *RETRY_REASON)
    )
    names = tuple(re.findall(SCHEMA_OBJECT, message))
    by_message = by_frames, names, normalise_message(message), normalise_message(url)
    return [hash(level) % HASH_RANGE for level in (by_operation, by_frames, by_message)]
