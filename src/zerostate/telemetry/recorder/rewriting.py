"""Write access to a span through the SDK's private attribute names.

The SDK has no public way to rename, redact or drop a span as it ends, so span
processors write to ``span._name``, ``span._attributes`` and similar: on the live span
in ``on_start`` and on the snapshot in ``on_end``. Both kinds of change affect the
exported span.
"""

from collections.abc import Iterable, Iterator, Mapping, MutableMapping, Sequence
from typing import TYPE_CHECKING, Final, final

from opentelemetry.trace import Link, SpanContext, SpanKind, Status, StatusCode
from opentelemetry.util.types import AnyValue
from typing_extensions import override

from zerostate.telemetry.recorder.attributes import clean_mapping, evict, store
from zerostate.telemetry.recorder.bits import (
    DEFERRED,
    DISCARDED,
    FLAGS_MASK,
    PARENT_REMOTE,
)
from zerostate.telemetry.recorder.coerce import as_text, as_time_ns
from zerostate.telemetry.recorder.detail import SpanEvent, SpanLink
from zerostate.telemetry.recorder.origin import Origin
from zerostate.telemetry.recorder.readable import ReadableView
from zerostate.telemetry.recorder.scope import Scope

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import Event, ReadableSpan
    from opentelemetry.sdk.util.instrumentation import InstrumentationScope

_REPLACED: Final = (
    "_name",
    "_kind",
    "_context",
    "_parent",
    "_status",
    "_start_time",
    "_end_time",
    "_instrumentation_scope",
)
"""Fields with immutable values, for which an identity check detects changes."""


class RewritableView(ReadableView):
    """Readable and writable properties that emulate the private fields of an SDK span."""

    __slots__ = ()

    def take_over(self, snapshot: "ReadableSpan", before: Mapping[str, object]) -> bool:
        """Apply a processor's changes to `snapshot` to this span; return whether any string changed.

        `before` is ``vars(snapshot)`` before the processor ran.
        """
        after, text_fields = vars(snapshot), self._text_fields()
        for name in _REPLACED:
            if after[name] is not before[name]:
                setattr(self, name, after[name])
        self._attributes = after["_attributes"]
        # These may have been changed in place, but most spans have neither.
        if self.detail is not None or after["_events"] or after["_links"]:
            self._events = after["_events"]
            self._links = after["_links"]
        return self._text_fields() != text_fields

    def _text_fields(self) -> tuple[object, ...]:
        detail = self.detail
        details = detail and (detail.description, detail.events, detail.links)
        return self.name, self.raw_attributes, self.origin.scope, details

    @property
    def _name(self) -> str:
        return self.name

    @_name.setter
    def _name(self, name: str) -> None:
        self.name = self.redactor.text(as_text(name))

    @property
    def _kind(self) -> SpanKind:
        return self.kind

    @_kind.setter
    def _kind(self, kind: SpanKind) -> None:
        self.kind = SpanKind(kind)

    @property
    def _start_time(self) -> int:
        return self.start_time

    @_start_time.setter
    def _start_time(self, time_ns: int) -> None:
        self.start_time = as_time_ns(time_ns)

    @property
    def _end_time(self) -> int | None:
        return self.end_time

    @_end_time.setter
    def _end_time(self, time_ns: int) -> None:
        self.end_time = as_time_ns(time_ns)

    @property
    def _context(self) -> SpanContext:
        return self.get_span_context()

    @_context.setter
    def _context(self, context: SpanContext) -> None:
        # Usually set to clear the sampled flag, which prevents export.
        self.trace_id, self.span_id = context.trace_id, context.span_id
        self.trace_state = context.trace_state
        self.bits = self.bits & ~FLAGS_MASK | context.trace_flags & FLAGS_MASK
        if self.bits & DEFERRED and not context.trace_flags.sampled:
            self.bits |= DISCARDED
        self.built_context = context

    @property
    def _parent(self) -> SpanContext | None:
        return self.parent

    @_parent.setter
    def _parent(self, parent: SpanContext | None) -> None:
        self.given_parent = parent
        self.parent_id = 0 if parent is None else parent.span_id
        self.bits &= ~PARENT_REMOTE
        if parent is not None and parent.is_remote:
            self.bits |= PARENT_REMOTE

    @property
    def _status(self) -> Status:
        return self.status

    @_status.setter
    def _status(self, status: Status) -> None:
        detail = self._ensure_detail()
        detail.code = status.status_code
        has_description = (
            detail.code is StatusCode.ERROR and status.description is not None
        )
        detail.description = as_text(status.description) if has_description else None

    @property
    def _resource(self) -> "Resource":
        return self.resource

    @property
    def _instrumentation_scope(self) -> "InstrumentationScope":
        return self.instrumentation_scope

    @_instrumentation_scope.setter
    def _instrumentation_scope(self, sdk_scope: "InstrumentationScope") -> None:
        attributes = dict(sdk_scope.attributes or {})
        scope = Scope(
            sdk_scope.name,
            sdk_scope.version or "",
            sdk_scope.schema_url or "",
            attributes,
        )
        self.origin = Origin(self.origin.core, scope)

    @property
    def _attributes(self) -> "LiveAttributes":
        return LiveAttributes(self)

    @_attributes.setter
    def _attributes(self, attributes: Mapping[str, AnyValue] | None) -> None:
        (restored,) = self.redactor.restore([attributes], [self.raw_attributes])
        self.replace_attributes(restored)

    def replace_attributes(self, given: Mapping[str, AnyValue] | None) -> None:
        """Replace all attributes with a normalised copy of `given`."""
        before = self.raw_attributes
        max_chars = self.origin.core.limits.max_value_chars
        cleaned: dict[str, AnyValue] = {}
        for key, value in dict(given or {}).items():
            old = before.get(key)
            # Snapshots copy nested values. Reuse the original if it is unchanged, to
            # preserve its truncation marker type.
            if value is old or (isinstance(value, tuple | dict) and value == old):
                cleaned[key] = old
            else:
                store(cleaned, key, value, max_chars)
        evict(cleaned, self.origin.max_attributes)
        self.raw_attributes = cleaned

    @property
    def _events(self) -> "Sequence[Event]":
        return self.events

    @_events.setter
    def _events(self, events: "Iterable[Event]") -> None:
        limits = self.origin.core.limits
        converted = []
        sdk_events = list(events)
        restored = self.redactor.restore(
            [event.attributes for event in sdk_events],
            [event.attributes for event in self.detail.events] if self.detail else [],
        )
        for event, attributes in zip(sdk_events, restored, strict=True):
            cleaned, dropped = clean_mapping(
                attributes, limits.max_event_attributes, limits.max_detail_chars
            )
            dropped += event.dropped_attributes
            time = as_time_ns(event.timestamp)
            converted.append(SpanEvent(as_text(event.name), time, cleaned, dropped))
        if converted != (self.detail.events if self.detail else []):
            self._ensure_detail().events = converted

    @property
    def _links(self) -> Sequence[Link]:
        return self.links

    @_links.setter
    def _links(self, links: Iterable[Link]) -> None:
        limits = self.origin.core.limits
        converted = []
        sdk_links = list(links)
        restored = self.redactor.restore(
            [link.attributes for link in sdk_links],
            [link.attributes for link in self.detail.links] if self.detail else [],
        )
        for link, attributes in zip(sdk_links, restored, strict=True):
            cleaned, dropped = clean_mapping(
                attributes, limits.max_link_attributes, limits.max_detail_chars
            )
            converted.append(
                SpanLink(link.context, cleaned, dropped + link.dropped_attributes)
            )
        if converted != (self.detail.links if self.detail else []):
            self._ensure_detail().links = converted


@final
class LiveAttributes(MutableMapping[str, AnyValue]):
    """Write-through view of a live span's attributes."""

    __slots__ = ("_span",)

    def __init__(self, span: RewritableView) -> None:
        self._span: Final = span

    @property
    def _dict(self) -> dict[str, AnyValue]:
        # Some processors write directly to the `_dict` of the SDK's mapping.
        return self._span.raw_attributes

    @override
    def __getitem__(self, key: str) -> AnyValue:
        if key in self._dict:
            redacted = self._span.redactor.attributes({key: self._dict[key]})
            if key in redacted:
                return redacted[key]
        return self._span.attributes[key]

    @override
    def __setitem__(self, key: str, value: AnyValue) -> None:
        old = {key: self._dict[key]} if key in self._dict else {}
        (restored,) = self._span.redactor.restore([{key: value}], [old])
        self._span.replace_attributes({**self._dict, **restored})

    @override
    def __delitem__(self, key: str) -> None:
        stored = self._dict
        keys = [k for k in list(stored) if key in (k, self._span.redactor.text(k))]
        if not keys and key not in self:
            raise KeyError(key)
        for stored_key in keys:
            del stored[stored_key]

    @override
    def __iter__(self) -> Iterator[str]:
        return iter(self._span.attributes)

    @override
    def __len__(self) -> int:
        return len(self._span.attributes)
