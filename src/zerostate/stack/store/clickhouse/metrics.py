"""Span metrics, aggregated by ClickHouse."""

from collections import defaultdict
from typing import Any, Final

from sqlglot import exp

from zerostate.stack.otlp import StatusCode
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.aggregates.span_metrics import (
    BUCKETS_PER_OCTAVE,
    MAX_DURATION_NS,
    MINUTE_NS,
    Durations,
    Exemplar,
    MetricsQuery,
    OperationMetrics,
    sorted_metrics,
)
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.model.sampling_weight import CLICKHOUSE_WEIGHT
from zerostate.stack.store.model.service_identity import plain_names
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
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

_ERRORS: Final = tuple(
    name for name, code in STATUSES.items() if code == StatusCode.ERROR
)
FAILED: Final = f"StatusCode IN {_ERRORS}"

SUMS_TYPE: Final = "Map(Int64, Float64), UInt64, Float64, UInt8"
"""The histogram, the unweighted total, its excess with weights, and `is_estimate`.

Unsampled spans are summed as integers, so that their total is exact.
"""

MERGED_SUMS: Final = (
    "sumMap(series.2.1), sum(series.2.2), sum(series.2.3), max(series.2.4)"
)
"""Merges the `SUMS_TYPE` values of a rollup's ``series``."""

SERIES_TYPE: Final = (
    "Tuple(Tuple(String, String, String, String, String, String), "
    f"Tuple({SUMS_TYPE}, Tuple(UInt64, String, String)))"
)
"""The key and the sums of `metrics_sql`. The last value is the slowest span."""

MERGES: Final = f"{MERGED_SUMS}, max(series.2.5)"

SERVICE_KEY: Final = "(series.1.1, series.1.2, series.1.3, '', series.1.5, series.1.6)"
"""The key of a rollup's ``series`` for `MetricsQuery.merges_operations`."""

PROJECTION: Final = f"""
SELECT {MINUTE} AS minute, {DURATION} AS length, {WEIGHT} AS weight, ServiceName,
    {NAMESPACE} AS namespace, {ENVIRONMENT} AS environment, SpanName, SpanKind,
    StatusCode, TraceId, SpanId
"""
"""Selects the input of `metrics_sql` from the span table."""

_KEY: Final = "ServiceName, namespace, environment, SpanName, SpanKind, StatusCode"


def metrics_sql(spans: str, point: str) -> str:
    """Return SQL for the point, key and sums of each series in the query `spans`."""
    return f"""
SELECT {point} AS point, ({_KEY}) AS key,
    (sumMap(map({bucket_sql("length")}, toFloat64(weight))), sum(length),
        sum(length * (weight - 1)), max(weight) > 1, max((length, TraceId, SpanId))) AS sums
FROM ({spans}) GROUP BY point, {_KEY}
"""  # noqa: S608  # our own names, and conditions that sqlglot has written


def of_service(query: MetricsQuery, name: str) -> str:
    """Return a necessary condition on the service `name`; `parse_metrics` is exact."""
    if query.service is None:
        return "true"
    names = plain_names(query.service)
    unnamed = [""] if UNKNOWN_SERVICE in names else []
    literals = (exp.convert(text).sql("clickhouse") for text in (*names, *unnamed))
    return f"{name} IN ({', '.join(literals)})"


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


def parse_durations(sums: tuple[Any, ...]) -> Durations:
    histogram, total_ns, extra_ns, is_estimate, *_ = sums
    buckets, counts = zip(*sorted(histogram.items()), strict=True)
    return Durations(total_ns + round(extra_ns), buckets, counts, bool(is_estimate))


def parse_metrics(
    rows: list[tuple[Any, ...]], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    """Convert rows of `metrics_sql`, and merge those of the same series and point."""
    groups: defaultdict[tuple[Any, ...], list[tuple[Any, ...]]] = defaultdict(list)
    for minute, (service, *names, kind, status), sums in rows:
        if query.merges_operations:
            # Rows from spans must have the same key as those from rollups.
            names[-1] = ""
        codes = KINDS.get(kind, 0), STATUSES.get(status, 0)
        groups[minute, service or UNKNOWN_SERVICE, *names, *codes].append(sums)
    metrics = []
    for key, parts in groups.items():
        minute, service, namespace, environment, operation, kind, status = key
        slowest_ns, *ids = max(sums[-1] for sums in parts)
        metrics.append(
            OperationMetrics(
                minute=minute,
                service=service,
                namespace=namespace,
                environment=environment,
                operation=operation,
                kind=kind,
                status=status,
                durations=Durations.union(map(parse_durations, parts)),
                slowest=Exemplar(slowest_ns, *map(bytes.fromhex, ids)),
            )
        )
    return sorted_metrics(row for row in metrics if query.selects(row.identity))
