"""The route or the value, such as a tenant, whose requests account for a rise in load."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.detector.records import Query, Reason
from zerostate.trace_analysis.changes.impact import new_demand
from zerostate.trace_analysis.changes.reasons.attributes import candidates, is_result
from zerostate.trace_analysis.changes.reasons.case import Case, of_service, pattern_of
from zerostate.trace_analysis.changes.sentences import shorten
from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.statistics import evidence

_MIN_EVIDENCE: Final = 12.0
_MIN_EXPLAINED_SHARE: Final = 0.7
"""The share of the added requests that must have the value."""

_MAX_USUAL_SHARE: Final = 0.3


def surge(case: Case) -> Iterator[Reason]:
    requests, is_read = case.load.requests, case.is_read(case.load)
    is_now, is_before = requests.is_affected & is_read, requests.is_earlier & is_read
    if not (is_now.any() and is_before.any()):
        return

    def rates(mask: Array) -> list[float]:
        weights = requests.weights
        return [
            weights[each].sum() * np.average(mask, weights=weights * (each & is_read))
            for each in (requests.is_affected, requests.is_earlier)
        ]

    total, usual_total = rates(is_now | is_before)
    found = []
    for each in candidates(case, case.load):
        now, before = each.has_value[is_now], each.has_value[is_before & each.has_key]
        if (
            (each.key.scope, each.operator) != ("span", "=")
            or is_result(case, each.key)
            or not len(before)
            or before.mean() > _MAX_USUAL_SHARE
        ):
            continue
        rate, usual = rates(each.has_value)
        score = float(evidence(now.sum(), len(now), before.sum(), len(before)))
        is_cause = rate - usual >= _MIN_EXPLAINED_SHARE * (total - usual_total)
        if is_cause and now.mean() > before.mean() and score >= _MIN_EVIDENCE:
            found.append((score, each, rate, usual))
    if found:
        _, best, rate, usual = max(found, key=lambda each: each[0])
        yield Reason(
            "surge",
            f"Requests with {best.text} surged",
            f"about {_rounded(rate)} per second instead of {_rounded(usual)},"
            f" of {_rounded(total)} in all",
            Query("traces", f"{{ {' && '.join(best.conditions())} }}"),
        )


def expensive_route(case: Case) -> Iterator[Reason]:
    timeline, server = case.timeline, case.blame.server
    service = server if server in timeline.services else case.main.series.service
    if not (demand := new_demand(timeline, service, *case.periods.during_s)):
        return
    rows = demand.rows
    operation = timeline.series[rows["series"][0]].operation
    served = of_service(timeline.origins[rows["origin"][0]])
    sampled = "sampled " if rows["weight"].max() > 1 else ""
    yield Reason(
        "route",
        f"More requests to {shorten(operation)} kept {service} busy",
        f"{len(rows):,} {sampled}requests took {100 * demand.share:.0f} % of its time,"
        f" instead of {100 * demand.usual_share:.0f} %",
        Query("traces", f"{{ {served} && name =~ {pattern_of(operation)} }}"),
    )


def _rounded(rate: float) -> str:
    return f"{float(f'{rate:.2g}'):,g}"
