"""A member's own export of the spans that it records for a requester."""

from typing import Final, final

import trio

from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.clocks import shift
from zerostate.node.spans.journal import as_forwarded
from zerostate.semconv import attributes as attr
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.sharing import divert, export_diverted


@final
class OwnExport:
    """Exports spans by the requester's clock, if the requester shares the backend.

    Spans that end before `decide` is called wait for it. None is ever dropped.
    """

    def __init__(self, encoder: SpanEncoder) -> None:
        self._encoder = encoder
        self._waiting: list[RecordedSpan] = []
        self._offset_ns = 0
        self.created_s: Final = trio.current_time()
        self.decided: Final = trio.Event()
        self.is_shared = False

    def add(self, span: RecordedSpan) -> None:
        """Register a span that has just started."""
        if self._offset_ns or not self.decided.is_set():
            divert(span, self._on_end)

    def decide(self, *, is_shared: bool, offset_ns: int) -> None:
        """Export the waiting spans. `offset_ns` is the local clock minus the requester's."""
        self.is_shared, self._offset_ns = is_shared, offset_ns
        self.decided.set()
        waiting, self._waiting = self._waiting, []
        for span in waiting:
            self._on_end(span)

    def _on_end(self, span: RecordedSpan) -> None:
        if not self.decided.is_set():
            self._waiting.append(span)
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
