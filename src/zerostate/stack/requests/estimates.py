"""The requests of minutes whose traces have not all been read, estimated from span metrics.

Span metrics cover every span, but know only its name, kind and status. The traces that have
been read show which share of such spans are requests, and how those ended.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cache
from typing import NamedTuple, Self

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

    @classmethod
    def of(cls, key: Key) -> Self:
        name = key.recorded_name or key.name
        return cls(key.identity, name, key.kind, key.has_error_status)


def estimate(
    spans: Sequence[OperationMetrics],
    known: RequestCounts,
    rates: InferredRates | None = None,
) -> RequestCounts:
    """Return the requests among spans. Blocks.

    Args:
        spans: The span metrics of some steps.
        known: The requests that have been counted in the same steps. A step without counts
            is taken to resemble the latest one that has some.
        rates: The sampling rates that spans do not record.
    """
    requests = known.with_keys(_unless_call)
    kinds = {*RECEIVERS, *(key.kind for key in requests.keys)}
    totals = _by_step_and_class(row for row in spans if row.kind in kinds)
    steps_s = {row.minute * 60 for row in spans}
    samples = _samples(requests, steps_s, totals)

    histograms = []
    for (at_s, own), rows in totals.items():
        steps = samples[own]
        counted = steps.get(at_s, [])
        sample = counted or (steps[max(steps)] if steps else [])
        if not sample and own.kind not in RECEIVERS:
            continue
        durations = Durations.union(row.durations for row in rows)
        total = Histogram(
            at_s, _literal_key(own), durations, max(row.slowest for row in rows)
        )
        if not sample:
            weight = _inferred_weight(rates, own, at_s // 60) if rates else 1
            histograms.append(
                total._replace(key=total.key._replace(inferred_weight=weight))
            )
        elif counted and _is_whole(counted, total):
            histograms += counted
        else:
            exact = [each for each in counted if not each.key.is_estimate]
            histograms += _divided(total, sample, exact)

    calls = known.with_keys(lambda key: key if key.views == View.CALL else None)
    empty = {at_s // 60 for at_s in set(calls.cells["at_s"].tolist()) - steps_s}
    parts = RequestCounts.of_histograms(histograms), calls.without_minutes(empty)
    return replace(RequestCounts.join(parts), missing_s=known.missing_s)


def _inferred_weight(rates: InferredRates, spans: _SpanClass, minute: int) -> float:
    weight = rates.failure_weight if spans.has_error_status else rates.weight
    return weight(spans.service, minute)


def _unless_call(key: Key) -> Key | None:
    return None if key.views == View.CALL else key


def _by_step_and_class(
    spans: Iterable[OperationMetrics],
) -> dict[tuple[int, _SpanClass], list[OperationMetrics]]:
    fold = cache(operation_name)
    groups = defaultdict(list)
    for row in spans:
        is_error = row.status == StatusCode.ERROR
        own = _SpanClass(row.identity, fold(row.operation), row.kind, is_error)
        groups[row.minute * 60, own].append(row)
    return groups


def _samples(
    requests: RequestCounts,
    steps_s: Container[int],
    listed: Container[tuple[int, _SpanClass]],
) -> defaultdict[_SpanClass, dict[int, list[Histogram]]]:
    """Group histograms by the class of their spans, and then by step.

    Span metrics merge rare operations. So if they cover a step (`steps_s`) but have not
    `listed` a class in it, its histograms belong to `OTHER_OPERATIONS`.
    """
    samples = defaultdict[_SpanClass, dict[int, list[Histogram]]](dict)
    for each in requests.histograms():
        own = _SpanClass.of(each.key)
        if each.at_s in steps_s and (each.at_s, own) not in listed:
            own = own._replace(name=OTHER_OPERATIONS)
        samples[own].setdefault(each.at_s, []).append(each)
    return samples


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


def _divided(
    total: Histogram, sample: Sequence[Histogram], exact: Sequence[Histogram]
) -> Iterator[Histogram]:
    """Divide spans in the proportions of a sample, whose `exact` histograms keep their weight."""
    weight = total.durations.weight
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
