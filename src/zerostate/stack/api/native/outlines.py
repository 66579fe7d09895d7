"""What the page draws a trace from: columns instead of spans, and the rest on demand."""

from collections.abc import Iterable
from typing import final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.jaeger.otlp_json import traces_to_otlp
from zerostate.stack.api.native.outline_columns import outline_columns
from zerostate.stack.api.params import bounded, parse_span_id
from zerostate.stack.api.responses import answer, answer_columns, build_aside, v3_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.store import Reader, SpanOutline, Trace, separate_outlines
from zerostate.stack.traceql.syntax import Attribute, Mention, Scope


@final
class OutlinesApi:
    """``/api/zs/traces/{trace_id}/…``, with errors in the v3 envelope.

    A trace of 50,000 spans is some 40 MB as OTLP and a second of work to write and again
    to parse; without its attributes and by column it is a tenth, and comes at once.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        """Return the routes."""
        endpoints = {
            "outline": self._outline,
            "spans/{span_id}": self._spans,
            "mentions": self._mentions,
            "values": self._values,
        }
        return [
            Route(f"/api/zs/traces/{{trace_id}}/{path}", v3_errors(one))
            for path, one in endpoints.items()
        ]

    async def _outline(self, request: Request) -> Response:
        trace_id = await self._trace_id(request)
        spans = await self._reader.outline_table(trace_id)
        if not len(spans):
            raise TraceNotFoundError("No traces found")
        return await build_aside(
            lambda: answer_columns(outline_columns(trace_id, spans))
        )

    async def _spans(self, request: Request) -> Response:
        trace_id = await self._trace_id(request)
        span_id = parse_span_id("spanId", request.path_params["span_id"])
        spans = await self._reader.spans(trace_id, span_id)
        if not spans:
            raise TraceNotFoundError("No such span is stored")
        return answer(traces_to_otlp([Trace(trace_id, spans)]))

    async def _mentions(self, request: Request) -> Response:
        text = _required(request, "text")
        trace_id = await self._trace_id(request)
        spans = await self._reader.outlines(trace_id, Mention(text))
        found = [one for one in separate_outlines(spans) if one.value == "true"]
        return answer({"spanIds": _joined(found)})

    async def _values(self, request: Request) -> Response:
        field = _attribute(_required(request, "of"))
        trace_id = await self._trace_id(request)
        spans = separate_outlines(await self._reader.outlines(trace_id, field))
        values, places = _numbered(one.value for one in spans)
        return answer_columns(
            {"spanIds": _joined(spans), "values": values, "value": places}
        )

    async def _trace_id(self, request: Request) -> bytes:
        given = request.path_params["trace_id"]
        return await find_trace_id(self._reader, "traceId", given)


def _required(request: Request, name: str) -> str:
    if not (text := request.query_params.get(name)):
        raise InvalidQueryError(f"parameter '{name}' is required")
    return bounded(name, text)


def _attribute(text: str) -> Attribute:
    """Return an attribute by its name with or without its scope, whatever is in it."""
    scope, _, name = text.partition(".")
    if name and scope in (Scope.SPAN, Scope.RESOURCE):
        return Attribute(Scope(scope), name)
    return Attribute(Scope.ANY, text)


def _joined(spans: Iterable[SpanOutline]) -> str:
    return b"".join(one.span_id for one in spans).hex()


def _numbered(values: Iterable[object]) -> tuple[list[object], list[int]]:
    """Return each distinct value once, and where each of the given ones is there."""
    places: dict[object, int] = {}
    numbers = [places.setdefault(one, len(places)) for one in values]
    return list(places), numbers
