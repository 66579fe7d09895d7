"""The facts that services do not send."""

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.window import parse_window
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.derived.weighted_rollups import with_inferred_weights
from zerostate.stack.gaps.sampling import missing_span_gaps, sampling_gaps
from zerostate.stack.gaps.schemas import Gap
from zerostate.stack.gaps.search import GapSearch
from zerostate.stack.selection.window import Window
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.trace_analysis.gaps.kinds import GapKind


def gaps_route(
    reader: Reader,
    logs: LogReader | None,
    clock: Clock,
    rates: InferredRates,
    metrics: MetricStore | None,
) -> Route:
    async def of_sampling(window: Window, service: str, now_ns: int) -> list[Gap]:
        inferred = sampling_gaps(window, rates, service, now_ns) if rates else []
        if metrics is None:
            return inferred
        weighted = with_inferred_weights(reader, rates)
        missing = await missing_span_gaps(window, weighted, metrics, service, now_ns)
        # A service has one gap of each kind, and missing spans are the greater loss.
        gaps = {each["service"]: each for each in (*inferred, *missing)}
        return [gaps[name] for name in sorted(gaps)]

    async def listed(request: Request) -> Response:
        params = request.query_params
        kinds = _parse_kinds(params.get("kinds", ""))
        now_ns = clock.wall_ns()
        window = await parse_window(params, reader, now_ns)
        search = GapSearch(reader, logs, window, kinds, now_ns)
        service = params.get("service", "")
        body = await search.gaps(service)
        if GapKind.SAMPLING in kinds:
            body["gaps"][:0] = await of_sampling(window, service, now_ns)
        return json_response(body)

    return Route("/api/zs/gaps", v3_errors(listed))


def _parse_kinds(text: str) -> set[GapKind]:
    try:
        return set(map(GapKind, text.split(","))) if text else set(GapKind)
    except ValueError as exc:
        raise InvalidQueryError(
            f"invalid parameter 'kinds': {text[:100]!r}; expected some of {','.join(GapKind)}"
        ) from exc
