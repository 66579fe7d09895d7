"""Searches whose results are spans, not the traces that they are in."""

from functools import partial
from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.stack.api.jaeger.otlp_json import traces_to_otlp
from zerostate.stack.api.jaeger.v3 import parse_query
from zerostate.stack.api.paging import page_fields
from zerostate.stack.api.responses import answer, build_aside, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.store import Reader, SpanPage, Trace


@final
class SpansApi:
    """``/api/zs/spans``; parameters as for ``/api/v3/traces``, or `range_ns` for the time."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._clock = clock
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        """Return the route, with its errors in the v3 envelope."""
        return [Route("/api/zs/spans", v3_errors(self._search))]

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        query = parse_query(params, range_ns(params, self._clock.wall_ns()))
        page = await self._reader.find_spans(query)
        after = None
        if len(page.spans) == query.limit and not query.longest_first:
            last = page.spans[-1].span
            after = last.start_ns, last.span_id
        return await build_aside(partial(_answer_spans, page, after))


def _answer_spans(page: SpanPage, after: tuple[int, bytes] | None) -> Response:
    # One by one, so that they stay in order, the newest first.
    alone = (Trace(one.span.trace_id, (one,)) for one in page.spans)
    return answer(
        traces_to_otlp(alone) | page_fields(after, is_partial=page.is_partial)
    )
