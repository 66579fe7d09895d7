"""State shared by all spans of a provider: limits, sink, ledger and span processors."""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol, final

from opentelemetry.context import Context
from opentelemetry.util.types import AnyValue

from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.recorder.bits import ENDING
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.recorder.open_spans import OpenSpans
from zerostate.telemetry.recorder.redaction import NO_REDACTION, Redactor
from zerostate.telemetry.recorder.warn_once import OnceLogger

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import ReadableSpan, SpanProcessor

SKIPS_ENDS: Final = "zerostate_skips_ends"
"""Attribute of a processor that is True while it does not need ``on_end``, whose copy is slow."""


class Snapshotable(Protocol):
    """A span that can be converted to an SDK ``ReadableSpan`` and updated from it."""

    bits: int
    name: str

    def snapshot(self) -> "ReadableSpan":
        """Return a copy of the span's current state."""

    def take_over(self, snapshot: "ReadableSpan", before: Mapping[str, object]) -> bool:
        """Apply a processor's changes to `snapshot` to this span; return whether any string changed."""


class SpanCounter(Protocol):
    """The ledger methods that the recorder calls. Counts are exact across threads."""

    @property
    def started(self) -> Callable[[], object]:
        """Callable that counts the start of a recording span."""

    @property
    def ended(self) -> Callable[[], object]:
        """Callable that counts the end of a recording span, at most once per span."""

    @property
    def sampled_out(self) -> Callable[[], object]:
        """Callable that counts a span that is not recorded."""

    @property
    def discarded(self) -> Callable[[], object]:
        """Callable that counts an ended span as deliberately discarded."""

    def dropped(self, reason: DropReason, spans: int = 1) -> None:
        """Count ended spans that are not exported."""


@final
class RecorderCore:
    """Provider state that tracers and spans read on the hot path."""

    __slots__ = (
        "__weakref__",
        "count_discarded",
        "count_ended",
        "count_sampled_out",
        "count_started",
        "dropped",
        "is_observed",
        "limits",
        "locate_call",
        "observes_starts",
        "once",
        "open_spans",
        "processors",
        "put",
        "redactor",
        "resource_attributes",
        "sdk_resource",
        "start_hook",
    )

    def __init__(
        self,
        *,
        resource_attributes: Mapping[str, AnyValue],
        put: Callable[[Any], None] | None,
        ledger: SpanCounter,
        limits: SpanLimits,
        logger: logging.Logger,
        redactor: Redactor = NO_REDACTION,
    ) -> None:
        self.redactor: Final = redactor
        self.resource_attributes = resource_attributes
        self.sdk_resource: Resource | None = None
        self.limits: Final = limits
        self.once: Final = OnceLogger(logger)
        self.open_spans: Final = OpenSpans()
        self.processors: tuple[SpanProcessor, ...] = ()
        self.is_observed = False
        """Whether a span processor was ever added; processors may retain spans after shutdown."""
        self.start_hook: Callable[[Any], None] | None = None
        """Receives each new span. Unlike a processor, it costs nothing when a span ends."""
        self.locate_call: Callable[[], dict[str, str | int]] = dict
        """Returns the attributes of the application's line, for the exception of a call."""
        self.observes_starts = False
        """Whether the tracer calls `on_start`; one test serves the hook and processors."""
        self.put: Final = put
        self.count_started = ledger.started
        self.count_ended = ledger.ended
        self.count_sampled_out = ledger.sampled_out
        self.count_discarded = ledger.discarded
        self.dropped = ledger.dropped

    def resource(self) -> "Resource":
        """Return the redacted resource as an SDK object. Imports the SDK on first use."""
        if self.sdk_resource is None:
            from opentelemetry.sdk.resources import (  # noqa: PLC0415  # heavy; rarely needed
                Resource,
            )

            self.sdk_resource = Resource(
                self.redactor.attributes(self.resource_attributes)
            )
        return self.sdk_resource

    def on_start(self, span: Snapshotable, parent_context: Context | None) -> None:
        if self.start_hook is not None:
            try:
                self.start_hook(span)
            except Exception as exc:  # noqa: BLE001  # must not reach the application; logged
                self.once.failed(exc, "start_hook", "telemetry: cannot locate a call")
        if not self.processors:
            return
        span.name = self.redactor.text(span.name)
        for processor in self.processors:
            try:
                processor.on_start(span, parent_context)  # type: ignore[arg-type]  # duck-types the SDK's Span
            except Exception as exc:  # noqa: BLE001  # third-party code; logged
                self._processor_failed(exc, processor, "on_start")

    def on_end(self, span: Snapshotable) -> None:
        """Notify the processors that `span` has ended, and apply their changes.

        ``_on_ending`` receives the live, still writable span; ``on_end`` receives an SDK
        ``ReadableSpan``. Exceptions are logged once.
        """
        processors: Sequence[SpanProcessor] = self.processors
        span.name = self.redactor.text(span.name)
        span.bits |= ENDING
        for processor in processors:
            on_ending = getattr(processor, "_on_ending", None)
            if on_ending is None:
                continue
            try:
                on_ending(span)
            except Exception as exc:  # noqa: BLE001  # third-party code; logged
                self._processor_failed(exc, processor, "_on_ending")
        span.bits &= ~ENDING
        processors = [p for p in processors if getattr(p, SKIPS_ENDS, None) is not True]
        if not processors:
            return
        readable = span.snapshot()
        for processor in processors:
            before = vars(readable).copy()
            try:
                processor.on_end(readable)
            except Exception as exc:  # noqa: BLE001  # third-party code; logged
                self._processor_failed(exc, processor, "on_end")
            self._apply_changes(span, readable, before)

    def _apply_changes(
        self, span: Snapshotable, readable: "ReadableSpan", before: Mapping[str, object]
    ) -> None:
        try:
            if span.take_over(readable, before):
                # What one processor wrote is redacted for the others. In place, because
                # a batch processor may already have queued this object.
                vars(readable).update(vars(span.snapshot()))
        except Exception as exc:  # noqa: BLE001  # a processor stored an invalid value; logged
            self.once.failed(
                exc, "changed", "telemetry: a span processor made an invalid change"
            )
            vars(readable).update(vars(span.snapshot()))

    def _processor_failed(
        self, error: Exception, processor: object, method: str
    ) -> None:
        name = type(processor).__qualname__
        self.once.failed(
            error,
            f"{name}.{method}",
            "telemetry: %s.%s raised an exception",
            name,
            method,
        )
