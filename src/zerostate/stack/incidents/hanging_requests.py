"""Summaries of the requests that have been running for long, according to their heartbeats."""

from typing import Final, final

import numpy as np

from zerostate.stack.otlp import SpanKind
from zerostate.stack.running import RunningSpans
from zerostate.stack.running.table import Entry
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.changes.arrays import encode
from zerostate.trace_analysis.changes.charges import Series, Signal
from zerostate.trace_analysis.changes.summaries import CELL, Summary, merge_cells
from zerostate.trace_analysis.changes.thresholds import STEP_S
from zerostate.units import NS_PER_S

_MIN_RUNNING_S: Final = 30


@final
class HangingRequests:
    """Use it on the event loop. A request that ends leaves the table, and so its summary."""

    def __init__(self, running: RunningSpans | None) -> None:
        self._running = running
        self._requests: dict[object, tuple[Series, float] | None] = {}
        self._summaries: dict[int, Summary] = {}

    def summaries(self) -> dict[int, Summary]:
        """Return them by the minute in which the requests started."""
        entries = {
            each.key: each
            for each in self._running or ()
            if not each.is_ended and each.elapsed_ns >= _MIN_RUNNING_S * NS_PER_S
        }
        if entries.keys() != self._requests.keys():
            known = self._requests
            self._requests = {
                key: known[key] if key in known else _request(entry)
                for key, entry in entries.items()
            }
            requests = [each for each in self._requests.values() if each]
            series: dict[Series, int] = {}
            cells = np.zeros(len(requests), CELL)
            cells["series"] = encode((each for each, _ in requests), series)
            cells["start_s"] = [start_s for _, start_s in requests]
            cells["count"] = cells["weight"] = 1
            summary = Summary(list(series), merge_cells(cells, STEP_S))
            self._summaries = dict(summary.split(60))
        return self._summaries


def _request(entry: Entry) -> tuple[Series, float] | None:
    row = entry.row(entry.seen_ns)
    if row.span.kind not in (SpanKind.SERVER, SpanKind.CONSUMER):
        return None
    service = Service.of(row.origin.resource)
    name = service.qualified_name if service.namespace else service.name
    series = Series(service.environment, name, "", Signal.UNFINISHED, name, name)
    return series, row.span.start_ns / NS_PER_S
