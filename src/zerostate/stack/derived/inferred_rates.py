"""The sampling rates that have been inferred for the services, and the weights that follow."""

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, final

import numpy as np

from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.sampling.history import RateHistory
from zerostate.trace_analysis.sampling.inference import TRACE, weight_of

_UNSAMPLED: Final = RateHistory()


def key_of(service: Service) -> str:
    """Return a hash of a service's names, so that a deletion has no text to remove."""
    return hashlib.blake2b(json.dumps(service).encode(), digest_size=12).hexdigest()


def services_of(spans: Spans) -> tuple[list[Service], Array]:
    """Return the services of some spans, and the index of each span's."""
    indices: dict[Service, int] = {}
    own = (Service(e.name, e.namespace, e.environment) for e in spans.origins)
    codes = encode(own, indices)
    return list(indices), codes[spans.rows["origin"]]


def traces_of(rows: Array) -> Array:
    """Return a `TRACE` row for each row of `Spans`."""
    traces = np.empty(len(rows), TRACE)
    traces["at_s"] = rows["start_s"]
    traces["high"] = rows["trace_high"]
    traces["low"] = rows["trace_low"]
    return traces


@final
class InferredRates:
    """The rates that `RateTracker` has last published. Any thread may read them."""

    def __init__(self) -> None:
        self._sampled: Mapping[str, RateHistory] = {}

    def __bool__(self) -> bool:
        """Return whether any service samples, or did."""
        return bool(self._sampled)

    def publish(self, histories: Mapping[str, RateHistory]) -> None:
        self._sampled = {key: e for key, e in histories.items() if any(e.valid_rates)}

    def of(self, service: Service) -> RateHistory:
        return self._sampled.get(key_of(service), _UNSAMPLED) if self else _UNSAMPLED

    def weight(self, service: Service, minute: int) -> float:
        return weight_of(self.of(service).rate_at(minute))

    def failure_weight(self, service: Service, minute: int) -> float:
        """Return the weight of failed requests, for callers that cannot see their thresholds."""
        is_kept = self.of(service).keeps_failures(np.asarray(minute))
        return 1 if is_kept else self.weight(service, minute)

    def weight_changes(self, minutes: range) -> list[int]:
        """Return the minutes of a range, after its first, at which any service's weight changes."""
        changes = {n for e in self._sampled.values() for n in e.weight_changes()}
        return sorted(each for each in changes if each in minutes[1:])

    def has_sampling(self, minutes: range) -> bool:
        """Return whether any service has an inferred rate in a range of minutes."""
        return any(
            history.rate_at(minute)
            for history in self._sampled.values()
            for minute in (minutes.start, *history.starts)
            if minute in minutes
        )

    def weights(
        self, services: Iterable[Service], codes: Array, traces: Array
    ) -> Array:
        """Return the weight of each `TRACE` row of a failure, given the index of its service."""
        weights = np.ones(len(codes))
        for history, is_own in self._histories(services, codes):
            is_scaled = is_own & ~history.keeps_failures(traces["at_s"] // 60)
            weights[is_scaled] = history.trace_weights(traces[is_scaled])
        return weights

    def span_weights(self, spans: Spans) -> Array:
        """Return the inferred weight of each span, which is 1 if its recorded one is final."""
        weights = np.ones(len(spans.rows))
        if not self:
            return weights
        traces = traces_of(spans.rows)
        for history, is_own in self._histories(*services_of(spans)):
            is_scaled = is_own & ~spans.rows["has_final_weight"]
            weights[is_scaled] = history.trace_weights(traces[is_scaled])
        return weights

    def weighted(self, spans: Spans) -> Spans:
        """Multiply the recorded weights of spans by the inferred ones."""
        if not self:
            return spans
        rows = spans.rows.copy()
        rows["weight"] *= self.span_weights(spans)
        return spans._replace(rows=rows)

    def _histories(
        self, services: Iterable[Service], codes: Array
    ) -> Iterator[tuple[RateHistory, Array]]:
        """Yield the history of each service that samples, and a mask of its `codes`."""
        for code, history in enumerate(map(self.of, services)):
            if history is not _UNSAMPLED:
                yield history, codes == code
