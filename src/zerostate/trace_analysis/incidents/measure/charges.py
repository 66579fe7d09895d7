"""The tables of what each request spent on its own code, on each callee and in queues."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.origin import Origin


class Signal(StrEnum):
    OWN = "own_work"
    """The part of a request that none of its calls covers."""
    TRANSIT = "transit"
    """A client span minus its server span."""
    CALL = "call"
    """A client span without a server span."""
    CONNECTION = "connection"
    QUEUE = "queue_wait"
    RECEIPT = "receipt"
    """The start of a consumer, which `timeline` joins with its message."""
    REQUEST = "request"
    """A whole request. Only summaries have this signal and the following ones."""
    UNFINISHED = "unfinished"
    """A trace with spans whose parent, in the same service, has not ended."""
    LOG = "log"
    """A log record of severity ERROR or higher."""


class Series(NamedTuple):
    """One measured part of an operation, such as the time that ``GET /cart`` spends calling Redis."""

    environment: str
    service: str
    operation: str
    signal: Signal
    subsystem: str
    server: str
    """The subsystem without its database name, because databases of a server fail together."""
    relay: str = ""
    """The intermediary that forwards the calls, if their spans name one."""
    address: str = ""
    """The subsystem to which calls of `Signal.TRANSIT` would be charged without a response."""


class Label(NamedTuple):
    text: str
    error: str
    tables: tuple[str, ...] = ()
    peer: tuple[str, ...] = ()
    """The id and the name of the peer that was called, if its caller recorded both."""
    has_callee: bool = True
    """Whether the span names what it calls. If not, its own name stands in as the subsystem."""


CHARGE: Final = np.dtype(
    [
        *((name, "u8") for name in ("trace_high", "trace_low")),
        *((name, "u8") for name in ("request", "caller", "span", "message_id")),
        *((name, "f8") for name in ("start_s", "request_start_s")),
        *((name, "f4") for name in ("time_s", "step_s", "request_time_s", "weight")),
        *((name, "i4") for name in ("series", "label", "origin", "callee", "calls")),
        *((name, "?") for name in ("failed", "has_error", "request_failed")),
        *((name, "?") for name in ("has_failed_span", "rejected", "request_rejected")),
        *((name, "?") for name in ("is_orphan", "is_job", "is_model", "is_open_ended")),
        *(
            (name, "?")
            for name in ("is_background", "lacks_caller", "is_named_by_callee")
        ),
        *((name, "?") for name in ("is_resend", "is_dead_letter", "is_scheduled")),
        *(("due_in_s", "f4"), ("partition", "i2"), ("is_partial", "?")),
    ],
    align=True,
)
"""What one request spent on one series.

A request is a span at which work enters a service, and ``caller`` is the request above it,
or 0. ``span``, ``start_s``, ``step_s`` and ``label`` describe the step that failed or took most
of the time. ``callee`` is the origin of the other side, or -1. ``failed`` is set only where
a failure originated, and ``has_error`` also where a call passed one on or was retried.
``has_failed_span`` includes the rejections that the request handled. ``time_s`` counts
concurrent calls once. ``is_background`` marks the rows of work that is no request. With
``is_partial``, the trace lacks the healthy work of other processes, so a missing span proves nothing.

Each request has exactly one row of `Signal.OWN`. There, ``rejected`` is set where a
rejection originated, ``is_orphan`` if an inner span lacks its parent, ``is_job`` for a root
that serves no request or message, ``lacks_caller`` for a server span whose parent is missing
or is an orphan, and ``is_open_ended`` if it waits for a stream or a model.
``is_named_by_callee`` marks a proxy's request, which users know by the route that served it.

A row of `Signal.QUEUE` is a send, and one of `Signal.RECEIPT` a delivery; see `MessageColumns`.
There, ``span`` is the key of the send, and ``calls`` counts the certain messages of a delivery.
With ``is_scheduled``, the message is due ``due_in_s`` after ``start_s``.
"""


def is_running(rows: Array) -> Array:
    """Return a mask of the unfinished requests, which are known only from heartbeats.

    Their ``caller`` holds the key of the calling span, until `Timeline` replaces it with that
    span's request.
    """
    return np.asarray(rows["is_orphan"] & rows["is_open_ended"])


@dataclass(frozen=True, slots=True)
class Charges:
    """A table of what each request spent on each subsystem, with lookup lists for its integer codes."""

    rows: Array
    series: Sequence[Series]
    labels: Sequence[Label]
    origins: Sequence[Origin]

    def where(self, selected: Array) -> Self:
        return replace(self, rows=self.rows[selected])

    def has_signal(self, signal: Signal) -> Array:
        """Return a mask of the rows that measure `signal`, such as calls or queue waits."""
        matches = np.array([each.signal is signal for each in self.series], bool)
        return np.asarray(matches[self.rows["series"]])

    def compacted(self) -> Self:
        """Drop the entries of the lookup lists `series` and `origins` that no row refers to."""
        rows = self.rows.copy()
        series, rows["series"] = np.unique(rows["series"], return_inverse=True)
        origins = np.union1d(rows["origin"], rows["callee"][rows["callee"] >= 0])
        for name in ("origin", "callee"):
            rows[name] = np.where(
                rows[name] < 0, -1, np.searchsorted(origins, rows[name])
            )
        return replace(
            self,
            rows=rows,
            series=[self.series[code] for code in series.tolist()],
            origins=[self.origins[code] for code in origins.tolist()],
        )

    @classmethod
    def join(cls, parts: Sequence[Self]) -> Self:
        # As bytes, because NumPy copies records field by field.
        raw = [part.rows.view(np.uint8) for part in parts]
        rows = np.concatenate([np.empty(0, np.uint8), *raw]).view(CHARGE)
        series: dict[Series, int] = {}
        labels: dict[Label, int] = {}
        origins: dict[Origin, int] = {}
        codes: dict[int, tuple[Array, Array, Array]] = {}
        end = 0
        for part in parts:
            if id(part.series) not in codes:
                codes[id(part.series)] = (
                    encode(part.series, series),
                    encode(part.labels, labels),
                    np.append(encode(part.origins, origins), np.int32(-1)),
                )
            own = rows[end : (end := end + len(part.rows))]
            new = codes[id(part.series)]
            for name, index in (
                ("series", 0),
                ("label", 1),
                ("origin", 2),
                ("callee", 2),
            ):
                own[name] = new[index][own[name]]
        return cls(rows, list(series), list(labels), list(origins))
