"""The wording of incidents: durations, quotations, symptoms and summaries."""

import re
from collections.abc import Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.charges import Label, Signal
from zerostate.trace_analysis.changes.detector.records import Reason
from zerostate.trace_analysis.changes.statistics import median
from zerostate.trace_analysis.changes.symptoms import (
    Symptom,
    are_retries,
    label_of,
    makes_more_calls,
)
from zerostate.trace_analysis.changes.thresholds import CERTAIN_SHARE
from zerostate.trace_analysis.changes.tracks import Effect
from zerostate.units import NS_PER_S, format_duration

MAX_SUMMARY_CHARS: Final = 400

_MIN_WHOLE_S: Final = 100
"""From here on, three significant digits have no decimals, or need an exponent."""

_MAX_QUOTED_CHARS: Final = 80
_MAX_ERROR_CHARS: Final = 150


def seconds(time_s: float) -> str:
    if time_s >= _MIN_WHOLE_S:
        return f"{time_s:,.0f} s"
    return format_duration(round(time_s * NS_PER_S))


def shorten(text: str, max_chars: int = _MAX_QUOTED_CHARS) -> str:
    """Fit a statement or message into a sentence; of a query, omit the columns first."""
    if len(text) > max_chars:
        text = re.sub(r"(?i)^(SELECT )(?:(?!\bSELECT ).)*?( FROM )", r"\1…\2", text)
    return text if len(text) <= max_chars else f"{text[:max_chars]}…"


def shorten_error(text: str, max_chars: int = _MAX_ERROR_CHARS) -> str:
    """Omit the middle of an error, which starts with its type and ends with its cause."""
    if len(text) <= max_chars:
        return text
    head_chars = 2 * max_chars // 5
    return f"{text[:head_chars]}…{text[head_chars + 1 - max_chars :]}"


def listed(names: Sequence[str], conjunction: str = "and") -> str:
    *others, last = names
    return f"{', '.join(others)} {conjunction} {last}" if others else last


def describe(labels: Sequence[Label], symptom: Symptom) -> str:
    """Return a clause about how the rows of a symptom differ from the usual ones."""
    series, effect, operation = symptom.series, symptom.effect, symptom.series.operation
    rows, usual = symptom.rows, symptom.baseline
    label = label_of(labels, rows, symptom.delays_s if effect is Effect.SLOW else None)
    step = shorten(label.text)
    if effect is Effect.FAILING:
        error = f" with {shorten_error(label.error)}" if label.error else ""
        return f"{step} failed{error}"
    if effect is Effect.REJECTING:
        return f"{operation} responded with {label.error}"
    calls, earlier = (round(median(each["calls"])) for each in (rows, usual))
    if are_retries(rows, usual):
        return (
            f"{operation} retried {step}, with {calls} calls instead of {earlier or 1}"
        )
    is_named = np.array([each.text == label.text for each in labels])[rows["label"]]
    is_mostly = rows["step_s"][is_named].sum() >= CERTAIN_SHARE * np.nansum(
        rows["time_s"]
    )
    mostly = f", mostly {step}" if is_mostly else ""
    if series.signal is not Signal.OWN and makes_more_calls(rows, usual):
        return f"{operation} made {calls} calls instead of {earlier}{mostly}"
    now, before = seconds(median(rows["time_s"])), median(usual["time_s"])
    times = f"{now} instead of {seconds(before)}" if usual["calls"].any() else now
    inner = "" if label.text == operation else f", mostly in {step}"
    awaited = f"{calls} call{'' if calls == 1 else 's'}{mostly}"
    if calls <= 1 and is_mostly:
        awaited = step
    return {
        Signal.OWN: f"{operation} spent {times} in its own code{inner}",
        Signal.TRANSIT: f"calls from {series.service} to {series.resource} spent"
        f" {times} outside the server span",
        Signal.CONNECTION: f"{operation} waited {times} for a connection",
        Signal.QUEUE: f"messages waited {times}",
        Signal.REQUEST: f"{operation} took {times}",
    }.get(series.signal, f"{operation} waited {times} for {awaited}")


def summary_of(
    lead: str, circumstance: str, consequence: str, reasons: Sequence[Reason]
) -> str:
    """Return the main sentence, after the first reason and before the others, if they fit."""
    sentences = [
        f"{each.text} ({each.evidence})." for each in reasons if not each.is_stated
    ]
    first = f"{sentences.pop(0)} " if reasons and not reasons[0].is_stated else ""
    if first and len(first + lead + circumstance + consequence) > MAX_SUMMARY_CHARS:
        first = f"{shorten_error(reasons[0].text, MAX_SUMMARY_CHARS // 2)}. "
    room = MAX_SUMMARY_CHARS - len(first) - len(consequence)
    text = first + shorten_error(lead + circumstance, room) + consequence
    for sentence in sentences:
        if len(text) + len(sentence) < MAX_SUMMARY_CHARS:
            text += f" {sentence}"
    return text
