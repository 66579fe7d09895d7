"""The ``filter`` processor, which drops spans or log records that match a condition."""

import asyncio
from dataclasses import dataclass, field
from typing import Final, final

import numpy as np

from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.ottl import ErrorMode, parse_condition

_SIGNALS: Final[tuple[PipelineSignal, ...]] = ("traces", "logs")


@dataclass(frozen=True, slots=True)
class TraceConditions:
    span: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LogConditions:
    log_record: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class FilterSettings:
    error_mode: ErrorMode = "propagate"
    traces: TraceConditions = field(default_factory=TraceConditions)
    trace_conditions: tuple[str, ...] = ()
    logs: LogConditions = field(default_factory=LogConditions)
    log_conditions: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        for signal in _SIGNALS:
            for text in self.conditions(signal):
                try:
                    parse_condition(text, signal)
                except QuerySyntaxError as error:
                    raise ValueError(f"{text}: {error}") from error

    def conditions(self, signal: PipelineSignal) -> tuple[str, ...]:
        if signal == "logs":
            return (*self.logs.log_record, *self.log_conditions)
        return (*self.traces.span, *self.trace_conditions)

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if there are conditions, but none for `signal`."""
        if not self.conditions(signal) and any(map(self.conditions, _SIGNALS)):
            raise ValueError(f"the filter has no conditions for {signal}")


@final
class Filter:
    """Processor that forwards the items that match none of its conditions."""

    def __init__(
        self,
        name: str,
        settings: FilterSettings,
        next_consumer: Consumer[Batch],
        accounting: SpanAccounting,
    ) -> None:
        self._name = name
        self._next_consumer = next_consumer
        self._accounting = accounting
        self._conditions = {
            signal: [
                parse_condition(text, signal) for text in settings.conditions(signal)
            ]
            for signal in _SIGNALS
        }

    async def consume(self, batch: Batch) -> None:
        if batch.signal == "logs":
            # Log records are evaluated row by row, which would stall the event loop.
            is_match = await asyncio.to_thread(self._evaluate, batch)
        else:
            is_match = self._evaluate(batch)
        if is_match.any():
            self._accounting.sample_out(self._name, batch.where(is_match))
        if not is_match.all():
            await self._next_consumer.consume(batch.where(~is_match))

    def _evaluate(self, batch: Batch) -> Numbers:
        is_match = np.zeros(len(batch), bool)
        for condition in self._conditions[batch.signal]:
            is_match |= condition(batch)
        return is_match
