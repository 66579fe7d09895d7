"""What the duration of a trace consists of."""

from collections.abc import Sequence
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.responses import answer, answer_columns, build_aside, v3_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.store import Reader, SpanOutline, separate_outlines
from zerostate.trace_analysis.critical_path import PathSegment, critical_path


@final
class CriticalPathApi:
    """``/api/zs/traces/{trace_id}/critical-path``, with errors in the v3 envelope."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        """Return the route."""
        path = "/api/zs/traces/{trace_id}/critical-path"
        return [Route(path, v3_errors(self._path))]

    async def _path(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        outlines = await self._reader.outlines(trace_id)
        if not outlines:
            raise TraceNotFoundError("No traces found")
        form = request.query_params.get("form", "segments")
        if form not in _FORMS:
            raise InvalidQueryError("parameter 'form' must be segments or columns")

        def build() -> Response:
            write, described = _FORMS[form]
            spans = separate_outlines(outlines)
            path = critical_path([one.timed for one in spans])
            return write({"traceId": trace_id.hex(), **described(spans, path)})

        return await build_aside(build)


def _segments(
    spans: Sequence[SpanOutline], path: Sequence[PathSegment]
) -> dict[str, object]:
    return {
        "segments": [
            {
                "spanId": spans[one.span].span_id.hex(),
                "startTimeUnixNano": str(one.start_ns),
                "endTimeUnixNano": str(one.end_ns),
                "clockOffsetNano": str(one.clock_offset_ns),
            }
            for one in path
        ]
    }


def _columns(
    spans: Sequence[SpanOutline], path: Sequence[PathSegment]
) -> dict[str, object]:
    """Return a tenth as much text for the page: large traces have 100,000 segments."""
    start_ns = min(one.start_ns for one in spans)
    place_of: dict[int, int] = {}
    return {
        "startTimeUnixNano": str(start_ns),
        "span": [place_of.setdefault(one.span, len(place_of)) for one in path],
        "start": [one.start_ns - start_ns for one in path],
        "duration": [one.end_ns - one.start_ns for one in path],
        "spanIds": b"".join(spans[place].span_id for place in place_of).hex(),
    }


_FORMS: Final = {
    "segments": (answer, _segments),
    "columns": (answer_columns, _columns),
}
