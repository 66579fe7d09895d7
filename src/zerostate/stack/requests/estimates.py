"""The requests of minutes whose traces have not all been read, estimated from span metrics.

Span metrics cover every span, but know only its name, kind and status. The traces that have
been read show which share of such spans are requests, and how those ended.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.derived.request_counts import Histogram, Key, RequestCounts, View
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import (
    OTHER_OPERATIONS,
    Durations,
    OperationMetrics,
)
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.requests import Outcome, Work
from zerostate.trace_analysis.reading.roles import operation_name


class _SpanClass(NamedTuple):
    """The spans that span metrics cannot tell apart."""

    service: Service
    name: str
    kind: int
    has_error_status: bool


def estimate(
    spans: Iterable[OperationMetrics],
    known: RequestCounts,
    rates: InferredRates | None = None,
) -> RequestCounts:
    """Return the requests among spans, given those that have been counted in the same steps.

    A step without counts is taken to resemble the latest one that has some. Blocks.
    """
    fold = cache(operation_name)
    totals = defaultdict[tuple[int, _SpanClass], list[OperationMetrics]](list)
    calls = known.with_keys(lambda key: key if key.views == View.CALL else None)
    requests = known.with_keys(lambda key: None if key.views == View.CALL else key)
    kinds = {*RECEIVERS, *(key.kind for key in requests.keys)}
    steps_s = set()
    for row in spans:
        steps_s.add(row.minute * 60)
        if row.kind not in kinds:
            continue
        is_error = row.status == StatusCode.ERROR
        own = _SpanClass(row.identity, fold(row.operation), row.kind, is_error)
        totals[row.minute * 60, own].append(row)
    histograms = []
    samples = defaultdict[_SpanClass, dict[int, list[Histogram]]](dict)
    for each in requests.histograms():
        key = each.key
        name = key.recorded_name or key.name
        own = _SpanClass(key.identity, name, key.kind, key.has_error_status)
        if each.at_s in steps_s and (each.at_s, own) not in totals:
            own = own._replace(name=OTHER_OPERATIONS)
        samples[own].setdefault(each.at_s, []).append(each)
    for (at_s, own), rows in totals.items():
        steps = samples[own]
        if not steps and own.kind not in RECEIVERS:
            continue
        durations = Durations.union(row.durations for row in rows)
        total = Histogram(
            at_s, _literal_key(own), durations, max(row.slowest for row in rows)
        )
        if not steps:
            weight = rates.weight(own.service, at_s // 60) if rates else 1
            histograms.append(
                total._replace(key=total.key._replace(inferred_weight=weight))
            )
        elif at_s in steps and _is_whole(steps[at_s], total):
            histograms += steps[at_s]
        else:
            histograms += _divided(total, steps.get(at_s) or steps[max(steps)])
    empty = {at_s // 60 for at_s in set(calls.cells["at_s"].tolist()) - steps_s}
    parts = RequestCounts.of_histograms(histograms), calls.without_minutes(empty)
    return replace(RequestCounts.join(parts), missing_s=known.missing_s)


def _literal_key(spans: _SpanClass) -> Key:
    """Take spans for requests, and their status for the outcome."""
    return Key(
        *spans.service,
        version="",
        name=spans.name,
        kind=spans.kind,
        has_error_status=spans.has_error_status,
        views=int(View.SERVICE | View.ENDPOINT),
        work=Work.SERVED,
        outcome=Outcome.FAILED if spans.has_error_status else Outcome.SUCCEEDED,
        is_estimate=True,
    )


def _is_whole(sample: Sequence[Histogram], total: Histogram) -> bool:
    weight = sum(each.durations.weight for each in sample)
    return weight == total.durations.weight and not any(
        e.key.is_estimate for e in sample
    )


def _divided(total: Histogram, sample: Sequence[Histogram]) -> Iterator[Histogram]:
    """Divide spans in the proportions of a sample. What was counted exactly keeps its weight."""
    weight = total.durations.weight
    exact = [e for e in sample if e.at_s == total.at_s and not e.key.is_estimate]
    remainder = weight - sum(each.durations.weight for each in exact)
    if len(exact) == len(sample) or remainder <= 0:
        exact = []
        remainder = weight
    fixed = {each.key for each in exact}
    factor = remainder / sum(e.durations.weight for e in sample if e.key not in fixed)
    # Span metrics would blend the durations of versions or routes, which users compare.
    is_mixed = (
        len({(e.key.version, e.key.recorded_name and e.key.name) for e in sample}) > 1
    )
    for each in sample:
        share = each.durations.weight * (1 if each.key in fixed else factor)
        durations = each.durations if is_mixed else total.durations
        name = each.key.name if each.key.recorded_name else total.key.name
        yield total._replace(
            key=each.key._replace(name=name, is_estimate=True),
            durations=durations.scaled(share / durations.weight),
        )
