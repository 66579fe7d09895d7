"""A span as it can be written to by the SDK's private names.

The SDK has no other way to rename, redact or leave out a span at its end, so that span
processors write to ``span._name``, ``span._attributes`` and the like: to the live span
when it starts, and to its snapshot in ``on_end``. Both reach what is exported here.
"""

from collections.abc import Iterable, Iterator, Mapping, MutableMapping, Sequence
from typing import TYPE_CHECKING, Final, final

from opentelemetry.trace import Link, SpanContext, SpanKind, Status, StatusCode
from opentelemetry.util.types import AnyValue
from typing_extensions import override

from zerostate.telemetry.recorder.attributes import clean_mapping, evict, store
from zerostate.telemetry.recorder.bits import FLAGS_MASK, PARENT_REMOTE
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
"""What can only be replaced as a whole, so that a look at the object is enough."""


class RewritableView(ReadableView):
    """The SDK's private names for the parts of `RecordedSpan`, to read and to write."""

    __slots__ = ()

    def take_over(self, snapshot: "ReadableSpan", before: Mapping[str, object]) -> bool:
        """Adopt the changes to `snapshot`; return whether any text was changed.

        Args:
            snapshot: What they were given.
            before: Its ``vars`` before that.
        """
        after, texts = vars(snapshot), self._texts()
        for name in _REPLACED:
            if after[name] is not before[name]:
                setattr(self, name, after[name])
        self._attributes = after["_attributes"]
        # These may have been changed in place, but most spans have neither.
        if self.detail is not None or after["_events"] or after["_links"]:
            self._events = after["_events"]
            self._links = after["_links"]
        return self._texts() != texts

    def _texts(self) -> tuple[object, ...]:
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
        # Most write it for the flags: a span that is not sampled is not exported.
        self.trace_id, self.span_id = context.trace_id, context.span_id
        self.trace_state = context.trace_state
        self.bits = self.bits & ~FLAGS_MASK | context.trace_flags & FLAGS_MASK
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
        detail = self._more()
        detail.code = status.status_code
        is_told = detail.code is StatusCode.ERROR and status.description is not None
        detail.description = as_text(status.description) if is_told else None

    @property
    def _resource(self) -> "Resource":
        return self.resource

    @property
    def _instrumentation_scope(self) -> "InstrumentationScope":
        return self.instrumentation_scope

    @_instrumentation_scope.setter
    def _instrumentation_scope(self, given: "InstrumentationScope") -> None:
        attributes = dict(given.attributes or {})
        scope = Scope(
            given.name, given.version or "", given.schema_url or "", attributes
        )
        self.origin = Origin(self.origin.core, scope)

    @property
    def _attributes(self) -> "LiveAttributes":
        return LiveAttributes(self)

    @_attributes.setter
    def _attributes(self, given: Mapping[str, AnyValue] | None) -> None:
        (restored,) = self.redactor.restore([given], [self.raw_attributes])
        self.replace_attributes(restored)

    def replace_attributes(self, given: Mapping[str, AnyValue] | None) -> None:
        """Have the attributes that are `given`, cleaned, and no others."""
        before = self.raw_attributes
        max_chars = self.origin.core.limits.max_value_chars
        kept: dict[str, AnyValue] = {}
        for key, value in dict(given or {}).items():
            old = before.get(key)
            # A snapshot has copies of what is nested. What did not change stays, and
            # with it the class of a value that was cut.
            if value is old or (isinstance(value, tuple | dict) and value == old):
                kept[key] = old
            else:
                store(kept, key, value, max_chars)
        evict(kept, self.origin.max_attributes)
        self.raw_attributes = kept

    @property
    def _events(self) -> "Sequence[Event]":
        return self.events

    @_events.setter
    def _events(self, events: "Iterable[Event]") -> None:
        limits = self.origin.core.limits
        made = []
        given = list(events)
        restored = self.redactor.restore(
            [one.attributes for one in given],
            [one.attributes for one in self.detail.events] if self.detail else [],
        )
        for one, attributes in zip(given, restored, strict=True):
            kept, dropped = clean_mapping(
                attributes, limits.max_event_attributes, limits.max_detail_chars
            )
            dropped += one.dropped_attributes
            time = as_time_ns(one.timestamp)
            made.append(SpanEvent(as_text(one.name), time, kept, dropped))
        if made != (self.detail.events if self.detail else []):
            self._more().events = made

    @property
    def _links(self) -> Sequence[Link]:
        return self.links

    @_links.setter
    def _links(self, links: Iterable[Link]) -> None:
        limits = self.origin.core.limits
        made = []
        given = list(links)
        restored = self.redactor.restore(
            [one.attributes for one in given],
            [one.attributes for one in self.detail.links] if self.detail else [],
        )
        for one, attributes in zip(given, restored, strict=True):
            kept, dropped = clean_mapping(
                attributes, limits.max_link_attributes, limits.max_detail_chars
            )
            made.append(SpanLink(one.context, kept, dropped + one.dropped_attributes))
        if made != (self.detail.links if self.detail else []):
            self._more().links = made


@final
class LiveAttributes(MutableMapping[str, AnyValue]):
    """The attributes of a live span; what is written here is set there."""

    __slots__ = ("_span",)

    def __init__(self, span: RewritableView) -> None:
        self._span: Final = span

    @property
    def _dict(self) -> dict[str, AnyValue]:
        # The SDK's mapping has one inside, which is written to as well.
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
