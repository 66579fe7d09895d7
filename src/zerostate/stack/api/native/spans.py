"""Span search endpoint, which returns individual spans instead of traces."""

from functools import partial
from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.jaeger.otlp_json import traces_to_otlp
from zerostate.stack.api.jaeger.summaries import service_name_of, service_names_around
from zerostate.stack.api.jaeger.v3 import parse_query
from zerostate.stack.api.native.trace.trace_schemas import Spans
from zerostate.stack.api.paging import page_fields
from zerostate.stack.api.params import get_param, parse_bool
from zerostate.stack.api.responses import build_in_thread, lazy_response, v3_errors
from zerostate.stack.api.time_range import inclusive_range_ns
from zerostate.stack.store import Reader, Trace


@final
class SpansApi:
    """``/api/zs/spans``; accepts the parameters of ``/api/v3/traces`` and of `range_ns`."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._clock = clock
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/spans", v3_errors(self._search))]

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        query = parse_query(params, inclusive_range_ns(params, self._clock.wall_ns()))
        page = await self._reader.find_spans(query)
        after = None
        if len(page.spans) == query.limit and not query.longest_first:
            last = page.spans[-1].span
            after = last.start_ns, last.span_id
        # One trace per span: grouping by resource would lose the result order.
        traces = (Trace(row.span.trace_id, (row,)) for row in page.spans)
        fields = page_fields(after, is_partial=page.is_partial)
        body = Spans(result=traces_to_otlp(traces)["result"], **fields)  # type: ignore[typeddict-item]  # an optional key follows
        if (param := get_param(params, "query.namespaces")) and parse_bool(*param):
            starts = [row.span.start_ns for row in page.spans]
            names = await service_names_around(self._reader, starts)
            body["services"] = [service_name_of(row, names) for row in page.spans]
        return await build_in_thread(partial(lazy_response, body))
