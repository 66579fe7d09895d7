"""The list of holds, and the choice of the one that applies to a change."""

from collections.abc import Callable, Collection, Sequence
from typing import Final

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds import (
    batch,
    daily,
    idle,
    pauses,
    renamed,
    sampled,
    schedule,
    short_lived,
    spans_missing,
    unused,
    waits,
)
from zerostate.trace_analysis.incidents.holds.situation import Situation
from zerostate.trace_analysis.incidents.isolation import Problems
from zerostate.trace_analysis.incidents.tracks import DELAYS, Effect
from zerostate.trace_analysis.incidents.wording.facts import define

RULES: Final[
    Sequence[tuple[Callable[[Situation], Hold | None], Collection[Effect]]]
] = (
    (renamed.judge, [Effect.SILENT]),
    (short_lived.judge, [Effect.SILENT]),
    (spans_missing.judge, [Effect.SILENT]),
    (sampled.judge, [Effect.SILENT]),
    (sampled.judge_job, [Effect.SILENT]),
    (idle.judge, [Effect.SILENT]),
    (unused.judge, [Effect.SILENT]),
    (batch.judge, [Effect.SILENT]),
    (pauses.judge, [Effect.SILENT]),
    (schedule.judge, [Effect.SILENT]),
    (schedule.judge_day_off, [Effect.SILENT]),
    (waits.judge, [Effect.SLOW]),
    (daily.judge, [*DELAYS, Effect.LOGGING]),
)
"""Each rule with the effects that it may hold. The first hold that applies is shown."""

_EARLIER: Final = define(
    "held_by_earlier_version", "An earlier version found that this is no outage."
)


def holds_of(situation: Situation, problems: Problems) -> list[Hold]:
    """Return the holds of a change, up to the first that never lapses."""
    change, found = situation.change, list[Hold]()
    if change.witness:
        return _as_judged(situation)
    for judge, effects in RULES:
        if change.track.effect in effects and not (found and found[-1].is_final):
            # A rule that fails holds nothing.
            with problems.isolate("a rule against false alarms"):
                found += filter(None, [judge(situation)])
    return found


def _as_judged(situation: Situation) -> list[Hold]:
    """Keep the verdict of an earlier version, so that an upgrade changes no incident."""
    rules = {"calls_succeed": spans_missing.RULE, "batch": batch.RULE}
    if not situation.signs.of_environment:
        rules["needed"] = "idle"
    rule = rules.get(situation.change.witness)
    until_s = situation.change.alarm_s
    return [Hold(rule, _EARLIER(), until_s, is_final=True)] if rule else []


def applicable(holds: Sequence[Hold], lasted_s: float) -> Hold | None:
    """Return the hold of a change that is known to have lasted until a time, if it has one."""
    valid = (each for each in holds if each.is_final or lasted_s <= each.until_s)
    return min(valid, key=lambda each: each.is_listed, default=None)
