"""Attribute comparison between selected spans and a baseline."""

from collections.abc import Iterator, Mapping
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError, QueryDeadlineError
from zerostate.stack.analysis.attribute_comparison import (
    Counts,
    Difference,
    Value,
    differences,
)
from zerostate.stack.api.native.changes import calls_of, changes
from zerostate.stack.api.params import get_param
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.store import Reader, SeriesPage, SeriesQuery
from zerostate.stack.store.evaluation.series import BASELINE, SELECTION, TOTAL
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Compare,
    Expression,
    Field,
    Filter,
    Series,
    SpansetExpression,
    Unary,
    is_span_level,
)
from zerostate.units import NS_PER_S

MAX_VALUES: Final = 500
"""Maximum values compared per attribute: the most frequent in each set."""

_ALL_SPANS: Final = Filter(None)
_OUTCOME_PREFIXES: Final = ("status", "error", "exception", "otel.status")
"""Prefixes of attributes that describe a failure; selecting by one makes the rest redundant."""
_OUTCOME_SUFFIXES: Final = ("status_code", "statusMessage")


@final
class CompareApi:
    """``/api/zs/compare``, with errors in the v3 envelope."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/compare", v3_errors(self._compare))]

    async def _compare(self, request: Request) -> Response:
        params = request.query_params
        now_ns = self._clock.wall_ns()
        base_query = _spans(params, "q") or _ALL_SPANS
        selection = _spans(params, "selection")
        if selection is not None and not isinstance(selection, Filter):
            raise InvalidQueryError(
                "parameter 'selection' must be a single span filter, such as "
                "{ status = error }"
            )
        if selection is not None and not is_span_level(selection.condition):
            raise InvalidQueryError(
                "parameter 'selection' is evaluated per span and cannot use childCount "
                "or trace-level intrinsics"
            )
        times = range_ns(params, now_ns)
        operations: dict[str, object] = {}
        if get_param(params, "baselineStart") or get_param(params, "baselineEnd"):
            if selection is not None:
                raise InvalidQueryError(
                    "parameter 'selection' cannot be combined with 'baselineStart'; add "
                    "its condition to 'q'"
                )
            before = range_ns(params, now_ns, "baselineStart", "baselineEnd")
            selected, _ = await self._count(base_query, _ALL_SPANS, times)
            others, _ = await self._count(base_query, _ALL_SPANS, before)
            operations["operations"] = changes(
                await calls_of(self._reader, base_query, times),
                await calls_of(self._reader, base_query, before),
                [(end - start) / NS_PER_S for start, end in (times, before)],
            )
        elif selection is None:
            raise InvalidQueryError(
                "parameter 'selection', or 'baselineStart' and 'baselineEnd', is required"
            )
        else:
            within = None
            if get_param(params, "selectionStart") or get_param(params, "selectionEnd"):
                within = range_ns(params, now_ns, "selectionStart", "selectionEnd")
            selected, others = await self._count(base_query, selection, times, within)
        selection_fields = set(_fields(selection.condition)) if selection else set()

        def build() -> Response:
            ranked = differences(
                selected, others, lambda name: _restates(name, selection_fields)
            )
            return json_response(
                {
                    "selection": {"spans": selected.spans},
                    "baseline": {"spans": others.spans},
                    "attributes": [
                        _difference_json(difference, selected, others)
                        for difference in ranked
                    ],
                    **operations,
                }
            )

        return await build_in_thread(build)

    async def _count(
        self,
        base_query: SpansetExpression,
        selection: Filter,
        times: tuple[int, int],
        within: tuple[int, int] | None = None,
    ) -> tuple[Counts, Counts]:
        start_ns, end_ns = times
        selected = Compare(selection, MAX_VALUES, *(within or (None, None)))
        page = await self._reader.series(
            SeriesQuery(
                metrics=Series(base_query, selected),
                start_ns=start_ns,
                end_ns=end_ns,
                step_ns=end_ns - start_ns,
            )
        )
        if page.is_partial:
            raise QueryDeadlineError("query timed out; narrow the time range")
        return _counts(page, SELECTION), _counts(page, BASELINE)


def _spans(params: QueryParams, name: str) -> SpansetExpression | None:
    # Not length-checked here: queries contain span names, which can be long.
    query = params.get(name)
    if not query:
        return None
    root = parse(query).root
    if not isinstance(root, SpansetExpression):
        raise InvalidQueryError(
            f"parameter '{name}' must select spans, not compute metrics"
        )
    return root


def _counts(page: SeriesPage, group: str) -> Counts:
    """Return the value counts of one group from the series of ``compare()``."""
    values: dict[str, dict[Value, int]] = {}
    spans = 0
    for series in page.series:
        (_, kind), (name, value) = series.labels
        count = round(series.values[0] or 0)
        if kind == group + TOTAL:
            # Every span has a name.
            spans = max(spans, count)
        elif kind == group and value is not None:
            values.setdefault(name, {})[value] = count
    cut = {
        name: min(value_counts.values())
        for name, value_counts in values.items()
        if len(value_counts) >= MAX_VALUES
    }
    return Counts(spans, values, cut)


def _fields(condition: Expression | None) -> Iterator[str]:
    """Yield the unscoped names of the fields that a condition references."""
    match condition:
        case Attribute(name=name):
            yield name
        case Field():
            yield str(condition)
        case Unary(operand=operand):
            yield from _fields(operand)
        case Binary(left=left, right=right):
            yield from _fields(left)
            yield from _fields(right)


def _restates(label: str, selection_fields: set[str]) -> bool:
    name = _unscoped(label)
    return name in selection_fields or (
        _is_outcome(name) and any(map(_is_outcome, selection_fields))
    )


def _unscoped(label: str) -> str:
    """Return an attribute's name without its scope."""
    scope, dot, name = label.partition(".")
    return name if dot and scope in ("span", "resource") else label


def _is_outcome(name: str) -> bool:
    return name.startswith(_OUTCOME_PREFIXES) or name.endswith(_OUTCOME_SUFFIXES)


def _difference_json(
    difference: Difference, selected: Counts, others: Counts
) -> Mapping[str, object]:
    return {
        "attribute": difference.attribute,
        "score": round(difference.score, 4),
        "restatesSelection": difference.restates,
        "values": [
            {
                "value": counts.value,
                "selection": _share(counts.selected, selected.spans),
                "baseline": _share(counts.others, others.spans),
            }
            for counts in difference.values
        ],
    }


def _share(count: int, spans: int) -> Mapping[str, object]:
    return {"spans": count, "share": round(count / spans, 4)}
