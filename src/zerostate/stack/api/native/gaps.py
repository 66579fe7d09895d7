"""The facts that services do not send."""

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.window import parse_window
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.gaps.sampling import sampling_gaps
from zerostate.stack.gaps.search import GapSearch
from zerostate.stack.store import LogReader, Reader
from zerostate.trace_analysis.gaps.kinds import GapKind


def gaps_route(
    reader: Reader,
    logs: LogReader | None,
    clock: Clock,
    rates: InferredRates | None = None,
) -> Route:
    async def listed(request: Request) -> Response:
        params = request.query_params
        kinds = _parse_kinds(params.get("kinds", ""))
        now_ns = clock.wall_ns()
        window = await parse_window(params, reader, now_ns)
        search = GapSearch(reader, logs, window, kinds, now_ns)
        service = params.get("service", "")
        body = await search.gaps(service)
        if rates and GapKind.SAMPLING in kinds:
            body["gaps"][:0] = sampling_gaps(window, rates, service, now_ns)
        return json_response(body)

    return Route("/api/zs/gaps", v3_errors(listed))


def _parse_kinds(text: str) -> set[GapKind]:
    try:
        return set(map(GapKind, text.split(","))) if text else set(GapKind)
    except ValueError as exc:
        raise InvalidQueryError(
            f"invalid parameter 'kinds': {text[:100]!r}; expected some of {','.join(GapKind)}"
        ) from exc
