"""Span metrics, call metrics and TraceQL metrics with the inferred sampling weights."""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Final, TypeAlias, cast, final

import numpy as np

from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.derived.unrecorded_spans import inferred_weights, recorded_weights
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery
from zerostate.stack.store.aggregates.call_metrics import CallMetrics, Connection
from zerostate.stack.store.aggregates.partial_minutes import cut_query, in_steps_of
from zerostate.stack.store.aggregates.span_metrics import (
    BUCKETS_PER_OCTAVE,
    RANK_TOLERANCE,
    Durations,
    MetricsQuery,
    OperationMetrics,
    bucket_lower_bound_ns,
    minutes_of,
)
from zerostate.stack.store.forwarding import ForwardingReader
from zerostate.stack.store.model.service_identity import Service

_LEAD_MINUTES: Final = 60
"""How long before a range the spans that end in it may have started, to get their weight."""


_Spans: TypeAlias = tuple[Service, bool, int | None]
"""The spans of a service with, or without, an error status, in one octave of durations or in all."""


def with_inferred_weights(reader: Reader, rates: InferredRates) -> Reader:
    """Return a reader whose metrics estimate the traffic before any inferred sampling."""
    return cast("Reader", _WeightedReader(reader, rates))


@final
class _WeightedReader(ForwardingReader):
    def __init__(self, reader: Reader, rates: InferredRates) -> None:
        super().__init__(reader)
        self._rates = rates

    async def operation_metrics(
        self, query: MetricsQuery
    ) -> tuple[OperationMetrics, ...]:
        if not self._rates:
            return await self._reader.operation_metrics(query)
        rows = [
            replace(row, durations=estimate)
            for part in self._parts(query)
            for row, estimate in await self._rows_with_estimates(part)
        ]
        return in_steps_of(query, rows)

    async def series(self, query: SeriesQuery) -> SeriesPage:
        minutes = minutes_of(query.start_ns, query.end_ns)
        if query.by_end:
            minutes = range(max(minutes.start - _LEAD_MINUTES, 0), minutes.stop)
        if query.extrapolate and self._rates.has_sampling(minutes):
            # The rates are stored without the names of their services.
            totals = MetricsQuery(
                first_minute=minutes.start,
                last_minute=minutes[-1],
                merges_operations=True,
            )
            services = {
                e.identity for e in await self._reader.operation_metrics(totals)
            }
            weights = inferred_weights(self._rates, services, minutes)
            query = replace(query, inferred_weights=weights)
        return await self._reader.series(query)

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        if not self._rates:
            return await self._reader.call_metrics(query)
        groups = defaultdict[Hashable, list[CallMetrics]](list)
        for part in self._parts(query):
            weights = await self._mean_weights(part)
            for edge in await self._reader.call_metrics(part):
                own = _weighted_edge(edge, weights, query.step_of(edge.minute))
                groups[own.key, own.client_namespace, own.server_namespace].append(own)
        return tuple(sorted(map(_merged_edge, groups.values()), key=lambda e: e.key))

    async def _rows_with_estimates(
        self, part: MetricsQuery
    ) -> list[tuple[OperationMetrics, Durations]]:
        """Return the rows of one of the `_parts`, each with its durations before sampling."""
        rows = await self._reader.operation_metrics(part)
        weights = {
            service: self._rates.weight(service, part.first_minute)
            for service in {row.identity for row in rows}
        }
        mixed = [
            service
            for service, weight in weights.items()
            if weight != 1 and self._rates.of(service).has_final_weights
        ]
        recorded = await recorded_weights(self._reader, part, rows, mixed)
        return [
            (row, _estimate(row.durations, own, weights[row.identity]))
            for row, own in zip(rows, recorded, strict=True)
        ]

    async def _mean_weights(self, part: MetricsQuery) -> dict[_Spans, float]:
        """Average the weights of each service over its environments, which an edge does not name."""
        totals = replace(part, service=None, step_minutes=None, merges_operations=True)
        stored = defaultdict[_Spans, float](float)
        estimated = defaultdict[_Spans, float](float)
        for row, estimate in await self._rows_with_estimates(totals):
            service = Service(row.service, row.namespace)
            is_error = row.status == StatusCode.ERROR
            counts = zip(
                estimate.buckets, row.durations.counts, estimate.counts, strict=True
            )
            for bucket, count, weight in counts:
                for octave in (None, bucket // BUCKETS_PER_OCTAVE):
                    stored[service, is_error, octave] += count
                    estimated[service, is_error, octave] += weight
        return {each: estimated[each] / stored[each] for each in stored}

    def _parts(self, query: MetricsQuery) -> list[MetricsQuery]:
        """Divide a query into parts in which no weight changes."""
        minutes = range(query.first_minute, query.last_minute + 1)
        starts = [minutes.start, *self._rates.weight_changes(minutes)]
        runs = map(range, starts, [*starts[1:], minutes.stop])
        return [part for run in runs for part in cut_query(query, run)]


def _mean_weight(total: float, part: float, of_part: float, of_rest: float) -> float:
    # Both counts are sums of rounded numbers, and may come from different snapshots.
    if part >= total - RANK_TOLERANCE:
        return of_part
    return of_rest + (of_part - of_rest) * part / total


def _estimate(
    stored: Durations, final: Mapping[int, float], weight: float
) -> Durations:
    """Multiply by `weight`, except for the `final` weight in each octave of durations.

    Slow work is kept for certain, so one mean weight would raise the percentiles.
    """
    if not final:
        return stored if weight == 1 else stored.scaled(weight)
    octaves = _octaves(stored)
    totals = np.bincount(octaves, stored.counts)
    ratios = [_mean_weight(totals[n], final.get(n, 0), 1, weight) for n in octaves]
    return _by_bucket(stored, ratios)


def _octaves(durations: Durations) -> list[int]:
    return [each // BUCKETS_PER_OCTAVE for each in durations.buckets]


def _by_bucket(stored: Durations, ratios: Sequence[float]) -> Durations:
    """Multiply each count by its ratio."""
    if all(each == 1 for each in ratios):
        return stored
    counts = np.multiply(stored.counts, ratios)
    middles_ns = [bucket_lower_bound_ns(each + 0.5) for each in stored.buckets]
    growth = np.dot(counts, middles_ns) / np.dot(stored.counts, middles_ns)
    total_ns = round(stored.total_ns * growth)
    return Durations(total_ns, stored.buckets, tuple(counts.tolist()), is_estimate=True)


def _measuring_service(edge: CallMetrics) -> Service:
    if edge.connection == Connection.CONSUME:
        return Service(edge.server, edge.server_namespace)
    return Service(edge.client, edge.client_namespace)


def _weighted_edge(
    edge: CallMetrics, weights: Mapping[_Spans, float], minute: int
) -> CallMetrics:
    service = _measuring_service(edge)
    of_errors = weights.get((service, True, None))
    of_others = weights.get((service, False, None), of_errors or 1)
    of_failed = of_errors or of_others
    calls = max(edge.client_durations.weight, edge.server_durations.weight)
    failed_share = min(1, edge.failed / calls) if calls else 0

    def estimate(stored: Durations) -> Durations:
        own = (weights.get((service, False, n), of_others) for n in _octaves(stored))
        return _by_bucket(stored, [e + (of_failed - e) * failed_share for e in own])

    return replace(
        edge,
        minute=minute,
        failed=edge.failed * of_failed,
        client_durations=estimate(edge.client_durations),
        server_durations=estimate(edge.server_durations),
    )


def _merged_edge(parts: Sequence[CallMetrics]) -> CallMetrics:
    return replace(
        parts[0],
        failed=sum(each.failed for each in parts),
        client_durations=Durations.union(each.client_durations for each in parts),
        server_durations=Durations.union(each.server_durations for each in parts),
        peers=tuple(sorted({peer for each in parts for peer in each.peers})),
    )
