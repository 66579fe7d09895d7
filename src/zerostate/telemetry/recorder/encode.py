"""Ended spans as OTLP: one ``ExportTraceServiceRequest``, written directly.

Runs in the pipeline's thread, but under the same interpreter lock as the program, so
that what is saved here is saved there. Most attributes repeat, in their key at least;
what was encoded once is remembered, with what the sanitiser made of it.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from struct import Struct
from typing import TYPE_CHECKING, Final, final

from opentelemetry.trace import SpanKind
from opentelemetry.util.types import AnyValue, AttributeValue

from zerostate.telemetry.export.batch import Encoded
from zerostate.telemetry.recorder.bits import PARENT_REMOTE
from zerostate.telemetry.recorder.pairs import Pairs
from zerostate.telemetry.recorder.sanitised_strings import CleanText, CleanTexts
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.recorder.wire import (
    SMALL_VARINTS,
    count_varint,
    delimited,
    text_bytes,
    varint,
)
from zerostate.telemetry.truncation import CutText

if TYPE_CHECKING:
    from opentelemetry.trace import TraceState

    from zerostate.telemetry.recorder.detail import SpanDetail, SpanEvent, SpanLink
    from zerostate.telemetry.recorder.scope import Scope
    from zerostate.telemetry.recorder.span import RecordedSpan

Sanitise = Callable[[str, AttributeValue], AttributeValue | None]
"""What of an attribute may leave; None leaves it out. Pure: answers are remembered."""

MAX_SCOPES: Final = 1024
"""Scopes remembered, as many as the provider keeps tracers."""

_INTERNAL: Final = SpanKind.INTERNAL
_KINDS: Final = {kind: bytes((0x30, kind.value + 1)) for kind in SpanKind}
_INTERNAL_FIELD: Final = _KINDS[_INTERNAL]
# Trace id, span id, start, end: all that has a fixed size, in one step.
_pack_head: Final = Struct("<2s16s2s8sBQBQ").pack
_pack_time: Final = Struct("<BQ").pack

_HAS_IS_REMOTE: Final = 0x100
_IS_REMOTE: Final = 0x200
# Field 16 (fixed32), for a parent here and for one in another process.
_LOCAL: Final = b"\x85\x01" + _HAS_IS_REMOTE.to_bytes(4, "little")
_REMOTE: Final = b"\x85\x01" + (_HAS_IS_REMOTE | _IS_REMOTE).to_bytes(4, "little")
# With an unset status before it, as most spans have it.
_PLAIN_LOCAL: Final = b"\x7a\x00" + _LOCAL
_PLAIN_REMOTE: Final = b"\x7a\x00" + _REMOTE
_SPAN_HEADS: Final = tuple(b"\x12" + length for length in SMALL_VARINTS)
_KNOWN_HEADS: Final = len(_SPAN_HEADS)


@final
class SpanEncoder:
    """Encodes spans; remembers what repeats. One thread at a time.

    Args:
        resource: What is traced; sanitised as attributes of spans are.
        sanitise: What may leave; None: everything. If it has a method ``clean_text``,
            that is asked about the texts beside attributes' values: names (of spans,
            events, scopes), keys and status descriptions. Pure, as the rest of it.
        logger: Where a span that cannot be encoded is told, once for each reason.
        count_cuts: Is told how many values were too long and were cut; the span or event
            then lists their keys. None: neither.
    """

    def __init__(
        self,
        resource: Mapping[str, AnyValue],
        *,
        sanitise: Sanitise | None = None,
        logger: logging.Logger | None = None,
        count_cuts: Callable[[int], None] | None = None,
    ) -> None:
        clean_text: CleanText | None = getattr(sanitise, "clean_text", None)
        self._clean_text: Final = clean_text
        self._pairs: Final = Pairs(sanitise, clean_text, count_cuts)
        self._cut: Final = self._pairs.cut
        self._once: Final = OnceLogger(
            logger or logging.getLogger("zerostate.telemetry")
        )
        self._span_names: Final = CleanTexts(b"\x2a", clean_text, self._cut)
        self._event_names: Final = CleanTexts(b"\x12", clean_text, self._cut)
        self._scopes: dict[Scope, bytes] = {}
        self.describe(resource)

    def describe(self, resource: Mapping[str, AnyValue]) -> None:
        """Say from now on that `resource` is what is traced."""
        self._resource = delimited(b"\x0a", self._pairs.fields(b"\x0a", dict(resource)))

    def encode(self, spans: Sequence["RecordedSpan"]) -> Encoded:
        """Return `spans` as one request; never raises.

        Spans stand under their scopes, in the order given. One that cannot be encoded
        is left out and counted.
        """
        groups: dict[Scope, list[bytes]] = {}
        skipped = 0
        for span in spans:
            try:
                body = self._body(span)
                group = groups.get(span.origin.scope)
                if group is None:
                    group = groups[span.origin.scope] = []
            except Exception as exc:  # noqa: BLE001  # no span may cost its batch; logged
                kind = type(exc).__name__
                self._once.failed(exc, kind, "telemetry: a span cannot be encoded")
                self._cut.clear()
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
        whole = b"".join((self._resource, *scopes))
        return Encoded(delimited(b"\x0a", whole), skipped)

    def _body(self, span: "RecordedSpan") -> bytes:
        # Annotated, since mypyc does not know the span's class, and read once each.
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
            # Most are internal, and to look another one up takes Python's `Enum` long.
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
        if self._cut:
            parts.append(self._pairs.list_cut())
        return b"".join(parts)

    def _append_attributes(
        self, parts: list[bytes], attributes: dict[str, AnyValue]
    ) -> None:
        before = len(parts)
        try:
            self._pairs.append_to(parts, attributes)
        except RuntimeError:
            # A thread was still inside set_attribute when the span ended.
            del parts[before:]
            self._pairs.append_to(parts, attributes.copy())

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
            + self._pairs.fields(b"\x1a", event.attributes)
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
            + self._pairs.fields(b"\x22", link.attributes)
        )
        if link.dropped_attributes:
            body += b"\x28" + count_varint(link.dropped_attributes)
        flags = _HAS_IS_REMOTE | (_IS_REMOTE if context.is_remote else 0)
        return body + b"\x35" + flags.to_bytes(4, "little")

    def _status(self, detail: "SpanDetail") -> bytes:
        code = b"\x18" + varint(detail.code.value) if detail.code.value else b""
        given = detail.description or ""
        cleaned = given if self._clean_text is None else self._clean_text(given)
        if CutText in (given.__class__, cleaned.__class__):
            self._cut.append("status.message")
        description = text_bytes(cleaned)
        return delimited(b"\x12", description) + code if description else code

    def _text(self, text: str) -> bytes:
        return text_bytes(text if self._clean_text is None else self._clean_text(text))

    def _scope_spans(self, scope: "Scope", spans: list[bytes]) -> bytes:
        """Return a ``ScopeSpans`` field; the scope itself is encoded once."""
        described = self._scopes.get(scope)
        if described is None:
            if len(self._scopes) >= MAX_SCOPES:
                self._scopes.clear()
            described = self._scopes[scope] = delimited(
                b"\x0a",
                delimited(b"\x0a", self._text(scope.name))
                + delimited(b"\x12", self._text(scope.version))
                + self._pairs.fields(b"\x1a", dict(scope.attributes)),
            )
        url = delimited(b"\x1a", self._text(scope.schema_url))
        return delimited(b"\x12", b"".join((described, *spans, url)))


def _trace_state(tag: bytes, state: "TraceState | None") -> bytes:
    return delimited(tag, text_bytes(state.to_header())) if state else b""


def encode_request(
    spans: Sequence["RecordedSpan"],
    resource: Mapping[str, AnyValue],
    *,
    sanitise: Sanitise | None,
) -> Encoded:
    """Return `spans` as one ``ExportTraceServiceRequest``, grouped by scope.

    For single calls; a pipeline keeps a `SpanEncoder`, which remembers what repeats.
    A span that cannot be encoded is left out and counted.
    """
    return SpanEncoder(resource, sanitise=sanitise).encode(spans)
