"""The choice of the statements that describe slow or failed requests, and that fit into a summary."""

from collections.abc import Sequence
from functools import partial
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.impact.symptoms import (
    Symptom,
    are_retries,
    label_of,
    makes_more_calls,
)
from zerostate.trace_analysis.incidents.measure.charges import Label, Signal
from zerostate.trace_analysis.incidents.measure.statistics import quantile
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact, shorten_error
from zerostate.trace_analysis.incidents.shared.thresholds import CERTAIN_SHARE
from zerostate.trace_analysis.reading.columns.spans import Array

MAX_SUMMARY_CHARS: Final = 400


def typical(rows: Array, field: str) -> float:
    """Return the median of a field by sampling weight, since tail sampling favours long requests."""
    values, weights = rows[field].astype(float), rows["weight"]
    upper, lower = quantile(values, weights), -quantile(-values, weights)
    return (upper + lower) / 2


def describe(labels: Sequence[Label], symptom: Symptom) -> Fact:
    """Return a statement of how affected requests differ from usual ones, such as in their duration."""
    series, effect, operation = symptom.series, symptom.effect, symptom.series.operation
    rows, usual = symptom.rows, symptom.baseline
    label = label_of(labels, rows, symptom.delays_s if effect is Effect.SLOW else None)
    if effect is Effect.FAILING:
        return fact("failure", step=label.text, error=label.error)
    if effect is Effect.REJECTING:
        return fact("rejection", operation=operation, error=label.error)
    calls, earlier = (round(typical(each, "calls")) for each in (rows, usual))
    of_calls = partial(fact, operation=operation, calls=calls)
    if are_retries(rows, usual):
        return of_calls("retried", step=label.text, usual=earlier or 1)
    is_named = np.array([each.text == label.text for each in labels])[rows["label"]]
    named_s, total_s = rows["step_s"][is_named].sum(), np.nansum(rows["time_s"])
    step = label.text if named_s >= CERTAIN_SHARE * total_s else ""
    if series.signal is Signal.OWN:
        step = "" if label.text == operation else step
    elif makes_more_calls(rows, usual):
        return of_calls("more_calls", step=step, usual=earlier)
    is_single = series.signal is Signal.CALL and calls <= 1 and step
    return of_calls(
        "slow_step" if is_single else f"slow_{series.signal}",
        step=step,
        service=series.service,
        resource=series.subsystem,
        time_s=typical(rows, "time_s"),
        usual_s=typical(usual, "time_s"),
        has_usual=bool(usual["calls"].any()),
    )


def summary_of(
    harm: str,
    observation: str,
    ending: str,
    reasons: Sequence[Reason],
    *,
    has_error: bool = False,
) -> str:
    """Join an incident's summary: what was measured, and then as many reasons as fit its length.

    `has_error` means that the observation quotes an error, which says more than a log record.
    """
    others, first = [each for each in reasons if not each.is_stated], ""
    if _has_essential(reasons, has_error=has_error):
        first = " " + _fitting(others.pop(0), f"{harm}{observation}. {ending}")
    room = MAX_SUMMARY_CHARS - len(f"{harm}.{first}{ending}")
    sentence = shorten_error(observation, room).removesuffix(".")
    return _with_further(f"{harm}{sentence}.{first}{ending}", others)


def released_summary_of(
    observation: str, ending: str, reasons: Sequence[Reason], *, has_error: bool
) -> str:
    """Return a summary that leads with its reason, as those that release 0.5.0 has stored do."""
    others, first = [each for each in reasons if not each.is_stated], ""
    if _has_essential(reasons, has_error=has_error):
        first = _fitting(others.pop(0), f" {observation}{ending}") + " "
    room = MAX_SUMMARY_CHARS - len(first) - len(ending)
    return _with_further(first + shorten_error(observation, room) + ending, others)


def _has_essential(reasons: Sequence[Reason], *, has_error: bool) -> bool:
    """Return whether the first reason must be in the summary, even if other text is cut for it."""
    return bool(reasons) and not (
        reasons[0].is_stated or (has_error and reasons[0].kind == "log")
    )


def _fitting(reason: Reason, rest: str) -> str:
    """Return the sentence of a reason, without its proof if the rest leaves too little room."""
    if len(sentence := f"{reason.fact}.") + len(rest) <= MAX_SUMMARY_CHARS:
        return sentence
    return f"{shorten_error(reason.text, MAX_SUMMARY_CHARS // 2)}."


def _with_further(text: str, reasons: Sequence[Reason]) -> str:
    for reason in sorted(
        reasons, key=lambda each: each.kind not in ("exception", "line")
    ):
        if len(text) + len(sentence := f" {reason.fact}.") <= MAX_SUMMARY_CHARS:
            text += sentence
    return text
