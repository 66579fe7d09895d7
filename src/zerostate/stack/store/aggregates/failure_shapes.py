"""Shapes of failed traces: hashes that are equal for traces that failed in the same way.

A trace's shape is the sum of the distinct hashes of its failed spans, so the shapes of the
parts of a trace can be summed to a shape of the whole. Each level refines the one before it:

- ``by_operation``: service, operation, kind, callee or peer, status code and exception type.
- ``by_frames``: also the service's version and environment, the frames of the stack trace,
  the error classes in a program's standard error, and whether a caller who left had waited.
- ``by_message``: also the message and the URL of a call, without their variable parts,
  but with the names of tables, columns and constraints.

Hashes are comparable only within one backend and release. ClickHouse computes its own in SQL.
"""

import re
from collections.abc import Iterable, Sequence
from hashlib import blake2b
from sys import getsizeof
from typing import Final, TypeAlias

import pyarrow as pa

from zerostate._base.caches import memoise
from zerostate.semconv.attributes import PEER_NAME, STDERR
from zerostate.stack.otlp import SpanKind
from zerostate.stack.patterns import compile_pattern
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
    ERROR_TYPE,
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

FailedTraces: TypeAlias = tuple[pa.Table, bool]
"""A table of `SCHEMA`, newest first, and whether older traces may be missing."""

MAX_FAILED_TRACES: Final = 500_000
"""Maximum number of failed traces per query: 34 MB, and 0.2 s to merge."""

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

READ_KEYS: Final = frozenset(
    (
        *(*CALLEE_KEYS, *CODE_KEYS, *TARGET_KEYS, *URL, *USER_ID),
        *(*STACK_ATTRIBUTES, *RETRY_REASON, ERROR_TYPE, PEER_NAME, STDERR),
    )
)
"""The attributes of a span that `shapes_of` reads."""

_CACHE_BYTES: Final = 4 * 10**6
"""A burst repeats a few stack traces, whose frames take long to find."""


def shapes_of(failed: Iterable[StoredSpan]) -> pa.Table:
    """Return a table of `SCHEMA` for the traces of failed spans."""
    rows = []
    counted = set[tuple[bytes, int]]()
    for row in failed:
        span = row.span
        keys = [(span.trace_id, each) for each in _hashes(row)]
        hashes = [0 if key in counted else key[1] for key in keys]
        counted.update(keys)
        times_ns = span.start_ns, span.start_ns
        weight = weight_of(span.trace_state)
        rows.append((span.trace_id, *times_ns, weight, *hashes, user_of([row])))
    if not rows:
        return SCHEMA.empty_table()
    return merge_failed_traces([pa.table(list(zip(*rows, strict=True)), schema=SCHEMA)])


def _hashes(row: StoredSpan) -> tuple[int, int, int]:
    span = row.span
    attributes = dict(span.attributes)
    resource = dict(row.origin.resource.attributes)
    events = [each.attributes for each in span.events if each.name == "exception"]
    exception = dict(events[-1] if events else ())
    is_call = span.kind == SpanKind.CLIENT
    url = first_text(attributes, *(URL if is_call else TARGET_KEYS)).partition("?")[0]
    message = (
        first_text(exception, "exception.message")
        or span.status.message
        or first_text(attributes, *RETRY_REASON)
    )
    stack_trace = first_text(exception, "exception.stacktrace")
    stack_trace = stack_trace or first_text(attributes, *STACK_ATTRIBUTES)
    by_operation = _hash(
        row.origin.service_name,
        first_text(resource, NAMESPACE_KEY),
        _normalised(span.name),
        int(span.kind),
        not span.parent_span_id,
        first_text(attributes, *CALLEE_KEYS) if is_call else "",
        first_text(attributes, PEER_NAME),
        _hash_of_matches(URL_ORIGIN, "/".join(url.split("/", 3)[:3])),
        first_text(attributes, *CODE_KEYS),
        first_text(exception, "exception.type") or first_text(attributes, ERROR_TYPE),
    )
    by_frames = _hash(
        by_operation,
        span.duration_ns >= MIN_WAIT_NS,
        first_text(resource, VERSION_KEY),
        first_text(resource, *ENVIRONMENT_KEYS),
        # With its message, which often has an id, no stack trace would be found in the cache.
        _hash_of_matches(FRAME_LINE, stack_trace.replace(f": {message}", ": ")),
        _hash_of_matches(ERROR_CLASS, first_text(attributes, STDERR)),
    )
    by_message = _hash(
        by_frames,
        re.findall(SCHEMA_OBJECT, message),
        _normalised(message),
        _normalised(url),
    )
    return by_operation, by_frames, by_message


def _hash(*fields: object) -> int:
    """Unlike `hash`, return the same number in every process, because shapes are stored."""
    return int.from_bytes(blake2b(repr(fields).encode()).digest()[:8]) % HASH_RANGE


@memoise(_CACHE_BYTES, getsizeof)
def _hash_of_matches(pattern: str, text: str) -> int:
    return _hash(compile_pattern(pattern).findall(text))


_normalised: Final = memoise(_CACHE_BYTES, getsizeof)(normalise_message)


def merge_failed_traces(parts: Sequence[pa.Table]) -> pa.Table:
    """Combine tables that may hold parts of the same traces, and sort them newest first."""
    totals = [("first_ns", "min"), ("last_ns", "max"), ("weight", "max")]
    totals += ((name, "sum") for name in LEVELS)
    totals.append(("end_user", "max"))
    table = pa.concat_tables([SCHEMA.empty_table(), *parts])
    table = table.group_by("trace_id", use_threads=False).aggregate(totals)
    table = table.select(["trace_id", *map("_".join, totals)])
    return table.rename_columns(SCHEMA.names).sort_by([("last_ns", "descending")])


def user_of(rows: Iterable[StoredSpan]) -> str:
    """Return the largest user id of some spans, or an empty string."""
    users = (first_of(dict(row.span.attributes), USER_ID) for row in rows)
    return max((each for each in users if len(each) <= MAX_USER_CHARS), default="")
