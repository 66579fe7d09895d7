"""The recovery from failed calls to an address whose service now responds at another address.

Failed calls are counted by address. After an instance is replaced, its address is never called
again, so the calls to it cannot show the recovery.
"""

import math
from dataclasses import replace
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import (
    Flag,
    Summary,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.thresholds import BASELINE_STEPS, QUIET_S
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

_MIN_RESPONSES: Final = 20
"""A load balancer that still uses an address rarely skips it this many times in a row."""


def with_traced_calls(change: Change, cells: Array, summary: Summary) -> Change:
    """Record on a change of failed calls which traced service used to respond at their address."""
    track = change.track
    if (track.series.signal, track.effect) != (Signal.CALL, Effect.FAILING):
        return change
    ages_s = change.alarm_s - cells["start_s"]
    recent = cells[(ages_s > 0) & (ages_s <= BASELINE_STEPS * change.step_s)]
    used = (summary.series[code] for code in np.unique(recent["series"]).tolist())
    traced = sorted(each for each in used if each.signal is Signal.TRANSIT)
    return replace(change, traced_calls=tuple(traced))


def replacement_s(change: Change, batch: StepBatch) -> float:
    """Return when a failing address was evidently replaced by another one, or infinity.

    The callers must have stopped using the failed address, and one of the operations that
    used it must have received a response from the same service elsewhere.
    """
    if not change.traced_calls:
        return math.inf
    step_s, series = change.step_s, batch.summary.series
    attempts, responses = _attempts_and_responses(change, batch.summary)
    is_own = np.array([_is_redirected(each, change) for each in series], bool)
    own_s = responses["start_s"][is_own[responses["series"]]]
    ends_s = np.unique(responses["start_s"] // step_s + 1) * step_s
    first_s = max(batch.since_s, change.progress.at_s)
    for end_s in ends_s[(ends_s > first_s) & (ends_s <= batch.until_s)].tolist():
        # Earlier steps are not in every batch, and so must not affect the result.
        abandoned_s = last_starts_s(attempts[attempts["start_s"] < end_s]).max(
            initial=end_s - BASELINE_STEPS * step_s
        )
        first, last = np.searchsorted(responses["start_s"], (abandoned_s, end_s))
        if (
            end_s - abandoned_s > QUIET_S
            and responses["count"][first:last].sum() >= _MIN_RESPONSES
            and ((own_s > abandoned_s) & (own_s < end_s)).any()
        ):
            return float(end_s)
    return math.inf


def _attempts_and_responses(change: Change, summary: Summary) -> tuple[Array, Array]:
    """Return the calls to the failed address, and the successful ones to other addresses."""
    address = change.track.series.subsystem
    callers = {(each.environment, each.service) for each in change.traced_calls}
    callees = {each.server for each in change.traced_calls}
    old, new = list[int](), list[int]()
    for code, each in enumerate(summary.series):
        if (each.environment, each.service) not in callers:
            continue
        if each.signal is Signal.CALL and each.subsystem == address:
            old.append(code)
        elif each.signal is Signal.TRANSIT and each.server in callees:
            (old if each.address == address else new).append(code)
    cells = summary.cells
    is_response = np.isin(cells["series"], new) & ~has_flag(cells, Flag.FAILED)
    return cells[np.isin(cells["series"], old)], by_start(cells[is_response])


def _is_redirected(series: Series, change: Change) -> bool:
    """Return whether a series has the caller and callee of the failed calls, ignoring the address."""
    return series._replace(address=change.track.series.subsystem) in change.traced_calls
