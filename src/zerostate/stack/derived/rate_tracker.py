"""The upkeep of the inferred sampling rates as the spans of new minutes are read."""

from collections.abc import Collection, Iterator
from typing import Final, final

import numpy as np

from zerostate.stack.derived.database import Database
from zerostate.stack.derived.inferred_rates import (
    InferredRates,
    key_of,
    services_of,
    traces_of,
)
from zerostate.stack.derived.rate_checks import RateChecks
from zerostate.stack.store.capabilities.window_sample import STEP_S
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.columns.spans import Array, Spans
from zerostate.trace_analysis.sampling.history import RateHistory

_RECORDS: Final = "sampling"

_STEP_TRACES: Final = 20
"""The traces of a service and step that are examined. More would only repeat the evidence."""

_CONTEXT_TRACES: Final = 300
_CONTEXT_S: Final = 3_600
"""The nearest traces of earlier reads are examined again, because one read may have too few."""

_MAX_CONTEXTS: Final = 1_000
"""The services whose traces are remembered, at up to 7 kB each."""


@final
class RateTracker:
    """The stored rates of all services. Its other methods than `publish` block, and raise like `Database`."""

    def __init__(self, database: Database, published: InferredRates) -> None:
        self._database = database
        self._published = published
        self._saved = database.records(_RECORDS, RateHistory)
        self._histories = dict(self._saved)
        self._contexts: dict[str, Array] = {}
        self._checks = RateChecks()
        published.publish(self._histories)

    def observe(self, spans: Spans, times_s: range) -> None:
        """Revise the rates, given all spans of some entire steps."""
        sampled = set()
        for service, entries in _entries_by_service(spans, times_s):
            key = key_of(service)
            history = self._histories.get(key, RateHistory()).with_entries(entries)
            # Work that was kept for its outcome may have any id.
            if len(sampled_entries := entries[~entries["has_final_weight"]]):
                history = self._revised(key, history, sampled_entries, times_s)
            self._histories[key] = history
            if history.inferred_at(times_s[-1] // 60):
                sampled.add(service)
        self._checks.count(spans, times_s, sampled)

    async def publish(self, metrics: MetricStore | None) -> None:
        """Publish the rates that the request metrics of their services do not contradict."""
        if metrics is not None:
            histories = {
                service: self._histories[key]
                for service in self._checks.services
                if (key := key_of(service)) in self._histories
            }
            verdicts = await self._checks.verdicts(metrics, histories)
            for service, (rate, is_confirmed) in verdicts.items():
                checked = histories[service].with_verdict(
                    rate, is_confirmed=is_confirmed
                )
                self._histories[key_of(service)] = checked
        self._published.publish(self._histories)

    def _revised(
        self, key: str, history: RateHistory, entries: Array, times_s: range
    ) -> RateHistory:
        new, is_weighted = _examined(entries), bool((entries["weight"] > 1).any())
        context = _adjacent(self._contexts.pop(key, new[:0]), history, times_s)
        traces = _distinct(np.concatenate([context, new]))
        self._contexts[key] = _nearest(traces, times_s)
        if len(self._contexts) > _MAX_CONTEXTS:
            del self._contexts[next(iter(self._contexts))]
        return history.with_traces(traces, is_weighted=is_weighted)

    def save(self, minutes: Collection[int]) -> set[int]:
        """Store the rates, and return those of some minutes whose weights have changed."""
        changed: set[int] = set()
        for key, new in self._histories.items():
            old = self._saved.get(key)
            if old is not None and _differ_in_weights(old, new):
                changed |= _reweighted(old, new, minutes)
        self._database.update_records(_RECORDS, self._saved, self._histories)
        self._saved = dict(self._histories)
        return changed

    def expire(self, first_minute: int) -> None:
        """Forget the rates before a minute."""
        self._histories = {
            key: each.since(first_minute)
            for key, each in self._histories.items()
            if each.last_minute >= first_minute
        }
        self.save(())
        self._published.publish(self._histories)


def _differ_in_weights(old: RateHistory, new: RateHistory) -> bool:
    return (old.starts[1:], old.valid_rates) != (new.starts[1:], new.valid_rates)


def _reweighted(
    old: RateHistory, new: RateHistory, minutes: Collection[int]
) -> set[int]:
    # The service has no spans in the summarised minutes outside of its earlier history.
    own = np.array([n for n in minutes if old.starts[0] <= n <= old.last_minute], int)
    return set(own[old.weights_at(own) != new.weights_at(own)].tolist())


def _entries_by_service(
    spans: Spans, times_s: range
) -> Iterator[tuple[Service, Array]]:
    """Yield each service, and the rows of the spans by which traces entered it."""
    services, codes = services_of(spans)
    starts_s = spans.rows["start_s"]
    is_top = spans.parents == np.arange(len(codes))
    is_entry = is_top | (codes != codes[spans.parents])
    at = np.flatnonzero(
        is_entry & (starts_s >= times_s.start) & (starts_s < times_s.stop)
    )
    if not len(at):
        return
    at = at[np.argsort(codes[at], kind="stable")]
    used, starts = np.unique(codes[at], return_index=True)
    for code, own in zip(used, np.split(at, starts[1:]), strict=True):
        yield services[code], spans.rows.take(own)


def _examined(entries: Array) -> Array:
    """Return the `TRACE` rows of up to `_STEP_TRACES` entries of each step."""
    traces = traces_of(entries)
    steps = traces["at_s"] // STEP_S
    # No sampler decides by the last bits of an id, so choosing by them skews nothing.
    order = np.lexsort((traces["low"].astype(np.uint16), steps))
    ranks = np.arange(len(order)) - np.searchsorted(steps[order], steps[order])
    return np.asarray(traces[order[ranks < _STEP_TRACES]])


def _distances_s(traces: Array, times_s: range) -> Array:
    """Return the distance of each trace from a range, which is not positive inside it."""
    at_s = traces["at_s"]
    return np.asarray(np.maximum(times_s.start - at_s, at_s - times_s[-1]))


def _adjacent(context: Array, history: RateHistory, times_s: range) -> Array:
    """Select the traces outside a range, unless other minutes may have been examined in between."""
    distances_s = _distances_s(context, times_s)
    is_latest = context["at_s"].max(initial=0) // 60 == history.last_minute
    is_continued = is_latest and times_s.start // 60 >= history.last_minute
    return np.asarray(
        context[(distances_s > 0) & (is_continued | (distances_s <= _CONTEXT_S))]
    )


def _distinct(traces: Array) -> Array:
    """Keep one row of each trace, which is evidence only once."""
    _, firsts = np.unique(traces["high"] ^ traces["low"], return_index=True)
    return np.asarray(traces[firsts])


def _nearest(traces: Array, times_s: range) -> Array:
    """Return the traces that are nearest to either end of a range, where the next read starts."""
    order = np.argsort(np.abs(_distances_s(traces, times_s)), kind="stable")
    return np.asarray(traces[order[:_CONTEXT_TRACES]])
