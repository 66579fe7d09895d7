"""The test of whether a fault is confined to some versions, instances, hosts or zones."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.measure.confinement import (
    ComparedRequests,
    Condition,
    Confinement,
    chance_of,
    confinement,
    typical_values,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.reading.columns.spans import by_start

_VERSION_PRIOR: Final = 3.0
"""A release is about 20 times as likely a cause as any other value."""


def confined(
    timeline: Timeline, loss: Loss, side: str, field: str
) -> Confinement | None:
    """Return evidence that a fault affects only some values of `field`, such as one host, or None.

    `side` selects the calling process (``origin``) or the called one (``callee``).
    """
    known = field_of(timeline, field, np.append(np.arange(len(timeline.origins)), -1))
    names, codes = np.unique(known, return_inverse=True)
    if not codes[loss.rows[side]].any():
        return None
    # A call that a release has added has no earlier rows, but its requests do.
    series = {
        timeline.own(e.code) if side == "origin" else e.code for e in loss.symptoms
    }
    last_s = loss.rows["start_s"][-1]
    parts = [timeline.during(code, -np.inf, last_s) for code in sorted(series)]
    rows = by_start(np.concatenate(parts))
    is_affected = np.isin(rows["request"], loss.rows["request"])
    is_earlier = rows["request_start_s"] < loss.rows["request_start_s"].min()
    requests = ComparedRequests(
        is_affected, is_earlier, np.ones(len(rows)), rows["series"]
    )
    # The empty name has the code 0.
    codes = codes[rows[side]]
    is_version = field == "version"
    at = np.flatnonzero((codes > 0) & (is_version | ~is_earlier))
    if not is_affected[at].any():
        return None
    chosen = typical_values(requests, at, codes[at])
    prior = _VERSION_PRIOR * is_version - chance_of(
        len(chosen), len(np.unique(codes[at]))
    )
    has_value = np.isin(codes, chosen)
    # The successor of an instance may be healthy only because the fault has ended.
    is_compared = (rows[side] >= 0) & (
        rows["start_s"] <= rows["start_s"][has_value][-1]
    )
    condition = Condition(has_value, is_compared, prior=prior)
    # Every restart replaces the only instance of a service, so its past proves nothing.
    for is_past in (False, True) if is_version else (False,):
        if found := confinement(requests, [condition], is_against_past=is_past):
            return found[1]._replace(values=tuple(sorted(names[chosen].tolist())))
    return None
