"""The stack samples of a span, as hot lines and a flame graph."""

from collections.abc import Iterator
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import TraceNotFoundError
from zerostate.stack.api.native.trace.trace_schemas import (
    CodeLine,
    FlameFrame,
    SpanProfile,
    TimedLine,
)
from zerostate.stack.api.params import parse_span_id
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp import Span
from zerostate.stack.store import Reader
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    FlameNode,
    Frame,
    Profile,
    Times,
    decode_profile,
)

MAX_LINES: Final = 10


@final
class ProfilesApi:
    """``/api/zs/traces/{trace_id}/spans/{span_id}/profile``, with errors in the v3 envelope."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        path = "/api/zs/traces/{trace_id}/spans/{span_id}/profile"
        return [Route(path, v3_errors(self._profile))]

    async def _profile(self, request: Request) -> Response:
        params = request.path_params
        trace_id = await find_trace_id(self._reader, "traceId", params["trace_id"])
        span_id = parse_span_id("spanId", params["span_id"])
        for row in await self._reader.spans(trace_id, span_id):
            if profile := profile_of(row.span):
                return json_response(_profile_json(profile))
        raise TraceNotFoundError("the span has no stack samples")


def profile_of(span: Span) -> Profile | None:
    events = (event for event in span.events if event.name == PROFILE_EVENT)
    return next((decode_profile(dict(event.attributes)) for event in events), None)


def _profile_json(profile: Profile) -> SpanProfile:
    return {
        "samples": profile.samples,
        "wallNanos": profile.total.wall_ns,
        "position": [_line(frame) for frame in profile.position()],
        "lines": [
            {**_timed(profile, frame, times), "callee": callee}
            for frame, times, callee in profile.hot_lines()[:MAX_LINES]
        ],
        "flameGraph": list(_frames(profile, profile.flame_graph(), 0, 0)),
    }


def _line(frame: Frame) -> CodeLine:
    return {
        "function": frame.function,
        "file": frame.file,
        "line": frame.line,
        "isApplication": frame.is_application,
        "source": frame.source,
    }


def _timed(profile: Profile, frame: Frame, times: Times) -> TimedLine:
    cpu_ns = times.cpu_ns if profile.has_cpu else None
    return {**_line(frame), "wallNanos": times.wall_ns, "cpuNanos": cpu_ns}


def _frames(
    profile: Profile, node: FlameNode, depth: int, offset_ns: int
) -> Iterator[FlameFrame]:
    for child in sorted(node.children.values(), key=lambda c: -c.times.wall_ns):
        if child.frame is not None:
            timed = _timed(profile, child.frame, child.times)
            yield {**timed, "depth": depth, "offsetNanos": offset_ns}
        yield from _frames(profile, child, depth + 1, offset_ns)
        offset_ns += child.times.wall_ns
