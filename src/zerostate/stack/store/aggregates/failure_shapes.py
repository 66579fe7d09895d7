"""Shapes of failed traces: hashes that are equal for traces that failed in the same way.

A trace's shape is the sum of the distinct hashes of its failed spans, so the shapes of the
parts of a trace can be summed to a shape of the whole. Each level refines the one before it:

- ``by_operation``: service, operation, kind, callee or peer, status code and exception type.
- ``by_frames``: also the service's version and environment, the frames of the stack trace,
  the error classes in a program's standard error, and whether a caller who left had waited.
- ``by_message``: also the message and the URL of a call, without their variable parts,
  but with the names of tables, columns and constraints.

Hashes are comparable only within one backend and release, and those of `failed_traces_of` only
within one process.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

import pyarrow as pa

from zerostate.semconv.attributes import PEER_NAME, STDERR
from zerostate.stack.otlp import SpanKind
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
    PEER_KEYS,
    RETRY_REASON,
    ROUTE,
    STACK_ATTRIBUTES,
    STATUS_KEYS,
    URL,
    USER_ID,
    first_of,
    first_text,
)
from zerostate.trace_analysis.reading.tables.dialects import (
    PATH_SPELLINGS,
    ROUTE_SPELLINGS,
    STATUS_SPELLINGS,
)

LEVELS: Final = ("by_operation", "by_frames", "by_message")

SCHEMA: Final = pa.schema(
    {
        "trace_id": pa.binary(),
        "first_ns": pa.uint64(),
        "last_ns": pa.uint64(),
        "weight": pa.float64(),
        **dict.fromkeys(LEVELS, pa.int64()),
        "end_user": pa.string(),
    }
)
"""One row per trace, with the range of starts and the largest weight and user id of its failed spans."""

HASH_RANGE: Final = 2**40
"""Small enough that the sum over millions of spans does not overflow."""

MAX_USER_CHARS: Final = 100
"""Longer user ids are ignored, which limits the memory of a listing."""

CALLEE_KEYS: Final = (*PEER_KEYS["service"], *PEER_KEYS["host"])
CODE_KEYS: Final = (*STATUS_KEYS, STATUS_SPELLINGS[0])
TARGET_KEYS: Final = (ROUTE[0], ROUTE_SPELLINGS[0], PATH_SPELLINGS[0])
"""These take the place of a call's URL, for the requests that share one name."""

URL_ORIGIN: Final = "^[a-z]+://[^/?#]*"
VERSION_KEY: Final = "service.version"


def merge_failed_traces(parts: Sequence[pa.Table]) -> pa.Table:
    """Combine tables that may hold parts of the same traces, and sort them newest first."""
    totals = [("first_ns", "min"), ("last_ns", "max"), ("weight", "max")]
    totals += ((name, "sum") for name in LEVELS)
    totals.append(("end_user", "max"))
    table = pa.concat_tables([SCHEMA.empty_table(), *parts])
    table = table.group_by("trace_id", use_threads=False).aggregate(totals)
    table = table.select(["trace_id", *map("_".join, totals)])
    return table.rename_columns(SCHEMA.names).sort_by([("last_ns", "descending")])


def failed_traces_of(failed: Iterable[StoredSpan]) -> pa.Table:
    """Return the shapes of the traces of failed spans. This is the reference implementation."""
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


def user_of(rows: Iterable[StoredSpan]) -> str:
    """Return the largest user id of some spans, or an empty string."""
    users = (first_of(dict(row.span.attributes), USER_ID) for row in rows)
    return max((each for each in users if len(each) <= MAX_USER_CHARS), default="")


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
