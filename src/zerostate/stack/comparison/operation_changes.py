"""Per-operation changes in latency, error ratio and call rate against a baseline."""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias

import numpy as np

from zerostate.stack.comparison.schemas import (
    CallMetrics,
    OperationChange,
    OperationChanges,
)
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.store import Labels, Reader
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.evaluation.span_classes import SpanClasses
from zerostate.stack.store.model.coverage import Coverage
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Field,
    Filter,
    Intrinsic,
    MetricsFunction,
    Pipeline,
    Scope,
    SpansetExpression,
    SpansetOr,
)
from zerostate.trace_analysis.incidents.measure.contrast import (
    Counts,
    Feature,
    contrast,
)
from zerostate.trace_analysis.incidents.measure.scales import Scale
from zerostate.trace_analysis.incidents.measure.statistics import is_increase
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_SHARE
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.reading.requests import Outcome
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.units import NS_PER_S

MAX_OPERATIONS: Final = 100
"""Maximum operations reported, worst regressions first."""

Operation: TypeAlias = tuple[Service, str, str]
"""Service, name and kind."""

_Counts: TypeAlias = list[tuple[Operation, str, int]]
"""The number of spans of each operation and status."""

_OPERATION: Final[tuple[Attribute | Field, ...]] = (
    Attribute(Scope.RESOURCE, "service.name"),
    Attribute(Scope.RESOURCE, NAMESPACE_KEY),
    Field(Intrinsic.NAME),
    Field(Intrinsic.KIND),
)
_COUNTS: Final = MetricsFunction(
    "count_over_time", None, (), (*_OPERATION, Field(Intrinsic.STATUS))
)
_QUANTILES: Final = MetricsFunction(
    "quantile_over_time", Field(Intrinsic.DURATION), (0.5, 0.95), _OPERATION
)

_HIDDEN: Final = (
    Sign.IMPLIED_FAILURE | Sign.DEPARTURE | Sign.INNER_FAILURE | Sign.LONG_OPERATION
)
"""A trace without these has no request whose outcome differs from its status."""

_MAX_CLASSIFIED_TRACES: Final = 1_000
"""Of more traces that may hide a failure, a sample of this size is read."""

_MAX_IDS: Final = 1_000
"""The span ids in one query."""

_ENTRY_KINDS: Final = ("server", "consumer")

_MIN_CALLS: Final = 10
"""Minimum calls in both ranges; with fewer, one slow call determines the percentile."""

_SLOWDOWN_S: Final = Scale(margin=0.001, ratio=1.5)
"""The smallest latency change that is significant."""

_MIN_TAIL_CALLS: Final = 200
"""Minimum calls for a change of the 95th percentile: ten of them lie above it."""


@dataclass(frozen=True, slots=True)
class Calls:
    """Aggregated metrics of one operation."""

    count: int
    errors: int
    p95_s: float
    p50_s: float = 0.0
    weight: float = 1.0
    """Mean number of calls that a stored span represents; above 1 after sampling."""
    rejected: int = 0
    is_estimate: bool = False

    @property
    def stored(self) -> int:
        return round(self.count / self.weight)

    @property
    def error_ratio(self) -> float:
        return self.errors / self.count


Pairs: TypeAlias = Mapping[tuple[str, str], tuple[Calls, Calls]]
"""The calls of the baseline and of the selection, by service and operation."""


async def _calls_of(reader: Reader, spans: SpanSet) -> Mapping[Operation, Calls]:
    """Return the metrics of each operation. Raises like `SpanSet.totals`."""
    fetch = partial(spans.totals, reader, extrapolate=True)
    counts: Counter[Operation] = Counter()
    errors: Counter[Operation] = Counter()
    for series in (await fetch(_COUNTS)).series:
        key, status = _split(series.labels)
        count = round(series.values[0] or 0)
        counts[key] += count
        errors[key] += count if status == "error" else 0
    rejected: Counter[Operation] = Counter()
    everything = SpanRange(None, spans.times[0], spans.times[1] - 1)
    classes = await reader.analysis.classes(everything, DEFAULT_TIMEOUT_S)
    declined = await _counts_where(reader, spans, classes.condition(Sign.REJECTION))
    failed, withdrawn, is_estimate = await _hidden_outcomes(reader, spans, classes)
    is_estimate |= not classes.covers(Sign.REJECTION | _HIDDEN)
    for key, status, count in (*declined, *withdrawn):
        rejected[key] += count
        errors[key] -= count if status == "error" else 0
    for key, status, count in failed:
        errors[key] += 0 if status == "error" else count
    stored: Counter[Operation] = Counter()
    for series in (await fetch(_COUNTS, extrapolate=False)).series:
        key, _ = _split(series.labels)
        stored[key] += round(series.values[0] or 0)
    quantiles: defaultdict[Operation, dict[str, float]] = defaultdict(dict)
    for series in (await fetch(_QUANTILES)).series:
        key, quantile = _split(series.labels)
        quantiles[key][quantile] = series.values[0] or 0.0
    return {
        key: Calls(
            counts[key],
            min(max(errors[key], 0), counts[key]),
            seconds["0.95"],
            seconds["0.5"],
            max(1.0, counts[key] / stored[key]),
            rejected[key],
            is_estimate,
        )
        for key, seconds in quantiles.items()
        # Spans may have arrived or expired between the queries.
        if counts[key] and stored[key] and seconds.keys() == {"0.5", "0.95"}
    }


async def _counts_where(
    reader: Reader, spans: SpanSet, condition: Expression | None
) -> _Counts:
    """Count the spans of a set that match a condition, by operation and status. None matches no span."""
    if condition is None:
        return []
    query = restricted(spans.spans, condition) or Pipeline(
        spans.spans, (Filter(condition),)
    )
    page = await spans._replace(spans=query).totals(reader, _COUNTS, extrapolate=True)
    return [(*_split(each.labels), round(each.values[0] or 0)) for each in page.series]


async def _hidden_outcomes(
    reader: Reader, spans: SpanSet, classes: SpanClasses
) -> tuple[_Counts, _Counts, bool]:
    """Count the spans of a set whose status does not show the outcome of their request.

    Returns:
        The counts of failed and of withdrawn requests, and whether they are estimates.
    """
    if (condition := classes.condition(_HIDDEN)) is None:
        return [], [], False
    deciding = SpanRange(condition, spans.times[0], spans.times[1] - 1)
    sample = await reader.analysis.sampled_traces(deciding, _MAX_CLASSIFIED_TRACES)
    try:
        traces = await reader.samples.of_traces(sample.trace_ids)
    except TooManySpansError:
        return [], [], True
    failed, withdrawn = await asyncio.to_thread(_hidden_spans, traces)

    async def count(at: Array) -> _Counts:
        counts = []
        for first in range(0, len(at), _MAX_IDS):
            condition = _ids_condition(traces, at[first : first + _MAX_IDS])
            counts += await _counts_where(reader, spans, condition)
        return [(key, status, round(n * sample.weight)) for key, status, n in counts]

    return await count(failed), await count(withdrawn), not sample.is_complete


def _hidden_spans(spans: Spans) -> tuple[Array, Array]:
    """Return the rows that stand for failed requests without an error status, and for withdrawn ones."""
    requests = RequestColumns(spans)
    entries = np.flatnonzero(requests.is_entry & (requests.outcome == Outcome.FAILED))
    failed = np.union1d(entries, requests.naming[entries])
    withdrawn = np.flatnonzero(requests.is_entry & requests.is_withdrawn)
    return failed[~spans.rows["has_error_status"][failed]], withdrawn


def _ids_condition(spans: Spans, at: Array) -> Expression | None:
    halves = spans.rows[["trace_high", "trace_low"]][at].tolist()
    traces = "|".join(sorted({f"{high:016x}{low:016x}" for high, low in halves}))
    own = "|".join(f"{each:016x}" for each in np.unique(spans.span_ids(at)).tolist())
    return condition_of(f'trace:id =~ "{traces}" && span:id =~ "{own}"')


def _split(labels: Labels) -> tuple[Operation, str]:
    """Return the operation of a series and its last label."""
    service, namespace, name, kind, last = (
        "" if value is None else str(value) for _, value in labels
    )
    return (Service(service, namespace), name, kind), last


def restricted(
    spans: SpansetExpression, condition: Expression
) -> SpansetExpression | None:
    """Return `spans` limited to `condition`; None unless it is a union of span filters."""
    match spans:
        case Filter(condition=own):
            return Filter(all_of(own, condition))
        case SpansetOr(left=left, right=right):
            first, second = restricted(left, condition), restricted(right, condition)
            return SpansetOr(first, second) if first and second else None
    return None


def _change(now: Calls, before: Calls) -> tuple[float, float]:
    """Return the priority and the size of the most important significant difference.

    Regressions are positive; errors rank above the median, and that above p95.
    """
    candidates = [(-math.inf, 0.0)]
    failures = Counts(
        now.errors / now.weight,
        now.stored,
        before.errors / before.weight,
        before.stored,
    )
    # A few new errors are significant too, but must not outrank every slowdown.
    if contrast([Feature(None, failures)]) and abs(failures.rise) >= MIN_SHARE:
        candidates.append((3 if failures.rise > 0 else -1, abs(failures.rise)))
    latencies = [(2, before.p50_s, now.p50_s)]
    if min(now.stored, before.stored) >= _MIN_TAIL_CALLS:
        latencies.append((1, before.p95_s, now.p95_s))
    for priority, old_s, new_s in latencies:
        low_s, high_s = sorted((old_s, new_s))
        if is_increase(high_s, low_s, _SLOWDOWN_S):
            candidates.append((priority - 4 * (new_s < old_s), high_s - low_s))
    return max(candidates)


async def compare_operations(
    reader: Reader, selection: SpanSet, baseline: SpanSet, now_ns: int
) -> tuple[OperationChanges, Pairs]:
    """Return the metrics of each operation in both sets, for the response and by name."""
    now, before = await _calls_of(reader, selection), await _calls_of(reader, baseline)
    lengths_s = None
    if selection.times == baseline.times:
        # Versions: other services are irrelevant, and each ran for an unknown time.
        services = {service for service, _, _ in now}
        before = {key: calls for key, calls in before.items() if key[0] in services}
    else:
        coverage = Coverage.of(await reader.start_range(), now_ns, now_ns)
        lengths_s = [coverage.seconds(*each.times) for each in (selection, baseline)]
    body: OperationChanges = {"operations": changes(now, before, lengths_s)}
    if any(
        calls.weight > 1 or calls.is_estimate
        for calls in (*now.values(), *before.values())
    ):
        body["estimated"] = True
    names = display_names(service for service, _, _ in (*now, *before))
    # Of the kinds that share a name, the one that handles requests comes last and wins.
    keys = sorted(now.keys() & before.keys(), key=lambda k: (k[2] in _ENTRY_KINDS, k))
    return body, {(names[k[0]], k[1]): (before[k], now[k]) for k in keys}


def changes(
    now: Mapping[Operation, Calls],
    before: Mapping[Operation, Calls],
    lengths_s: Sequence[float] | None,
) -> list[OperationChange]:
    """Return the JSON comparison of each operation.

    Significant regressions come first, then significant improvements, then the rest by
    their change in p95, which counts as 0 with too few calls in either set.

    Args:
        now: Metrics of the selection.
        before: Metrics of the baseline.
        lengths_s: Covered time of the two ranges, or None to omit rates.
    """

    def order(key: Operation) -> tuple[float, float, float, int, Operation]:
        a, b = now.get(key), before.get(key)
        count = sum(calls.count for calls in (a, b) if calls)
        if a is None or b is None or min(a.stored, b.stored) < _MIN_CALLS:
            return math.inf, 0, 0, -count, key
        priority, size = _change(a, b)
        slower = math.log(max(a.p95_s, 1 / NS_PER_S) / max(b.p95_s, 1 / NS_PER_S))
        return -priority, -size, -slower, -count, key

    names = display_names(service for service, _, _ in (*now, *before))
    now_s, before_s = lengths_s or (None, None)
    return [
        {
            "service": names[key[0]],
            "operation": key[1],
            "kind": key[2],
            "selection": _calls_json(now.get(key), now_s),
            "baseline": _calls_json(before.get(key), before_s),
        }
        for key in sorted(now.keys() | before.keys(), key=order)[:MAX_OPERATIONS]
    ]


def _calls_json(calls: Calls | None, length_s: float | None) -> CallMetrics | None:
    if calls is None:
        return None
    metrics: CallMetrics = {
        "calls": calls.count,
        "callsPerSecond": calls.count / length_s if length_s else 0,
        "errors": calls.errors,
        "errorRatio": calls.error_ratio,
        "p95": round(calls.p95_s * 10**6, 3),
    }
    if calls.rejected:
        metrics["rejected"] = calls.rejected
    if not length_s:
        del metrics["callsPerSecond"]
    return metrics
