"""The view of the stored spans in which rules are evaluated: all but the example's."""

from dataclasses import replace
from typing import Final, cast, final

from zerostate.stack.store import SeriesQuery
from zerostate.stack.store.contract import Reader
from zerostate.stack.store.forwarding import ForwardingReader
from zerostate.stack.store.model.records import SeriesPage
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import (
    Binary,
    Expression,
    Filter,
    Pipeline,
    SeriesExpression,
    SpansetExpression,
)
from zerostate.stack.traceql.types import Type
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT

# Unlike `!=`, this also holds for spans without an environment.
_REAL_SPANS: Final = cast(
    "Filter",
    parse(
        f'{{ !(resource.deployment.environment.name = "{EXAMPLE_ENVIRONMENT}") }}'
    ).root,
)


def without_example(reader: Reader) -> Reader:
    return cast("Reader", _WithoutExample(reader))


@final
class _WithoutExample(ForwardingReader):
    async def series(self, query: SeriesQuery) -> SeriesPage:
        if isinstance(leaf := query.metrics, SeriesExpression):
            query = replace(query, metrics=replace(leaf, spans=_real(leaf.spans)))
        return await self._reader.series(query)


def _real(spans: SpansetExpression) -> SpansetExpression:
    match spans:
        case Filter(None):
            return _REAL_SPANS
        case Filter(condition) if condition is not None:
            # A single filter is evaluated in SQL, without loading traces.
            is_real = cast("Expression", _REAL_SPANS.condition)
            return Filter(Binary("&&", condition, is_real, Type.BOOLEAN))
        case Pipeline(first, then):
            return Pipeline(_real(first), then)
        case _:
            return Pipeline(spans, (_REAL_SPANS,))
