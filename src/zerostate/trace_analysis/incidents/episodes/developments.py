"""The test of whether a long fault has changed between its first minutes and its last."""

from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.episodes.episode import Episode
from zerostate.trace_analysis.incidents.measure.tracks import FAILURES
from zerostate.trace_analysis.incidents.search.suspect import PLACES, Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_AFFECTED,
    MIN_BASELINE,
)

_OF_ANY_TIME: Final = ("attribute", "flag", "exception", "dependency", *PLACES)

_SPREAD_RATIO: Final = 2
"""A fault has left its tenant or its host if it affects this many times the requests."""


def is_timeless(reason: Reason) -> bool:
    """Return whether a reason, such as an exception, needs no comparison with earlier requests.

    The spans between the start of a fault and its last minutes are not read.
    """
    proof = reason.proof
    is_against_past = isinstance(proof, Fact) and proof.values.get("is_against_past")
    return reason.kind in _OF_ANY_TIME and not is_against_past


@rule
def differs(first: Episode, latest: Episode) -> bool:
    """Return whether a fault now has another error or effect, or affects other requests."""
    if latest is first or latest.requests < MIN_AFFECTED:
        return False
    (was_failing, old_error, old_part), (is_failing, error, part) = map(
        subject_of, (first, latest)
    )
    if was_failing is not is_failing or (error and error != old_error):
        return True
    if (
        first.is_period
        and first.mechanism is Mechanism.DEPLOYMENT
        and latest.mechanism in PLACES
    ):
        return False  # The last minutes have no versions, so a canary looks like an instance.
    # A small sample may lack the evidence for a part that is still affected.
    has_spread = _share(latest) >= _SPREAD_RATIO * _share(first) > 0
    is_certain = bool(part) or (has_spread and latest.requests >= MIN_BASELINE)
    return part != old_part and is_certain


def _share(episode: Episode) -> float:
    """Return the approximate share of its service's requests that an episode affects."""
    if episode.effect in FAILURES:
        return episode.failed_share
    return episode.delay_s / episode.time_s if episode.time_s else 0


def subject_of(episode: Episode) -> tuple[bool, str, str]:
    """Return whether requests fail, their error template, and the host or attribute they share."""
    parts = [str(episode.subject)] if episode.mechanism in PLACES else []
    for reason in episode.reasons:
        if reason.kind in ("attribute", "flag") and isinstance(reason.claim, Fact):
            condition = reason.claim.values["condition"]
            # The limit of a size varies with the sample.
            is_size = (
                isinstance(condition, Fact) and condition.values["operator"] != "="
            )
            parts.append(reason.kind if is_size else str(condition))
    return episode.effect in FAILURES, episode.error_key, " ".join(parts)
