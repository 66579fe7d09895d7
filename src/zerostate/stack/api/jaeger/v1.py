"""Jaeger's v1 HTTP API, used by Grafana and scripts."""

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
from zerostate.stack.api.jaeger.dependencies import dependency_links
from zerostate.stack.api.jaeger.json_model import (
    JsonDict,
    encodable_trace,
    pages_to_jaeger,
)
from zerostate.stack.api.jaeger.large_traces import LargeTrace, load_trace
from zerostate.stack.api.jaeger.operation_listing import mark_truncated
from zerostate.stack.api.paged_responses import paged_response
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    bounded,
    check_tags,
    get_param,
    parse_bool,
    parse_duration_ns,
    parse_int,
    parse_kind,
    parse_tag_map,
    parse_tag_pair,
)
from zerostate.stack.api.responses import (
    build_in_thread,
    lazy_response,
    v1_envelope,
    v1_errors,
    v1_response,
)
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp.model import kind_name
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.stack.store.context.result_memory import reserved_bytes
from zerostate.units import NS_PER_MS, NS_PER_US

MAX_SEARCH_TRACES: Final = 1_500
"""Maximum traces per search, as in the Jaeger UI."""

DEFAULT_SEARCH_TRACES: Final = 100
"""Default search limit, as in Jaeger."""

_MAX_INLINE_BYTES: Final = 64_000
"""Spans up to this size are encoded in about 1 ms, which is not worth a thread switch."""

_NOT_FOUND: Final = "trace not found"
_PARTIAL: Final = {"msg": "search timed out; newer matching traces may be missing"}
_DAY_MS: Final = 24 * 3_600 * 1_000


def search_limit(param: tuple[str, str] | None) -> int:
    """Parse the search limit, clamping it to `MAX_SEARCH_TRACES`."""
    if param is None:
        return DEFAULT_SEARCH_TRACES
    return min(parse_int(*param, 1, MAX_TIME_NS), MAX_SEARCH_TRACES)


@final
class V1Api:
    """Handlers for services, operations, traces and dependencies, with v1 error envelopes."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "/api/services": self._services,
            "/api/services/{service:path}/operations": self._operations_of_service,
            "/api/operations": self._operations,
            "/api/traces": self._search,
            "/api/traces/{trace_id}": self._trace,
            "/api/dependencies": self._dependencies,
        }
        return [Route(path, v1_errors(handler)) for path, handler in endpoints.items()]

    async def _services(self, _request: Request) -> Response:
        services = await self._reader.services()
        return v1_response(services, len(services))

    async def _operations_of_service(self, request: Request) -> Response:
        operations = await self._reader.operations(request.path_params["service"])
        names = sorted({operation.name for operation in operations})
        return await mark_truncated(v1_response(names, len(names)), self._reader)

    async def _operations(self, request: Request) -> Response:
        params = request.query_params
        service = params.get("service")
        if not service:
            raise InvalidQueryError("parameter 'service' is required")
        kind = get_param(params, "spanKind")
        operations = await self._reader.operations(
            service, None if kind is None else parse_kind(*kind)
        )
        data = [
            {"name": operation.name, "spanKind": kind_name(operation.kind)}
            for operation in operations
        ]
        return await mark_truncated(v1_response(data, len(data)), self._reader)

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        traces_by_id: Mapping[bytes, Trace | LargeTrace | None]
        is_partial = False
        if trace_ids := params.getlist("traceID"):
            traces_by_id = await self._by_id(trace_ids)
        else:
            page = await self._reader.find_page(self._query(params))
            traces_by_id = {trace.trace_id: trace for trace in page.traces}
            is_partial = page.is_partial
        return await _traces_response(
            traces_by_id, [_PARTIAL] if is_partial else [], is_raw=_is_raw(params)
        )

    async def _by_id(
        self, trace_ids: list[str]
    ) -> dict[bytes, Trace | LargeTrace | None]:
        if len(trace_ids) > MAX_SEARCH_TRACES:
            raise InvalidQueryError(
                f"parameter 'traceID' may be repeated at most {MAX_SEARCH_TRACES} times"
            )
        unique_ids = dict.fromkeys(
            [
                await find_trace_id(self._reader, "traceID", trace_id)
                for trace_id in trace_ids
            ]
        )
        return {key: await load_trace(self._reader, key) for key in unique_ids}

    def _query(self, params: QueryParams) -> TraceQuery:
        tags = [parse_tag_pair("tag", bounded("tag", t)) for t in params.getlist("tag")]
        for text in params.getlist("tags"):
            tags += parse_tag_map("tags", bounded("tags", text))
        shortest, longest = (
            None if param is None else parse_duration_ns(*param)
            for param in (
                get_param(params, "minDuration"),
                get_param(params, "maxDuration"),
            )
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
            limit=search_limit(get_param(params, "limit")),
            truncated=True,
        )

    async def _trace(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceID", request.path_params["trace_id"]
        )
        trace = await load_trace(self._reader, trace_id)
        if trace is None:
            raise TraceNotFoundError(_NOT_FOUND)
        is_raw = _is_raw(request.query_params)
        return await _traces_response({trace_id: trace}, is_raw=is_raw)

    async def _dependencies(self, request: Request) -> Response:
        params = request.query_params
        now_ns = self._clock.wall_ns()
        end_ns = _time_ns(params, "endTs", NS_PER_MS, now_ns)
        lookback_ns = _time_ns(params, "lookback", NS_PER_MS, _DAY_MS * NS_PER_MS)
        edges = await dependency_links(
            self._reader, max(0, end_ns - lookback_ns), end_ns
        )
        service = params.get("service")
        return v1_response(
            [
                {
                    "parent": edge.parent,
                    "child": edge.child,
                    "callCount": edge.call_count,
                }
                for edge in edges
                if not service or service in (edge.parent, edge.child)
            ]
        )


def _is_raw(params: QueryParams) -> bool:
    raw = get_param(params, "raw")
    return raw is not None and parse_bool(*raw)


async def _traces_response(
    traces_by_id: Mapping[bytes, Trace | LargeTrace | None],
    errors: Iterable[Mapping[str, object]] = (),
    *,
    is_raw: bool,
) -> Response:
    def encode(trace: Trace | LargeTrace) -> JsonDict:
        if isinstance(trace, LargeTrace):
            pages = trace.pages(unique_ids=not is_raw, warnings=not is_raw)
            return pages_to_jaeger(trace.trace_id, pages)
        return encodable_trace(trace if is_raw else adjusted(trace), lazy=not is_small)

    traces = [trace for trace in traces_by_id.values() if trace is not None]
    is_paged = any(isinstance(trace, LargeTrace) for trace in traces)
    is_small = not is_paged and 0 < reserved_bytes() <= _MAX_INLINE_BYTES
    missing = (
        {"msg": _NOT_FOUND, "traceID": trace_id.hex()}
        for trace_id, trace in traces_by_id.items()
        if trace is None
    )
    envelope = v1_envelope(map(encode, traces), errors=[*errors, *missing])
    if is_paged:
        data = await build_in_thread(lambda: list(map(encode, traces)))
        return await paged_response(envelope | {"data": data})
    if is_small:
        return lazy_response(envelope | {"data": list(map(encode, traces))})
    return await build_in_thread(partial(lazy_response, envelope))


def _time_ns(params: QueryParams, name: str, unit_ns: int, default_ns: int) -> int:
    param = get_param(params, name)
    if param is None:
        return default_ns
    return parse_int(*param, 0, MAX_TIME_NS // unit_ns) * unit_ns
