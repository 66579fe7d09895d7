"""Builders for connection and gossip spans. A peer's id is ``id-`` plus its name."""

from kit.stack.spans import MS_NS, of_service, span
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import SpanKind

MESSAGE = "9e107d9d372bb6826bd81d3542a419d6"
"""The id of the gossip message in these spans."""


def peer(name, *spans):
    return of_service(name, *spans, resource=((attr.PEER_ID, f"id-{name}"),))


def check(number, other, *, start_ms=0, stood_s=2.0, **attributes):
    values = {
        attr.PEER_ID: f"id-{other}",
        attr.CONNECTION_STOOD_S: stood_s,
        attr.ROUND_TRIP_NS: 400_000,
        **{key.replace("__", "."): value for key, value in attributes.items()},
    }
    return span(
        number, 1, "p2p.health_check", start_ms=start_ms, attributes=(*values.items(),)
    )


def close(number, other, *, start_ms, reason="remote"):
    attributes = (
        (attr.PEER_ID, f"id-{other}"),
        (attr.CONNECTION_CLOSE_REASON, reason),
        (attr.CONNECTION_STOOD_S, 9.0),
    )
    return span(
        number, 1, "p2p.connection.close", start_ms=start_ms, attributes=attributes
    )


def publish(number):
    attributes = (
        (attr.MESSAGING_MESSAGE_ID, MESSAGE),
        (attr.MESSAGE_TYPE, "guild_announce"),
    )
    kind = SpanKind.PRODUCER
    return span(number, 1, "p2p.gossip.publish", kind=kind, attributes=attributes)


def deliver(span_number, forwarder, *, latency_ms):
    attributes = (
        (attr.MESSAGING_MESSAGE_ID, MESSAGE),
        (attr.PEER_ID, "id-alice"),
        (attr.GOSSIP_FORWARDER, f"id-{forwarder}"),
        (attr.GOSSIP_SKEWED_LATENCY_NS, latency_ms * MS_NS),
    )
    kind = SpanKind.CONSUMER
    return span(1, span_number, "p2p.gossip.deliver", kind=kind, attributes=attributes)


def compared(number, other, *, ahead_ms):
    attributes = {
        "p2p__clock__offset_ns": ahead_ms * MS_NS,
        "p2p__clock__error_ns": MS_NS,
    }
    return check(number, other, **attributes)
