"""Jaeger's v3 HTTP API, used by the Jaeger UI since 2.19 and by the ZeroState UI."""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.jaeger.adjusters import adjusted, marked
from zerostate.stack.api.jaeger.large_traces import LargeTrace, load_trace
from zerostate.stack.api.jaeger.operation_listing import mark_truncated
from zerostate.stack.api.jaeger.otlp_json import pages_to_otlp, traces_to_otlp
from zerostate.stack.api.jaeger.summaries import qualify_services, summarise
from zerostate.stack.api.jaeger.v1 import search_limit
from zerostate.stack.api.paged_responses import paged_response
from zerostate.stack.api.paging import page_fields, parse_page_token
from zerostate.stack.api.params import (
    check_tags,
    get_param,
    parse_bool,
    parse_duration_ns,
    parse_kind,
    parse_rfc3339_ns,
    parse_tag_map,
)
from zerostate.stack.api.responses import (
    build_in_thread,
    json_response,
    lazy_response,
    v3_errors,
)
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp.model import kind_name
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.stack.store.evaluation.matching import overlapping
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import SpansetExpression

_SEARCH_PARAMS: Final = (
    *("serviceName", "operationName", "attributes", "traceql", "durationMin"),
    *("durationMax", "startTimeMin", "startTimeMax", "overlap", "searchDepth"),
    *("numTraces", "order", "pageToken", "rawTraces", "rootDuration", "namespaces"),
    "titles",
)
_KNOWN_PARAMS: Final = frozenset(
    f"query.{spelling}"
    for name in _SEARCH_PARAMS
    for spelling in (name, re.sub("([A-Z])", r"_\1", name).lower())
)


@final
class V3Api:
    """Handlers for ``/api/v3``. Parameters may be camelCase or, for Grafana, snake_case."""

    def __init__(self, reader: Reader, live: Reader | None = None) -> None:
        """`live` also has the unfinished spans, and serves ``running=true``."""
        self._reader = reader
        self._live = live or reader

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "/api/v3/services": self._services,
            "/api/v3/operations": self._operations,
            "/api/v3/traces": self._search,
            "/api/v3/traces/{trace_id:path}": self._trace,
            "/api/v3/trace-summaries": self._summaries,
        }
        return [Route(path, v3_errors(handler)) for path, handler in endpoints.items()]

    async def _services(self, _request: Request) -> Response:
        return json_response({"services": await self._reader.services()})

    async def _operations(self, request: Request) -> Response:
        params = request.query_params
        service = params.get("service")
        if not service:
            raise InvalidQueryError("parameter 'service' is required")
        kind = get_param(params, "spanKind", "span_kind")
        operations = await self._reader.operations(
            service, None if kind is None else parse_kind(*kind)
        )
        # Unspecified and internal kinds have the same name, so deduplicate.
        pairs = dict.fromkeys(
            (operation.name, kind_name(operation.kind)) for operation in operations
        )
        response = json_response(
            {"operations": [{"name": n, "spanKind": kind} for n, kind in pairs]}
        )
        return await mark_truncated(response, self._reader)

    async def _trace(self, request: Request) -> Response:
        running = get_param(request.query_params, "running")
        reader = self._live if running and parse_bool(*running) else self._reader
        trace_id = await find_trace_id(
            reader, "traceId", request.path_params["trace_id"]
        )
        trace = await load_trace(reader, trace_id)
        if trace is None:
            raise TraceNotFoundError("No traces found")
        raw = get_param(request.query_params, "rawTraces", "raw_traces")
        if isinstance(trace, LargeTrace):
            is_adjusted = raw is None or not parse_bool(*raw)
            pages = trace.pages(unique_ids=is_adjusted, warnings=is_adjusted)
            return await paged_response(pages_to_otlp(pages))
        return await build_in_thread(partial(_traces_response, [trace], raw))

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        page = await self._reader.find_page(
            replace(parse_query(params), truncated=True)
        )
        if not page.traces:
            raise TraceNotFoundError("No traces found")
        raw = _query_param(params, "rawTraces", "raw_traces")
        return await build_in_thread(partial(_traces_response, page.traces, raw))

    async def _summaries(self, request: Request) -> Response:
        query = replace(parse_query(request.query_params), summarised=True)
        page = await self._reader.find_page(query)
        after = None
        if len(page.traces) == query.limit and not query.longest_first:
            last = page.traces[-1]
            after = last.start_ns, last.trace_id

        param = _query_param(request.query_params, "rootDuration", "root_duration")
        with_root_duration = param is not None and parse_bool(*param)
        traces = list(page.traces)
        param = get_param(request.query_params, "query.namespaces")
        if param is not None and parse_bool(*param):
            traces = await qualify_services(self._reader, traces)
        param = get_param(request.query_params, "query.titles")
        ids = [trace.trace_id for trace in traces if param and parse_bool(*param)]
        titles = await self._reader.analysis.titles(ids) if ids else {}

        def summaries() -> Response:
            items = [
                summarise(trace, with_root_duration=with_root_duration)
                | ({"title": t._asdict()} if (t := titles.get(trace.trace_id)) else {})
                for trace in traces
            ]
            return json_response(
                {"summaries": items, **page_fields(after, is_partial=page.is_partial)}
            )

        return await build_in_thread(summaries)


def _traces_response(traces: Iterable[Trace], raw: tuple[str, str] | None) -> Response:
    """Return `traces` as OTLP/JSON, adjusted unless the parameter `raw` is true."""
    is_raw = raw is not None and parse_bool(*raw)
    return lazy_response(traces_to_otlp(map(marked if is_raw else adjusted, traces)))


def parse_query(
    params: QueryParams, default_range_ns: tuple[int, int] | None = None
) -> TraceQuery:
    """Parse the ``query.*`` parameters.

    The time range is required unless `default_range_ns` is set.
    """
    _reject_unknown(params)
    start_ns, end_ns = default_range_ns or (None, None)
    service = _query_param(params, "serviceName", "service_name")
    operation = _query_param(params, "operationName", "operation_name")
    tags = _query_param(params, "attributes")
    depth = _query_param(
        params, "searchDepth", "search_depth", "numTraces", "num_traces"
    )
    # Not length-checked here: the TraceQL parser has a higher limit.
    traceql = params.get("query.traceql")
    query = TraceQuery(
        traceql=_spans(traceql) if traceql else None,
        service=None if service is None else service[1],
        operation=None if operation is None else operation[1],
        tags=check_tags(() if tags is None else parse_tag_map(*tags)),
        start_min_ns=_time_ns(params, "startTimeMin", "start_time_min", start_ns),
        start_max_ns=_time_ns(params, "startTimeMax", "start_time_max", end_ns),
        duration_min_ns=_duration_ns(params, "durationMin", "duration_min"),
        duration_max_ns=_duration_ns(params, "durationMax", "duration_max"),
        limit=search_limit(depth),
        longest_first=_is_longest_first(params),
        after=parse_page_token(_query_param(params, "pageToken", "page_token")),
    )
    if query.after is not None and query.longest_first:
        raise InvalidQueryError(
            "parameter 'query.pageToken' cannot be combined with query.order=longest, "
            "which returns a single page"
        )
    overlap = _query_param(params, "overlap")
    return overlapping(query) if overlap and parse_bool(*overlap) else query


def _reject_unknown(params: QueryParams) -> None:
    """Reject search parameters that would be ignored, which would give wrong results."""
    for name, value in params.multi_items():
        if value and name.startswith("query.") and name not in _KNOWN_PARAMS:
            expected = ", ".join(f"query.{known}" for known in _SEARCH_PARAMS)
            raise InvalidQueryError(
                f"parameter {name[:80]!r} is not supported; expected one of {expected}"
            )


def _spans(query: str) -> SpansetExpression:
    root = parse(query).root
    if isinstance(root, SpansetExpression):
        return root
    raise InvalidQueryError(
        "expected a TraceQL query that selects spans, got a metrics query"
    )


def _query_param(params: QueryParams, *names: str) -> tuple[str, str] | None:
    return get_param(params, *(f"query.{name}" for name in names))


def _is_longest_first(params: QueryParams) -> bool:
    name, order = _query_param(params, "order") or ("query.order", "newest")
    if order not in ("newest", "longest"):
        raise InvalidQueryError(
            f"parameter '{name}' must be newest or longest, got {order[:80]!r}"
        )
    return order == "longest"


def _time_ns(
    params: QueryParams, camel: str, snake: str, default_ns: int | None
) -> int:
    if param := _query_param(params, camel, snake):
        return parse_rfc3339_ns(*param)
    if default_ns is None:
        raise InvalidQueryError(f"parameter 'query.{camel}' is required")
    return default_ns


def _duration_ns(params: QueryParams, camel: str, snake: str) -> int | None:
    param = _query_param(params, camel, snake)
    return None if param is None else parse_duration_ns(*param)
