"""The greedy search for the fewest causes that explain all slow and failed requests.

Each set of affected requests (a `Loss`) has several suspected causes. Starting with the
largest, the search picks the one that explains the most concurrent harm at the same service or
dependency, and in a tie the most specific. If a database is slow for two callers, it is blamed
rather than a release of one of them, unless both callers had a release.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from zerostate.trace_analysis.incidents.impact import network_faults
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import lacks_callee
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search import (
    callers,
    infrastructure,
    places,
    releases,
)
from zerostate.trace_analysis.incidents.search.context import SearchContext
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import MINOR_RATIO

_Cause = tuple[str, Mechanism | None]
_Suspects = dict[_Cause, SuspectedCause]


_Finder = Callable[[SearchContext], Iterable[tuple[Loss, SuspectedCause]]]


class _Source(NamedTuple):
    """A rule that proposes causes. If it is conclusive and matches, later rules propose no others."""

    find: _Finder
    is_conclusive: bool = False


def _each(find: Callable[[SearchContext, Loss], SuspectedCause | None]) -> _Finder:
    """Apply a rule to each set of slow or failed requests, skipping backlogs and missing requests."""
    return lambda context: (
        (loss, suspect)
        for loss in context.losses
        if not _has_no_calls(loss) and (suspect := find(context, loss))
    )


def _has_no_calls(loss: Loss) -> bool:
    return loss.series.signal is Signal.QUEUE or loss.effect is Effect.SILENT


@rule
def _peers(context: SearchContext) -> Iterator[tuple[Loss, SuspectedCause]]:
    """Blame the responsible executor, relay or requester for each fault in the task network."""
    for loss in context.losses:
        if network_faults.is_of_network(context.timeline, symptom := loss.core.main):
            yield (
                loss,
                SuspectedCause(
                    symptom, network_faults.responsible(context.timeline, symptom)
                ),
            )


def _charged(context: SearchContext) -> Iterator[tuple[Loss, SuspectedCause]]:
    """Blame the service or dependency at which the time was spent or the failure occurred.

    If calls do not say where they went, their service is the last known place.
    """
    for loss in context.losses:
        main, server = loss.core.main, loss.series.server
        if not _has_no_calls(loss) and lacks_callee(context.timeline, main):
            server = loss.series.service
        yield loss, SuspectedCause(main, server)


_SOURCES: Final = (
    _Source(places.shared_places, is_conclusive=True),
    _Source(_each(infrastructure.name_resolution), is_conclusive=True),
    _Source(_peers, is_conclusive=True),
    _Source(_each(releases.release)),
    _Source(_each(infrastructure.broker), is_conclusive=True),
    _Source(infrastructure.cache_misses, is_conclusive=True),
    _Source(_each(callers.starvation), is_conclusive=True),
    _Source(_each(callers.saturation)),
    _Source(_each(callers.network_delay)),
    _Source(_each(callers.exhausted_pool)),
    _Source(_each(callers.more_calls), is_conclusive=True),
    _Source(_each(partial(places.affected_place, side="callee"))),
    _Source(_each(partial(places.affected_place, side="origin"))),
    _Source(callers.stalls),
    _Source(_charged),
)
"""Most specific first: an earlier suspect implicates less healthy work."""


def _suspects_of(context: SearchContext) -> dict[Loss, list[SuspectedCause]]:
    """Return the possible causes of each set of slow or failed requests, most specific first."""
    suspects: dict[Loss, list[SuspectedCause]] = {each: [] for each in context.losses}
    concluded: set[Loss] = set()
    for source in _SOURCES:
        for loss, suspect in source.find(context):
            if loss not in concluded:
                suspects[loss].append(suspect)
                if source.is_conclusive:
                    concluded.add(loss)
    return suspects


def search(
    timeline: Timeline,
    losses: Sequence[Loss],
    meters: Meters,
    baseline: Timeline | None = None,
) -> dict[Loss, SuspectedCause]:
    """Return the most likely cause of each set of slow or failed requests in an environment."""
    context = SearchContext(timeline, losses, meters, baseline)
    suspects = {
        loss: _by_cause(loss, own) for loss, own in _suspects_of(context).items()
    }
    chosen: dict[Loss, SuspectedCause] = {}
    by_server = defaultdict(list)
    for loss in context.losses:
        by_server[loss.series.server].append(loss)
    for loss in context.losses:
        others = [
            each
            for each in by_server[loss.series.server]
            if context.is_beside(each, loss)
            and not _is_side_effect(each.core, loss.core)
        ]
        covered = partial(_covered_impact, {each: suspects[each] for each in others})
        cause = _choose(loss, {each: covered(each) for each in suspects[loss]})
        # In the remainder, this loss supports no other cause.
        suspects[loss] = {cause: suspects[loss][cause]}
        leader = next(each for each in others if cause in suspects[each])
        chosen[loss] = suspects[loss][cause]
        if leader in chosen and chosen[leader].server != chosen[loss].server:
            chosen[loss] = chosen[leader]
    return chosen


@rule
def _choose(_loss: Loss, covered_impacts: dict[_Cause, float]) -> _Cause:
    """Return the cause that explains the most impact; the first wins a tie.

    `_loss` only labels the entry in the decision log.
    """
    return max(covered_impacts, key=covered_impacts.__getitem__)


@rule
def _is_side_effect(loss: Loss, other: Loss) -> bool:
    """Return whether the delay in `loss` is too small, next to that in `other`, to affect the blame."""
    delay_s, other_s = (
        each.delay_s / max(1, median(each.rows["calls"])) for each in (loss, other)
    )
    return loss.is_far_milder(other) and delay_s * MINOR_RATIO <= other_s


def _by_cause(loss: Loss, candidates: Sequence[SuspectedCause]) -> _Suspects:
    """Index possible causes by culprit and mechanism, to match them with those of other requests."""
    suspects: _Suspects = {}
    charged = loss.series.server
    for suspect in candidates:
        cause = suspect.server, suspect.mechanism
        if suspect.server == charged:
            # The mechanism only adds detail about the same subsystem.
            cause = charged, None
        elif suspect.mechanism is Mechanism.DEPLOYMENT:
            # The callers of a subsystem may have been released together.
            cause = charged, suspect.mechanism
        suspects.setdefault(cause, suspect)
    return suspects


def _covered_impact(suspects: Mapping[Loss, _Suspects], cause: _Cause) -> float:
    """Return the total harm, in seconds, to the calling services for which `cause` is a candidate.

    A service's delays and failures both count, even if only one of them has evidence for the cause.
    """
    users = {loss.series.service for loss, own in suspects.items() if cause in own}
    return sum(loss.impact for loss in suspects if loss.series.service in users)
