"""Incoming and outgoing span links of a trace."""

from typing import Final, Literal, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.stack.api.native.schemas import Link, Links
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.store import Reader, root_of

MAX_SPAN_NAMES: Final = 50


@final
class LinksApi:
    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/links/{trace_id}", v3_errors(self._links))]

    async def _links(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        links = await self._reader.links(trace_id)
        traces = await self._reader.outlined_traces(
            [*{link.trace_id for link in links}]
        )
        titles = await self._reader.analysis.titles([*traces])
        # Merge the links from several spans of this trace to the same remote span.
        ends: dict[tuple[Literal["in", "out"], bytes, bytes], list[str]] = {}
        for link in links:
            end = link.direction, link.trace_id, link.span_id
            ends.setdefault(end, []).append(link.own_span_id.hex())
        rows: list[Link] = []
        for (direction, other, span_id), own_span_ids in ends.items():
            trace = traces.get(other)
            root = None if trace is None else root_of(trace)
            names = () if trace is None else (item.span.name for item in trace.spans)
            rows.append(
                {
                    "traceId": other.hex(),
                    "spanId": span_id.hex(),
                    "direction": direction,
                    "ownSpanIds": own_span_ids,
                    "rootServiceName": "" if root is None else root.origin.service_name,
                    "rootOperationName": "" if root is None else root.span.name,
                    "spanNames": list(dict.fromkeys(names))[:MAX_SPAN_NAMES],
                }
            )
            if (title := titles.get(other)) and root and title.name != root.span.name:
                rows[-1]["title"] = title.name
        return json_response(Links(links=rows))
