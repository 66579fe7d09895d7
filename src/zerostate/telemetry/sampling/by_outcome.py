"""The sampler behind a sampling rate, whose decision waits for the outcome of the work."""

from collections.abc import Mapping, Sequence
from typing import Final, final

from opentelemetry.trace import Link, SpanContext, SpanKind
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.telemetry.sampling.basic import ConsistentProbability, ParentBased
from zerostate.telemetry.sampling.contract import Decision, Sampler
from zerostate.telemetry.sampling.restart import sender_of, with_sender_randomness
from zerostate.telemetry.sampling.senders import Senders


@final
class ByOutcome:
    """Sampler that propagates the decision of `head`, and also keeps failed and slow work.

    It only marks that intent: the recorder holds the spans in `LocalTraces` until their
    outcome is known. A job that links to its sender is sampled together with it.
    """

    def __init__(self, head: Sampler) -> None:
        self.head: Final = head
        root = head.root if isinstance(head, ParentBased) else None
        self._senders = Senders() if isinstance(root, ConsistentProbability) else None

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
        is_job = parent is None and kind is SpanKind.CONSUMER
        if is_job and (sender := sender_of(links)):
            if self._senders and (decision := self._senders.decide(sender)):
                return decision
            links = with_sender_randomness(sender, links)
        return self.head.decide(
            parent=parent,
            trace_id=trace_id,
            name=name,
            kind=kind,
            attributes=attributes,
            links=links,
        )

    @override
    def __repr__(self) -> str:
        return f"ByOutcome({self.head!r})"
