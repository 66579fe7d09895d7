"""The tests of whether a fault began with more work, in total or for one expensive route."""

from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.statistics import rate_evidence
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.shared.decisions import Unmet, rule, unmet
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_EVIDENCE,
    MIN_RANGE_EVIDENCE,
    MIN_RISK_RATIO,
    ONSET_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array

_MIN_RATIO: Final = 1.5
"""The load of a service varies by less than this from one minute to the next."""

_MIN_BUSY_RATIO: Final = 0.8
"""A route that has no request in flight for much of the time does not keep its service busy."""


@rule
def risen_rates(
    rows: Array, start_s: float, end_s: float, min_evidence: float = MIN_EVIDENCE
) -> tuple[float, float] | None:
    """Return the rates per second during a fault and before it, or None unless there is a rise.

    `rows` are in time order, and begin before the fault. A few sessions can double the requests
    of a rare route by chance, so the rise needs `min_evidence`.
    """
    is_before = rows["start_s"] < start_s - 1
    before, during = rows[is_before], rows[~is_before & (rows["start_s"] <= end_s)]
    if not (len(before) and len(during)):
        return None
    usual = before["weight"].sum() / max(start_s - 1 - before["start_s"][0], 1)
    rate = during["weight"].sum() / max(end_s - start_s + 1, 1)
    lengths_s = end_s - start_s + 1, start_s - before["start_s"][0]
    is_certain = rate_evidence((len(during), len(before)), lengths_s) >= min_evidence
    return (rate, usual) if is_certain and rate >= _MIN_RATIO * usual else None


class Demand(NamedTuple):
    """The requests of a route that occupies its service, with their share of its time now and before."""

    rows: Array
    share: float
    usual_share: float


def new_demand(
    timeline: Timeline, service: str, start_s: float, end_s: float
) -> Demand | Unmet:
    """Return the route that was called far more often, and took most of a service's time.

    A route that only became slower may be a victim itself.
    """
    rows = timeline.served({service}, -np.inf, end_s)
    rows = rows[~(rows["is_open_ended"] | rows["is_orphan"] | np.isnan(rows["time_s"]))]
    is_during = rows["start_s"] + rows["request_time_s"] >= start_s
    during, before = rows[is_during], rows[~is_during]
    if min(len(during), len(before)) < MIN_BASELINE:
        return unmet(
            "there are too few requests", during=len(during), before=len(before)
        )
    busy_s, usual_s = (
        np.bincount(
            e["series"], e["request_time_s"] * e["weight"], len(timeline.series)
        )
        for e in (during, before)
    )
    code = int(busy_s.argmax())
    own = during[during["series"] == code]
    if len(own) < MIN_AFFECTED or not (busy_s.any() and usual_s.any()):
        return unmet("the busiest route has too few requests", requests=len(own))
    # Against the other requests, so that a burst of all traffic singles out no route.
    counts = len(own), int(np.count_nonzero(before["series"] == code))
    totals = len(during), len(before)
    is_more_frequent = (
        counts[0] * totals[1] >= MIN_RISK_RATIO * counts[1] * totals[0]
        and rate_evidence(counts, totals) >= MIN_RANGE_EVIDENCE
    )
    # While a service hangs, its other requests cease, and that raises a route's share too.
    added = own["weight"][own["start_s"] >= start_s - 1].sum()
    usual = before["weight"][before["series"] == code].sum()
    usual_rate = usual / max(start_s - before["start_s"][0], 1)
    is_more_frequent &= bool(added / (end_s - start_s + 1) >= _MIN_RATIO * usual_rate)
    share, usual_share = (float(e[code] / e.sum()) for e in (busy_s, usual_s))
    # Requests that fail before they are routed only seem to be those of another route.
    is_more_frequent &= "/" in timeline.series[code].operation or bool(
        own["request_failed"].mean() < CERTAIN_SHARE
    )
    is_occupying = (
        share >= CERTAIN_SHARE
        and busy_s[code] >= _MIN_BUSY_RATIO * (end_s - start_s)
        and own["start_s"][0] <= start_s + ONSET_S
    )
    if not is_more_frequent:
        return unmet(
            "the busiest route is not called far more often",
            during=counts[0],
            before=counts[1],
        )
    if not is_occupying:
        return unmet(
            "the busiest route does not occupy the service from the start",
            share=share,
            busy_s=busy_s[code],
        )
    return Demand(own, share, usual_share)
