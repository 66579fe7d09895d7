"""The sampler behind a sampling rate, whose decision waits for the outcome of the work."""

from collections.abc import Mapping, Sequence
from typing import Final, final

from opentelemetry.trace import Link, SpanContext, SpanKind
from opentelemetry.util.types import AttributeValue
from typing_extensions import override

from zerostate.telemetry.sampling.contract import Decision, Sampler
from zerostate.telemetry.sampling.restart import with_sender_randomness


@final
class ByOutcome:
    """Sampler that propagates the decision of `head`, and also keeps failed and slow work.

    It only marks that intent: the recorder holds the spans in `LocalTraces` until their
    outcome is known. A job that links to its sender is sampled together with it.
    """

    def __init__(self, head: Sampler) -> None:
        self.head: Final = head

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
        return self.head.decide(
            parent=parent,
            trace_id=trace_id,
            name=name,
            kind=kind,
            attributes=attributes,
            links=with_sender_randomness(links) if is_job else links,
        )

    @override
    def __repr__(self) -> str:
        return f"ByOutcome({self.head!r})"
