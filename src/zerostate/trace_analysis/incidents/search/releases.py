"""The evidence that a release is at fault."""

from collections.abc import Sequence

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import MAX_SPARED, Loss
from zerostate.trace_analysis.incidents.impact.symptoms import (
    fails_with,
    label_of,
    makes_more_calls,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.incidents.search.context import SearchContext
from zerostate.trace_analysis.incidents.search.origins import confined
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    IMMEDIATE_S,
    MIN_AFFECTED,
    ONSET_S,
    QUIET_S,
)
from zerostate.trace_analysis.reading.tables import conventions


@rule
def release(context: SearchContext, loss: Loss) -> SuspectedCause | None:
    """Blame a new version if only its requests are affected, and no larger fault explains that."""
    core, service = loss.core, loss.series.service
    if any(
        each.series.service == service and core.is_far_milder(each.core)
        for each in context.concurrent(loss)
    ):
        return None
    proof = confined(context.timeline, core, "origin", "version")
    if not (proof and proof.is_new):
        return None
    if proof.is_against_past and not _starts_with_release(
        context.timeline, core, proof.values
    ):
        return None
    return SuspectedCause(core.main, service, Mechanism.DEPLOYMENT, proof.values, proof)


def _starts_with_release(
    timeline: Timeline, loss: Loss, versions: Sequence[str]
) -> bool:
    """Return whether requests became slow or began to fail as soon as new `versions` served them."""
    requests, chances = loss.spared(timeline)
    is_released = np.isin(field_of(timeline, "version", requests["origin"]), versions)
    spared = float(chances[is_released].sum())
    released_s = requests["start_s"][is_released].min(initial=loss.start_s)
    is_immediate = loss.start_s - released_s <= IMMEDIATE_S
    if (
        is_immediate
        or loss.series.server == loss.series.service
        or _has_other_calls(timeline, loss, released_s)
    ):
        return spared <= MAX_SPARED
    # A callee can break at any time, so nothing may speak against the release.
    later = timeline.during(loss.main.code, loss.end_s + QUIET_S, np.inf)
    later = later[np.isin(field_of(timeline, "version", later["origin"]), versions)]
    has_recovered = not loss.main.is_open and len(later) >= MIN_AFFECTED
    return bool(
        spared < 1 and loss.start_s - released_s <= ONSET_S and not has_recovered
    )


def _has_other_calls(timeline: Timeline, loss: Loss, released_s: float) -> bool:
    """Return whether the affected calls are new, more numerous or invalid since a release."""
    main = loss.main
    if not len(timeline.during(main.code, -np.inf, released_s - 1)):
        return True
    if not loss.is_delay:
        return fails_with(timeline, main, conventions.INVALID_CALL_ERRORS)
    codes = np.unique(timeline.rows["label"][timeline.rows["start_s"] < released_s])
    usual = {timeline.labels[code].text for code in codes.tolist()}
    return (
        makes_more_calls(main.rows, main.baseline)
        or label_of(timeline.labels, main.rows).text not in usual
    )
