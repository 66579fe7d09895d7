"""The check of inferred sampling rates against the request metrics of their services."""

from collections.abc import Mapping
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.stack.derived.inferred_rates import services_of
from zerostate.stack.derived.request_metrics import HTTP_METRICS, RequestMetrics
from zerostate.stack.store.capabilities.window_sample import STEP_S
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.sampling.history import RateHistory
from zerostate.trace_analysis.sampling.inference import Rate
from zerostate.trace_analysis.sampling.metric_counts import (
    COMPARED_MINUTES,
    MIN_COMPARED_MINUTES,
    confirms_ratio,
)

_STEPS_PER_MINUTE: Final = 60 // STEP_S


class _Requests(NamedTuple):
    """The weight of the HTTP server spans with and without a final weight."""

    recorded: float
    unrecorded: float


@final
class RateChecks:
    """The recent requests of the services that have an inferred rate."""

    def __init__(self) -> None:
        self._steps: dict[Service, dict[int, _Requests]] = {}
        self._minutes = self._checked = range(0)

    def count(self, spans: Spans, times_s: range, sampled: set[Service]) -> None:
        """Count the requests of the `sampled` services, given all spans of some entire steps."""
        end = -(-times_s.stop // 60)
        self._minutes = range(max(end - COMPARED_MINUTES, 0), end)
        self._steps = {
            service: steps
            for service, old in self._steps.items()
            if (steps := {s: e for s, e in old.items() if s // 60 in self._minutes})
        }
        if not sampled:
            return
        steps_s = range(
            max(times_s.start, self._minutes.start * 60), times_s.stop, STEP_S
        )
        services, codes = services_of(spans)
        is_http = np.array(
            [e.kind == Kind.SERVER and bool(e.method) for e in spans.shapes]
        )
        starts_s = spans.rows["start_s"]
        is_counted = (starts_s >= steps_s.start) & (starts_s < steps_s.stop)
        is_counted &= is_http[spans.rows["shape"]]
        for service in sampled:
            rows = spans.rows[is_counted & (codes == services.index(service))]
            steps = ((rows["start_s"] - steps_s.start) // STEP_S).astype(int)
            totals = (
                np.bincount(steps, rows["weight"] * mask, len(steps_s)).tolist()
                for mask in (rows["has_final_weight"], ~rows["has_final_weight"])
            )
            counted = zip(steps_s, map(_Requests, *totals), strict=True)
            self._steps.setdefault(service, {}).update(counted)

    @property
    def services(self) -> list[Service]:
        return list(self._steps)

    async def verdicts(
        self, store: MetricStore, histories: Mapping[Service, RateHistory]
    ) -> dict[Service, tuple[Rate, bool]]:
        """Return the rates that metrics confirm or refute. Each range of minutes is checked once."""
        if not histories or self._minutes == self._checked:
            return {}
        self._checked = self._minutes
        metrics = RequestMetrics(store, self._minutes)
        names = await metrics.names(HTTP_METRICS)
        found = {}
        for service in histories.keys() & names.keys():
            counted = await metrics.requests(service, names[service])
            if verdict := self._verdict(service, histories[service], counted):
                found[service] = verdict
        return found

    def _verdict(
        self, service: Service, history: RateHistory, counted: Mapping[int, float]
    ) -> tuple[Rate, bool] | None:
        rate = history.inferred_at(self._minutes[-1])
        if rate is None or rate.is_partial:
            return None
        steps = self._steps[service]
        minutes = {
            minute
            for minute in counted
            if history.inferred_at(minute) == rate
            if sum(at_s // 60 == minute for at_s in steps) == _STEPS_PER_MINUTE
        }
        if len(minutes) < MIN_COMPARED_MINUTES:
            return None
        own = [each for at_s, each in steps.items() if at_s // 60 in minutes]
        stored = sum(each.unrecorded for each in own)
        remainder = sum(counted[n] for n in minutes) - sum(e.recorded for e in own)
        is_confirmed = confirms_ratio(rate.ratio, stored, remainder)
        return None if is_confirmed is None else (rate, is_confirmed)
