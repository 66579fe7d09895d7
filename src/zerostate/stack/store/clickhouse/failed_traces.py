"""The `failure_shapes` of traces in SQL, so that the server need not return every failed span."""

from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import Final

import pyarrow as pa
from sqlglot import exp, select

from zerostate.semconv.attributes import PEER_NAME, STDERR
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.aggregates.failure_shapes import (
    CALLEE_KEYS,
    CODE_KEYS,
    HASH_RANGE,
    LEVELS,
    MAX_FAILED_TRACES,
    MAX_USER_CHARS,
    SCHEMA,
    TARGET_KEYS,
    URL_ORIGIN,
    VERSION_KEY,
)
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSelection,
    BackendSnapshot,
    Columns,
    TooManySpansError,
)
from zerostate.stack.store.queries.error_text import matches_sql, normalised_sql
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.span_classes import classes_of
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope, Type
from zerostate.trace_analysis.error_groups.fingerprint import (
    ERROR_CLASS,
    FRAME_LINE,
    SCHEMA_OBJECT,
)
from zerostate.trace_analysis.reading.requests import MIN_ABANDONED_NS
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
)
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.trace_analysis.reading.tables.conventions import (
    MIN_WAIT_NS,
    RETRY_REASON,
    STACK_ATTRIBUTES,
    URL,
    USER_ID,
)

_CANDIDATES: Final = {
    Sign.ERROR_STATUS: "status = error",
    Sign.IMPLIED_FAILURE: "status != error",
    Sign.LONG_OPERATION: f"status != error && duration >= {MIN_ABANDONED_NS}ns",
}

_OTHER_FIELDS: Final = {
    "namespace": (Scope.RESOURCE, NAMESPACE_KEY),
    "version": (Scope.RESOURCE, VERSION_KEY),
    "environment": (Scope.RESOURCE, ENVIRONMENT_KEYS[0]),
    "older_environment": (Scope.RESOURCE, ENVIRONMENT_KEYS[1]),
    "thrown_type": (Scope.EVENT, "exception.type"),
    "thrown_message": (Scope.EVENT, "exception.message"),
    "stacktrace": (Scope.EVENT, "exception.stacktrace"),
}

_matches: Final = partial(matches_sql, "clickhouse")
_normalised: Final = partial(normalised_sql, "clickhouse")


def failed_traces_of(
    sign: Sign, starts_ns: range, snapshot: BackendSnapshot
) -> Iterator[pa.Table]:
    """Implement `SqlSamples.read_failures`."""

    def shapes(part: BackendSelection) -> pa.Table:
        return part.table(*_query(), SCHEMA)

    condition = condition_of(_CANDIDATES[sign])
    spans = SpanRange(condition, starts_ns.start, starts_ns.stop - 1)
    if sign is Sign.ERROR_STATUS:
        yield from snapshot.partial_results(spans, sign, shapes)
        return
    classes = classes_of(spans, snapshot)
    if (has_sign := classes.condition(sign)) is not None:
        spans = spans._replace(condition=all_of(condition, has_sign))
        yield from snapshot.partial_results(spans, sign, shapes)
    if not classes.covers(sign):
        raise TooManySpansError("the spans have too many different statuses")


@cache
def _query() -> tuple[exp.Query, Columns]:
    """Return a statement that yields the newest rows of `failure_shapes.SCHEMA`."""
    spans, columns = _spans()
    sums = (
        f"CAST(sum(DISTINCT hash{number} % {HASH_RANGE}) AS BIGINT) AS {name}"
        for number, name in enumerate(LEVELS)
    )
    starts = "min(start_ns) AS first_ns", "max(start_ns) AS last_ns"
    # Cutting a long id could split a character, so it counts as unknown.
    user = (
        f"max(CASE WHEN length(user_id) <= {MAX_USER_CHARS} THEN user_id ELSE '' END)"
    )
    totals = (
        "trace_id",
        *starts,
        "max(span_weight) AS weight",
        *sums,
        f"{user} AS end_user",
    )
    # Verbatim, because parsing it and generating it again takes longer than running it.
    statement = select(*totals).from_(exp.Var(this=f"({spans})"))
    statement = statement.group_by("trace_id").order_by("last_ns DESC")
    return statement.limit(MAX_FAILED_TRACES + 1), columns


def _spans() -> tuple[str, Columns]:
    columns = {
        "span_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
        "status_text": Column(Field(Intrinsic.STATUS_MESSAGE), Type.STRING),
    }

    def first(scope: Scope, *keys: str) -> str:
        names = [f"of_{key.replace('.', '_')}" for key in keys]
        for name, key in zip(names, keys, strict=True):
            columns[name] = Column(Attribute(scope, key), Type.STRING, is_label=True)
        return f"coalesce({', '.join(names)}, '')"

    own = _own_fields(lambda *keys: first(Scope.SPAN, *keys))
    shared = ", ".join(
        f"{first(*field)} AS {name}" for name, field in _OTHER_FIELDS.items()
    )
    fields = f"trace_id, start_ns, span_weight, status_text, {own}, {shared}"
    fields += f", {first(Scope.SPAN, *USER_ID)} AS user_id"
    hashes = _hashes()
    return f"SELECT *, {hashes} FROM (SELECT {fields} FROM {SPANS})", columns  # noqa: S608  # our own names


def _own_fields(first: Callable[..., str]) -> str:
    """Return the fields of a span; `first` yields the first of some attributes as text."""
    is_call = f"kind = {int(SpanKind.CLIENT)}"
    callee = f"CASE WHEN {is_call} THEN {first(*CALLEE_KEYS)} ELSE '' END"
    url = f"CASE WHEN {is_call} THEN {first(*URL)} ELSE {first(*TARGET_KEYS)} END"
    return f"""
        service, operation, kind, parent_id IS NULL AS is_root, {callee} AS callee,
        duration_ns >= {MIN_WAIT_NS} AS has_waited, {first(PEER_NAME)} AS peer,
        {url} AS url, {first(*CODE_KEYS)} AS code, {first("error.type")} AS error_type,
        {first(*STACK_ATTRIBUTES)} AS own_stack, {first(*RETRY_REASON)} AS reason,
        {_matches(first(STDERR), ERROR_CLASS)} AS classes"""


def _hashes() -> str:
    url = _normalised("url", r"\?")
    message = "coalesce(nullif(thrown_message, ''), nullif(status_text, ''), reason)"
    stack_trace = "coalesce(nullif(stacktrace, ''), own_stack)"
    return f"""
        cityHash64(service, namespace, {_normalised("operation")}, kind, is_root,
            callee, peer, code, {_matches("url", URL_ORIGIN)},
            coalesce(nullif(thrown_type, ''), error_type)) AS hash0,
        cityHash64(hash0, has_waited, version, environment, older_environment, classes,
            {_matches(stack_trace, FRAME_LINE)}) AS hash1,
        cityHash64(hash1, {_normalised(message)}, {url},
            {_matches(message, SCHEMA_OBJECT)}) AS hash2"""
