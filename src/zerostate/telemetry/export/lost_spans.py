"""The traces that have lost spans on the way to a destination, until it is told so.

Each gets a marker span with the count, after the next successful export. A trace that
has lost its root gets none, and neither do spans that the receiver rejects
individually, that a full spool evicts or that remain at shutdown.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, final

from zerostate.telemetry.export.protobuf import fields, raw, signed

MARKER: Final = "zerostate.dropped_spans"
"""The name of the span that reports a loss, and of its attribute with the count."""

MAX_TRACES: Final = 10_000
"""Traces whose loss awaits its report; they take about 3 MB. Further losses are only counted."""

_MAX_REPORTED: Final = 400
"""Markers per request, which fit into the smallest limit of a request, 64 KiB."""

_TRACE_ID, _PARENT_ID, _NAME, _END_TIME = 1, 4, 5, 8


class Place(NamedTuple):
    """The position of a span in its trace. A root has an empty `parent_id`."""

    trace_id: bytes
    parent_id: bytes
    end_ns: int


@dataclass(slots=True)
class Loss:
    """The dropped spans of one trace. The last one to end is usually the outermost."""

    last: Place
    spans: int = 0


class LossFormat(NamedTuple):
    """What a pipeline of spans needs in order to report losses.

    Attributes:
        place_of: Locates a queued span, or returns None for one that needs no report.
        encode: Returns an export request with a marker for each loss.
    """

    place_of: Callable[[Any], Place | None]
    encode: Callable[[Sequence[Loss]], bytes]


@final
class LostSpans:
    """The unreported losses of one destination. It takes no lock, for the sake of `put`."""

    def __init__(self) -> None:
        self._losses: dict[bytes, Loss] = {}

    def note(self, place: Place) -> None:
        losses = self._losses
        if not place.parent_id:
            # The trace visibly lacks its root, or is absent. A marker would create it.
            losses.pop(place.trace_id, None)
        elif len(losses) < MAX_TRACES or place.trace_id in losses:
            loss = losses.setdefault(place.trace_id, Loss(place))
            loss.last = place
            loss.spans += 1

    def note_request(self, payload: bytes) -> None:
        """Note the spans of a serialised ``ExportTraceServiceRequest``."""
        for resource_spans in _members(payload, 1):
            for scope_spans in _members(resource_spans, 2):
                for span in _members(scope_spans, 2):
                    if place := _place_of(span):
                        self.note(place)

    def take(self) -> list[Loss]:
        """Remove and return the losses for one request."""
        trace_ids = list(self._losses)[:_MAX_REPORTED]
        return [loss for each in trace_ids if (loss := self._losses.pop(each, None))]


def _members(message: bytes, wanted: int) -> Iterator[bytes]:
    return (raw(value) for number, value in fields(message) if number == wanted)


def _place_of(span: bytes) -> Place | None:
    values = dict(fields(span))
    if values.get(_NAME) == MARKER.encode():
        return None  # a receiver that rejects markers would otherwise get them forever
    return Place(
        raw(values.get(_TRACE_ID, b"")),
        raw(values.get(_PARENT_ID, b"")),
        signed(values.get(_END_TIME, 0)),
    )
