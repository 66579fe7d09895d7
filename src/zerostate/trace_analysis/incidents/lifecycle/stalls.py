"""The holds on the notification of a slowdown that is minor, or over before anybody could react."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS
from zerostate.trace_analysis.incidents.search.suspect import PLACES, Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.thresholds import (
    EXPLAINED_S,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_GAP_RATIO,
    QUIET_S,
    RECURRENCE_S,
    STALL_S,
)

_RULE: Final = "brief_stall"
_MINOR_RULE: Final = "minor_change"

_REASON: Final = define(
    "held_as_brief_stall",
    "Nothing failed{count:?, and {count} earlier stalls ended by themselves}. A stall"
    " is notified if it lasts more than {length_s:length}.",
)

_SCATTERED: Final = define(
    "held_as_scattered",
    "Nothing failed, and {count} of {total:,} requests were slow. A notification needs"
    " more than {limit} slow ones.",
)

_MINOR: Final = define(
    "held_as_minor_change",
    "Nothing failed, and requests are only moderately slower. It is notified if it harms"
    " them, or lasts more than {length_s:length}.",
)
_MINOR_LIMITS_S: Final = 1_800, 4 * 3_600
"""The least and the most time for which a minor slowdown may last without a notification."""
_MAX_SCATTERED_SHARE: Final = 0.25

_MAX_COMPARED: Final = 50

_MAX_USUAL_S: Final = 45
"""A longer slowdown does not become usual by recurring."""

_FEW_REQUESTS: Final = 20
_MAX_SMALL_S: Final = 60
"""A stall of at most this many requests may last this long, even if it is the first."""


@rule
def judge(incident: Incident, earlier: Sequence[Incident]) -> Hold | None:
    """Return a hold that defers the notification of a brief or minor slowdown, or None.

    The `earlier` incidents of its environment show how long such slowdowns usually last.
    """
    if not _is_mild(incident):
        return None
    if incident.is_minor:
        return _minor(incident, earlier[-_MAX_COMPARED:])
    lengths_s = [
        length_s
        for each in earlier[-_MAX_COMPARED:]
        if _is_mild(each)
        and not each.is_minor
        and not each.is_open
        and (length_s := _longest_s(each)) <= _MAX_USUAL_S
    ]
    limit_s = QUIET_S + max(lengths_s, default=0)
    if incident.requests[0] <= _FEW_REQUESTS:
        # The period also includes the wait of its last request.
        limit_s = max(limit_s, _MAX_SMALL_S + min(incident.main.time_s, QUIET_S))
    main = incident.main
    if main.mechanism in PLACES or main.has_stopped_workers:
        # Other processes were healthy meanwhile, so this is no hiccup of the whole host.
        limit_s = QUIET_S
    total_s = sum(end_s - start_s for start_s, end_s in incident.periods_s)
    # Stalls in quick succession are one incident, and add up to an intermittent fault.
    if _longest_s(incident) > limit_s or total_s > MIN_AFFECTED * limit_s:
        # However few they are, these waits are an outage for their users.
        is_severe = main.has_stopped_workers or main.time_s >= _MAX_SMALL_S
        return None if is_severe else _scattered(incident)
    reason = _REASON(count=len(lengths_s), length_s=limit_s)
    until_s = incident.periods_s[-1][0] + limit_s
    return Hold(_RULE, reason, until_s, is_listed=True)


def _minor(incident: Incident, earlier: Sequence[Incident]) -> Hold | None:
    """Delay the notification of a minor slowdown until it has lasted much longer than earlier ones."""
    usual_s = [
        _longest_s(each)
        for each in earlier
        if each.is_minor and each.end_s < incident.start_s
    ]
    limit_s = float(np.clip(MIN_GAP_RATIO * max(usual_s, default=0), *_MINOR_LIMITS_S))
    if incident.main.mechanism is Mechanism.DEPLOYMENT:
        # A release stays slow, unlike a cold process or a host that was busy for a while.
        limit_s = RECURRENCE_S
    if _longest_s(incident) > limit_s:
        return None
    until_s = incident.periods_s[-1][0] + limit_s
    return Hold(_MINOR_RULE, _MINOR(length_s=limit_s), until_s, is_listed=True)


@rule
def _scattered(incident: Incident) -> Hold | None:
    """Hold a few slow requests that were only slightly late, or were among many healthy ones."""
    affected, total = incident.requests[0], sum(e.total for e in incident.operations)
    is_slight = all(each.time_s < STALL_S for each in incident.episodes)
    is_scattered = affected <= _MAX_SCATTERED_SHARE * total
    if not (0 < affected <= MIN_BASELINE and (is_slight or is_scattered)):
        return None
    reason = _SCATTERED(count=affected, total=total, limit=MIN_BASELINE)
    # Only further requests can decide it, and those of a quiet service are far apart.
    return Hold(_RULE, reason, incident.end_s + EXPLAINED_S, is_listed=True)


def prolonged(hold: Hold, incident: Incident, now_s: float) -> Hold:
    """Keep deferring the notification of a slowdown that seems over, until requests confirm its end."""
    if (
        hold.rule in (_RULE, _MINOR_RULE)
        and hold.until_s < now_s <= incident.ongoing_until_s
    ):
        return hold._replace(until_s=incident.ongoing_until_s)
    return hold


def _is_mild(incident: Incident) -> bool:
    return all(e.effect in DELAYS and not e.failed_requests for e in incident.episodes)


def _longest_s(incident: Incident) -> float:
    return max(end_s - start_s for start_s, end_s in incident.periods_s)
