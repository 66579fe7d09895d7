"""The requests that a service counts in its own metrics, which no sampler of traces affects."""

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from zerostate.errors import QueryError
from zerostate.stack.otlp import Resource
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.metrics.charts import ChartQuery
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.roles import is_health_check

HTTP_METRICS: Final = ("http.server.request.duration", "http.server.duration")
RPC_METRICS: Final = ("rpc.server.call.duration", "rpc.server.duration")
"""The histograms of the semantic conventions: the current name, then the earlier one."""

_ROUTE: Final = "http.route"


@dataclass(frozen=True, slots=True)
class RequestMetrics:
    """The request metrics of some minutes. One that cannot be read counts as absent."""

    store: MetricStore
    minutes: range

    async def names(self, wanted: Collection[str]) -> dict[Service, str]:
        """Return the first of the `wanted` metrics that each service sends."""
        sent = defaultdict[Service, set[str]](set)
        with suppress(QueryError):
            for each in await self.store.metrics_of_all(*self._times_ns):
                if each.name in wanted and each.kind == "histogram":
                    sent[each.service].add(each.name)
        return {
            service: next(name for name in wanted if name in own)
            for service, own in sent.items()
        }

    async def requests(self, service: Service, name: str) -> dict[int, float]:
        """Return the number of requests in each minute that a metric covers."""
        groups = await self._groups(self._query(service, name))
        return groups.get((), {})

    async def health_checks(self, service: Service, name: str) -> dict[int, float]:
        """Return the part of `requests` whose route is that of a health check."""
        query = replace(self._query(service, name), group_by=(_ROUTE,))
        totals = defaultdict[int, float](float)
        for (route,), counts in (await self._groups(query)).items():
            for minute in counts if route and is_health_check(route) else ():
                totals[minute] += counts[minute]
        return totals

    @property
    def _times_ns(self) -> tuple[int, int]:
        return self.minutes.start * MINUTE_NS, self.minutes.stop * MINUTE_NS

    def _query(self, service: Service, name: str) -> ChartQuery:
        start_ns, end_ns = self._times_ns
        return ChartQuery(
            service=service.qualified_name,
            name=name,
            kind="histogram",
            start_ns=start_ns,
            end_ns=end_ns,
            step_ns=MINUTE_NS,
            accepts=lambda each: Service.of(Resource(tuple(each.items()))) == service,
        )

    async def _groups(
        self, query: ChartQuery
    ) -> dict[tuple[str | None, ...], dict[int, float]]:
        try:
            chart = await self.store.chart(query)
        except QueryError:
            return {}
        return {
            group.labels: {
                minute: float(rate) * 60
                for minute, rate in zip(self.minutes, group.values["rate"], strict=True)
                if np.isfinite(rate)
            }
            for group in (chart.groups if chart else ())
        }
