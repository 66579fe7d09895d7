"""The rules that blame the calling service, rather than the callee, for slow or failed calls."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.impact.load import Demand, new_demand
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import (
    Symptom,
    are_retries,
    makes_more_calls,
)
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.saturation import STALLING
from zerostate.trace_analysis.incidents.measure.statistics import (
    evidence,
    median,
    quantile,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search.context import SearchContext
from zerostate.trace_analysis.incidents.search.places import affected_place
from zerostate.trace_analysis.incidents.search.suspect import (
    Mechanism,
    SuspectedCause,
    ranges_of,
    saturations,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_RANGE_EVIDENCE,
    MIN_REQUEST_SLOWDOWN,
    MINOR_RATIO,
    MOST_SHARE,
    NEARLY_ALL_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array

_MAX_DELAY_RATIO: Final = 3
"""A packet delay applies once to a response, but several times to a call with a handshake."""

_PARTS: Final = (Signal.OWN, Signal.CALL, Signal.TRANSIT)

_MIN_POOL_WAIT_S: Final = 0.1
"""A refused connection fails faster than this, and a pool's timeout does not."""


def _caller(loss: Loss, mechanism: Mechanism | None) -> SuspectedCause:
    return SuspectedCause(loss.core.main, loss.series.service, mechanism)


def _has_slow_calls(loss: Loss) -> bool:
    is_outgoing = loss.series.signal not in (Signal.OWN, Signal.REQUEST)
    return is_outgoing and loss.effect is Effect.SLOW


@rule
def starvation(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame a slow service's load if a surge of requests to one route kept it busy."""
    service, core = loss.series.service, loss.core
    is_slow_itself = any(e.series.server == service for e in context.concurrent(loss))
    if not (loss.is_delay and is_slow_itself):
        return None
    demand = new_demand(context.timeline, service, core.start_s, core.end_s)
    if not isinstance(demand, Demand):
        return None
    return SuspectedCause(core.main, service, Mechanism.MORE_LOAD, demand=demand)


@rule
def saturation(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame the caller for slow calls if it lacked CPU time, and so read the responses late."""
    if not _has_slow_calls(loss):
        return None
    symptom = loss.core.main
    found = saturations(
        context.timeline, context.meters, symptom.rows["origin"], ranges_of([symptom])
    )
    # A callee on the same host may be what saturates that.
    if any(e.meter.resource in STALLING and not e.meter.is_of_host for e in found):
        place = affected_place(context, loss, "origin")
        return place or _caller(loss, Mechanism.SATURATION)
    return None


@rule
def network_delay(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame the caller's network if its incoming and outgoing calls are delayed alike."""
    is_delayed = _has_slow_calls(loss) and _is_caller_delayed(
        context.timeline, loss.core.main, context.symptoms_beside(loss)
    )
    return _caller(loss, Mechanism.DELAYED_CALLER) if is_delayed else None


@rule
def exhausted_pool(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame the caller's pool if requests wait for connections, although queries are as usual."""
    has_slow_queries = any(
        each.series.server == loss.series.server and each.series.signal is Signal.CALL
        for each in context.concurrent(loss)
    )
    if loss.series.signal is not Signal.CONNECTION or has_slow_queries:
        return None
    is_exhausted = _waits_for_pool(context.timeline, loss.core)
    return _caller(loss, Mechanism.POOL) if is_exhausted else None


@rule
def more_calls(_scene: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame the caller if each request makes more calls than before, and they are not retries."""
    rows, baseline = loss.core.main.rows, loss.core.main.baseline
    if loss.series.signal is Signal.CONNECTION or not makes_more_calls(rows, baseline):
        return None
    return None if are_retries(rows, baseline) else _caller(loss, Mechanism.MORE_CALLS)


def stalls(context: SearchContext) -> Iterator[tuple[Loss, SuspectedCause]]:
    """Blame a service if most parts of its requests, such as calls to different callees, slow down."""
    delays = [
        e
        for e in context.losses
        if e.effect is Effect.SLOW and e.series.signal in _PARTS
    ]
    stalled = {each for each in delays if _is_stalled(context, each)}
    for loss in delays:
        # The own code has no delay per call by which it could be compared with the callees.
        is_part = loss.series.signal is Signal.OWN and any(
            each.series.service == loss.series.service
            and loss.delay_s <= _MAX_DELAY_RATIO * each.delay_s
            for each in stalled.intersection(context.concurrent(loss))
        )
        if is_part or loss in stalled:
            yield loss, _caller(loss, Mechanism.STALLED_CALLER)


@rule
def _is_stalled(context: SearchContext, loss: Loss) -> bool:
    """Return whether a service's other calls or its own code slowed down like those in `loss`."""
    service, server = loss.series.service, loss.series.server
    harmful = [
        e for e in context.losses if e.is_delay and not e.is_minor and e.coincides(loss)
    ]
    is_shared = server != service and any(
        each.series.server == server and each.series.service != service
        for each in harmful
    )
    if is_shared or are_retries(loss.main.rows, loss.main.baseline):
        return False
    parts = _slowdowns(context, loss.core)
    if (main := parts.pop(server, None)) is None:
        return False
    slow = {name for name, each in parts.items() if each.is_like(main)}
    # A part that became slow at another time has a fault of its own.
    slow -= {e.series.server for e in harmful} - {
        e.series.server for e in context.concurrent(loss)
    }
    # A delay in the network leaves the service's own code as fast as it was.
    spared = parts.keys() - slow - {service}
    # A few milliseconds elsewhere do not clear a callee whose calls each lost far more.
    is_material = (
        server == service
        or any(parts[e].is_shifted and parts[e].waits_like(main) for e in slow)
        or MINOR_RATIO * sum(parts[e].added_s for e in slow) >= main.added_s
    )
    return bool(slow) and len(slow) >= len(spared) and is_material


class _Slowdown(NamedTuple):
    """The median delay of one part of a service's requests, such as its calls to one database.

    It is given in seconds, as a ratio to the usual time, and in seconds per call.

    Attributes:
        is_shifted: Whether most observations exceed the usual median, and not by chance.
    """

    added_s: float
    ratio: float
    per_call_s: float
    is_shifted: bool

    def is_like(self, other: "_Slowdown") -> bool:
        """Return whether this part slowed down by a factor or a wait per call comparable to `other`.

        Both patterns result from a lack of CPU time in the caller.
        """
        # The wait that multiplies the time of a query is a fraction of that of a remote call.
        is_slower = self.ratio >= 1 or (
            1 + self.ratio >= MIN_REQUEST_SLOWDOWN and self.is_shifted
        )
        return is_slower and (
            self.ratio >= max(1, other.ratio / _MAX_DELAY_RATIO)
            or self.waits_like(other)
        )

    def waits_like(self, other: "_Slowdown") -> bool:
        return self.per_call_s * _MAX_DELAY_RATIO >= other.per_call_s > 0


def _slowdowns(context: SearchContext, loss: Loss) -> dict[str, _Slowdown]:
    """Return how much a service's own code and each of its callees slowed down during a fault."""
    timeline, parts = context.timeline, defaultdict(list)
    usual_counts = Counter[str]()
    operations = {each.series.operation for each in loss.symptoms}
    for code, series in enumerate(timeline.series):
        if series.service != loss.series.service or series.signal not in _PARTS:
            continue
        rows = timeline.during(code, loss.rows["request_start_s"].min(), loss.end_s)
        if series.operation in operations:
            rows = rows[np.isin(rows["request"], loss.rows["request"])]
        elif series.server in (series.service, loss.series.server):
            continue
        before = context.before(code, loss)
        if usual_s := median(before["time_s"]):
            usual_counts[series.server] += len(before)
            rows = rows[~(np.isnan(rows["time_s"]) | rows["is_background"])]
            added_s = rows["time_s"] - usual_s
            calls = (
                np.inf if series.signal is Signal.OWN else np.maximum(rows["calls"], 1)
            )
            parts[series.server].append(
                np.stack([added_s, added_s / usual_s, added_s / calls])
            )
    joined = {name: np.hstack(own) for name, own in parts.items()}
    return {
        name: _Slowdown._make(
            [*map(median, columns), _is_shifted(columns[0], usual_counts[name])]
        )
        for name, columns in joined.items()
        if len(columns[0]) >= MIN_AFFECTED
    }


def _is_shifted(added_s: Array, usual_count: int) -> bool:
    """Return whether significantly more than half of the durations exceed the usual median."""
    slower, count = int(np.count_nonzero(added_s > 0)), len(added_s)
    return bool(
        slower >= MOST_SHARE * count
        and evidence(slower, count, usual_count / 2, usual_count) >= MIN_RANGE_EVIDENCE
    )


def _waits_for_pool(timeline: Timeline, loss: Loss) -> bool:
    """Return whether waits for a connection indicate a full pool, rather than slow connecting."""
    rows = loss.rows
    if not loss.is_delay:
        return median(rows["time_s"]) >= _MIN_POOL_WAIT_S
    served = timeline.served({loss.series.service}, -np.inf, loss.end_s)
    ends_s = np.sort(served["start_s"] + served["request_time_s"])
    started, ended = (
        np.searchsorted(each, rows["start_s"], "right")
        for each in (served["start_s"], ends_s)
    )
    # In a sample, the requests in flight are unknown.
    return bool(rows["weight"].max() > 1 or np.mean(started - ended > 1) >= MOST_SHARE)


def _is_caller_delayed(
    timeline: Timeline, symptom: Symptom, others: Sequence[Symptom]
) -> bool:
    """Return whether a service's responses are as late as its calls.

    A service whose workers wait for a slow callee also responds late. But then its queue
    makes that delay vary, and the callee is slow for its other callers too.
    """
    series = symptom.series
    serves_others = (
        sum(
            len(timeline.during(code, symptom.start_s, symptom.last_s))
            for code, each in enumerate(timeline.series)
            if (each.signal, each.server) == (Signal.TRANSIT, series.server)
            and each.service != series.service
        )
        >= MIN_BASELINE
    )
    added_s = symptom.added_s / max(1, median(symptom.rows["calls"]))
    for inbound in others:
        is_inbound = inbound.series.server == series.service != inbound.series.service
        if not is_inbound or inbound.series.signal is not Signal.TRANSIT:
            continue
        rows = inbound.rows
        delay_s = inbound.added_s / max(1, median(rows["calls"]))
        times_s = rows["time_s"] / np.maximum(rows["calls"], 1)
        low_s, high_s = (quantile(times_s, rows["weight"], q) for q in (0.25, 0.75))
        calls = timeline.during(inbound.code, *rows["start_s"][[0, -1]])
        is_constant = high_s - low_s <= delay_s / 2 and len(
            rows
        ) >= NEARLY_ALL_SHARE * len(calls)
        if (
            inbound.effect is Effect.SLOW
            and max(added_s, delay_s) <= _MAX_DELAY_RATIO * min(added_s, delay_s)
            and (serves_others or is_constant)
        ):
            return True
    return False
