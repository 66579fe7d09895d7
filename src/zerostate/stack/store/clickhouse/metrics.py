"""Span metrics, aggregated by ClickHouse at query time."""

from typing import Any, Final

from sqlglot import exp

from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.clickhouse.conditions import started_between
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.sampling_weight import CLICKHOUSE_WEIGHT
from zerostate.stack.store.service_identity import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
    plain_names,
)
from zerostate.stack.store.span_metrics import (
    BUCKETS_PER_OCTAVE,
    MAX_DURATION_NS,
    MINUTE_NS,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
    sorted_metrics,
)

_MIN_WRAPPED_DURATION: Final = 2**63
"""Threshold above which a stored duration is a negative value that has wrapped around."""

MINUTE: Final = f"intDiv(toUnixTimestamp64Nano(Timestamp), {MINUTE_NS})"
DURATION: Final = (
    f"if(Duration >= {_MIN_WRAPPED_DURATION}, 0, least(Duration, {MAX_DURATION_NS}))"
)
"""The span duration in nanoseconds, clamped to the valid range."""

WEIGHT: Final = CLICKHOUSE_WEIGHT
NAMESPACE: Final = f"ResourceAttributes['{NAMESPACE_KEY}']"
_ENVIRONMENTS: Final = ", ".join(f"ResourceAttributes['{k}']" for k in ENVIRONMENT_KEYS)
ENVIRONMENT: Final = f"arrayFirst(name -> name != '', [{_ENVIRONMENTS}])"

_KEY: Final = (
    "point, ServiceName, namespace, environment, SpanName, SpanKind, StatusCode"
)


def metrics_sql(query: MetricsQuery, table: str) -> str:
    """Return SQL for a superset of the rows of `query`; `parse_metrics` filters them."""
    condition = started_between(
        query.first_minute * MINUTE_NS, (query.last_minute + 1) * MINUTE_NS - 1
    )
    if query.service is not None:
        names = plain_names(query.service)
        unnamed = [""] if UNKNOWN_SERVICE in names else []
        condition = exp.and_(
            condition, exp.column("ServiceName").isin(*names, *unnamed)
        )
    # Unsampled spans are summed as integers, so that their total is exact.
    return f"""
WITH {MINUTE} AS minute, {DURATION} AS length, {WEIGHT} AS weight
SELECT {_KEY}, sum(total), sum(extra), max(heaviest) > 1,
    arraySort(groupArray((bucket, spans))), max(slowest)
FROM (
    SELECT {step_sql(query)} AS point, ServiceName, {NAMESPACE} AS namespace,
        {ENVIRONMENT} AS environment, SpanName, SpanKind, StatusCode,
        {bucket_sql("length")} AS bucket, sum(weight) AS spans, max(weight) AS heaviest,
        sum(length) AS total, sum(length * (weight - 1)) AS extra,
        max((length, TraceId, SpanId)) AS slowest
    FROM {table} WHERE {condition.sql("clickhouse")} GROUP BY {_KEY}, bucket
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


def parse_metrics(
    rows: list[tuple[Any, ...]], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    metrics = [
        OperationMetrics(
            minute=minute,
            service=service or UNKNOWN_SERVICE,
            namespace=namespace,
            environment=environment,
            operation=operation,
            kind=KINDS.get(kind, 0),
            status=STATUSES.get(status, 0),
            durations=Durations(
                total_ns + round(extra_ns),
                tuple(bucket for bucket, _ in buckets),
                tuple(count for _, count in buckets),
                bool(is_estimate),
            ),
            slowest=Exemplar(
                slowest_ns, bytes.fromhex(trace_id), bytes.fromhex(span_id)
            ),
        )
        for (
            minute,
            service,
            namespace,
            environment,
            operation,
            kind,
            status,
            total_ns,
            extra_ns,
            is_estimate,
            buckets,
            (slowest_ns, trace_id, span_id),
        ) in rows
    ]
    return sorted_metrics(row for row in metrics if query.selects(row.identity))
