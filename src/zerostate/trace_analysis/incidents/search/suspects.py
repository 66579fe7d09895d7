"""The subsystems that could have caused each loss, with the evidence against them."""

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from zerostate.trace_analysis.incidents.impact import network_faults
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search import (
    callers,
    infrastructure,
    places,
    releases,
)
from zerostate.trace_analysis.incidents.search.blame import SuspectedCause
from zerostate.trace_analysis.incidents.search.scene import Scene
from zerostate.trace_analysis.incidents.shared.decisions import rule

_Finder = Callable[[Scene], Iterable[tuple[Loss, SuspectedCause]]]


class _Source(NamedTuple):
    """A rule that proposes causes. If it is conclusive and matches, later rules add no suspects."""

    find: _Finder
    is_conclusive: bool = False


def _each(find: Callable[[Scene, Loss], SuspectedCause | None]) -> _Finder:
    """Turn a rule for one loss into a rule for all, skipping queue backlogs and silences."""
    return lambda scene: (
        (loss, suspect)
        for loss in scene.losses
        if not _has_no_calls(loss) and (suspect := find(scene, loss))
    )


def _has_no_calls(loss: Loss) -> bool:
    return loss.series.signal is Signal.QUEUE or loss.effect is Effect.SILENT


@rule
def _peers(scene: Scene) -> Iterator[tuple[Loss, SuspectedCause]]:
    for loss in scene.losses:
        if network_faults.is_of_network(scene.timeline, symptom := loss.core.main):
            yield (
                loss,
                SuspectedCause(
                    symptom, network_faults.responsible(scene.timeline, symptom)
                ),
            )


def _charged(scene: Scene) -> Iterator[tuple[Loss, SuspectedCause]]:
    return (
        (each, SuspectedCause(each.core.main, each.series.server))
        for each in scene.losses
    )


_SOURCES: Final = (
    _Source(places.shared_places, is_conclusive=True),
    _Source(_each(infrastructure.name_resolution), is_conclusive=True),
    _Source(_each(infrastructure.slow_relay), is_conclusive=True),
    _Source(_peers, is_conclusive=True),
    _Source(_each(callers.lack_of_descriptors), is_conclusive=True),
    _Source(_each(releases.release)),
    _Source(infrastructure.cache_misses, is_conclusive=True),
    _Source(_each(callers.starvation), is_conclusive=True),
    _Source(_each(callers.saturation)),
    _Source(_each(callers.network_delay)),
    _Source(_each(callers.exhausted_pool)),
    _Source(_each(callers.more_calls), is_conclusive=True),
    _Source(_each(places.place_of_callee)),
    _Source(_each(places.place_of_caller)),
    _Source(callers.stalls),
    _Source(_charged),
)
"""Most specific first: an earlier suspect implicates less healthy work."""


def suspects_of(scene: Scene) -> dict[Loss, list[SuspectedCause]]:
    """Return at least one suspect for each loss, most specific first."""
    suspects: dict[Loss, list[SuspectedCause]] = {each: [] for each in scene.losses}
    concluded: set[Loss] = set()
    for source in _SOURCES:
        for loss, suspect in source.find(scene):
            if loss not in concluded:
                suspects[loss].append(suspect)
                if source.is_conclusive:
                    concluded.add(loss)
    return suspects
