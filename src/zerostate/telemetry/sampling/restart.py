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
    of all other links, which a peer may control. An empty one withholds the randomness.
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
        state = link.context.trace_state
        if isinstance(state, RestartState) and state:
            return randomness_of(link.context)
    return None


def sender_of(links: Sequence[Link]) -> SpanContext | None:
    """Return a job's first sender, unless the trust policy has restarted its trace."""
    if not links or isinstance(links[0].context.trace_state, RestartState):
        return None
    return links[0].context if links[0].context.is_valid else None


def with_sender_randomness(
    sender: SpanContext, links: Sequence[Link]
) -> Sequence[Link]:
    """Return the links of a job, so that it inherits the randomness of `sender`, the first."""
    state = restart_trace_state(sender)
    marked = SpanContext(
        sender.trace_id, sender.span_id, sender.is_remote, sender.trace_flags, state
    )
    return (Link(marked, links[0].attributes), *links[1:])
