"""Read access to a live span through the SDK's ``ReadableSpan`` interface.

Used by instrumentations, samplers and span processors written for the SDK. None of this
is on the hot path, and the SDK is imported on demand. Once the provider has a span
processor, all values read here are redacted.
"""

from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from opentelemetry.attributes import BoundedAttributes
from opentelemetry.trace import Link, SpanContext, SpanKind, Status, StatusCode
from opentelemetry.util.types import AnyValue

from zerostate.telemetry.recorder.bits import FLAGS_MASK, TRACE_FLAGS
from zerostate.telemetry.recorder.detail import SpanDetail
from zerostate.telemetry.recorder.redaction import NO_REDACTION, Redactor

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import Event, ReadableSpan
    from opentelemetry.sdk.util.instrumentation import (
        InstrumentationInfo,
        InstrumentationScope,
    )
    from opentelemetry.trace import TraceState

    from zerostate.telemetry.recorder.origin import Origin

_UNSET: Final = Status()


class ReadableView:
    """Fields of a `RecordedSpan`, with accessors that return copies or immutable views."""

    # Written by the tracer and by `RecordedSpan`; read by the encoder.
    __slots__ = (
        "bits",
        "built_context",
        "detail",
        "end_time",
        "given_parent",
        "kind",
        "name",
        "origin",
        "parent_id",
        "raw_attributes",
        "span_id",
        "start_time",
        "trace_id",
        "trace_state",
    )

    origin: "Origin"
    name: str
    kind: SpanKind
    trace_id: int
    span_id: int
    parent_id: int
    """Parent span id; 0 for a root span."""
    given_parent: SpanContext | None
    """The parent's span context, stored only if it cannot be derived from this span's."""
    trace_state: "TraceState | None"
    """The tracestate; None if it is empty."""
    bits: int
    """Bit flags; see `zerostate.telemetry.recorder.bits`."""
    start_time: int
    """Nanoseconds since the Unix epoch."""
    end_time: int | None
    """Nanoseconds since the Unix epoch; None while the span is live."""
    raw_attributes: dict[str, AnyValue]
    """Normalised, unredacted attributes. Must not be modified externally."""
    detail: SpanDetail | None
    built_context: SpanContext | None

    def get_span_context(self) -> SpanContext:
        context = self.built_context
        if context is None:
            context = SpanContext(
                self.trace_id,
                self.span_id,
                False,
                TRACE_FLAGS[self.bits & FLAGS_MASK],
                self.trace_state,
            )
            self.built_context = context
        return context

    def _ensure_detail(self) -> SpanDetail:
        if self.detail is None:
            created = SpanDetail()
            # Check again, so as not to discard data recorded by a concurrent thread.
            if self.detail is None:
                self.detail = created
        return self.detail

    @property
    def redactor(self) -> Redactor:
        core = self.origin.core
        return core.redactor if core.is_observed else NO_REDACTION

    @property
    def context(self) -> SpanContext:
        return self.get_span_context()

    @property
    def parent(self) -> SpanContext | None:
        """The parent's context; None for a root span."""
        if self.given_parent is not None:
            return self.given_parent
        if not self.parent_id:
            return None
        return SpanContext(
            self.trace_id,
            self.parent_id,
            False,
            TRACE_FLAGS[self.bits & FLAGS_MASK],
            self.trace_state,
        )

    @property
    def attributes(self) -> Mapping[str, AnyValue]:
        """A read-only copy of the current attributes."""
        return MappingProxyType(self.redactor.attributes(self.raw_attributes))

    @property
    def status(self) -> Status:
        detail = self.detail
        if detail is None or detail.code is StatusCode.UNSET:
            return _UNSET
        description = detail.description
        return Status(detail.code, description and self.redactor.text(description))

    @property
    def events(self) -> "Sequence[Event]":
        """The current events, as SDK objects."""
        return self.snapshot().events

    @property
    def links(self) -> Sequence[Link]:
        """The current links, as SDK objects."""
        return self.snapshot().links

    @property
    def dropped_attributes(self) -> int:
        """Number of attributes dropped as invalid or over the limit."""
        return self.detail.dropped_attributes if self.detail else 0

    @property
    def dropped_events(self) -> int:
        """Number of events evicted by the limit."""
        return self.detail.dropped_events if self.detail else 0

    @property
    def dropped_links(self) -> int:
        """Number of links evicted by the limit."""
        return self.detail.dropped_links if self.detail else 0

    @property
    def resource(self) -> "Resource":
        """The provider's resource, as an SDK object."""
        return self.origin.core.resource()

    @property
    def instrumentation_scope(self) -> "InstrumentationScope":
        """The tracer's scope, as an SDK object."""
        return self.redactor.scope(self.origin.scope).sdk_scope

    @property
    def instrumentation_info(self) -> "InstrumentationInfo | None":
        """Deprecated by OpenTelemetry in favour of `instrumentation_scope`."""
        return None

    def to_json(self, indent: int | None = 4) -> str:
        """Return the span in the JSON format of the SDK's console exporter."""
        return str(self.snapshot().to_json(indent))

    def snapshot(self) -> "ReadableSpan":
        """Return a copy of the span as an SDK ``ReadableSpan``.

        Preserves dropped counts, ids, resource and scope. Costs about as much as an SDK
        span, and imports the SDK on first use.
        """
        from opentelemetry.sdk.trace import (  # noqa: PLC0415  # heavy; rarely needed
            Event,
            ReadableSpan,
        )
        from opentelemetry.sdk.util import BoundedList  # noqa: PLC0415  # ditto

        detail, redactor = self.detail, self.redactor
        events: BoundedList[Event] = BoundedList(None)
        links: BoundedList[Link] = BoundedList(None)
        if detail is not None:
            for event in detail.events[:]:
                attributes = _bounded(
                    redactor.attributes(event.attributes), event.dropped_attributes
                )
                events.append(
                    Event(redactor.text(event.name), attributes, event.time_ns)
                )
            for link in detail.links[:]:
                attributes = _bounded(
                    redactor.attributes(link.attributes), link.dropped_attributes
                )
                links.append(Link(link.context, attributes))
            events.dropped = detail.dropped_events
            links.dropped = detail.dropped_links
        return ReadableSpan(
            name=redactor.text(self.name),
            context=self.get_span_context(),
            parent=self.parent,
            resource=self.resource,
            attributes=_bounded(
                redactor.attributes(self.raw_attributes), self.dropped_attributes
            ),
            events=events,
            links=links,
            kind=self.kind,
            status=self.status,
            start_time=self.start_time,
            end_time=self.end_time,
            instrumentation_scope=self.instrumentation_scope,
        )


def _bounded(attributes: dict[str, AnyValue], dropped: int) -> BoundedAttributes:
    # Not immutable: span processors write to it.
    bounded = BoundedAttributes(attributes=attributes, immutable=False)
    bounded.dropped = dropped
    return bounded
