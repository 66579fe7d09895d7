"""Strict W3C Trace Context (level 2) and W3C Baggage propagation.

Peer input never raises or causes its message to be rejected. Malformed headers are dropped
and counted in `dropped_headers`; oversized ones are trimmed and counted in
`trimmed_headers`.
"""

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self, final

from opentelemetry import trace
from opentelemetry.baggage import get_all
from opentelemetry.context import Context
from opentelemetry.propagators.textmap import (
    CarrierT,
    Getter,
    Setter,
    TextMapPropagator,
    default_setter,
)
from opentelemetry.trace import (
    Link,
    NonRecordingSpan,
    SpanContext,
    TraceFlags,
    TraceState,
    set_span_in_context,
)
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.telemetry.headers import HEADER_GETTER, encode_baggage, parse_baggage
from zerostate.telemetry.runtime.locks import ForkSafeLock
from zerostate.telemetry.tracestate import (
    EMPTY_TRACESTATE,
    MAX_TRACESTATE_CHARS,
    W3CTraceState,
    parse_tracestate,
    render,
    trim,
)

TRACEPARENT: Final = "traceparent"
TRACESTATE: Final = "tracestate"
BAGGAGE: Final = "baggage"

MAX_TRACEPARENT_CHARS: Final = 256
"""Maximum traceparent length. Version 00 has 55 characters; later versions may be longer."""

MAX_CARRIER_BYTES: Final = 16 << 10
"""Maximum size of a serialised carrier; enough for all three headers at their limits."""

BINARY_BYTES: Final = 26
"""Length of `TraceCarrier.to_binary`: version, trace id, span id, flags."""

_RANDOM: Final = 0x02
"""The W3C random-trace-id flag. OpenTelemetry only defines a constant for it from 1.42."""

_KNOWN_FLAGS: Final = TraceFlags.SAMPLED | _RANDOM
"""Defined trace flags; all others must be zero in version 00 (section 3.2.2.5)."""

_TRACEPARENT: Final = re.compile(
    r"[ \t]*+([0-9a-f]{2})-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?[ \t]*",
    re.ASCII | re.DOTALL,
)
_FLAGS: Final = tuple(TraceFlags(value) for value in range(_KNOWN_FLAGS + 1))

dropped_headers: Final[Counter[str]] = Counter()
"""Number of malformed headers dropped, by header name."""

trimmed_headers: Final[Counter[str]] = Counter()
"""Number of partially dropped headers, by header name.

Causes: an exceeded limit, duplicate tracestate keys, or malformed baggage members.
"""

_lock: Final = ForkSafeLock()


@final
class W3CPropagator(TextMapPropagator):
    """Combined Trace Context and Baggage propagator, installed by `init_tracer`.

    Stricter than OpenTelemetry's: duplicate traceparent headers are rejected, other
    repeated headers are joined, and limits are enforced. Only defined flags are
    preserved: sampled and, in version 00, random.

    Args:
        carries_span: Propagate Trace Context.
        carries_baggage: Propagate Baggage.
    """

    def __init__(
        self, *, carries_span: bool = True, carries_baggage: bool = True
    ) -> None:
        self._carries_span: Final = carries_span
        self._carries_baggage: Final = carries_baggage

    @override
    def extract(
        self,
        carrier: CarrierT,
        context: Context | None = None,
        getter: Getter[CarrierT] = HEADER_GETTER,  # type: ignore[assignment]  # accepts any carrier
    ) -> Context:
        """Return `context` with the remote span and baggage from `carrier`.

        `context` defaults to an empty context rather than the current one, because a
        handler task may have inherited an unrelated span. Getter failures are counted
        as ``getter``.
        """
        if context is None or not is_context(context):
            context = Context()
        parents = _values(carrier, TRACEPARENT, getter) if self._carries_span else ()
        parent = _read_parent(parents) if parents else None
        if parent is not None:
            states = _values(carrier, TRACESTATE, getter)
            span = NonRecordingSpan(_received_span(parent, states))
            context = set_span_in_context(span, context)
        baggage = _values(carrier, BAGGAGE, getter) if self._carries_baggage else ()
        if baggage:
            context = _with_baggage(",".join(baggage), context)
        return context

    @override
    def inject(
        self,
        carrier: CarrierT,
        context: Context | None = None,
        setter: Setter[CarrierT] = default_setter,
    ) -> None:
        """Write the span and baggage of `context` (default: the current context).

        Without a valid span, traceparent and tracestate are omitted. An invalid `context`
        writes nothing and is counted as ``context``.
        """
        if not is_context(context):
            return
        try:
            span = trace.get_current_span(context).get_span_context()
            if span.is_valid and self._carries_span:
                setter.set(carrier, TRACEPARENT, _format_span(span))
                if span.trace_state:
                    setter.set(carrier, TRACESTATE, _format_state(span.trace_state))
            entries = get_all(context) if self._carries_baggage else None
            if entries:
                text = _format_baggage(entries)
                if text:
                    setter.set(carrier, BAGGAGE, text)
        except Exception:  # noqa: BLE001  # user code must not fail the request
            _count(dropped_headers, "setter")

    @property
    @override
    def fields(self) -> set[str]:
        span = {TRACEPARENT, TRACESTATE} if self._carries_span else set()
        return span | {BAGGAGE} if self._carries_baggage else span


PROPAGATOR: Final = W3CPropagator()
"""Default propagator of `init_tracer`, even if tracing is disabled. OTEL_PROPAGATORS overrides it.
"""


@dataclass(frozen=True, slots=True)
class TraceCarrier:
    """Serialisable trace context, for use on the wire or in a queue.

    Memory channels, queues and libp2p stream handlers do not propagate context, so send a
    carrier along with each item.
    """

    traceparent: str = ""
    tracestate: str = ""
    baggage: str = ""

    @classmethod
    def inject(cls, context: Context | None = None) -> Self:
        """Return a carrier for `context` (default: the current context).

        ``traceparent`` is empty if there is no valid span. Never raises: an invalid
        context or unreadable span yields an empty carrier, counted as ``context`` in
        `dropped_headers`.
        """
        if not is_context(context):
            return cls()
        try:
            span = trace.get_current_span(context).get_span_context()
            entries = get_all(context)
            baggage = _format_baggage(entries) if entries else ""
            if not span.is_valid:
                return cls(baggage=baggage)
            state = _format_state(span.trace_state) if span.trace_state else ""
            return cls(_format_span(span), state, baggage)
        except Exception:  # noqa: BLE001  # third-party span implementation
            _count(dropped_headers, "context")
            return cls()

    @classmethod
    def from_headers(cls, headers: Mapping[str, str]) -> Self:
        """Build a carrier from `headers`, dropping and counting malformed values.

        A malformed traceparent also discards tracestate (W3C Trace Context section
        4.3), but not baggage. Values are normalised: version 00, no optional
        whitespace, within limits.
        """
        baggage = _values(headers, BAGGAGE, HEADER_GETTER)
        text = _clean_baggage(",".join(baggage)) if baggage else ""
        parents = _values(headers, TRACEPARENT, HEADER_GETTER)
        parent = _read_parent(parents) if parents else None
        if parent is None:
            return cls(baggage=text)
        span = _received_span(parent, _values(headers, TRACESTATE, HEADER_GETTER))
        return cls(_format_span(span), render(dict(span.trace_state)), text)

    def headers(self) -> dict[str, str]:
        """Return the non-empty headers."""
        pairs = (
            (TRACEPARENT, self.traceparent),
            (TRACESTATE, self.tracestate),
            (BAGGAGE, self.baggage),
        )
        return {name: value for name, value in pairs if value}

    def to_bytes(self) -> bytes:
        """Serialise the carrier as ASCII, with one header value per line.

        Trailing empty lines are omitted, so a carrier without tracestate or baggage is
        a bare traceparent.
        """
        lines = (self.traceparent, self.tracestate, self.baggage)
        return "\n".join(lines).rstrip("\n").encode("ascii", "replace")

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Parse the output of `to_bytes`. Malformed input is counted and yields an empty carrier."""
        lines = data[: MAX_CARRIER_BYTES + 1].decode("latin-1").split("\n")
        names = (TRACEPARENT, TRACESTATE, BAGGAGE)
        if len(data) > MAX_CARRIER_BYTES or len(lines) > len(names):
            _count(dropped_headers, "bytes")
            return cls()
        return cls.from_headers(dict(zip(names, lines, strict=False)))

    def to_binary(self) -> bytes:
        """Serialise the span context in `BINARY_BYTES` bytes; empty if there is no span.

        The layout is version 0, trace id, span id and flags, big-endian. Tracestate and
        baggage are not included.
        """
        parent = _read_parent([self.traceparent])
        if parent is None:
            return b""
        trace_id, span_id, flags = parent
        ids = trace_id.to_bytes(16, "big") + span_id.to_bytes(8, "big")
        return b"\0" + ids + bytes((flags,))

    @classmethod
    def from_binary(cls, data: bytes) -> Self:
        """Parse the output of `to_binary`. Malformed input is counted and yields an empty carrier.

        For later versions only the first 26 bytes are read, as with the header.
        """
        if not data:
            return cls()
        head = data[:BINARY_BYTES].hex()
        tail = "-" if len(data) > BINARY_BYTES else ""
        text = f"{head[:2]}-{head[2:34]}-{head[34:50]}-{head[50:]}{tail}"
        return cls.from_headers({TRACEPARENT: text})

    def extract(self) -> Context:
        """Return a new context containing only the remote span and baggage.

        The current context is not used as a base, because a stream handler's task may have
        permanently inherited the span that opened the connection.
        """
        context = Context()
        span = self.span_context()
        if span.is_valid:
            context = set_span_in_context(NonRecordingSpan(span), context)
        return _with_baggage(self.baggage, context) if self.baggage else context

    def span_context(self) -> SpanContext:
        """Return the span context, which is invalid if the carrier has no span."""
        parent = _read_parent([self.traceparent])
        if parent is None:
            return trace.INVALID_SPAN_CONTEXT
        return _received_span(parent, [self.tracestate] if self.tracestate else [])

    def link(self, attributes: Mapping[str, AttributeValue]) -> tuple[Link, ...]:
        """Return a tuple with a link to the carried span; empty if there is no span."""
        span = self.span_context()
        return (Link(span, dict(attributes)),) if span.is_valid else ()

    @property
    def trace_id(self) -> str:
        """The trace id as 32 hex digits, or "" if the carrier has no span."""
        return self.traceparent[3:35]


def is_context(context: object) -> bool:
    """Return whether `context` is a context or None, counting invalid values.

    Lets propagation tolerate a caller's mistake instead of raising.
    """
    # Context subclasses dict, and OpenTelemetry also accepts a plain dict.
    if context is None or isinstance(context, dict):
        return True
    _count(dropped_headers, "context")
    return False


_Parent = tuple[int, int, int]
"""Trace id, span id and flags of a traceparent."""


def _read_parent(fields: Sequence[str]) -> _Parent | None:
    """Parse a single traceparent. Count malformed or duplicate headers and return None."""
    parent = _parse_traceparent(fields[0]) if len(fields) == 1 else None
    if parent is None and fields[0]:
        _count(dropped_headers, TRACEPARENT)
    return parent


def _parse_traceparent(value: str) -> _Parent | None:
    if len(value) > MAX_TRACEPARENT_CHARS:
        return None
    match = _TRACEPARENT.fullmatch(value)
    if match is None:
        return None
    version, trace_text, span_text, flags_text, rest = match.groups()
    flags = int(flags_text, 16) & _KNOWN_FLAGS
    if version != "00":
        if version == "ff":
            return None
        # In later versions only the sampled bit has a guaranteed meaning (section
        # 3.2.4).
        flags &= TraceFlags.SAMPLED
    elif rest is not None:
        return None
    trace_id = int(trace_text, 16)
    span_id = int(span_text, 16)
    return (trace_id, span_id, flags) if trace_id and span_id else None


def _received_span(parent: _Parent, states: Sequence[str]) -> SpanContext:
    trace_id, span_id, flags = parent
    state = _received_state(",".join(states)) if states else EMPTY_TRACESTATE
    return SpanContext(trace_id, span_id, True, _FLAGS[flags], state)


def _received_state(value: str) -> W3CTraceState:
    members = parse_tracestate(value)
    if members is None:
        _count(dropped_headers, TRACESTATE)
        return EMPTY_TRACESTATE
    if len(value) > MAX_TRACESTATE_CHARS:
        members = trim(members)
    # Every member, including a dropped one, has exactly one equals sign.
    if len(members) < value.count("="):
        _count(trimmed_headers, TRACESTATE)
    return W3CTraceState(checked=members) if members else EMPTY_TRACESTATE


def _with_baggage(value: str, context: Context) -> Context:
    parsed = parse_baggage(value)
    if not parsed.is_complete:
        _count(trimmed_headers if parsed.members else dropped_headers, BAGGAGE)
    return parsed.into(context)


def _clean_baggage(value: str) -> str:
    parsed = parse_baggage(value)
    if not parsed.is_complete:
        _count(trimmed_headers if parsed.members else dropped_headers, BAGGAGE)
    return parsed.render()


def _format_span(span: SpanContext) -> str:
    flags = span.trace_flags & _KNOWN_FLAGS
    return f"00-{span.trace_id:032x}-{span.span_id:016x}-{flags:02x}"


def _format_state(state: TraceState) -> str:
    value = state.to_header()
    if len(value) <= MAX_TRACESTATE_CHARS:
        return value
    _count(trimmed_headers, TRACESTATE)
    return render(trim(dict(state)))


def _format_baggage(entries: Mapping[str, object]) -> str:
    text, is_complete = encode_baggage(entries)
    if not is_complete:
        _count(trimmed_headers if text else dropped_headers, BAGGAGE)
    return text


def _values(carrier: CarrierT, name: str, getter: Getter[CarrierT]) -> list[str]:
    try:
        values = getter.get(carrier, name)
        return _strings(values) if values else []
    except Exception:  # noqa: BLE001  # user code; treated as absent
        _count(dropped_headers, "getter")
        return []


def _strings(values: object) -> list[str]:
    if isinstance(values, str):
        return [values]
    if not isinstance(values, Iterable):
        return []
    # Other types map to a string that every grammar rejects.
    return [value if isinstance(value, str) else "\0" for value in values]


def _count(counter: Counter[str], name: str) -> None:
    with _lock:
        counter[name] += 1
