"""The correction of histograms for the attempts whose retries only the ledger of messages knows."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, Protocol

import numpy as np

from zerostate.stack.derived.request_counts import Histogram, Inference, Key, View
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.queues.events import name_hash
from zerostate.trace_analysis.queues.retries import in_steps
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.spans import seconds_of
from zerostate.trace_analysis.reading.requests import Work

_MIN_SHARE: Final = 1e-7
"""A smaller share is the rounding error of weights, which events keep in single precision."""

_Pool = tuple[int, Service, int, int]
"""A step, a service, an outcome, and the hash of a name, which is 0 if the view has no names."""


class Repeated(Protocol):
    async def __call__(self, minutes: range, *, waits: bool) -> tuple[Table, bool]:
        """Return a table of `ATTEMPT` that covers some minutes, and whether it is complete."""


def may_be_repeated(key: Key) -> bool:
    is_implied = bool(key.inferences & Inference.IMPLIED_CONSUMER.value)
    is_consumer = is_implied or key.kind == SpanKind.CONSUMER
    return is_consumer and key.work is Work.SERVED and key.views != View.CALL


def attempts_in(query: MetricsQuery, attempts: Table, step_s: int) -> Table:
    """Add up the attempts of a query's range and environment in its steps."""
    first_s, end_s = query.first_minute * 60, query.last_minute * 60 + 60
    if (cut := query.starts_ns) is not None:
        first_s, end_s = seconds_of(np.array([cut.start, cut.stop], np.uint64))
    is_own = [query.environment in (None, e.environment) for e in attempts.lanes]
    is_counted = np.array(is_own, bool)[attempts.rows["lane"]]
    is_counted &= (attempts.rows["start_s"] >= first_s) & (
        attempts.rows["start_s"] < end_s
    )
    return in_steps(attempts.where(is_counted), query.first_minute * 60, step_s)


def with_retries(
    histograms: Sequence[Histogram], attempts: Table
) -> Iterator[Histogram]:
    """Turn a share of the matching requests into retries, for the result of `attempts_in`."""
    moved, totals = defaultdict[_Pool, float](float), defaultdict[_Pool, float](float)
    services = [Service(e.service, e.namespace, e.environment) for e in attempts.lanes]
    for at_s, weight, lane, operation, outcome in attempts.rows.tolist():
        for name in {0, operation}:
            moved[at_s, services[lane], outcome, name] += weight
    pools = [_pool(each) if moved else None for each in histograms]
    for each, pool in zip(histograms, pools, strict=True):
        if pool and pool in moved:
            totals[pool] += each.durations.weight
    for each, pool in zip(histograms, pools, strict=True):
        if not pool or pool not in moved:
            yield each
            continue
        share = min(moved[pool] / totals[pool], 1)
        for work, ratio in ((Work.RETRY, share), (Work.SERVED, 1 - share)):
            if ratio > _MIN_SHARE:
                part = replace(
                    each.durations.scaled(ratio), is_estimate=each.durations.is_estimate
                )
                yield each._replace(key=each.key._replace(work=work), durations=part)


def _pool(histogram: Histogram) -> _Pool | None:
    key = histogram.key
    if not may_be_repeated(key):
        return None
    return histogram.at_s, key.identity, key.outcome, name_hash(key.name)
