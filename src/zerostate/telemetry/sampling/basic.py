"""Basic samplers: always on, always off, probability and parent-based."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, final

from opentelemetry.trace import Link, SpanContext, SpanKind, TraceState
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.telemetry.sampling.contract import (
    DROP,
    KEEP,
    NEVER,
    ComposableSampler,
    Decision,
    Intent,
    Query,
    Sampler,
    settle,
)
from zerostate.telemetry.sampling.otel_state import (
    MAX_THRESHOLD,
    RANDOMNESS_MASK,
    OtelState,
    otel_state,
    probability_of,
    randomness_of,
    threshold_of,
    with_otel_state,
)
from zerostate.telemetry.sampling.restart import restart_randomness

_ALWAYS = Intent(0)


class _RootRule(NamedTuple):
    """The least randomness of a sampled root span, and the tracestate that it gets."""

    threshold: int
    trace_state: TraceState


@final
class AlwaysOn(ComposableSampler):
    """Sampler that samples every span.

    Used alone it writes no threshold, so a service that samples everything sends no
    tracestate.
    """

    @override
    def intent(self, query: Query) -> Intent:
        return _ALWAYS

    @override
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
        """Return `KEEP`, updating the tracestate if there is a threshold or randomness."""
        if not links and (parent is None or not parent.trace_state):
            return KEEP
        if parent is None and restart_randomness(links) is None:
            return KEEP
        if parent is not None and otel_state(parent.trace_state).threshold is None:
            return KEEP
        query = Query(parent, trace_id, name, kind, attributes, links)
        return settle(query, Intent(0, is_reliable=parent is not None))

    @override
    def __repr__(self) -> str:
        return "AlwaysOn()"


@final
class AlwaysOff(ComposableSampler):
    """Sampler that drops every span."""

    @override
    def intent(self, query: Query) -> Intent:
        return NEVER

    @override
    def __repr__(self) -> str:
        return "AlwaysOff()"


@final
class ConsistentProbability(ComposableSampler):
    """Consistent probability sampler; replaces OpenTelemetry's ``TraceIdRatioBased``.

    Samplers with the same `rate` select the same traces. The decision depends only on the
    trace's randomness; wrap the sampler in `ParentBased` to follow the parent.

    Raises:
        ValueError: `rate` is not between 0 and 1.
    """

    def __init__(self, rate: float) -> None:
        self.rate = rate
        threshold = threshold_of(rate)
        self._intent = NEVER if threshold is None else Intent(threshold)
        self._root_rule = _RootRule(
            MAX_THRESHOLD if threshold is None else threshold,
            with_otel_state(None, OtelState(threshold=threshold)),
        )
        self._sampled_decision = KEEP._replace(trace_state=self._root_rule.trace_state)

    @override
    def intent(self, query: Query) -> Intent:
        return self._intent

    @override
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
        """Sample the span if the trace's randomness is at least the threshold."""
        if parent is None and not links:
            # Fast path for the common case of a root span without links.
            return (
                self._sampled_decision
                if trace_id & RANDOMNESS_MASK >= self._root_rule.threshold
                else DROP
            )
        query = Query(parent, trace_id, name, kind, attributes, links)
        return settle(query, self._intent)

    @override
    def __repr__(self) -> str:
        threshold = self._intent.threshold
        effective = 0 if threshold is None else probability_of(threshold)
        return f"ConsistentProbability({effective:.6g})"


@final
class ParentBased(ComposableSampler):
    """Sampler that follows the parent's sampled flag and delegates root spans to `root`.

    Each optional sampler overrides the decision for that kind of parent. A remote parent's
    threshold is only propagated if it is consistent with its sampled flag.
    """

    def __init__(
        self,
        root: Sampler,
        *,
        remote_parent_sampled: Sampler | None = None,
        remote_parent_not_sampled: Sampler | None = None,
        local_parent_sampled: Sampler | None = None,
        local_parent_not_sampled: Sampler | None = None,
    ) -> None:
        self.root = root
        self._remote = (remote_parent_not_sampled, remote_parent_sampled)
        self._local = (local_parent_not_sampled, local_parent_sampled)

    @property
    def only_follows(self) -> bool:
        """Whether no parent case is overridden, so that only roots need a sampler."""
        return not any((*self._remote, *self._local))

    @override
    def intent(self, query: Query) -> Intent:
        """Return the parent's threshold, or the intent of the applicable delegate."""
        sampler = self._delegate_for(query.parent)
        if isinstance(sampler, ComposableSampler):
            return sampler.intent(query)
        if sampler is not None:
            decision = sampler.decide(**query._asdict())
            return (
                Intent(0, is_reliable=False, attributes=decision.attributes)
                if decision.sampled
                else NEVER
            )
        return _parent_intent(query.parent)

    @override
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
        """Return the parent's decision, or that of the applicable delegate."""
        sampler = self._delegate_for(parent)
        if sampler is not None:
            return sampler.decide(
                parent=parent,
                trace_id=trace_id,
                name=name,
                kind=kind,
                attributes=attributes,
                links=links,
            )
        return _parent_decision(parent)

    def _delegate_for(self, parent: SpanContext | None) -> Sampler | None:
        if parent is None:
            return self.root
        samplers = self._remote if parent.is_remote else self._local
        return samplers[parent.trace_flags & 1]

    @override
    def __repr__(self) -> str:
        return f"ParentBased({self.root!r})"


def parent_based(rate: float) -> ParentBased:
    """Return a parent-based sampler that samples the fraction `rate` of root traces.

    Raises:
        ValueError: `rate` is not from 0 to 1.
    """
    if rate in (0, 1):
        return ParentBased(AlwaysOn() if rate else AlwaysOff())
    return ParentBased(ConsistentProbability(rate))


def _parent_decision(parent: SpanContext | None) -> Decision:
    if parent is None:
        return KEEP
    decision = KEEP if parent.trace_flags & 1 else DROP
    if not parent.is_remote or not parent.trace_state:
        return decision
    otel = otel_state(parent.trace_state)
    if otel.threshold is None:
        return decision
    if (randomness_of(parent) >= otel.threshold) == decision.sampled:
        return decision
    state = with_otel_state(parent.trace_state, otel._replace(threshold=None))
    return decision._replace(trace_state=state)


def _parent_intent(parent: SpanContext | None) -> Intent:
    if parent is None or not parent.trace_flags & 1:
        return NEVER
    threshold = otel_state(parent.trace_state).threshold
    if threshold is None or randomness_of(parent) < threshold:
        return Intent(0, is_reliable=False)
    return Intent(threshold)
