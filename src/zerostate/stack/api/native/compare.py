"""Comparison and self time endpoints."""

import statistics
from typing import final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.schemas import SelfTime
from zerostate.stack.api.params import get_param
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.comparison.compare import ALL_SPANS, Comparer
from zerostate.stack.comparison.self_time import sample_self_times_ns
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import (
    Filter,
    SpansetExpression,
)
from zerostate.stack.traceql.tree import can_split
from zerostate.units import NS_PER_US


@final
class CompareApi:
    """``/api/zs/compare`` and ``/api/zs/self-time``, with errors in the v3 envelope."""

    def __init__(
        self,
        reader: Reader,
        clock: Clock,
        logs: LogReader | None = None,
        metrics: MetricStore | None = None,
    ) -> None:
        self._comparer = Comparer(reader, clock, logs, metrics)
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/compare", v3_errors(self._compare)),
            Route("/api/zs/self-time", v3_errors(self._self_time)),
        ]

    async def _compare(self, request: Request) -> Response:
        params = request.query_params
        now_ns = self._clock.wall_ns()
        base_query = _spans(params, "q") or ALL_SPANS
        selection = _selection(params)
        times = range_ns(params, now_ns)
        if get_param(params, "baselineStart") or get_param(params, "baselineEnd"):
            if selection is not None:
                raise InvalidQueryError(
                    "parameter 'selection' cannot be combined with 'baselineStart'; add "
                    "its condition to 'q'"
                )
            before = range_ns(params, now_ns, "baselineStart", "baselineEnd")
            with repeatable_reads():
                body = await self._comparer.compare(base_query, before, times)
            return json_response(body)
        if selection is None:
            raise InvalidQueryError(
                "parameter 'selection', or 'baselineStart' and 'baselineEnd', is required"
            )
        within = None
        if get_param(params, "selectionStart") or get_param(params, "selectionEnd"):
            within = range_ns(params, now_ns, "selectionStart", "selectionEnd")
        with repeatable_reads():
            body = await self._comparer.compare(base_query, selection, times, within)
        return json_response(body)

    async def _self_time(self, request: Request) -> Response:
        params = request.query_params
        query = _spans(params, "q") or ALL_SPANS
        times = range_ns(params, self._clock.wall_ns())
        with repeatable_reads():
            sample = await sample_self_times_ns(self._reader, SpanSet(query, times))
        mean_us = statistics.fmean(sample) / NS_PER_US if sample else None
        return json_response(SelfTime(sampledSpans=len(sample), mean=mean_us))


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


def _selection(params: QueryParams) -> Filter | None:
    selection = _spans(params, "selection")
    if selection is not None and not isinstance(selection, Filter):
        raise InvalidQueryError(
            "parameter 'selection' must be a single span filter, such as "
            "{ status = error }"
        )
    if selection is not None and not can_split(selection.condition):
        raise InvalidQueryError(
            "parameter 'selection' is evaluated per span and cannot use childCount "
            "or trace-level intrinsics"
        )
    return selection
