"""Direct protobuf encoder from ended spans to an ``ExportTraceServiceRequest``.

Runs on the pipeline's thread but competes with the application for the GIL, so speed
matters.
Most attributes, or at least their keys, repeat; their sanitised encodings are cached.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from struct import Struct
from typing import TYPE_CHECKING, Final, final

from opentelemetry.trace import SpanKind
from opentelemetry.util.types import AnyValue, AttributeValue

from zerostate.telemetry.export.batch import Encoded
from zerostate.telemetry.recorder.bits import PARENT_REMOTE
from zerostate.telemetry.recorder.pairs import AttributeEncoder
from zerostate.telemetry.recorder.sanitised_strings import CleanText, StringFieldCache
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.recorder.wire import (
    SMALL_VARINTS,
    count_varint,
    delimited,
    text_bytes,
    varint,
)
from zerostate.telemetry.sanitising.truncation import TruncatedStr

if TYPE_CHECKING:
    from opentelemetry.trace import TraceState

    from zerostate.telemetry.recorder.detail import SpanDetail, SpanEvent, SpanLink
    from zerostate.telemetry.recorder.scope import Scope
    from zerostate.telemetry.recorder.span import RecordedSpan

Sanitise = Callable[[str, AttributeValue], AttributeValue | None]
"""Returns the exportable value of an attribute, or None to omit it.

Must be pure, because results are cached.
"""

MAX_SCOPES: Final = 1024
"""Size of the scope cache; matches the provider's tracer cache."""

_INTERNAL: Final = SpanKind.INTERNAL
_KINDS: Final = {kind: bytes((0x30, kind.value + 1)) for kind in SpanKind}
_INTERNAL_FIELD: Final = _KINDS[_INTERNAL]
# Packs the fixed-size fields in one call: trace id, span id, start and end.
_pack_head: Final = Struct("<2s16s2s8sBQBQ").pack
_pack_time: Final = Struct("<BQ").pack

_HAS_IS_REMOTE: Final = 0x100
_IS_REMOTE: Final = 0x200
# Field 16 (fixed32), for local and remote parents.
_LOCAL: Final = b"\x85\x01" + _HAS_IS_REMOTE.to_bytes(4, "little")
_REMOTE: Final = b"\x85\x01" + (_HAS_IS_REMOTE | _IS_REMOTE).to_bytes(4, "little")
# Preceded by an unset status, which is the common case.
_PLAIN_LOCAL: Final = b"\x7a\x00" + _LOCAL
_PLAIN_REMOTE: Final = b"\x7a\x00" + _REMOTE
_SPAN_HEADS: Final = tuple(b"\x12" + length for length in SMALL_VARINTS)
_KNOWN_HEADS: Final = len(_SPAN_HEADS)


@final
class SpanEncoder:
    """Caching span encoder. Not thread-safe.

    Args:
        resource: Resource attributes, sanitised like span attributes.
        sanitise: Attribute sanitiser; None exports everything. Its optional ``clean_text``
            method is applied to names, keys and status descriptions. Both must be pure.
        logger: Receives one warning per cause for spans that cannot be encoded.
        count_truncated: Called with the number of truncated values, whose keys are then listed
            on the span or event. None disables both.
    """

    def __init__(
        self,
        resource: Mapping[str, AnyValue],
        *,
        sanitise: Sanitise | None = None,
        logger: logging.Logger | None = None,
        count_truncated: Callable[[int], None] | None = None,
    ) -> None:
        clean_text: CleanText | None = getattr(sanitise, "clean_text", None)
        self._clean_text: Final = clean_text
        self._attribute_encoder: Final = AttributeEncoder(
            sanitise, clean_text, count_truncated
        )
        self._truncated_keys: Final = self._attribute_encoder.truncated_keys
        self._once: Final = OnceLogger(
            logger or logging.getLogger("zerostate.telemetry")
        )
        self._span_names: Final = StringFieldCache(
            b"\x2a", clean_text, self._truncated_keys
        )
        self._event_names: Final = StringFieldCache(
            b"\x12", clean_text, self._truncated_keys
        )
        self._scopes: dict[Scope, bytes] = {}
        self.describe(resource)

    def describe(self, resource: Mapping[str, AnyValue]) -> None:
        """Set the resource of subsequent requests."""
        self._resource = delimited(
            b"\x0a", self._attribute_encoder.fields(b"\x0a", dict(resource))
        )

    def encode(self, spans: Sequence["RecordedSpan"]) -> Encoded:
        """Encode `spans` as one request, grouped by scope and otherwise in order.

        Never raises: a span that cannot be encoded is skipped and counted.
        """
        groups: dict[Scope, list[bytes]] = {}
        skipped = 0
        for span in spans:
            try:
                body = self._body(span)
                group = groups.get(span.origin.scope)
                if group is None:
                    group = groups[span.origin.scope] = []
            except Exception as exc:  # noqa: BLE001  # one bad span must not lose the batch; logged
                kind = type(exc).__name__
                self._once.failed(exc, kind, "telemetry: failed to encode a span")
                self._truncated_keys.clear()
                skipped += 1
                continue
            length = len(body)
            group.append(
                _SPAN_HEADS[length]
                if length < _KNOWN_HEADS
                else b"\x12" + varint(length)
            )
            group.append(body)
        scopes = [self._scope_spans(scope, group) for scope, group in groups.items()]
        if not scopes:
            return Encoded(b"", skipped)
        resource_spans = b"".join((self._resource, *scopes))
        return Encoded(delimited(b"\x0a", resource_spans), skipped)

    def _body(self, span: "RecordedSpan") -> bytes:
        # Read each field once, with an annotation because mypyc does not know the
        # span's class.
        trace_id: int = span.trace_id
        span_id: int = span.span_id
        parent_id: int = span.parent_id
        name: str = span.name
        kind = span.kind
        state = span.trace_state
        attributes: dict[str, AnyValue] = span.raw_attributes
        detail = span.detail
        is_remote: int = span.bits & PARENT_REMOTE
        parts = [
            _pack_head(
                b"\x0a\x10",
                trace_id.to_bytes(16, "big"),
                b"\x12\x08",
                span_id.to_bytes(8, "big"),
                0x39,
                span.start_time,
                0x41,
                span.end_time,
            ),
            self._span_names.field(name),
            # Fast path for the most common kind: hashing an `Enum` is slow.
            _INTERNAL_FIELD if kind is _INTERNAL else _KINDS[kind],
        ]
        if parent_id:
            parts.append(b"\x22\x08" + parent_id.to_bytes(8, "big"))
        if state:
            parts.append(_trace_state(b"\x1a", state))
        if attributes:
            self._append_attributes(parts, attributes)
        if detail is None:
            parts.append(_PLAIN_REMOTE if is_remote else _PLAIN_LOCAL)
        else:
            self._append_detail(parts, detail)
            parts.append(_REMOTE if is_remote else _LOCAL)
        if self._truncated_keys:
            parts.append(self._attribute_encoder.truncated_keys_field())
        return b"".join(parts)

    def _append_attributes(
        self, parts: list[bytes], attributes: dict[str, AnyValue]
    ) -> None:
        before = len(parts)
        try:
            self._attribute_encoder.append_to(parts, attributes)
        except RuntimeError:
            # A thread was still inside set_attribute when the span ended.
            del parts[before:]
            self._attribute_encoder.append_to(parts, attributes.copy())

    def _append_detail(self, parts: list[bytes], detail: "SpanDetail") -> None:
        if detail.dropped_attributes:
            parts.append(b"\x50" + count_varint(detail.dropped_attributes))
        parts += [delimited(b"\x5a", self._event(event)) for event in detail.events[:]]
        if detail.dropped_events:
            parts.append(b"\x60" + count_varint(detail.dropped_events))
        parts += [delimited(b"\x6a", self._link(link)) for link in detail.links[:]]
        if detail.dropped_links:
            parts.append(b"\x70" + count_varint(detail.dropped_links))
        parts.append(delimited(b"\x7a", self._status(detail)))

    def _event(self, event: "SpanEvent") -> bytes:
        body = (
            _pack_time(0x09, event.time_ns)
            + self._event_names.field(event.name)
            + self._attribute_encoder.fields(b"\x1a", event.attributes)
        )
        if event.dropped_attributes:
            body += b"\x20" + count_varint(event.dropped_attributes)
        return body

    def _link(self, link: "SpanLink") -> bytes:
        context = link.context
        body = (
            b"\x0a\x10"
            + context.trace_id.to_bytes(16, "big")
            + b"\x12\x08"
            + context.span_id.to_bytes(8, "big")
            + _trace_state(b"\x1a", context.trace_state)
            + self._attribute_encoder.fields(b"\x22", link.attributes)
        )
        if link.dropped_attributes:
            body += b"\x28" + count_varint(link.dropped_attributes)
        flags = _HAS_IS_REMOTE | (_IS_REMOTE if context.is_remote else 0)
        return body + b"\x35" + flags.to_bytes(4, "little")

    def _status(self, detail: "SpanDetail") -> bytes:
        code = b"\x18" + varint(detail.code.value) if detail.code.value else b""
        original = detail.description or ""
        cleaned = original if self._clean_text is None else self._clean_text(original)
        if TruncatedStr in (original.__class__, cleaned.__class__):
            self._truncated_keys.append("status.message")
        description = text_bytes(cleaned)
        return delimited(b"\x12", description) + code if description else code

    def _text(self, text: str) -> bytes:
        return text_bytes(text if self._clean_text is None else self._clean_text(text))

    def _scope_spans(self, scope: "Scope", spans: list[bytes]) -> bytes:
        """Return a ``ScopeSpans`` field; the scope itself is encoded once."""
        encoded_scope = self._scopes.get(scope)
        if encoded_scope is None:
            if len(self._scopes) >= MAX_SCOPES:
                self._scopes.clear()
            encoded_scope = self._scopes[scope] = delimited(
                b"\x0a",
                delimited(b"\x0a", self._text(scope.name))
                + delimited(b"\x12", self._text(scope.version))
                + self._attribute_encoder.fields(b"\x1a", dict(scope.attributes)),
            )
        url = delimited(b"\x1a", self._text(scope.schema_url))
        return delimited(b"\x12", b"".join((encoded_scope, *spans, url)))


def _trace_state(tag: bytes, state: "TraceState | None") -> bytes:
    return delimited(tag, text_bytes(state.to_header())) if state else b""
