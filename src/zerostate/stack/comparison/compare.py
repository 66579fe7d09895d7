"""Attribute comparison between selected spans and a baseline."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final, final

from zerostate.clock import Clock
from zerostate.stack.comparison.attribute_comparison import (
    RankedAttribute,
    Value,
    ValueCounts,
    rank_attributes,
)
from zerostate.stack.comparison.causes import Causes, find_causes
from zerostate.stack.comparison.failure_summary import summarise_failures
from zerostate.stack.comparison.operation_changes import (
    Pairs,
    compare_operations,
    restricted,
)
from zerostate.stack.comparison.redundancy import (
    field_names,
    redundancy_test,
    scopes,
    selects_only_services,
)
from zerostate.stack.comparison.schemas import (
    AttributeDifference,
    Baseline,
    ComparedSpans,
    Comparison,
    OperationChanges,
    Share,
)
from zerostate.stack.otlp import StatusCode
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import LogReader, Reader, SeriesPage
from zerostate.stack.store.evaluation.series import BASELINE, SELECTION, TOTAL
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.traceql.syntax import (
    Binary,
    Compare,
    Expression,
    Field,
    Filter,
    Intrinsic,
    Literal,
    MetricsFunction,
    SpansetExpression,
    SpansetOr,
    Type,
    Unary,
)
from zerostate.stack.traceql.tree import join
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED

MAX_VALUES: Final = 500
"""Maximum values compared per attribute: the most frequent in each set."""

SAMPLE_SPANS: Final = 1_000
"""Spans of each set whose attributes are counted. This estimates a share within 3 points."""

ALL_SPANS: Final = Filter(None)

_FAILED: Final = Binary(
    "=", Field(Intrinsic.STATUS), Literal(StatusCode.ERROR, Type.STATUS), Type.BOOLEAN
)
_COUNT: Final = MetricsFunction("count_over_time", None, (), ())

_STRONG_SCORE: Final = 0.8
"""From this score, an attribute explains the failures without their error origins."""

_WHOLE_SERVICE: Final = (
    "Services differ in most attributes; to find a cause, add a condition such as "
    "status = error or duration > 1s."
)

_WEAK_SCORE: Final = 0.2
"""Below this score, the best attribute probably only tells the operations apart."""

_MIN_NAME_SHARE: Final = 0.02
"""Minimum share of the selection for a span name to count as one of its operations."""


@final
class Comparer:
    """Compares spans with a baseline: other spans, or the same ones at another time."""

    def __init__(
        self,
        reader: Reader,
        clock: Clock,
        logs: LogReader | None,
        metrics: MetricStore | None = None,
    ) -> None:
        self._metrics = metrics
        self._logs = logs
        self._reader = reader
        self._clock = clock

    async def compare(
        self,
        base_query: SpansetExpression,
        split: Filter | tuple[int, int],
        times: tuple[int, int],
        within: tuple[int, int] | None = None,
    ) -> Comparison:
        """Compare the spans of `base_query` in `times`.

        Args:
            base_query: The spans of both sides.
            split: A filter that splits them in two, or the time range of the baseline.
            times: The time range of the spans.
            within: The part of `times` to which a filter is confined.
        """
        operations: OperationChanges = {}
        pairs: Pairs = {}
        scope = None
        start_ns, end_ns = within or times
        period = max(start_ns, times[0]), min(end_ns, times[1])
        selection = split if isinstance(split, Filter) else None
        if isinstance(split, Filter):
            scope, rest, (selected, others) = await self._count_in_scope(
                base_query, split, times, within
            )
            sets = _sides(scope or base_query, rest, times, period)
            if sets and within is None and _picks_version(rest):
                operations, pairs = await compare_operations(
                    self._reader, *sets, self._clock.wall_ns()
                )
        else:
            selected, _ = await self._count(base_query, ALL_SPANS, times)
            others, _ = await self._count(base_query, ALL_SPANS, split)
            sets = (
                SpanSet(base_query, times, _stored_spans(selected)),
                SpanSet(base_query, split, _stored_spans(others)),
            )
            operations, pairs = await compare_operations(
                self._reader, *sets, self._clock.wall_ns()
            )
        if sets:
            sets = _with_sample(sets[0], selected), _with_sample(sets[1], others)
        is_whole_service = bool(
            selection
            and base_query is ALL_SPANS
            and within is None
            and selects_only_services(selection.condition)
        )
        ranked = await asyncio.to_thread(
            _rank, selection, selected, others, is_whole_service=is_whole_service
        )
        baseline: Baseline = {"spans": 0}
        baseline |= {"sameScope": True} if scope else {}
        if (
            selection is not None
            and base_query is ALL_SPANS
            and not operations
            and (best := _best_score(ranked))
            and (scope is not None or best < _WEAK_SCORE)
            and (peers := _same_operations(selected, others))
        ):
            # The selection stays complete; only the baseline is narrowed.
            in_scope = scope and scope.condition and restricted(peers, scope.condition)
            both = SpansetOr(in_scope or peers, selection)
            matched = await self._count(both, selection, times, within)
            reranked = await asyncio.to_thread(_rank, selection, *matched)
            if _best_score(reranked):
                (selected, others), ranked = matched, reranked
                baseline |= {"sameOperations": True}
        body: Comparison = {
            "selection": _size_json(selected),
            "baseline": {**baseline, **_size_json(others)},
            "attributes": [
                _difference_json(difference, selected, others) for difference in ranked
            ],
            "causes": [],
            **operations,
        }
        body |= {"estimated": True} if max(selected.weight, others.weight) > 1 else {}
        has_failed = selected.values.get("status", {}).keys() == {"error"}
        if selection and not operations and (has_failed or is_whole_service):
            spans = SpanSet(base_query, period)
            spans = _with_sample(spans, selected) if has_failed else spans
            text = await self._origins(spans, selection, ranked)
            if is_whole_service:
                text = f"{text} {_WHOLE_SERVICE}".strip()
            body |= {"summary": text} if text else {}
        causes = Causes([], "")
        if sets and min(selected.spans, others.spans) >= MIN_AFFECTED:
            stores = (self._logs, self._metrics) if operations else (None, None)
            causes = await find_causes(self._reader, stores, sets, pairs)
        body["causes"] = causes.causes
        if causes.summary and operations:
            note = (
                " (estimated from sampled spans)" if "estimated" in operations else ""
            )
            body["summary"] = f"{causes.summary[:-1]}{note}."
        return body

    async def _origins(
        self, base: SpanSet, selection: Filter, ranked: Sequence[RankedAttribute]
    ) -> str:
        """Summarise the selection's error origins, unless an attribute explains more."""
        score = _best_score(ranked)
        spans = restricted(base.spans, selection.condition or _FAILED)
        failed = spans and restricted(spans, _FAILED)
        if failed is None or score >= _STRONG_SCORE:
            return ""
        summary = await summarise_failures(
            self._reader, self._logs, base._replace(spans=failed)
        )
        return summary.text if summary and summary.share > score else ""

    async def _count_in_scope(
        self,
        base_query: SpansetExpression,
        selection: Filter,
        times: tuple[int, int],
        within: tuple[int, int] | None,
    ) -> tuple[Filter | None, Filter, tuple[ValueCounts, ValueCounts]]:
        """Return the narrowest scope with a baseline, the rest of `selection` and the counts."""
        splits = list(scopes(selection.condition)) if base_query is ALL_SPANS else []
        for split in splits:
            scope, rest = map(Filter, split)
            counts = await self._count(scope, rest, times, within)
            # A wider baseline than the last scope would only describe that scope.
            if counts[1].spans or split is splits[-1]:
                return scope, rest, counts
        return None, selection, await self._count(base_query, selection, times, within)

    async def _count(
        self,
        base_query: SpansetExpression,
        selection: Filter,
        times: tuple[int, int],
        within: tuple[int, int] | None = None,
    ) -> tuple[ValueCounts, ValueCounts]:
        fetch = partial(SpanSet(base_query, times).totals, self._reader)
        selected = Compare(selection, MAX_VALUES, *(within or (None, None)))
        page = await fetch(selected, extrapolate=False, sample_spans=SAMPLE_SPANS)
        stored = _sample_counts(page, SELECTION), _sample_counts(page, BASELINE)
        if page.samples:
            is_weighted = page.samples[SELECTION].is_weighted
        else:
            is_weighted = bool((await fetch(_COUNT, extrapolate=True)).estimated)
        if not is_weighted:
            return stored
        page = await fetch(selected, extrapolate=True, sample_spans=SAMPLE_SPANS)
        return (
            _weighted(_counts(page, SELECTION), *stored),
            _weighted(_counts(page, BASELINE), *stored[::-1]),
        )


def _picks_version(selection: Filter) -> bool:
    """Return whether `selection` picks a version and nothing but a service."""
    fields = field_names(selection.condition)
    return fields - {"service.name", "service.namespace"} == {"service.version"}


def _sides(
    spans: SpansetExpression,
    selection: Filter,
    times: tuple[int, int],
    period: tuple[int, int],
) -> tuple[SpanSet, SpanSet] | None:
    """Return the selected spans in `period` and the others, if filters can express them."""
    if (condition := selection.condition) is None:
        return None
    selected = restricted(spans, condition)
    others = restricted(spans, Unary("!", condition, Type.BOOLEAN))
    if selected is None or others is None:
        return None
    return SpanSet(selected, period), SpanSet(others, times)


def _weighted(
    weighted: ValueCounts, stored: ValueCounts, opposite: ValueCounts
) -> ValueCounts:
    """Scale `weighted` to the size of `stored`, without values that few stored spans have."""
    if not stored.spans or not weighted.spans:
        return stored
    weight = weighted.spans / stored.spans
    values = {
        name: {
            value: count / weight
            for value, count in counts.items()
            if max(stored.count(name, value), opposite.count(name, value))
            >= MIN_AFFECTED
        }
        for name, counts in weighted.values.items()
    }
    cut = {name: count / weight for name, count in weighted.cut.items()}
    return ValueCounts(stored.spans, values, cut, weight, stored.sample)


def _sample_counts(page: SeriesPage, group: str) -> ValueCounts:
    """Return `_counts` scaled to the size of their sample, on which significance depends."""
    counts, sample = _counts(page, group), page.samples.get(group)
    if sample is None or sample.is_complete or not counts.spans:
        return replace(counts, sample=sample)
    weight = counts.spans / len(sample.ids)
    values = {
        name: {value: count / weight for value, count in own.items()}
        for name, own in counts.values.items()
    }
    cut = {name: count / weight for name, count in counts.cut.items()}
    return ValueCounts(len(sample.ids), values, cut, weight, sample)


def _with_sample(spans: SpanSet, counts: ValueCounts) -> SpanSet:
    if counts.sample and counts.sample.is_of_large_range:
        return spans._replace(sample=counts.sample.ids)
    return spans


def _stored_spans(counts: ValueCounts) -> int:
    return counts.sample.stored_spans if counts.sample else counts.spans


def _counts(page: SeriesPage, group: str) -> ValueCounts:
    """Return the value counts of one group from the series of ``compare()``."""
    values: dict[str, dict[Value, int]] = {}
    spans = 0
    for series in page.series:
        (_, kind), (name, value) = series.labels
        count = round(series.values[0] or 0)
        if kind == group + TOTAL:
            # Every span has a name.
            spans = max(spans, count)
        elif kind == group and value is not None:
            values.setdefault(name, {})[value] = count
    cut = {
        name: min(value_counts.values())
        for name, value_counts in values.items()
        if len(value_counts) >= MAX_VALUES
    }
    return ValueCounts(spans, values, cut)


def _rank(
    selection: Filter | None,
    selected: ValueCounts,
    others: ValueCounts,
    *,
    is_whole_service: bool = False,
) -> tuple[RankedAttribute, ...]:
    condition = selection.condition if selection else None
    is_redundant = redundancy_test(condition, selected, others)
    with CPU_LIMITER:
        ranked = rank_attributes(
            selected, others, lambda name: is_whole_service or is_redundant(name)
        )

    def is_weak_absence(difference: RankedAttribute) -> bool:
        # Usually an attribute of other spans, which says nothing about the selection.
        return difference.score < _WEAK_SCORE and not difference.values[0].counts.hits

    return tuple(
        sorted(ranked, key=lambda item: (item.restates, is_weak_absence(item)))
    )


def _best_score(ranked: Sequence[RankedAttribute]) -> float:
    return ranked[0].score if ranked and not ranked[0].restates else 0.0


def _same_operations(selected: ValueCounts, others: ValueCounts) -> Filter | None:
    """Return a filter for the span names common in `selected`, unless `others` has no more."""
    names = selected.values.get("name", {})
    conditions: list[Expression] = [
        Binary("=", Field(Intrinsic.NAME), Literal(name, Type.STRING), Type.BOOLEAN)
        for name, count in names.items()
        if count >= _MIN_NAME_SHARE * selected.spans
    ]
    if not conditions or others.values.get("name", {}).keys() <= names.keys():
        return None
    return Filter(join("||", conditions))


def _difference_json(
    difference: RankedAttribute, selected: ValueCounts, others: ValueCounts
) -> AttributeDifference:
    return {
        "attribute": difference.attribute,
        "score": round(difference.score, 4),
        "restatesSelection": difference.restates,
        "values": [
            {
                "value": each.subject[1],
                "selection": _share(each.counts.hits, selected),
                "baseline": _share(each.counts.other_hits, others),
            }
            for each in difference.values
        ],
    }


def _size_json(counts: ValueCounts) -> ComparedSpans:
    size = ComparedSpans(spans=round(counts.spans * counts.weight))
    if counts.sample and not counts.sample.is_complete:
        size["sampledSpans"] = counts.spans
    return size


def _share(count: float, total: ValueCounts) -> Share:
    return {
        "spans": round(count * total.weight),
        "share": round(count / total.spans, 4),
    }
