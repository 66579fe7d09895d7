"""Typed span helpers for the guild layer."""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import Literal

from opentelemetry import trace
from opentelemetry.context import Context, attach, detach, get_current
from opentelemetry.trace import (
    Link,
    NonRecordingSpan,
    Span,
    SpanContext,
    TracerProvider,
)
from opentelemetry.util.types import AttributeValue

from zerostate.ids import GuildId, PeerId
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry import LayerTracer, TraceCarrier

ParentContext = Context
"""OpenTelemetry context that a guild stores as the parent of a later span."""

LeaveReason = Literal["requested", "evicted", "expired", "creator_lost", "forked"]

DissolveReason = Literal["requested", "not_formed", "expired", "failed"]


class GuildTracer(LayerTracer):
    def __init__(self, provider: TracerProvider | None = None) -> None:
        super().__init__("guild", provider)

    def trace_create_guild(
        self,
        guild_id: GuildId | None = None,
        *,
        wanted: tuple[str, ...] | None = None,
        max_members: int | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace guild formation, from the announcement until enough members have joined.

        If opened manually without arguments around `GuildService.create`, that call
        adopts this span instead of starting another.
        """
        attributes = _without_none(
            {
                attr.GUILD_ID: guild_id,
                attr.GUILD_CAPABILITIES: wanted,
                attr.GUILD_MAX_MEMBERS: max_members,
            }
        )
        return self.span(spans.GUILD_CREATE, attributes, adopts=True)

    def trace_join_guild(
        self, guild_id: GuildId, *, creator: PeerId | None = None
    ) -> AbstractContextManager[Span]:
        """Trace a join, from the decision to join until the creator's response."""
        attributes = _without_none({attr.GUILD_ID: guild_id, attr.PEER_ID: creator})
        return self.span(spans.GUILD_JOIN, attributes, adopts=True)

    def trace_leave_guild(
        self,
        guild_id: GuildId,
        reason: LeaveReason = "requested",
        *,
        member: PeerId | None = None,
        guild: TraceCarrier | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace a member's departure on the peer that initiates it.

        `guild` is the context in which this peer created or joined the guild. If set,
        the span is a new root linked to it; otherwise it is a child of the current
        span.
        """
        return self._end_span(
            spans.GUILD_LEAVE,
            {attr.GUILD_ID: guild_id, attr.LEAVE_REASON: reason, attr.PEER_ID: member},
            guild,
        )

    def trace_dissolve_guild(
        self,
        guild_id: GuildId,
        reason: DissolveReason = "requested",
        *,
        guild: TraceCarrier | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace dissolution at the creator. See `trace_leave_guild` for `guild`."""
        return self._end_span(
            spans.GUILD_DISSOLVE,
            {attr.GUILD_ID: guild_id, attr.DISSOLVE_REASON: reason},
            guild,
        )

    def trace_send_message(
        self,
        guild_id: GuildId,
        message_type: str,
        size_bytes: int,
        *,
        to: PeerId | None = None,
        recipients: int = 1,
    ) -> AbstractContextManager[Span]:
        """Trace a broadcast, or a message to one member until it is confirmed.

        `size_bytes` is the plaintext size. `to` is None for a broadcast.
        """
        attributes = _without_none(
            {
                attr.GUILD_ID: guild_id,
                attr.MESSAGE_TYPE: message_type,
                attr.MESSAGING_BODY_SIZE: size_bytes,
                attr.MESSAGE_RECIPIENTS: recipients,
                attr.PEER_ID: to,
            }
        )
        return self.span(spans.GUILD_SEND_MESSAGE, attributes)

    @contextmanager
    def trace_receive_message(
        self,
        guild_id: GuildId,
        message_type: str,
        author: PeerId,
        *,
        sealed: TraceCarrier | None = None,
    ) -> Iterator[Span]:
        """Trace the handling of a member's message.

        `sealed` carries the decrypted tracestate and baggage, which replace the
        plaintext headers inside the block.
        """
        context = None if sealed is None else _with_sealed(sealed)
        token = None if context is None else attach(context)
        attributes = {
            attr.GUILD_ID: guild_id,
            attr.PEER_ID: author,
            attr.MESSAGE_TYPE: message_type,
        }
        try:
            with self.span(
                spans.GUILD_RECEIVE_MESSAGE, attributes, context=context
            ) as span:
                yield span
        finally:
            if token is not None:
                detach(token)

    def trace_heartbeat(
        self,
        guild_id: GuildId,
        *,
        creator: PeerId | None = None,
        guild: TraceCarrier | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace one heartbeat as a new root, linked to `guild`, the context of the join."""
        return self.span(
            spans.GUILD_HEARTBEAT,
            _without_none({attr.GUILD_ID: guild_id, attr.PEER_ID: creator}),
            context=Context(),
            links=_links_to(guild),
        )

    def trace_key_exchange(
        self,
        guild_id: GuildId,
        peer: PeerId | None = None,
        *,
        epoch: int | None = None,
        recipients: int | None = None,
        forming: ParentContext | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace the generation of a new guild key and its wrapping to each member.

        Args:
            guild_id: The guild.
            peer: The member that joined, or None if a departure caused the rotation.
            epoch: Epoch of the new key.
            recipients: Number of members to which the key is wrapped.
            forming: Context of ``guild.create`` if the guild is still forming; it is
                the parent regardless of the request's trace. Defaults to the current
                context.
        """
        attributes = {
            attr.GUILD_ID: guild_id,
            attr.PEER_ID: peer,
            attr.GUILD_EPOCH: epoch,
            attr.GUILD_KEY_RECIPIENTS: recipients,
        }
        return self.span(
            spans.GUILD_KEY_EXCHANGE, _without_none(attributes), context=forming
        )

    def here(self) -> ParentContext:
        """Return the current context, for `trace_key_exchange`."""
        return get_current()

    def _end_span(
        self,
        spec: spans.SpanSpec,
        attributes: Mapping[str, AttributeValue | None],
        guild: TraceCarrier | None,
    ) -> AbstractContextManager[Span]:
        return self.span(
            spec,
            _without_none(attributes),
            context=None if guild is None else Context(),
            links=_links_to(guild),
            adopts=True,
        )


@contextmanager
def outside_trace() -> Iterator[None]:
    """Make the spans that start inside the block roots of new traces."""
    token = attach(Context())
    try:
        yield
    finally:
        detach(token)


def _links_to(guild: TraceCarrier | None) -> tuple[Link, ...]:
    return () if guild is None else guild.link({attr.LINK_TRUST: "own"})


def _without_none(
    attributes: Mapping[str, AttributeValue | None],
) -> dict[str, AttributeValue]:
    return {key: value for key, value in attributes.items() if value is not None}


def _with_sealed(sealed: TraceCarrier) -> Context | None:
    """Return the current context with the decrypted tracestate and baggage applied.

    Returns None if the author's trace was not continued, because its state must not
    leak into another trace. A span's tracestate is immutable, so the context holds a
    copy of the current span context with the decrypted tracestate.
    """
    current = trace.get_current_span().get_span_context()
    received = sealed.span_context()
    if received.is_valid and received.trace_id != current.trace_id:
        return None
    context = sealed.extract()
    if not received.is_valid or received.trace_state == current.trace_state:
        return trace.set_span_in_context(trace.get_current_span(), context)
    parent = SpanContext(
        current.trace_id,
        current.span_id,
        is_remote=False,
        trace_flags=current.trace_flags,
        trace_state=received.trace_state,
    )
    return trace.set_span_in_context(NonRecordingSpan(parent), context)
