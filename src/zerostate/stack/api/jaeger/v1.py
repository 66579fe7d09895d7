"""Jaeger's legacy API, which Grafana and scripts use."""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.jaeger.adjusters import adjusted
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    bounded,
    check_tags,
    first,
    parse_bool,
    parse_duration_ns,
    parse_int,
    parse_kind,
    parse_tag_map,
    parse_tag_pair,
)
from zerostate.stack.api.responses import build_aside, legacy_answer, legacy_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.units import NS_PER_MS, NS_PER_US

MAX_SEARCH_TRACES: Final = 1_500
"""Most traces of one search: the most that Jaeger's page offers."""

DEFAULT_SEARCH_TRACES: Final = 100
"""Traces of a search that gives no limit: Jaeger's default."""

_NOT_FOUND: Final = "trace not found"
_PARTIAL: Final = {"msg": "the search took too long; there may be more, newer traces"}
_DAY_MS: Final = 24 * 3_600 * 1_000


def kind_name(kind: int) -> str:
    """Return a kind as Jaeger's operations list writes it; none is "internal"."""
    try:
        known = SpanKind(kind)
    except ValueError:
        return SpanKind.INTERNAL.name.lower()
    return (known or SpanKind.INTERNAL).name.lower()


def search_limit(given: tuple[str, str] | None) -> int:
    """Return how many traces a search returns, given name and text of its limit.

    A limit above `MAX_SEARCH_TRACES` counts as that.
    """
    if given is None:
        return DEFAULT_SEARCH_TRACES
    return min(parse_int(*given, 1, MAX_TIME_NS), MAX_SEARCH_TRACES)


@final
class LegacyApi:
    """``/api/services`` and its sisters."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the routes, each with its errors in the legacy envelope."""
        endpoints = {
            "/api/services": self._services,
            "/api/services/{service:path}/operations": self._operations_of_service,
            "/api/operations": self._operations,
            "/api/traces": self._search,
            "/api/traces/{trace_id}": self._trace,
            "/api/dependencies": self._dependencies,
        }
        return [Route(path, legacy_errors(one)) for path, one in endpoints.items()]

    async def _services(self, _request: Request) -> Response:
        services = await self._reader.services()
        return legacy_answer(services, len(services))

    async def _operations_of_service(self, request: Request) -> Response:
        operations = await self._reader.operations(request.path_params["service"])
        names = sorted({one.name for one in operations})
        return legacy_answer(names, len(names))

    async def _operations(self, request: Request) -> Response:
        params = request.query_params
        service = params.get("service")
        if not service:
            raise InvalidQueryError("parameter 'service' is required")
        kind = first(params, "spanKind")
        found = await self._reader.operations(
            service, None if kind is None else parse_kind(*kind)
        )
        data = [{"name": one.name, "spanKind": kind_name(one.kind)} for one in found]
        return legacy_answer(data, len(data))

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        found: Mapping[bytes, Trace | None]
        is_partial = False
        if trace_ids := params.getlist("traceID"):
            found = await self._by_id(trace_ids)
        else:
            page = await self._reader.find_page(self._query(params))
            found = {trace.trace_id: trace for trace in page.traces}
            is_partial = page.is_partial
        return await build_aside(
            partial(_answer_traces, found, _as_stored(params), [_PARTIAL] * is_partial)
        )

    async def _by_id(self, trace_ids: list[str]) -> dict[bytes, Trace | None]:
        if len(trace_ids) > MAX_SEARCH_TRACES:
            raise InvalidQueryError(
                f"parameter 'traceID' may be given {MAX_SEARCH_TRACES} times at most"
            )
        wanted = dict.fromkeys(
            [await find_trace_id(self._reader, "traceID", one) for one in trace_ids]
        )
        return {one: await self._reader.trace(one) for one in wanted}

    def _query(self, params: QueryParams) -> TraceQuery:
        tags = [parse_tag_pair("tag", bounded("tag", t)) for t in params.getlist("tag")]
        for text in params.getlist("tags"):
            tags += parse_tag_map("tags", bounded("tags", text))
        shortest, longest = (
            None if given is None else parse_duration_ns(*given)
            for given in (first(params, "minDuration"), first(params, "maxDuration"))
        )
        if shortest is not None and longest is not None and shortest > longest:
            raise InvalidQueryError(
                "parameter 'maxDuration' must not be less than 'minDuration'"
            )
        return TraceQuery(
            service=params.get("service") or None,
            operation=params.get("operation") or None,
            tags=check_tags(tags),
            start_min_ns=_time_ns(params, "start", NS_PER_US, 0),
            start_max_ns=_time_ns(params, "end", NS_PER_US, MAX_TIME_NS),
            duration_min_ns=shortest,
            duration_max_ns=longest,
            limit=search_limit(first(params, "limit")),
        )

    async def _trace(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceID", request.path_params["trace_id"]
        )
        trace = await self._reader.trace(trace_id)
        if trace is None:
            raise TraceNotFoundError(_NOT_FOUND)
        as_stored = _as_stored(request.query_params)
        return await build_aside(partial(_answer_traces, {trace_id: trace}, as_stored))

    async def _dependencies(self, request: Request) -> Response:
        params = request.query_params
        now_ns = self._clock.wall_ns()
        end_ns = _time_ns(params, "endTs", NS_PER_MS, now_ns)
        lookback_ns = _time_ns(params, "lookback", NS_PER_MS, _DAY_MS * NS_PER_MS)
        found = await self._reader.dependencies(max(0, end_ns - lookback_ns), end_ns)
        service = params.get("service")
        return legacy_answer(
            [
                {"parent": one.parent, "child": one.child, "callCount": one.call_count}
                for one in found
                if not service or service in (one.parent, one.child)
            ]
        )


def _as_stored(params: QueryParams) -> bool:
    raw = first(params, "raw")
    return raw is not None and parse_bool(*raw)


def _answer_traces(
    found: Mapping[bytes, Trace | None],
    as_stored: bool,  # noqa: FBT001 - bound by name
    errors: Iterable[Mapping[str, object]] = (),
) -> Response:
    traces = [trace for trace in found.values() if trace is not None]
    return legacy_answer(
        [trace_to_jaeger(one if as_stored else adjusted(one)) for one in traces],
        errors=[
            *errors,
            *(
                {"msg": _NOT_FOUND, "traceID": trace_id.hex()}
                for trace_id, trace in found.items()
                if trace is None
            ),
        ],
    )


def _time_ns(params: QueryParams, name: str, unit_ns: int, default_ns: int) -> int:
    given = first(params, name)
    if given is None:
        return default_ns
    return parse_int(*given, 0, MAX_TIME_NS // unit_ns) * unit_ns
