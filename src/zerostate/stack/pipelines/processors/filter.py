"""The ``filter`` processor, which drops spans or log records that match a condition."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, Literal, final

import numpy as np

from zerostate.stack.otlp.attribute_changes import PipelineSignal, parse_request
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.log_batch import Batch, decode_batch
from zerostate.stack.pipelines.ottl import (
    Condition,
    ErrorMode,
    EvaluationError,
    parse_condition,
)
from zerostate.stack.pipelines.ottl.conditions import RowCondition, tolerant
from zerostate.stack.pipelines.ottl.contexts import (
    CONTEXTS,
    Context,
    events_of,
    infer_context,
    items_of,
)
from zerostate.stack.pipelines.ottl.expressions import Compiler
from zerostate.stack.pipelines.ottl.syntax import condition_tree, reporting
from zerostate.stack.pipelines.processors.matching import (
    AttributeMatch,
    MatchSettings,
    SeverityMatch,
    SpanMatcher,
)
from zerostate.stack.pipelines.processors.transform import FAILED

_Rule = tuple[str, Context, ErrorMode]


@dataclass(frozen=True, slots=True)
class TraceConditions:
    resource: tuple[str, ...] = ()
    span: tuple[str, ...] = ()
    spanevent: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SpanProperties:
    include: MatchSettings | None = None
    exclude: MatchSettings | None = None


@dataclass(frozen=True, slots=True)
class LogProperties:
    match_type: Literal["strict", "regexp"] = "strict"
    resource_attributes: tuple[AttributeMatch, ...] = ()
    record_attributes: tuple[AttributeMatch, ...] = ()
    severity_texts: tuple[str, ...] = ()
    severity_number: SeverityMatch | None = None
    bodies: tuple[str, ...] = ()

    def match_settings(self) -> MatchSettings:
        return MatchSettings(
            self.match_type,
            attributes=self.record_attributes,
            resources=self.resource_attributes,
            log_bodies=self.bodies,
            log_severity_texts=self.severity_texts,
            log_severity_number=self.severity_number,
        )


@dataclass(frozen=True, slots=True)
class LogConditions:
    resource: tuple[str, ...] = ()
    log_record: tuple[str, ...] = ()
    include: LogProperties | None = None
    exclude: LogProperties | None = None


@dataclass(frozen=True, slots=True)
class ConditionGroup:
    conditions: tuple[str, ...] = ()
    context: Context | None = None
    error_mode: ErrorMode | None = None


@dataclass(frozen=True, slots=True)
class FilterSettings:
    error_mode: ErrorMode = "ignore"
    traces: TraceConditions = field(default_factory=TraceConditions)
    trace_conditions: tuple[str | ConditionGroup, ...] = ()
    logs: LogConditions = field(default_factory=LogConditions)
    log_conditions: tuple[str | ConditionGroup, ...] = ()
    spans: SpanProperties = field(default_factory=SpanProperties)

    def __post_init__(self) -> None:
        problems: list[str] = []
        for signal in CONTEXTS:
            for text, context, _ in self.rules(signal, problems):
                if context not in CONTEXTS[signal]:
                    problems.append(f"context: {context} does not apply to {signal}")
                    continue
                with reporting(text, problems):
                    parse_condition(text, signal, context)
            for match in filter(None, self.matchers(signal)):
                match.check_signal(signal)
        if problems:
            raise ValueError(*problems)

    def rules(
        self, signal: PipelineSignal, problems: list[str] | None = None
    ) -> Iterator[_Rule]:
        """Yield each OTTL condition of `signal` with its context and error mode."""
        logs, traces = self.logs, self.traces
        entries: tuple[str | ConditionGroup, ...] = (
            (
                ConditionGroup(logs.resource, "resource"),
                ConditionGroup(logs.log_record, "log"),
                *self.log_conditions,
            )
            if signal == "logs"
            else (
                ConditionGroup(traces.resource, "resource"),
                ConditionGroup(traces.span, "span"),
                ConditionGroup(traces.spanevent, "spanevent"),
                *self.trace_conditions,
            )
        )
        for entry in entries:
            group = ConditionGroup((entry,)) if isinstance(entry, str) else entry
            for text in group.conditions:
                context = group.context
                with reporting(text, problems):
                    context = context or infer_context([condition_tree(text)], signal)
                if context:
                    yield text, context, group.error_mode or self.error_mode

    def matchers(self, signal: PipelineSignal) -> list[MatchSettings | None]:
        """Return the ``include`` and ``exclude`` properties of `signal`."""
        if signal == "traces":
            return [self.spans.include, self.spans.exclude]
        properties = (self.logs.include, self.logs.exclude)
        return [match.match_settings() if match else None for match in properties]

    def check_signal(self, signal: PipelineSignal) -> None:
        """Raise ValueError if there are conditions, but none for `signal`."""
        filtered = [
            name
            for name in CONTEXTS
            if any(self.rules(name)) or any(self.matchers(name))
        ]
        if filtered and signal not in filtered:
            raise ValueError(f"the filter has no conditions for {signal}")


@final
class Filter:
    """Processor that forwards the items, and span events, that match none of its conditions."""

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
        self._conditions: Final = {
            signal: list(_conditions(settings, signal)) for signal in CONTEXTS
        }
        self._event_conditions: Final = [
            tolerant(Compiler("traces", context).predicate(condition_tree(text)), mode)
            for text, context, mode in settings.rules("traces")
            if context == "spanevent"
        ]
        self._is_vectorised = not self._event_conditions and not any(
            isinstance(condition, RowCondition)
            for condition in self._conditions["traces"]
        )

    async def consume(self, batch: Batch) -> None:
        try:
            if batch.signal == "traces" and self._is_vectorised:
                is_match, kept = self._filter(batch)
            else:
                # Evaluating row by row would stall the event loop.
                is_match, kept = await asyncio.to_thread(self._filter, batch)
        except EvaluationError:
            self._accounting.drop(FAILED, batch)
            return
        if is_match.any():
            self._accounting.sample_out(self._name, batch.where(is_match))
        if kept is not None:
            await self._next_consumer.consume(kept)

    def _filter(self, batch: Batch) -> tuple[Numbers, Batch | None]:
        is_match = np.zeros(len(batch), bool)
        for condition in self._conditions[batch.signal]:
            if not isinstance(condition, RowCondition):
                is_match |= condition(batch)
            elif not is_match.all():
                # An earlier condition may guard this one against items that it fails on.
                is_match[~is_match] = condition(batch.where(~is_match))
        if is_match.all():
            return is_match, None
        kept = batch.where(~is_match)
        if batch.signal == "logs" or not self._event_conditions:
            return is_match, kept
        request = parse_request(kept.encode(), "traces")
        for span in items_of(request, "traces", "span"):
            for index, event in reversed(list(enumerate(events_of(span)))):
                if any(matches(event) for matches in self._event_conditions):
                    del span.message.events[index]
        return is_match, decode_batch(request.SerializeToString(), "traces")[0]


def _conditions(
    settings: FilterSettings, signal: PipelineSignal
) -> Iterator[Condition]:
    for text, context, mode in settings.rules(signal):
        if context != "spanevent":
            yield parse_condition(text, signal, context, mode)
    include, exclude = settings.matchers(signal)
    if include:
        is_included = SpanMatcher(include).matches
        yield lambda batch: ~is_included(batch)
    if exclude:
        yield SpanMatcher(exclude).matches
