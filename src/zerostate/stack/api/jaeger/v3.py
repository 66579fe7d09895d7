"""Jaeger's v3 API, which Jaeger's page uses from 2.19 on, and ours."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.jaeger.adjusters import adjusted
from zerostate.stack.api.jaeger.otlp_json import traces_to_otlp
from zerostate.stack.api.jaeger.summaries import summarise
from zerostate.stack.api.jaeger.v1 import kind_name, search_limit
from zerostate.stack.api.paging import page_fields, parse_page_token
from zerostate.stack.api.params import (
    check_tags,
    first,
    parse_bool,
    parse_duration_ns,
    parse_kind,
    parse_rfc3339_ns,
    parse_tag_map,
)
from zerostate.stack.api.responses import answer, build_aside, v3_errors
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.stack.traceql import parse
from zerostate.stack.traceql.syntax import Spans


@final
class V3Api:
    """``/api/v3``; parameters in camelCase and, as Grafana sends them, snake_case."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def routes(self) -> list[BaseRoute]:
        """Return the routes, each with its errors in the v3 envelope."""
        endpoints = {
            "/api/v3/services": self._services,
            "/api/v3/operations": self._operations,
            "/api/v3/traces": self._search,
            "/api/v3/traces/{trace_id:path}": self._trace,
            "/api/v3/trace-summaries": self._summaries,
        }
        return [Route(path, v3_errors(one)) for path, one in endpoints.items()]

    async def _services(self, _request: Request) -> Response:
        return answer({"services": await self._reader.services()})

    async def _operations(self, request: Request) -> Response:
        params = request.query_params
        service = params.get("service")
        if not service:
            raise InvalidQueryError("parameter 'service' is required")
        kind = first(params, "spanKind", "span_kind")
        found = await self._reader.operations(
            service, None if kind is None else parse_kind(*kind)
        )
        # Unspecified and internal read the same here.
        pairs = dict.fromkeys((one.name, kind_name(one.kind)) for one in found)
        return answer(
            {"operations": [{"name": n, "spanKind": kind} for n, kind in pairs]}
        )

    async def _trace(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        trace = await self._reader.trace(trace_id)
        if trace is None:
            raise TraceNotFoundError("No traces found")
        raw = first(request.query_params, "rawTraces", "raw_traces")
        return await build_aside(partial(_answer_traces, [trace], raw))

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        page = await self._reader.find_page(parse_query(params))
        if not page.traces:
            raise TraceNotFoundError("No traces found")
        raw = _given(params, "rawTraces", "raw_traces")
        return await build_aside(partial(_answer_traces, page.traces, raw))

    async def _summaries(self, request: Request) -> Response:
        query = replace(parse_query(request.query_params), summarised=True)
        page = await self._reader.find_page(query)
        after = None
        if len(page.traces) == query.limit and not query.longest_first:
            last = page.traces[-1]
            after = last.start_ns, last.trace_id

        given = _given(request.query_params, "rootDuration", "root_duration")
        with_root_duration = given is not None and parse_bool(*given)

        def summaries() -> Response:
            found = [
                summarise(one, with_root_duration=with_root_duration)
                for one in page.traces
            ]
            return answer(
                {"summaries": found, **page_fields(after, is_partial=page.is_partial)}
            )

        return await build_aside(summaries)


def _answer_traces(traces: Iterable[Trace], raw: tuple[str, str] | None) -> Response:
    """Answer with `traces`, as stored if the parameter `raw` is given and true."""
    as_stored = raw is not None and parse_bool(*raw)
    return answer(traces_to_otlp(traces if as_stored else map(adjusted, traces)))


def parse_query(
    params: QueryParams, default_range_ns: tuple[int, int] | None = None
) -> TraceQuery:
    """Return the search that the parameters ``query.*`` describe.

    Its time range is required unless there is a `default_range_ns`.
    """
    start_ns, end_ns = default_range_ns or (None, None)
    service = _given(params, "serviceName", "service_name")
    operation = _given(params, "operationName", "operation_name")
    tags = _given(params, "attributes")
    depth = _given(params, "searchDepth", "search_depth", "numTraces", "num_traces")
    # Its parser has a limit of its own, which is higher.
    traceql = params.get("query.traceql")
    return TraceQuery(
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
        after=parse_page_token(_given(params, "pageToken", "page_token")),
    )


def _spans(query: str) -> Spans:
    root = parse(query).root
    if isinstance(root, Spans):
        return root
    raise InvalidQueryError("this query computes metrics, but a search is for spans")


def _given(params: QueryParams, *names: str) -> tuple[str, str] | None:
    return first(params, *(f"query.{name}" for name in names))


def _is_longest_first(params: QueryParams) -> bool:
    name, order = _given(params, "order") or ("query.order", "newest")
    if order not in ("newest", "longest"):
        raise InvalidQueryError(
            f"parameter '{name}' must be newest or longest, is {order[:80]!r}"
        )
    return order == "longest"


def _time_ns(
    params: QueryParams, camel: str, snake: str, default_ns: int | None
) -> int:
    if given := _given(params, camel, snake):
        return parse_rfc3339_ns(*given)
    if default_ns is None:
        raise InvalidQueryError(f"parameter 'query.{camel}' is required")
    return default_ns


def _duration_ns(params: QueryParams, camel: str, snake: str) -> int | None:
    given = _given(params, camel, snake)
    return None if given is None else parse_duration_ns(*given)
