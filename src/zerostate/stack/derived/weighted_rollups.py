"""Span metrics and call metrics with the inferred sampling weights."""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import cast, final

from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.call_metrics import CallMetrics, Connection
from zerostate.stack.store.aggregates.partial_minutes import cut_query, in_steps_of
from zerostate.stack.store.aggregates.span_metrics import (
    Durations,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.forwarding import ForwardingReader
from zerostate.stack.store.model.service_identity import Service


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
        rows = []
        for part in self._parts(query):
            for row in await self._reader.operation_metrics(part):
                weight = self._rates.weight(row.identity, part.first_minute)
                rows.append(replace(row, durations=_weighted(row.durations, weight)))
        return in_steps_of(query, rows)

    async def call_metrics(self, query: MetricsQuery) -> tuple[CallMetrics, ...]:
        if not self._rates:
            return await self._reader.call_metrics(query)
        groups = defaultdict[Hashable, list[CallMetrics]](list)
        for part in self._parts(query):
            weights = await self._mean_weights(part)
            for edge in await self._reader.call_metrics(part):
                weight = weights.get(_measuring_service(edge), 1)
                own = _weighted_edge(edge, weight, query.step_of(edge.minute))
                groups[own.key, own.client_namespace, own.server_namespace].append(own)
        return tuple(sorted(map(_merged_edge, groups.values()), key=lambda e: e.key))

    async def _mean_weights(self, part: MetricsQuery) -> dict[Service, float]:
        """Average the weight of each service over its environments, which an edge does not name."""
        totals = replace(part, service=None, step_minutes=None, merges_operations=True)
        stored = defaultdict[Service, float](float)
        estimated = defaultdict[Service, float](float)
        for row in await self._reader.operation_metrics(totals):
            service = Service(row.service, row.namespace)
            weight = self._rates.weight(row.identity, part.first_minute)
            stored[service] += row.durations.weight
            estimated[service] += row.durations.weight * weight
        return {each: estimated[each] / stored[each] for each in stored}

    def _parts(self, query: MetricsQuery) -> list[MetricsQuery]:
        """Divide a query into parts in which no weight changes."""
        minutes = range(query.first_minute, query.last_minute + 1)
        starts = [minutes.start, *self._rates.weight_changes(minutes)]
        runs = map(range, starts, [*starts[1:], minutes.stop])
        return [part for run in runs for part in cut_query(query, run)]


def _weighted(durations: Durations, weight: float) -> Durations:
    return durations if weight == 1 else durations.scaled(weight)


def _measuring_service(edge: CallMetrics) -> Service:
    if edge.connection == Connection.CONSUME:
        return Service(edge.server, edge.server_namespace)
    return Service(edge.client, edge.client_namespace)


def _weighted_edge(edge: CallMetrics, weight: float, minute: int) -> CallMetrics:
    return replace(
        edge,
        minute=minute,
        failed=edge.failed * weight,
        client_durations=_weighted(edge.client_durations, weight),
        server_durations=_weighted(edge.server_durations, weight),
    )


def _merged_edge(parts: Sequence[CallMetrics]) -> CallMetrics:
    return replace(
        parts[0],
        failed=sum(each.failed for each in parts),
        client_durations=Durations.union(each.client_durations for each in parts),
        server_durations=Durations.union(each.server_durations for each in parts),
        peers=tuple(sorted({peer for each in parts for peer in each.peers})),
    )
