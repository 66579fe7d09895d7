"""The ``probabilistic_sampler`` processor, which samples a percentage of traces."""

from dataclasses import dataclass
from typing import Final, final

from zerostate.stack.otlp import AnyValue
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.span_batch import SpanBatch

_PRIORITY: Final = "sampling.priority"
"""Attribute that overrides the decision: 0 drops the span and any other number keeps it."""

_RANDOM_BYTES: Final = 7
"""The last 56 bits of a trace id are random (W3C Trace Context level 2, section 3.2)."""

_ALL_PERCENT: Final = 100


@dataclass(frozen=True, slots=True)
class ProbabilisticSamplerSettings:
    sampling_percentage: float

    def __post_init__(self) -> None:
        if self.sampling_percentage < 0:
            raise ValueError("sampling_percentage: expected 0 or more")


@final
class ProbabilisticSampler:
    """Consistent probability sampler.

    Like OpenTelemetry's samplers, it compares a threshold with the random part of the
    trace id. Processes with the same percentage keep the same traces, and a higher
    percentage keeps a superset.
    """

    def __init__(
        self,
        name: str,
        settings: ProbabilisticSamplerSettings,
        next_consumer: Consumer,
        accounting: SpanAccounting,
    ) -> None:
        self._name = name
        self._next_consumer = next_consumer
        self._accounting = accounting
        probability = min(settings.sampling_percentage / _ALL_PERCENT, 1.0)
        self._threshold = round((1 - probability) * 2 ** (8 * _RANDOM_BYTES))

    async def consume(self, spans: SpanBatch) -> None:
        randomness = spans.trace_id_tails(_RANDOM_BYTES)
        priority = spans.attribute(_PRIORITY)
        is_kept = randomness >= self._threshold
        is_kept |= priority.where(lambda value: _is_number(value) and value != 0)
        is_kept &= ~priority.where(lambda value: _is_number(value) and value == 0)
        if not is_kept.all():
            self._accounting.sample_out(self._name, spans.where(~is_kept))
        if is_kept.any():
            await self._next_consumer.consume(spans.where(is_kept))


def _is_number(value: AnyValue) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool)
