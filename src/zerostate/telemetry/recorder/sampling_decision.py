"""Sampler invocation, with fast paths for decisions that are known in advance."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, final

from opentelemetry.trace import Link, Span, SpanContext, SpanKind, TraceState
from opentelemetry.util.types import AnyValue

from zerostate.telemetry.recorder.bits import FLAGS_MASK, PARENT_REMOTE, RANDOM, SAMPLED
from zerostate.telemetry.recorder.coerce import as_text
from zerostate.telemetry.recorder.ids import TRACE_ID_BITS, random_bits
from zerostate.telemetry.sampling import (
    DROP,
    KEEP,
    AlwaysOff,
    AlwaysOn,
    ConsistentProbability,
    Decision,
    ParentBased,
    Query,
    Sampler,
)
from zerostate.telemetry.sampling.by_outcome import ByOutcome

if TYPE_CHECKING:
    from zerostate.telemetry.recorder.warn_once import OnceLogger

_BOOLEANS: Final = (True, False)


class SamplingOutcome(NamedTuple):
    is_recorded: bool
    parent: SpanContext | None
    trace_id: int
    bits: int
    """W3C trace flags, and `PARENT_REMOTE`."""
    trace_state: TraceState | None
    attributes: Mapping[str, AnyValue] | None
    """Additional attributes from the sampler."""


@final
class SamplingDecider:
    """Sampler wrapper that skips the call when the decision is known in advance.

    That is the case for `AlwaysOn` and `AlwaysOff` unless links or the parent's
    tracestate may carry a threshold or randomness, and for child spans under a default
    `ParentBased`.
    """

    def __init__(self, sampler: Sampler, once: "OnceLogger") -> None:
        self._sampler: Final = sampler
        self._once: Final = once
        sampler = sampler.head if isinstance(sampler, ByOutcome) else sampler
        self.follows_parent: Final = (
            isinstance(sampler, ParentBased) and sampler.only_follows
        )
        root = sampler.root if isinstance(sampler, ParentBased) else sampler
        self._for_roots: Final = _constant_decision(root)
        self._for_children: Final = _constant_decision(sampler)
        self.records_roots: Final = self._for_roots is KEEP
        """Whether every root span without links is recorded."""
        self.leaves_out_roots: Final = self._for_roots is DROP
        """Whether every root span without links is dropped."""
        self.root_probability: Final = (
            root._root_rule if isinstance(root, ConsistentProbability) else None  # noqa: SLF001  # not for users
        )
        """The rule for root spans without links, if only their trace id decides."""
        self.records_children: Final = self._for_children is KEEP
        """Whether every child of a span without a tracestate is recorded."""

    def decide(
        self,
        parent: object,
        name: str,
        kind: SpanKind,
        attributes: Mapping[str, AnyValue] | None,
        links: Sequence[Link],
    ) -> SamplingOutcome:
        """Make the sampling decision for one span. Never raises.

        If the sampler raises or returns an invalid `Decision`, the span is not
        recorded. Such failures are counted, and the first is logged.
        """
        context = self._parent_context(parent)
        if context is None:
            trace_id, flags = random_bits(TRACE_ID_BITS) or 1, RANDOM
        else:
            trace_id, flags = context.trace_id, int(context.trace_flags) & FLAGS_MASK
        decision = self._known(context, links)
        if decision is None:
            query = Query(context, trace_id, as_text(name), kind, attributes, links)
            decision = self._call_sampler(query)
        state = decision.trace_state
        if state is None and context is not None:
            state = context.trace_state
        bits = (flags | SAMPLED) if decision.sampled else (flags & ~SAMPLED)
        if context is not None and context.is_remote:
            bits |= PARENT_REMOTE
        return SamplingOutcome(
            decision.record, context, trace_id, bits, state, decision.attributes
        )

    def _parent_context(self, parent: object) -> SpanContext | None:
        if not isinstance(parent, Span):
            return None
        # Third-party spans may return None despite their type annotations.
        context: object = None
        try:
            context = parent.get_span_context()
        except Exception as exc:  # noqa: BLE001  # third-party span; logged
            self._once.failed(
                exc,
                "parent",
                "telemetry: get_span_context() of the parent span raised an exception",
            )
        return (
            context if isinstance(context, SpanContext) and context.is_valid else None
        )

    def _known(
        self, parent: SpanContext | None, links: Sequence[Link]
    ) -> Decision | None:
        if parent is None:
            return None if links else self._for_roots
        if self.follows_parent and not (parent.is_remote and parent.trace_state):
            return KEEP if parent.trace_flags & SAMPLED else DROP
        return None if parent.trace_state else self._for_children

    def _call_sampler(self, query: Query) -> Decision:
        try:
            decision: object = self._sampler.decide(**query._asdict())
            if isinstance(decision, Decision) and _is_valid_decision(decision):
                return decision
            self._once.warn(
                "sampler answer",
                "telemetry: the sampler returned a %s that is not a valid Decision",
                type(decision).__qualname__,
            )
        except Exception as exc:  # noqa: BLE001  # user-supplied sampler; logged
            self._once.failed(
                exc, "sampler", "telemetry: the sampler raised an exception"
            )
        return DROP


def _constant_decision(sampler: Sampler) -> Decision | None:
    if isinstance(sampler, AlwaysOn):
        return KEEP
    return DROP if isinstance(sampler, AlwaysOff) else None


def _is_valid_decision(decision: Decision) -> bool:
    # User-supplied samplers may violate the annotated types.
    state: object = decision.trace_state
    return (
        (state is None or isinstance(state, TraceState))
        and decision.record in _BOOLEANS
        and decision.sampled in _BOOLEANS
    )
