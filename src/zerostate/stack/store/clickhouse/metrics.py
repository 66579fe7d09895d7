"""Span metrics, aggregated by ClickHouse at query time."""

from typing import Any, Final

from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.clickhouse.conditions import conditions
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.matching import span_condition
from zerostate.stack.store.records import TraceQuery
from zerostate.stack.store.span_metrics import (
    BUCKETS_PER_OCTAVE,
    MAX_DURATION_NS,
    MINUTE_NS,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
)

_MIN_WRAPPED_DURATION: Final = 2**63
"""Durations from this value up have wrapped around: the span ended before it started."""

MINUTE: Final = f"intDiv(toUnixTimestamp64Nano(Timestamp), {MINUTE_NS})"
DURATION: Final = (
    f"if(Duration >= {_MIN_WRAPPED_DURATION}, 0, least(Duration, {MAX_DURATION_NS}))"
)
"""The span duration in nanoseconds, clamped to the valid range."""

_KEY: Final = "point, ServiceName, SpanName, SpanKind, StatusCode"


def metrics_sql(query: MetricsQuery, table: str, columns: frozenset[str]) -> str:
    [condition] = conditions(
        query.first_minute * MINUTE_NS,
        (query.last_minute + 1) * MINUTE_NS - 1,
        span_condition(TraceQuery(service=query.service)),
        columns,
    )
    where = condition.sql("clickhouse")
    return f"""
WITH {MINUTE} AS minute, {DURATION} AS length
SELECT {_KEY}, sum(total), arraySort(groupArray((bucket, spans))), max(slowest)
FROM (
    SELECT {step_sql(query)} AS point, ServiceName, SpanName, SpanKind, StatusCode,
        {bucket_sql("length")} AS bucket,
        count() AS spans, sum(length) AS total,
        max((length, TraceId, SpanId)) AS slowest
    FROM {table} WHERE {where} GROUP BY {_KEY}, bucket
)
GROUP BY {_KEY}
"""  # noqa: S608  # our own names, and conditions that sqlglot has written


def step_sql(query: MetricsQuery) -> str:
    """Return SQL for the first minute of the step that contains ``minute``."""
    first, step = query.first_minute, query.step_minutes
    return f"toInt64({f'minute - (minute - {first}) % {step}' if step else first})"


def bucket_sql(length: str) -> str:
    """Return the SQL equivalent of `span_metrics.bucket_of` for the expression `length`."""
    positive = f"toFloat64(greatest({length}, 1))"
    octave = f"floor(log2({positive}))"
    return (
        f"toInt64(({octave} - 1) * {BUCKETS_PER_OCTAVE}"
        f" + floor({positive} / exp2({octave}) * {BUCKETS_PER_OCTAVE}))"
    )


def parse_metrics(rows: list[tuple[Any, ...]]) -> tuple[OperationMetrics, ...]:
    metrics = [
        OperationMetrics(
            minute=minute,
            service=service or UNKNOWN_SERVICE,
            operation=operation,
            kind=KINDS.get(kind, 0),
            status=STATUSES.get(status, 0),
            durations=Durations(total_ns, *zip(*buckets, strict=True)),
            slowest=Exemplar(
                slowest_ns, bytes.fromhex(trace_id), bytes.fromhex(span_id)
            ),
        )
        for (
            minute,
            service,
            operation,
            kind,
            status,
            total_ns,
            buckets,
            (slowest_ns, trace_id, span_id),
        ) in rows
    ]
    return tuple(sorted(metrics, key=lambda entry: entry.key))
