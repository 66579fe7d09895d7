"""``filter``: drop the spans or log records that meet a condition."""

import asyncio
from dataclasses import dataclass, field
from typing import Final, final

import numpy as np

from zerostate.errors import QuerySyntaxError
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.consumer import Books, Consumer
from zerostate.stack.pipelines.log_batch import Batch
from zerostate.stack.pipelines.ottl import ErrorMode, parse_condition

_SIGNALS: Final[tuple[PipelineSignal, ...]] = ("traces", "logs")


@dataclass(frozen=True, slots=True)
class TraceConditions:
    """Conditions by what they are about."""

    span: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class LogConditions:
    """Conditions on log records."""

    log_record: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class FilterSettings:
    """Which spans and log records to drop."""

    error_mode: ErrorMode = "propagate"
    traces: TraceConditions = field(default_factory=TraceConditions)
    trace_conditions: tuple[str, ...] = ()
    logs: LogConditions = field(default_factory=LogConditions)
    log_conditions: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        """Reject conditions that cannot be parsed."""
        for signal in _SIGNALS:
            for text in self.conditions(signal):
                try:
                    parse_condition(text, signal)
                except QuerySyntaxError as error:
                    raise ValueError(f"{text}: {error}") from error

    def conditions(self, signal: PipelineSignal) -> tuple[str, ...]:
        """Return the conditions for `signal`."""
        if signal == "logs":
            return (*self.logs.log_record, *self.log_conditions)
        return (*self.traces.span, *self.trace_conditions)

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if there are conditions, but none for `signal`."""
        if not self.conditions(signal) and any(map(self.conditions, _SIGNALS)):
            raise ValueError(f"it has no conditions for {signal}")


@final
class Filter:
    """Forwards the spans or log records that meet none of its conditions."""

    def __init__(
        self,
        name: str,
        settings: FilterSettings,
        following: Consumer[Batch],
        books: Books,
    ) -> None:
        """Filter what goes to `following`."""
        self._name = name
        self._following = following
        self._books = books
        self._conditions = {
            signal: [
                parse_condition(text, signal) for text in settings.conditions(signal)
            ]
            for signal in _SIGNALS
        }

    async def consume(self, batch: Batch) -> None:
        """See `Consumer.consume`."""
        if batch.signal == "logs":
            # Log records are evaluated row by row, which would stall the event loop.
            is_met = await asyncio.to_thread(self._evaluate, batch)
        else:
            is_met = self._evaluate(batch)
        if is_met.any():
            self._books.sample_out(self._name, batch.where(is_met))
        if not is_met.all():
            await self._following.consume(batch.where(~is_met))

    def _evaluate(self, batch: Batch) -> Numbers:
        is_met = np.zeros(len(batch), bool)
        for condition in self._conditions[batch.signal]:
            is_met |= condition(batch)
        return is_met
