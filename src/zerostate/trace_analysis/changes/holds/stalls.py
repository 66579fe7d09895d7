"""The hold on the notification of a stall that is over before anybody could react."""

from collections.abc import Sequence
from typing import Final

from zerostate.trace_analysis.changes.facts import define
from zerostate.trace_analysis.changes.holds.situation import Hold
from zerostate.trace_analysis.changes.incidents import Incident
from zerostate.trace_analysis.changes.thresholds import (
    LONG_WAIT_S,
    MIN_AFFECTED,
    QUIET_S,
)
from zerostate.trace_analysis.changes.tracks import DELAYS

_REASON: Final = define(
    "held_as_brief_stall",
    "Nothing failed{count:?, and {count} earlier stalls ended by themselves}. It is"
    " notified if it lasts more than {length_s:length}, or delays requests by"
    " {delay_s:time}.",
)

_MAX_COMPARED: Final = 50

_MAX_USUAL_S: Final = 60
"""A longer slowdown does not become usual by recurring."""


def judge(incident: Incident, earlier: Sequence[Incident]) -> Hold | None:
    """Judge an incident, given the earlier ones of its resource."""
    if not _is_mild(incident):
        return None
    lengths_s = [
        length_s
        for each in earlier[-_MAX_COMPARED:]
        if _is_mild(each)
        and not each.is_open
        and (length_s := _longest_s(each)) <= _MAX_USUAL_S
    ]
    limit_s = QUIET_S + max(lengths_s, default=0)
    total_s = sum(end_s - start_s for start_s, end_s in incident.periods_s)
    # Stalls in quick succession are one incident, and add up to an intermittent fault.
    if _longest_s(incident) > limit_s or total_s > MIN_AFFECTED * limit_s:
        return None
    reason = _REASON(count=len(lengths_s), length_s=limit_s, delay_s=LONG_WAIT_S)
    until_s = incident.periods_s[-1][0] + limit_s
    return Hold("brief_stall", reason, until_s, is_listed=True)


def _is_mild(incident: Incident) -> bool:
    return all(
        each.effect in DELAYS and not each.failed_requests and each.time_s < LONG_WAIT_S
        for each in incident.episodes
    )


def _longest_s(incident: Incident) -> float:
    return max(end_s - start_s for start_s, end_s in incident.periods_s)
