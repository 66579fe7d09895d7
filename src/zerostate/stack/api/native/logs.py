"""Log search by content and by trace id, and the lines around a record."""

import re
from dataclasses import replace
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock, SystemClock
from zerostate.errors import InvalidQueryError, TraceNotFoundError
from zerostate.stack.api.jaeger.summaries import service_names_around
from zerostate.stack.api.native.schemas import Logs, LogServices, LogVolume
from zerostate.stack.api.params import (
    check_tags,
    get_param,
    parse_int,
    parse_span_id,
    parse_tag_map,
    parse_trace,
)
from zerostate.stack.api.responses import (
    build_in_thread,
    json_response,
    lazy_response,
    v3_errors,
)
from zerostate.stack.api.time_range import inclusive_range_ns
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp import attributes_to_json, log_record_to_json
from zerostate.stack.otlp.log_model import SEVERITIES, SEVERITY_NUMBERS, severity_name
from zerostate.stack.selection.log_queries import in_namespace
from zerostate.stack.store import LogPage, LogQuery, LogReader, Reader, StoredLog
from zerostate.stack.store.log_context import (
    DIGEST_BYTES,
    MAX_SIMULTANEOUS,
    LogContext,
    LogId,
    find_context,
    log_id,
)
from zerostate.stack.store.model.log_field_values import MAX_FIELD_CHARS, field_values
from zerostate.stack.store.model.log_reading import fields_of
from zerostate.stack.store.model.log_templates import fill_template
from zerostate.stack.store.model.logs import MAX_WORDS, search_terms
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.trace_analysis.reading.log_fields import encodable
from zerostate.trace_analysis.reading.log_messages import message_field

MAX_LOGS: Final = 1_000

_DEFAULT_LOGS: Final = 100

MAX_CONTEXT_LINES: Final = 200
"""On each side of a record. Both sides together are smaller than a page of a search."""

_DEFAULT_CONTEXT_LINES: Final = 10

VOLUME_STEPS: Final = 60

_MAX_SKIPPED: Final = 10**6
"""Maximum offset among records with the same timestamp in a page token."""

_TOKEN: Final = re.compile(r"([0-9]{1,20})-([0-9]{1,7})", re.ASCII)
_ID: Final = re.compile(rf"([0-9]{{1,20}})-([0-9a-f]{{{2 * DIGEST_BYTES}}})")
_TIMES: Final = ("start", "end", "since")


@final
class LogsApi:
    def __init__(
        self, logs: LogReader, reader: Reader, clock: Clock | None = None
    ) -> None:
        self._logs = logs
        self._reader = reader
        self._clock = clock or SystemClock()

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "/api/zs/logs": self._search,
            "/api/zs/logs/context": self._context,
            "/api/zs/logs/services": self._services,
            "/api/zs/logs/volume": self._volume,
        }
        return [Route(path, v3_errors(handler)) for path, handler in endpoints.items()]

    async def _search(self, request: Request) -> Response:
        params = request.query_params
        query = _with_arrival(await self._query(params), params)
        page = await self._logs.find(query)
        if get_param(params, "arrivedAfter") is None:
            page = replace(page, position=None)
        elif page.position is None and (query.arrived_after or query.arrived_until):
            raise InvalidQueryError(
                "this store does not know the order of arrival; omit 'arrivedAfter' and "
                "'arrivedUntil'"
            )
        return await build_in_thread(partial(_page_response, page))

    async def _context(self, request: Request) -> Response:
        params = request.query_params
        service, lines, duplicate = (
            get_param(params, name) for name in ("service", "lines", "duplicate")
        )
        if service is None:
            raise InvalidQueryError("parameter 'service' is required")
        context = await find_context(
            self._logs,
            service[1],
            _log_id(params.get("id", "")),
            parse_int(*lines, 1, MAX_CONTEXT_LINES)
            if lines
            else _DEFAULT_CONTEXT_LINES,
            parse_int(*duplicate, 0, MAX_SIMULTANEOUS) if duplicate else 0,
        )
        if context is None:
            raise TraceNotFoundError(
                "log record not found: it has expired or was deleted, or more than "
                f"{MAX_SIMULTANEOUS:,} records of its service have the same timestamp"
            )
        return await build_in_thread(partial(_context_response, context))

    async def _volume(self, request: Request) -> Response:
        params = request.query_params
        query = await self._query(params)
        if query.end_ns == END_OF_TIME_NS:
            raise InvalidQueryError("parameter 'start' is required")
        # The steps exclude the end of the range, even if that is the present instant.
        end_ns = query.end_ns + 1 if get_param(params, "end") else query.end_ns
        step_ns = -((query.start_ns - end_ns) // VOLUME_STEPS)
        counts = await self._logs.volume(replace(query, end_ns=end_ns - 1), step_ns)
        steps = -((query.start_ns - end_ns) // step_ns)
        volume: LogVolume = {
            "startTimeUnixNano": str(query.start_ns),
            "stepNanos": step_ns,
            "counts": {
                ("UNSPECIFIED", *SEVERITIES)[level]: [
                    level_counts.get(step, 0) for step in range(steps)
                ]
                for level, level_counts in sorted(counts.items())
                if 0 <= level <= len(SEVERITIES)
            },
        }
        return json_response(volume)

    async def _query(self, params: QueryParams) -> LogQuery:
        query = log_query(params, self._clock.wall_ns())
        query = replace(query, environment=params.get("environment", ""))
        query = await in_namespace(query, self._logs)
        if param := get_param(params, "traceId"):
            trace_id = await find_trace_id(self._reader, *param)
            return replace(query, trace_id=trace_id)
        return query

    async def _services(self, _request: Request) -> Response:
        plain = set(await self._logs.services())
        traced = await service_names_around(self._reader, [self._clock.wall_ns()])
        qualified = {shown for (name, _), shown in traced.items() if name in plain}
        return json_response(LogServices(services=sorted(plain | qualified)))


def log_query(params: QueryParams, now_ns: int) -> LogQuery:
    """Parse log search parameters.

    A search by trace id covers all time unless a time range is specified.
    """
    trace, span, severity, tags, limit = (
        get_param(params, name)
        for name in ("traceId", "spanId", "severity", "attributes", "limit")
    )
    logger = get_param(params, "logger")
    query = LogQuery(
        service=params.get("service") or None,
        severity_min=_severity(*severity) if severity else 0,
        words=_words(get_param(params, "words")),
        excluded_words=_words(get_param(params, "exclude")),
        logger=logger[1] if logger else "",
        tags=check_tags(parse_tag_map(*tags) if tags else ()),
        trace_id=parse_trace(*trace) if trace else b"",
        span_id=parse_span_id(*span) if span else b"",
        limit=parse_int(*limit, 1, MAX_LOGS) if limit else _DEFAULT_LOGS,
        after=_page_token(get_param(params, "pageToken")),
        oldest_first=_is_oldest_first(params),
    )
    if trace and not any(map(params.get, _TIMES)):
        return query
    start_ns, end_ns = inclusive_range_ns(params, now_ns)
    return replace(query, start_ns=start_ns, end_ns=end_ns)


def _with_arrival(query: LogQuery, params: QueryParams) -> LogQuery:
    """Add the positions. After one, a search covers all time unless it has a time range."""
    after, until = (
        get_param(params, name) for name in ("arrivedAfter", "arrivedUntil")
    )
    query = replace(
        query,
        arrived_after=parse_int(*after, 0, END_OF_TIME_NS) if after else 0,
        arrived_until=parse_int(*until, 1, END_OF_TIME_NS) if until else None,
    )
    if query.arrived_after and not any(map(params.get, _TIMES)):
        return replace(query, start_ns=0, end_ns=END_OF_TIME_NS)
    return query


def _severity(name: str, text: str) -> int:
    if text.isdigit():
        return parse_int(name, text, 0, len(SEVERITY_NUMBERS))
    number = SEVERITY_NUMBERS.get(text.upper())
    if number is None:
        raise InvalidQueryError(
            f"parameter '{name}' must be trace, debug, info, warn, error, fatal or a number "
            f"up to {len(SEVERITY_NUMBERS)}, got {text[:80]!r}"
        )
    return number


def _words(param: tuple[str, str] | None) -> tuple[str, ...]:
    if param is None:
        return ()
    name, text = param
    words = search_terms(text)
    if len(words) > MAX_WORDS:
        raise InvalidQueryError(
            f"parameter '{name}' has {len(words)} words; the limit is {MAX_WORDS}"
        )
    return words


def _is_oldest_first(params: QueryParams) -> bool:
    order = params.get("order") or "newest"
    if order not in ("newest", "oldest"):
        raise InvalidQueryError(
            f"parameter 'order' must be newest or oldest, got {order[:80]!r}"
        )
    return order == "oldest"


def _page_token(param: tuple[str, str] | None) -> tuple[int, int] | None:
    if param is None:
        return None
    name, text = param
    token = _TOKEN.fullmatch(text)
    if token is None or int(token[2]) > _MAX_SKIPPED:
        raise InvalidQueryError(
            f"parameter '{name}' must be the nextPageToken of a previous response, "
            f"got {text[:80]!r}"
        )
    return int(token[1]), int(token[2])


def _log_id(text: str) -> LogId:
    parts = _ID.fullmatch(text)
    if parts is None or int(parts[1]) > END_OF_TIME_NS:
        raise InvalidQueryError(
            f"parameter 'id' must be the id of a log record, got {text[:80]!r}"
        )
    return LogId(int(parts[1]), bytes.fromhex(parts[2]))


def _context_response(context: LogContext) -> Response:
    return lazy_response(
        {
            "before": map(log_json, context.before),
            "log": log_json(context.log),
            "after": map(log_json, context.after),
            **({"partial": True} if context.is_partial else {}),
        }
    )


def _page_response(page: LogPage) -> Response:
    content = Logs(logs=[])
    if page.after is not None:
        time_ns, count = page.after
        content["nextPageToken"] = f"{time_ns}-{count}"
    if page.is_partial:
        content["partial"] = True
    if page.position is not None:
        content["position"] = str(page.position)
    return lazy_response({**content, "logs": map(log_json, page.logs)})


def log_json(stored: StoredLog) -> dict[str, object]:
    origin, reading = stored.origin, stored.reading
    record = replace(stored.record, trace_id=reading.trace_id, span_id=reading.span_id)
    has_level = record.severity_text or severity_name(record.severity)
    level = "" if has_level else severity_name(reading.severity)
    time_ns, digest = log_id(stored)
    stated = encodable(message_field(fields_of(record.body))[:MAX_FIELD_CHARS])
    return {
        "id": f"{time_ns}-{digest.hex()}",
        "service": origin.service_name,
        **log_record_to_json(record),
        **({"message": text} if (text := fill_template(record)) else {}),
        **({"bodyMessage": stated} if stated else {}),
        **({"level": level} if level else {}),
        "effectiveSeverity": reading.severity,
        **({"logger": reading.logger} if reading.logger else {}),
        **({"fields": fields} if (fields := field_values(record)) else {}),
        "resource": {"attributes": attributes_to_json(origin.resource.attributes)},
        "scope": {
            "name": origin.scope.name,
            "version": origin.scope.version,
            "attributes": attributes_to_json(origin.scope.attributes),
        },
    }
