"""The queries that tell spans with a final sampling weight from the others."""

import json
import math
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final, cast

from zerostate.errors import QueryDeadlineError
from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.otlp import Resource, SpanKind, StatusCode
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.store.aggregates.partial_minutes import split_query
from zerostate.stack.store.aggregates.span_metrics import (
    MINUTE_NS,
    OTHER_OPERATIONS,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.model.records import InferredWeight, Labels
from zerostate.stack.store.model.sampling_weight import FINAL_WEIGHT_PATTERN
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Field,
    Filter,
    Intrinsic,
    MetricsFunction,
    Scope,
    SeriesExpression,
)
from zerostate.stack.traceql.tree import join
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
    environment_condition,
    service_condition,
)
from zerostate.units import NS_PER_S

_LAST_NS: Final = 2**63 - 1
"""The latest time that both SQL engines compare exactly."""

_HAS_FINAL_WEIGHT: Final = (
    f"span:traceState =~ {json.dumps(f'.*{FINAL_WEIGHT_PATTERN}.*')}"
)
_NO_ENVIRONMENT: Final = " && ".join(
    f'!(resource.{key} =~ ".+")' for key in ENVIRONMENT_KEYS
)

_RESOURCE_KEYS: Final = ("service.name", NAMESPACE_KEY, *ENVIRONMENT_KEYS)
_LIKE_ROLLUPS: Final = MetricsFunction(
    "histogram_over_time",
    Field(Intrinsic.DURATION),
    (),
    (
        *(Attribute(Scope.RESOURCE, key) for key in _RESOURCE_KEYS),
        *map(Field, (Intrinsic.NAME, Intrinsic.KIND, Intrinsic.STATUS)),
    ),
)


def inferred_weights(
    rates: InferredRates, services: Iterable[Service], minutes: range
) -> tuple[InferredWeight, ...]:
    """Return the factors for the spans without a final weight. The first and last apply further."""
    groups = defaultdict[tuple[range, float], list[Service]](list)
    for service in sorted(services):
        history = rates.of(service)
        changes = [n for n in history.weight_changes() if n in minutes[1:]]
        edges_ns = [0, *(n * MINUTE_NS for n in changes), _LAST_NS]
        periods_ns = map(range, edges_ns, edges_ns[1:])
        for first, starts_ns in zip([minutes.start, *changes], periods_ns, strict=True):
            if (weight := rates.weight(service, first)) != 1:
                groups[starts_ns, weight].append(service)
    return tuple(
        InferredWeight(_spans_of(own, f"!({_HAS_FINAL_WEIGHT})"), starts_ns, weight)
        for (starts_ns, weight), own in groups.items()
    )


async def recorded_weights(
    reader: Reader,
    query: MetricsQuery,
    rows: Sequence[OperationMetrics],
    services: Collection[Service],
) -> Sequence[Mapping[int, float]]:
    """Return the part of each row's weight that spans of `services` with a final weight contribute.

    It is given by octave, the base-2 logarithm of the duration in nanoseconds, rounded down.

    Raises:
        QueryDeadlineError: The spans could not be counted in time.
    """
    weights = [defaultdict[int, float](float) for _ in rows]
    if not services:
        return weights
    indices: dict[Hashable, int] = {
        (row.minute, row.identity, row.kind, row.status, row.operation): index
        for index, row in enumerate(rows)
    }
    spans = SeriesExpression(
        Filter(_spans_of(services, _HAS_FINAL_WEIGHT)), _LIKE_ROLLUPS
    )
    for part in split_query(query):
        counts = _series_query(spans, part)
        page = await reader.series(counts)
        if page.is_partial:
            raise QueryDeadlineError(
                "the count of sampled spans timed out; narrow the time range"
            )
        for series in page.series:
            keys = list(_row_keys(series.labels[:-1]))
            upper_ns = cast("float", series.labels[-1][1]) * NS_PER_S
            octave = round(math.log2(max(upper_ns, 2))) - 1
            for step, weight in enumerate(series.values):
                minute = (counts.start_ns + step * counts.step_ns) // MINUTE_NS
                own = ((query.step_of(minute), *key) for key in keys)
                if weight and (key := next((e for e in own if e in indices), None)):
                    weights[indices[key]][octave] += weight
    return weights


def _spans_of(services: Iterable[Service], further: str) -> Expression:
    texts = (
        f"{service_condition(each.name, each.namespace)}"
        f" && {environment_condition(each.environment) or _NO_ENVIRONMENT}"
        for each in sorted(services)
    )
    any_service = join("||", [cast("Expression", condition_of(e)) for e in texts])
    return join("&&", [any_service, cast("Expression", condition_of(further))])


def _series_query(spans: SeriesExpression, part: MetricsQuery) -> SeriesQuery:
    end_ns = min((part.last_minute + 1) * MINUTE_NS, _LAST_NS)
    starts_ns = part.starts_ns or range(part.first_minute * MINUTE_NS, end_ns)
    step_ns = (part.step_minutes or 0) * MINUTE_NS
    return SeriesQuery(
        metrics=spans,
        start_ns=starts_ns.start,
        end_ns=starts_ns.stop,
        step_ns=step_ns or starts_ns.stop - starts_ns.start,
        extrapolate=True,
    )


def _row_keys(labels: Labels) -> Iterator[tuple[Service, int, int, str]]:
    """Yield the keys of the rows that may count a series, because rollups merge operations."""
    *resource, name, kind, status = (value for _, value in labels)
    service = Service.of(Resource(tuple(zip(_RESOURCE_KEYS, resource, strict=True))))
    codes = SpanKind[str(kind).upper()], StatusCode[str(status).upper()]
    for operation in (str(name), OTHER_OPERATIONS, ""):
        yield service, *codes, operation
