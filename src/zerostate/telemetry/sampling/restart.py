"""Propagation of sampling randomness to a restarted trace.

A receiver that does not continue its caller's trace starts a new one with a link. With
independent randomness the two traces would be sampled independently, so the new root
inherits the linked trace's randomness and both are sampled or dropped together.
"""

from collections.abc import Sequence
from typing import final

from opentelemetry.trace import Link, SpanContext

from zerostate.telemetry.sampling.otel_state import (
    OTEL_KEY,
    OtelState,
    randomness_of,
)
from zerostate.telemetry.tracestate import W3CTraceState


@final
class RestartState(W3CTraceState):
    """Tracestate of a link whose randomness the new root should inherit.

    A distinct type that untrusted input cannot produce: samplers ignore the tracestate
    of all other links, which a peer may control.
    """


def restart_trace_state(linked: SpanContext) -> W3CTraceState:
    """Return the tracestate for a link to `linked` from the root of a restarted trace.

    It contains only the linked trace's randomness, as ``rv``. This package's samplers copy it
    to the new root.
    """
    value = OtelState(randomness=randomness_of(linked)).render()
    return RestartState(checked={OTEL_KEY: value})


def restart_randomness(links: Sequence[Link]) -> int | None:
    """Return the randomness that a root span inherits from `links`, if any."""
    for link in links or ():
        if isinstance(link.context.trace_state, RestartState):
            return randomness_of(link.context)
    return None
