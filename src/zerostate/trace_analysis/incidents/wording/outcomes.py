"""The distinction between failed and rejected requests, which an incident counts together."""

from typing import Literal, TypeAlias

from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.tracks import FAILURES, Effect

Outcome: TypeAlias = Literal["failed", "rejected", "failed or rejected"]


def outcome_of(incident: Incident) -> Outcome:
    """Return what happened to the requests that an incident counts as unsuccessful."""
    if Effect.REJECTING not in _failure_effects(incident):
        return "failed"
    # The count of a slowdown also includes failures that are too few to be detected.
    is_pure = incident.main.effect is Effect.REJECTING and only_rejects(incident)
    return "rejected" if is_pure else "failed or rejected"


def only_rejects(incident: Incident) -> bool:
    """Return whether rejections were detected, and no failures."""
    return _failure_effects(incident) == {Effect.REJECTING}


def _failure_effects(incident: Incident) -> set[Effect]:
    effects = {each.effect for each in (incident.main, *incident.episodes)}
    effects.update(each.track.effect for each in incident.changes)
    return effects.intersection(FAILURES)
