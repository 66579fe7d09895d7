"""A member's own export of the spans that it records for a requester."""

from functools import partial
from typing import Final, final

import trio

from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.clocks import shift
from zerostate.node.spans.holds import Hold
from zerostate.node.spans.journal import as_forwarded
from zerostate.semconv import attributes as attr
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.sharing import discard_diverted, divert, export_diverted


@final
class OwnExport:
    """Exports spans by the requester's clock, if the requester shares the backend.

    Spans that end before `decide` is called wait for it. A span is dropped only if the
    requester shares the backend and has exported it.
    """

    def __init__(self, encoder: SpanEncoder) -> None:
        self._encoder = encoder
        self._waiting: list[tuple[Hold | None, RecordedSpan]] = []
        self._offset_ns = 0
        self.created_s: Final = trio.current_time()
        self.decided: Final = trio.Event()
        self.is_shared = False

    @property
    def may_be_shared(self) -> bool:
        return self.is_shared or not self.decided.is_set()

    def add(self, span: RecordedSpan, hold: Hold | None = None) -> None:
        """Register a span that has just started."""
        if hold or self._offset_ns or not self.decided.is_set():
            divert(span, partial(self._on_end, hold))

    def decide(self, *, is_shared: bool, offset_ns: int) -> None:
        """Export the waiting spans. `offset_ns` is the local clock minus the requester's."""
        self.is_shared, self._offset_ns = is_shared, offset_ns
        self.decided.set()
        waiting, self._waiting = self._waiting, []
        for hold, span in waiting:
            self._on_end(hold, span)

    def _on_end(self, hold: Hold | None, span: RecordedSpan) -> None:
        if not self.decided.is_set():
            self._waiting.append((hold, span))
        elif hold is None or hold.is_taken is not None:
            self._finish(span, hold is not None and bool(hold.is_taken))
        else:
            hold.finish, hold.ended_s = partial(self._finish, span), trio.current_time()
            if not self.is_shared:
                hold.forget()

    def _finish(self, span: RecordedSpan, is_taken: bool) -> None:  # noqa: FBT001  # a callback
        if is_taken and self.is_shared:
            discard_diverted(span)
        elif self._offset_ns and (payload := self._encoder.encode([span]).payload):
            self._export_corrected(span, payload)
        else:
            export_diverted(span, span)

    def _export_corrected(self, span: RecordedSpan, payload: bytes) -> None:
        request = pb.TracesData.FromString(payload)
        group = request.resource_spans[0]
        offset = group.resource.attributes.add(key=attr.REPORTED_CLOCK_OFFSET_NS)
        offset.value.int_value = self._offset_ns
        encoded = group.scope_spans[0].spans
        corrected = pb.Span.FromString(encoded[0])
        shift(corrected, -self._offset_ns)
        encoded[0] = corrected.SerializeToString()
        export_diverted(span, as_forwarded(request))
