"""Batches of small spans in the object model, for benchmarks that modify them."""

import time

from zerostate.stack.otlp import Resource, ResourceSpans, Scope, ScopeSpans, Span

BATCH_SPANS = 512
PROTOBUF = "application/x-protobuf"


def make_batch(seed: int) -> list[ResourceSpans]:
    """Return a batch of traces with 8 spans each."""
    spans = []
    for number in range(BATCH_SPANS):
        span = seed * BATCH_SPANS + number
        trace = span // 8 + 1
        start_ns = time.time_ns()
        parent = (span - 1).to_bytes(8, "big") if number % 8 > 1 else b""
        spans.append(
            Span(
                trace_id=b"benchm"
                + (trace * 0x9E3779B97F4A7C15 % 2**80).to_bytes(10, "big"),
                span_id=(span + 1).to_bytes(8, "big"),
                parent_span_id=parent,
                name=f"operation-{number % 19}",
                kind=1 + number % 5,
                start_ns=start_ns,
                end_ns=start_ns + 1_000_000 + span % 77_777,
                attributes=(
                    ("request.id", f"{span * 0x9E3779B97F4A7C15 % 2**64:016x}"),
                    ("queue.wait_ms", span / 7),
                    ("user.id", f"user-{span * 7919 % 10_000}"),
                    ("network.peer.port", 1024 + span * 31 % 28_000),
                    ("http.request.method", "GET"),
                    ("http.response.status_code", 200),
                    ("url.path", f"/api/v1/{number % 19}"),
                    ("cache.hit", number % 2 == 0),
                ),
            )
        )
    resource = Resource((("service.name", f"service-{seed % 5}"),))
    return [ResourceSpans(resource, (ScopeSpans(Scope("bench", "1"), tuple(spans)),))]
