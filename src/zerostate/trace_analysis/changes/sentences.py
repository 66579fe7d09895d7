"""The wording of incidents: durations, quotations, symptoms and summaries."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from zerostate.trace_analysis.changes.charges import Label, Series, Signal
from zerostate.trace_analysis.changes.detector.records import Reason
from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.statistics import median
from zerostate.trace_analysis.changes.symptoms import (
    are_retries,
    makes_more_calls,
)
from zerostate.trace_analysis.changes.tracks import Effect
from zerostate.units import NS_PER_S, format_duration

MAX_SUMMARY_CHARS: Final = 400

_MAX_QUOTED_CHARS: Final = 80


def seconds(time_s: float) -> str:
    return format_duration(round(time_s * NS_PER_S))


def shorten(text: str, max_chars: int = _MAX_QUOTED_CHARS) -> str:
    """Fit a statement or message into a sentence; of a query, omit the columns first."""
    columns, separator, rest = text.partition(" FROM ")
    if len(text) > max_chars and separator and columns.startswith("SELECT "):
        text = f"{columns[:7]}…{separator}{rest}"
    return text if len(text) <= max_chars else f"{text[:max_chars]}…"


def label_of(labels: Sequence[Label], rows: Array) -> Label:
    counts = Counter[Label](labels[code] for code in rows["label"].tolist())
    return min(counts, key=lambda label: (-counts[label], label))


def describe(
    labels: Sequence[Label], series: Series, effect: Effect, rows: Array, usual: Array
) -> str:
    """Return a clause about how the rows of a series differ from the usual ones."""
    label, operation = label_of(labels, rows), series.operation
    step = shorten(label.text)
    if effect is Effect.FAILING:
        error = f" with {shorten(label.error)}" if label.error else ""
        return f"{step} failed{error}"
    if effect is Effect.REJECTING:
        return f"{operation} responded with {label.error}"
    calls, earlier = (round(median(each["calls"])) for each in (rows, usual))
    if are_retries(rows, usual):
        return (
            f"{operation} retried {step}, with {calls} calls instead of {earlier or 1}"
        )
    if series.signal is not Signal.OWN and makes_more_calls(rows, usual):
        return f"{operation} made {calls} calls instead of {earlier}, mostly {step}"
    now, before = seconds(median(rows["time_s"])), median(usual["time_s"])
    times = f"{now} instead of {seconds(before)}" if usual["calls"].any() else now
    inner = "" if label.text == operation else f", mostly in {step}"
    return {
        Signal.OWN: f"{operation} spent {times} in its own code{inner}",
        Signal.TRANSIT: f"calls from {series.service} to {series.resource} spent"
        f" {times} outside the server span",
        Signal.CONNECTION: f"{operation} waited {times} for a connection",
        Signal.QUEUE: f"messages waited {times}",
        Signal.REQUEST: f"{operation} took {times}",
    }.get(series.signal, f"{operation} waited {times} for {step}")


def summary_of(
    lead: str, circumstance: str, consequence: str, reasons: Sequence[Reason]
) -> str:
    """Return a summary that starts with the first reason, and ends with the others that fit."""
    sentences = [
        f"{each.text} ({each.evidence})." for each in reasons if not each.is_stated
    ]
    first = f"{sentences.pop(0)} " if reasons and not reasons[0].is_stated else ""
    first = shorten(first.strip(), MAX_SUMMARY_CHARS // 2 + 40) + first[-1:]
    room = MAX_SUMMARY_CHARS - len(first) - len(consequence)
    text = first + shorten(lead + circumstance, room - 1) + consequence
    for sentence in sentences:
        if len(text) + len(sentence) < MAX_SUMMARY_CHARS:
            text += f" {sentence}"
    return text
