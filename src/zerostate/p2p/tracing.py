"""Typed span helpers for the peer-to-peer layer."""

from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, Final, Literal, TypeVar, final, get_args

from opentelemetry.context import Context
from opentelemetry.trace import (
    INVALID_SPAN,
    Span,
    SpanKind,
    TracerProvider,
    get_current_span,
)

from zerostate.errors import P2PError
from zerostate.ids import MessageId, PeerId
from zerostate.p2p.address import PeerAddress
from zerostate.p2p.span_exchange import SpanExchange
from zerostate.p2p.types import TASK_SPANS, Message
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.semconv.spans import SpanSpec
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.telemetry.span_context_manager import SpanContextManager
from zerostate.telemetry.spans import LayerTracer
from zerostate.telemetry.trust import Admission
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from collections.abc import Callable

MESSAGING_SYSTEM: Final = "libp2p"

ConnectionOperation = Literal["establish", "close"]

CloseReason = Literal["local", "watchdog", "remote", "banned"]
"""Reason a session ended: local close, unresponsive peer, remote or network close, or ban."""

DhtOperation = Literal["put", "get", "find_peer"]

DhtRecord = Literal["value", "provider"]

RelayDirection = Literal["reserve", "dial", "accept", "forward"]
"""A peer's role in a relayed connection; see `P2PTracer.trace_relay`."""

_CONNECTION_SPANS: Final[dict[ConnectionOperation, SpanSpec]] = {
    "establish": spans.P2P_CONNECTION_ESTABLISH,
    "close": spans.P2P_CONNECTION_CLOSE,
}

_Attributes = dict[str, str | int | float]
_Value = TypeVar("_Value")


@final
class P2PTracer(LayerTracer):
    def __init__(
        self,
        provider: TracerProvider | None = None,
        exchange: SpanExchange | None = None,
    ) -> None:
        super().__init__("p2p", provider)
        self.exchange: Final = exchange or SpanExchange()
        self.name_of: Callable[[PeerId], str | None] = lambda _peer_id: None
        """Returns a peer's name, if it is known."""

    def trace_connection(
        self,
        peer_id: PeerId,
        operation: ConnectionOperation,
        *,
        address: PeerAddress | None = None,
        reason: CloseReason | None = None,
        stood_s: float | None = None,
        is_background: bool = False,
    ) -> AbstractContextManager[Span]:
        """Trace a dial, or the end of a session and its cleanup (INTERNAL).

        If opened around `PeerNode.connect` or `disconnect`, that call adopts this span
        instead of starting another.

        Args:
            peer_id: The remote peer.
            operation: ``establish``, until the connection is secured, or ``close``.
            address: The address that is dialled.
            reason: Reason for closing; ``remote`` starts a new trace.
            stood_s: Duration of the session, in seconds.
            is_background: Whether this is an automatic redial.
        """
        is_close = operation == "close"
        # A close that is lost with its trace would leave the connection shown as open.
        parent = get_current_span().get_span_context()
        is_unsampled = parent.is_valid and not parent.trace_flags.sampled
        is_root = reason == "remote" or (is_close and is_unsampled)
        return self.span(
            _CONNECTION_SPANS[operation],
            _without_none(
                {
                    attr.PEER_ID: peer_id,
                    attr.BACKGROUND: is_background or None,
                    attr.NETWORK_TRANSPORT: "tcp" if address else None,
                    attr.NETWORK_PEER_ADDRESS: address.ip if address else None,
                    attr.PEER_NAME: self.name_of(peer_id),
                    attr.CONNECTION_CLOSE_REASON: reason,
                    attr.CONNECTION_STOOD_S: stood_s,
                }
            ),
            context=Context() if is_root else None,
            adopts=True,
        )

    def trace_relay(
        self,
        direction: RelayDirection,
        source: PeerId,
        destination: PeerId,
        *,
        relay: PeerId | None = None,
        is_background: bool = False,
    ) -> AbstractContextManager[Span]:
        """Trace a relay operation, as a client or as the relay (INTERNAL).

        Remotely initiated operations start a new trace, as they carry no trace context.

        Args:
            direction: ``reserve`` at a relay, ``dial`` through one, ``accept`` a
                connection through one, or ``forward`` as the relay.
            source: The peer that sends the request.
            destination: The peer that receives it, or is to be reached.
            relay: The relay.
            is_background: Whether this is an automatic renewal or retry.
        """
        is_local = direction in {"reserve", "dial"}
        return self.span(
            spans.P2P_RELAY,
            _without_none(
                {
                    attr.RELAY_DIRECTION: direction,
                    attr.RELAY_SOURCE: source,
                    attr.RELAY_DESTINATION: destination,
                    attr.RELAY_VIA: relay,
                    attr.BACKGROUND: is_background or None,
                }
            ),
            context=None if is_local else Context(),
            adopts=True,
        )

    def trace_request(
        self,
        peer_id: PeerId,
        message_type: str,
        *,
        message_id: MessageId,
        body_size: int,
        relay: PeerId | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace a request on a direct stream, from encoding until its reply (CLIENT).

        `body_size` is in bytes. `relay` is set if the connection is relayed.
        """
        if message_type == TASK_SPANS:
            # Tracing the return of spans would produce more spans to return.
            return nullcontext(INVALID_SPAN)
        attributes = _message_attributes(message_type, message_id, body_size)
        attributes |= {
            attr.PEER_ID: peer_id,
            attr.MESSAGING_OPERATION_NAME: "request",
            attr.MESSAGING_OPERATION_TYPE: "send",
        }
        if relay is not None:
            attributes[attr.RELAY_VIA] = relay
        if name := self.name_of(peer_id):
            attributes[attr.PEER_NAME] = name
        return self.span(spans.P2P_MESSAGE_CLIENT, attributes, type=message_type)

    def trace_handling(
        self, message: Message, *, admission: Admission
    ) -> AbstractContextManager[Span]:
        """Trace the handler of a message from a direct stream (SERVER).

        `admission` is the trust decision about the message's trace context.
        """
        if message.type == TASK_SPANS:
            return nullcontext(INVALID_SPAN)
        attributes = _inbound_attributes(message)
        attributes[attr.MESSAGING_OPERATION_NAME] = "handle"
        attributes[attr.MESSAGING_OPERATION_TYPE] = "process"
        return self._remote_child_span(
            spans.P2P_MESSAGE_SERVER, attributes, admission, message
        )

    def _remote_child_span(
        self,
        spec: SpanSpec,
        attributes: _Attributes,
        admission: Admission,
        message: Message,
    ) -> AbstractContextManager[Span]:
        # Attach the entire context, so that the handler also gets the author's baggage.
        block = SpanContextManager(
            self._tracer,
            spec.name.format(type=message.type),
            kind=SpanKind[spec.kind],
            attributes=attributes,
            context=admission.context,
            links=admission.links,
            is_context_attached=True,
        )
        return self.exchange.handling(block, message, admission)

    def trace_message(
        self,
        message_type: str,
        body_size: int = 0,
        *,
        message_id: MessageId | None = None,
    ) -> AbstractContextManager[Span]:
        """Trace the publishing or handling of a gossip message (INTERNAL)."""
        attributes = _message_attributes(message_type, message_id, body_size)
        return self.span(spans.P2P_MESSAGE, attributes, type=message_type)

    def trace_gossip(self, action: str, topic: str) -> AbstractContextManager[Span]:
        """Trace gossip that does not pass through `PeerNode`.

        `PeerNode` opens `trace_gossip_publish` and `trace_gossip_deliver` itself.

        Args:
            action: ``publish`` (PRODUCER) or ``deliver`` (CONSUMER).
            topic: The topic.

        Raises:
            ValueError: `action` is not one of these.
        """
        actions = {
            "publish": (spans.P2P_GOSSIP_PUBLISH, "send"),
            "deliver": (spans.P2P_GOSSIP_DELIVER, "process"),
        }
        if action not in actions:
            raise ValueError(f"action must be publish or deliver, got {action[:40]!r}")
        spec, operation_type = actions[action]
        return self.span(
            spec,
            {
                attr.MESSAGING_SYSTEM: MESSAGING_SYSTEM,
                attr.MESSAGING_DESTINATION_NAME: topic,
                attr.MESSAGING_OPERATION_NAME: action,
                attr.MESSAGING_OPERATION_TYPE: operation_type,
            },
        )

    def trace_gossip_publish(
        self,
        topic: str,
        message_type: str,
        *,
        message_id: MessageId,
        to: PeerId | None,
        body_size: int,
        sequence: int,
    ) -> AbstractContextManager[Span]:
        """Trace sealing and publishing a message (PRODUCER)."""
        attributes = _message_attributes(message_type, message_id, body_size)
        attributes |= {
            attr.MESSAGING_DESTINATION_NAME: topic,
            attr.MESSAGING_OPERATION_NAME: "publish",
            attr.MESSAGING_OPERATION_TYPE: "send",
            attr.GOSSIP_SEQUENCE: sequence,
        }
        if to is not None:
            attributes[attr.PEER_ID] = to
        return self.span(spans.P2P_GOSSIP_PUBLISH, attributes)

    def trace_gossip_deliver(
        self,
        message: Message,
        *,
        forwarder: PeerId,
        admission: Admission,
        latency_ns: int,
    ) -> AbstractContextManager[Span]:
        """Trace a message's arrival from the mesh, and its handler (CONSUMER).

        `latency_ns` is the local time minus the author's send time, including clock skew.
        """
        attributes = _inbound_attributes(message)
        attributes |= {
            attr.GOSSIP_SKEWED_LATENCY_NS: latency_ns,
            attr.MESSAGING_DESTINATION_NAME: message.topic or "",
            attr.MESSAGING_OPERATION_NAME: "deliver",
            attr.MESSAGING_OPERATION_TYPE: "process",
            attr.GOSSIP_SEQUENCE: message.sequence,
            attr.GOSSIP_FORWARDER: forwarder,
        }
        return self._remote_child_span(
            spans.P2P_GOSSIP_DELIVER, attributes, admission, message
        )

    def trace_dht_operation(
        self,
        operation: DhtOperation,
        key: str,
        *,
        record: DhtRecord | None = None,
        is_background: bool = False,
    ) -> AbstractContextManager[Span]:
        """Trace a DHT lookup or store (INTERNAL).

        If opened around a `zerostate.p2p.dht.Dht` call for the same key (see
        `Dht.key`), that call adopts this span instead of starting another.

        Args:
            operation: Part of the span's name.
            key: A complete key, or a peer id.
            record: Kind of record under the key.
            is_background: Whether this is periodic maintenance, which starts a new
                trace.

        Raises:
            ValueError: `operation` is unknown.
        """
        if operation not in get_args(DhtOperation):
            raise ValueError(
                f"operation must be one of {get_args(DhtOperation)}, got {operation!r}"
            )
        return self.span(
            spans.P2P_DHT,
            _without_none(
                {
                    attr.DHT_OPERATION: operation,
                    attr.DHT_KEY: key,
                    attr.DHT_RECORD: record,
                    attr.BACKGROUND: is_background or None,
                }
            ),
            context=Context() if is_background else None,
            adopts=not is_background,
            operation=operation,
        )

    def record_dht(
        self, span: Span, *, peers: int | None = None, found: bool | None = None
    ) -> None:
        """Record the result of a DHT operation.

        `peers` is how many other peers hold the value, list this peer, or provide the key.
        """
        span.set_attributes(
            _without_none({attr.DHT_PEERS: peers, attr.DHT_FOUND: found})
        )

    def trace_health_check(
        self,
        peer_id: PeerId,
        *,
        is_background: bool = False,
        stood_s: float | None = None,
        relay: PeerId | None = None,
        is_report: bool = False,
        is_duplicated: bool = False,
    ) -> AbstractContextManager[Span]:
        """Trace a ping and clock offset measurement (INTERNAL).

        A periodic check (`is_background`) is a separate trace. `stood_s` is the
        session's age. `is_report` exempts a periodic check from sampling.
        """
        return self.span(
            spans.P2P_HEALTH_CHECK,
            _without_none(
                {
                    attr.PEER_ID: peer_id,
                    attr.CONNECTION_STOOD_S: stood_s,
                    attr.RELAY_VIA: relay,
                    attr.PEER_NAME: self.name_of(peer_id),
                    attr.HEALTH_IS_REPORT: is_report or None,
                    attr.PEER_IS_DUPLICATED: is_duplicated or None,
                    attr.BACKGROUND: is_background or None,
                }
            ),
            context=Context() if is_background else None,
            adopts=not is_background,
        )

    def record_health(
        self,
        span: Span,
        round_trip_s: float,
        *,
        clock_offset_ns: int | None,
        clock_error_ns: int | None,
    ) -> None:
        span.set_attribute(attr.ROUND_TRIP_NS, round(round_trip_s * NS_PER_S))
        if clock_offset_ns is not None and clock_error_ns is not None:
            span.set_attribute(attr.CLOCK_OFFSET_NS, clock_offset_ns)
            span.set_attribute(attr.CLOCK_ERROR_NS, clock_error_ns)

    def carrier(self) -> TraceCarrier:
        """Return the current context, to be sent with a message."""
        return TraceCarrier.inject()

    def record_repeat(self, attempt: int, reason: P2PError) -> None:
        """Record a retry on the current span.

        `attempt` is the number of the new attempt, starting at 2, and `reason` is the
        error of the previous one.
        """
        get_current_span().add_event(
            attr.EVENT_MESSAGE_SENT_AGAIN,
            {attr.MESSAGE_ATTEMPT: attempt, attr.ERROR_TYPE: reason.code},
        )

    def record_peers(self, span: Span, peers: int) -> None:
        """Record the number of peers that a published message was queued for."""
        span.set_attribute(attr.GOSSIP_PEERS, peers)


def _without_none(attributes: dict[str, _Value | None]) -> dict[str, _Value]:
    return {name: value for name, value in attributes.items() if value is not None}


def _message_attributes(
    message_type: str, message_id: MessageId | None, body_size: int
) -> _Attributes:
    attributes: _Attributes = {
        attr.MESSAGING_SYSTEM: MESSAGING_SYSTEM,
        attr.MESSAGE_TYPE: message_type,
        attr.MESSAGING_BODY_SIZE: body_size,
    }
    if message_id is not None:
        attributes[attr.MESSAGING_MESSAGE_ID] = message_id.hex()
    return attributes


def _inbound_attributes(message: Message) -> _Attributes:
    attributes = _message_attributes(message.type, message.id, len(message.body))
    attributes[attr.PEER_ID] = message.author
    return attributes
