"""The list of rules that can find an anomaly harmless, and the choice among their holds."""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, TypeAlias

from zerostate.trace_analysis.incidents.detector.records import Hold
from zerostate.trace_analysis.incidents.holds import (
    daily,
    idle,
    overload,
    pauses,
    renamed,
    retired,
    sampled,
    spans_missing,
    unused,
    waits,
)
from zerostate.trace_analysis.incidents.holds.context import HoldContext
from zerostate.trace_analysis.incidents.holds.limits import BoundedHold, limited
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect
from zerostate.trace_analysis.incidents.shared.facts import define
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.incidents.shared.thresholds import ADOPTION_S

_Judge: TypeAlias = Callable[[HoldContext], BoundedHold | Iterator[BoundedHold] | None]

RULES: Final[Sequence[tuple[_Judge, Collection[Effect]]]] = (
    (renamed.judge, [Effect.SILENT]),
    (spans_missing.judge, [Effect.SILENT]),
    (sampled.judge, [Effect.SILENT]),
    (idle.judge, [Effect.SILENT]),
    (unused.judge, [Effect.SILENT]),
    (pauses.judge, [Effect.SILENT]),
    (waits.judge, [Effect.SLOW]),
    (daily.judge, [*DELAYS, Effect.LOGGING]),
)
"""Each rule with the effects that it may hold. The first hold that applies is shown."""

_EARLIER: Final = define(
    "held_by_earlier_version", "An earlier version found that this is no outage."
)


def holds_of(
    context: HoldContext, stored: Sequence[Hold], problems: Problems
) -> list[Hold]:
    """Evaluate the rules that may find a change harmless, and return their holds.

    Evaluation stops after a hold that never lapses. Two kinds of `stored` holds are retained: those
    of removed rules, so that an upgrade causes no notification, and those for an overload of the
    stack, which cannot be recomputed from telemetry.
    """
    change = context.change
    if change.witness:
        return _as_judged(context)
    found = [
        each
        for each in stored
        if each.reason.kind in retired.REASONS or each.rule == overload.RULE
    ]
    for judge, effects in RULES:
        if change.track.effect in effects and not any(e.is_final for e in found):
            # A rule that fails holds nothing.
            with problems.isolate("a rule against false alarms"):
                found += _consult(judge, context)
    return found


def _consult(judge: _Judge, context: HoldContext) -> list[Hold]:
    result = judge(context)
    proposed = result if isinstance(result, Iterator) else [result]
    holds = (limited(context, each) for each in proposed if each)
    return [each for each in holds if each]


def _as_judged(context: HoldContext) -> list[Hold]:
    """Convert the verdict that an earlier release stored to a hold, so an upgrade reports nothing new."""
    rules = {"calls_succeed": spans_missing.RULE, "batch": "batch"}
    if not context.signs.of_environment:
        rules["needed"] = "idle"
    rule = rules.get(context.change.witness)
    until_s = context.change.alarm_s
    return [Hold(rule, _EARLIER(), until_s, is_final=True)] if rule else []


def applicable(holds: Sequence[Hold], start_s: float, lasted_s: float) -> Hold | None:
    """Return the strongest hold that has not lapsed, for an anomaly that lasted until `lasted_s`."""
    valid = (each for each in holds if each.is_final or lasted_s <= each.until_s)
    hold = min(valid, key=lambda e: (e.is_listed, not e.is_final), default=None)
    if hold and hold.is_final:
        # It stays active, and so visible, until the change has become normal.
        return hold._replace(until_s=max(hold.until_s, start_s + ADOPTION_S))
    return hold
