"""The requests that have been running for long, according to their heartbeats.

Such a request has already lost its time so far, and so has the call for which it waits.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, final

import numpy as np

from zerostate.stack.running import RunningSpans
from zerostate.stack.running.table import SpanReport
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.measure.charges import Charges, Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.summaries import Summary, summarise
from zerostate.trace_analysis.incidents.shared.thresholds import STEP_S
from zerostate.trace_analysis.reading.columns.spans import find
from zerostate.units import NS_PER_S

_MIN_RUNNING_S: Final = 30

_MAX_RUNNING_S: Final = 6 * 3_600
"""Each update evaluates the time since the start of a request again, so they stop here."""


@final
class HangingRequests:
    """The measurements of long-running requests that have not ended. Use it on the event loop.

    Attributes:
        charges: The requests and their running calls. Their own time is unknown.
        summaries: Those of the minutes in which the requests started.
    """

    def __init__(self, running: RunningSpans | None) -> None:
        self._running = running
        self._steps: dict[object, int] = {}
        self.charges = Charges.join([])
        self.summaries: dict[int, Summary] = {}

    async def refresh(self) -> None:
        entries = [
            replace(each)
            for each in self._running or ()
            if not each.is_ended and each.elapsed_ns >= _MIN_RUNNING_S * NS_PER_S
        ]
        steps: dict[object, int] = {
            e.key: min(e.elapsed_ns // NS_PER_S, _MAX_RUNNING_S) // STEP_S
            for e in entries
        }
        if steps != self._steps:
            self.charges, self.summaries = await asyncio.to_thread(_measure, entries)
            self._steps = steps

    def reported_s(self, environment: str, service: str, since_s: float) -> float:
        """Return the last time at which a hanging request of a service was waiting for a call, or 0.

        Only requests that started at or after `since_s` count.
        """
        rows, series = self.charges.rows, self.charges.series
        is_own = np.array([each[:2] == (environment, service) for each in series], bool)
        rows = rows[~self.charges.has_signal(Signal.OWN)]
        rows = rows[is_own[rows["series"]] & (rows["request_start_s"] >= since_s)]
        return float((rows["request_start_s"] + rows["request_time_s"]).max(initial=0))


def _measure(entries: Sequence[SpanReport]) -> tuple[Charges, dict[int, Summary]]:
    spans = columns_of(each.row(each.seen_ns) for each in entries)
    charges = charges_of(spans)
    rows, is_own = charges.rows, charges.has_signal(Signal.OWN)
    is_request = is_own & ~(
        rows["is_job"] | rows["is_orphan"] | np.isnan(rows["time_s"])
    )
    is_call = charges.has_signal(Signal.CALL) | charges.has_signal(Signal.CONNECTION)
    # A request that waits for another one adds nothing to it.
    is_request &= ~np.isin(rows["request"], rows["caller"][is_request])
    # Without a route, the streams that a proxy forwards look like its other requests.
    is_comparable = ["://" in e.server or "/" in e.operation for e in charges.series]
    is_query = np.array([bool(each.tables) for each in charges.labels], bool)
    is_call &= np.array(is_comparable, bool)[rows["series"]] | is_query[rows["label"]]
    is_call &= np.isin(rows["request"], rows["request"][is_request])
    rows["caller"] = spans.rows["parent"][find(spans.rows["key"], rows["request"])]
    rows["time_s"][is_own] = np.nan
    rows["is_orphan"] = rows["is_open_ended"] = is_request
    charges = charges.where(is_request | is_call)
    if not len(charges.rows):
        return charges, {}
    summary = summarise(charges)
    is_finished = summary.has_signal(Signal.OWN, Signal.REQUEST)[
        summary.cells["series"]
    ]
    return charges, dict(summary._replace(cells=summary.cells[~is_finished]).split(60))
