"""The ``transform`` processor, which edits spans and log records with OTTL statements."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, final

from zerostate.stack.otlp.attribute_changes import PipelineSignal, parse_request
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.log_batch import Batch, decode_batch
from zerostate.stack.pipelines.ottl import ErrorMode, EvaluationError
from zerostate.stack.pipelines.ottl.conditions import tolerant
from zerostate.stack.pipelines.ottl.contexts import (
    CONTEXTS,
    Context,
    Item,
    infer_context,
    items_of,
)
from zerostate.stack.pipelines.ottl.editors import compile_statement
from zerostate.stack.pipelines.ottl.expressions import Compiler
from zerostate.stack.pipelines.ottl.syntax import (
    condition_tree,
    reporting,
    statement_tree,
)

FAILED: Final = "ottl_error"
"""Drop reason for a request whose statement or condition failed in ``propagate`` mode."""

_REMOVING_EDITORS: Final = ("delete_", "keep_", "replace_")

_Statement = Callable[[Item], None]

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class StatementGroup:
    """Statements that run, in order, on each item that matches one of the conditions."""

    statements: tuple[str, ...] = ()
    conditions: tuple[str, ...] = ()
    context: Context | None = None
    error_mode: ErrorMode | None = None
    shared_cache: bool = False


@dataclass(frozen=True, slots=True)
class TransformSettings:
    error_mode: ErrorMode = "ignore"
    trace_statements: tuple[str | StatementGroup, ...] = ()
    log_statements: tuple[str | StatementGroup, ...] = ()

    def __post_init__(self) -> None:
        problems: list[str] = []
        for signal in CONTEXTS:
            for group in self.groups(signal):
                try:
                    _Program("", group, signal, self.error_mode)
                except ValueError as error:
                    problems += error.args
        if problems:
            raise ValueError(*problems)

    def groups(self, signal: PipelineSignal) -> list[StatementGroup]:
        """Return the groups of `signal`. Consecutive bare statements form one group."""
        groups: list[StatementGroup] = []
        bare: tuple[str, ...] = ()
        for entry in self.log_statements if signal == "logs" else self.trace_statements:
            if isinstance(entry, str):
                bare += (entry,)
            else:
                groups += StatementGroup(bare), entry
                bare = ()
        return [group for group in (*groups, StatementGroup(bare)) if group.statements]

    @property
    def removes_data(self) -> bool:
        return any(
            text.lstrip().startswith(_REMOVING_EDITORS)
            for group in self.groups("traces")
            for text in group.statements
        )


@final
class Transform:
    def __init__(
        self,
        name: str,
        settings: TransformSettings,
        next_consumer: Consumer[Batch],
        accounting: SpanAccounting,
    ) -> None:
        self._next_consumer = next_consumer
        self._accounting = accounting
        self._programs = {
            signal: [
                _Program(name, group, signal, settings.error_mode)
                for group in settings.groups(signal)
            ]
            for signal in CONTEXTS
        }

    async def consume(self, batch: Batch) -> None:
        try:
            edited = await asyncio.to_thread(self._transform, batch)
        except EvaluationError:
            self._accounting.drop(FAILED, batch)
            return
        if edited is not None:
            await self._next_consumer.consume(edited)

    def _transform(self, batch: Batch) -> Batch | None:
        if not self._programs[batch.signal]:
            return batch
        request = parse_request(batch.encode(), batch.signal)
        caches: dict[Context, object] = {}
        for program in self._programs[batch.signal]:
            for item in items_of(request, batch.signal, program.context):
                if program.shares_cache:
                    item.decoded["cache"] = caches.get(program.context, {})
                program.run(item)
                if program.shares_cache:
                    caches[program.context] = item.decoded["cache"]
        return decode_batch(request.SerializeToString(), batch.signal)[0]


@final
class _Program:
    """A compiled group. It logs only the first failure of each statement."""

    def __init__(
        self, name: str, group: StatementGroup, signal: PipelineSignal, mode: ErrorMode
    ) -> None:
        self._name = name
        self._mode: Final = group.error_mode or mode
        self.shares_cache: Final = group.shared_cache
        self._reported: set[str] = set()
        statements, conditions, problems = {}, {}, list[str]()
        for text in group.statements:
            with reporting(text, problems):
                statements[text] = statement_tree(text)
        for text in group.conditions:
            with reporting(text, problems):
                conditions[text] = condition_tree(text)
        trees = [tree for pair in statements.values() for tree in pair if tree]
        self.context: Final = group.context or infer_context(
            [*trees, *conditions.values()], signal
        )
        if self.context not in CONTEXTS[signal]:
            raise ValueError(
                *problems, f"context: {self.context} does not apply to {signal}"
            )
        compiler = Compiler(signal, self.context)
        self._statements: list[tuple[str, _Statement]] = []
        self._conditions: list[Callable[[Item], bool]] = []
        for text in filter(statements.__contains__, group.statements):
            with reporting(text, problems):
                execute = compile_statement(compiler, *statements[text])
                self._statements.append((text, execute))
        for text, tree in conditions.items():
            with reporting(text, problems):
                self._conditions.append(tolerant(compiler.predicate(tree), self._mode))
        if problems:
            raise ValueError(*problems)

    def run(self, item: Item) -> None:
        if self._conditions and not any(matches(item) for matches in self._conditions):
            return
        for text, execute in self._statements:
            try:
                execute(item)
            except EvaluationError as error:
                if self._mode != "silent" and text not in self._reported:
                    self._reported.add(text)
                    _log.warning("%s: %s failed: %s", self._name, text, error)
                if self._mode == "propagate":
                    raise
