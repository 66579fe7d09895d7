"""Pattern 2 of the guide: propagating trace context between peers.

The receiver's span is a child of the sender's, although they exchange only bytes. The
second message comes from an uninstrumented peer, so it starts a new trace:

    p2p.send_message PRODUCER
      p2p.handle_message CONSUMER
        shop.restock
    p2p.handle_message CONSUMER
      shop.restock

This receiver trusts every sender; ZeroState peers do not (see
`zerostate.telemetry.trust`). Run this script to send both traces to a local stack.
"""  # noqa: INP001  # a standalone script

import json

from opentelemetry.trace import SpanKind

from zerostate import TelemetryConfig, init_tracer
from zerostate.telemetry.decorator import traced
from zerostate.telemetry.helper import TraceHelper, with_message_type
from zerostate.telemetry.remote import inject_trace_context, with_remote_span
from zerostate.telemetry.span_attributes import record_peer_id, record_size

tracing = TraceHelper("p2p")


def send_message(peer_id: str, article: str) -> bytes:
    """Serialise a message for `peer_id`, including the trace context."""
    with tracing.start_span(
        "p2p.send_message", with_message_type("restock"), kind=SpanKind.PRODUCER
    ) as span:
        # Inject inside the block, so that this span is propagated rather than its
        # parent.
        message = {"article": article, "trace_context": inject_trace_context()}
        wire = json.dumps(message).encode()
        record_peer_id(span, peer_id)
        record_size(span, len(wire))
        return wire


def handle_message(wire: bytes) -> None:
    """Handle a serialised message in the sender's trace."""
    message = json.loads(wire)
    with with_remote_span(
        "p2p",
        "p2p.handle_message",
        message.get("trace_context"),
        with_message_type("restock"),
        kind=SpanKind.CONSUMER,
    ) as span:
        record_size(span, len(wire))
        restock(message["article"])


@traced("shop.restock")
def restock(article: str) -> str:
    """Order more of `article`."""
    return f"ordered {article}"


def main() -> None:
    """Deliver one message with trace context and one without."""
    handle_message(send_message("12D3KooW…", "apple"))
    handle_message(json.dumps({"article": "pear"}).encode())


if __name__ == "__main__":
    # OTEL_EXPORTER_OTLP_ENDPOINT selects a stack other than the local one.
    config = TelemetryConfig(service_name="shop")
    with init_tracer(config):
        main()
