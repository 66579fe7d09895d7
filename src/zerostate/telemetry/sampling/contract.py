"""The sampler protocol, and threshold-based composition of samplers."""

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple, Protocol

from opentelemetry.trace import Link, SpanContext, SpanKind, TraceState
from opentelemetry.util.types import AttributeValue

from zerostate.telemetry.sampling.otel_state import (
    NO_STATE,
    RANDOMNESS_MASK,
    OtelState,
    otel_state,
    with_otel_state,
)
from zerostate.telemetry.sampling.restart import restart_randomness
from zerostate.telemetry.tracestate import W3CTraceState

_ROOT_STATES: Final = 256
"""Size of the cache of root tracestates, which has one entry per threshold."""


_RANDOM: Final = 2
"""The random flag of a traceparent (W3C Trace Context level 2, section 3.2.2.5.2)."""


class Decision(NamedTuple):
    """Sampling decision for a new span."""

    record: bool
    """Whether the span records attributes, events and status."""

    sampled: bool
    """Whether the span is exported and the sampled flag is propagated."""

    trace_state: TraceState | None = None
    """The span's tracestate; None inherits the parent's."""

    attributes: Mapping[str, AttributeValue] | None = None
    """Attributes to add to the span."""


KEEP: Final = Decision(record=True, sampled=True)
"""Record and export, leaving the tracestate unchanged."""

DROP: Final = Decision(record=False, sampled=False)
"""Do not record or export, leaving the tracestate unchanged."""


class Sampler(Protocol):
    """Protocol of a head sampler."""

    def decide(
        self,
        *,
        parent: SpanContext | None,
        trace_id: int,
        name: str,
        kind: SpanKind,
        attributes: Mapping[str, AttributeValue] | None,
        links: Sequence[Link],
    ) -> Decision:
        """Return the sampling decision for a new span.

        Must be fast and thread-safe, and must not raise. If it raises or returns an invalid
        `Decision`, the span is dropped; failures are counted and the first is logged.

        `parent` is None for a root span. `attributes` and `links` are those passed at
        start.
        """


class Query(NamedTuple):
    """The arguments of `Sampler.decide`."""

    parent: SpanContext | None
    trace_id: int
    name: str
    kind: SpanKind
    attributes: Mapping[str, AttributeValue] | None
    links: Sequence[Link]


class Intent(NamedTuple):
    """A sampler's desired threshold, which is compared with the trace's randomness."""

    threshold: int | None
    """The rejection threshold T; None never samples."""

    is_reliable: bool = True
    """Whether the threshold is valid for estimating counts. If not, it is not propagated."""

    attributes: Mapping[str, AttributeValue] | None = None
    """Attributes to add to the span if it is sampled."""

    gate: Callable[[], bool] | None = None
    """Final check for a span that would be sampled; returning False drops it."""


NEVER: Final = Intent(None, is_reliable=False)


class ComposableSampler(ABC):
    """Sampler that exposes its threshold so that other samplers can wrap it.

    For consistency, the intent must not depend on the trace's randomness.
    """

    @abstractmethod
    def intent(self, query: Query) -> Intent:
        """Return the sampling intent for a span. Must not raise."""

    def decide(
        self,
        *,
        parent: SpanContext | None,
        trace_id: int,
        name: str,
        kind: SpanKind,
        attributes: Mapping[str, AttributeValue] | None,
        links: Sequence[Link],
    ) -> Decision:
        """Resolve `intent` into a decision; see `Sampler.decide`."""
        query = Query(parent, trace_id, name, kind, attributes, links)
        return settle(query, self.intent(query))


def settle(query: Query, intent: Intent) -> Decision:
    """Sample the span if the trace's randomness is at least the intent's threshold.

    The threshold is written to the tracestate if the span is sampled and the intent is
    reliable, and removed otherwise. Explicit randomness is propagated, and a restarted
    trace inherits that of its link.
    """
    parent = query.parent
    if parent is None:
        before = OtelState(randomness=restart_randomness(query.links))
    else:
        before = otel_state(parent.trace_state)
    randomness = before.randomness
    if randomness is None:
        randomness = query.trace_id & RANDOMNESS_MASK
        if parent is not None and not parent.trace_flags & _RANDOM:
            _presumed.warn_once()
    threshold = intent.threshold
    sampled = (
        threshold is not None
        and randomness >= threshold
        and (intent.gate is None or intent.gate())
    )
    after = before._replace(
        threshold=threshold if sampled and intent.is_reliable else None
    )
    return Decision(
        sampled,
        sampled,
        _state_after(parent, after),
        intent.attributes if sampled else None,
    )


def _state_after(parent: SpanContext | None, after: OtelState) -> TraceState | None:
    if parent is None:
        return None if after == NO_STATE else _root_state(after)
    if after.render() == parent.trace_state.get("ot", ""):
        return None
    return with_otel_state(parent.trace_state, after)


@lru_cache(_ROOT_STATES)
def _root_state(otel: OtelState) -> W3CTraceState:
    return with_otel_state(None, otel)


class _PresumedRandomness:
    """One-time warning for trace ids that are assumed random but lack the random flag."""

    def __init__(self) -> None:
        self._has_warned = False

    def warn_once(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            logging.getLogger("zerostate.telemetry").warning(
                "telemetry: a trace id without the random flag was sampled as if it"
                " were random; its sender predates W3C Trace Context level 2"
            )


_presumed: Final = _PresumedRandomness()


def samples_any_root(sampler: Sampler) -> bool:
    """Return whether any trace that starts in this process can be sampled."""
    decision = sampler.decide(
        parent=None,
        trace_id=(1 << 128) - 1,  # maximum randomness passes every threshold
        name="",
        kind=SpanKind.INTERNAL,
        attributes=None,
        links=(),
    )
    return decision.sampled
