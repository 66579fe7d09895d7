"""Log records: found by what they say, and by the trace that they belong to."""

import re
from dataclasses import replace
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock, SystemClock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import (
    check_tags,
    first,
    parse_int,
    parse_span_id,
    parse_tag_map,
    parse_trace,
)
from zerostate.stack.api.responses import (
    answer,
    build_aside,
    v3_errors,
)
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.otlp import attributes_to_json, log_record_to_json
from zerostate.stack.otlp.log_model import SEVERITIES, SEVERITY_NUMBERS
from zerostate.stack.store import LogPage, LogQuery, LogReader, Reader, StoredLog
from zerostate.stack.store.records import END_OF_TIME_NS

MAX_LOGS: Final = 1_000
"""Log records on a page."""

_DEFAULT_LOGS: Final = 100

VOLUME_STEPS: Final = 60
"""Steps in which log records are counted over time."""

MAX_WORDS: Final = 16
"""Words in one search; each is looked for in every body that meets the rest."""

_MAX_SKIPPED: Final = 10**6
"""Records of the same nanosecond that pages can go through."""

_WORDS: Final = re.compile(r'"([^"]*)"|([^\s"]+)')
_TOKEN: Final = re.compile(r"([0-9]{1,20})-([0-9]{1,7})", re.ASCII)
_TIMES: Final = ("start", "end", "since")


@final
class LogsApi:
    """``/api/zs/logs``."""

    def __init__(
        self, logs: LogReader, reader: Reader, clock: Clock | None = None
    ) -> None:
        self._logs = logs
        self._reader = reader
        self._clock = clock or SystemClock()

    def routes(self) -> list[BaseRoute]:
        """Return the routes, with their errors in the v3 envelope."""
        endpoints = {
            "/api/zs/logs": self._search,
            "/api/zs/logs/services": self._services,
            "/api/zs/logs/volume": self._volume,
        }
        return [Route(path, v3_errors(one)) for path, one in endpoints.items()]

    async def _search(self, request: Request) -> Response:
        query = await self._query(request.query_params)
        page = await self._logs.find(query)
        return await build_aside(partial(_answer_page, page))

    async def _volume(self, request: Request) -> Response:
        params = request.query_params
        query = await self._query(params)
        if query.end_ns == END_OF_TIME_NS:
            raise InvalidQueryError("parameter 'start' is required")
        step_ns = -((query.start_ns - query.end_ns) // VOLUME_STEPS)
        counts = await self._logs.volume(
            replace(query, end_ns=query.end_ns - 1), step_ns
        )
        steps = -((query.start_ns - query.end_ns) // step_ns)
        return answer(
            {
                "startTimeUnixNano": str(query.start_ns),
                "stepNanos": step_ns,
                "counts": {
                    ("UNSPECIFIED", *SEVERITIES)[level]: [
                        of_level.get(step, 0) for step in range(steps)
                    ]
                    for level, of_level in sorted(counts.items())
                    if 0 <= level <= len(SEVERITIES)
                },
            }
        )

    async def _query(self, params: QueryParams) -> LogQuery:
        query = log_query(params, self._clock.wall_ns())
        if given := first(params, "traceId"):
            trace_id = await find_trace_id(self._reader, *given)
            return replace(query, trace_id=trace_id)
        return query

    async def _services(self, _request: Request) -> Response:
        return answer({"services": await self._logs.services()})


def log_query(params: QueryParams, now_ns: int) -> LogQuery:
    """Return the search that parameters describe.

    Logs of one trace are looked for at any time, unless a time is given.

    Raises:
        InvalidQueryError: One of them is malformed.
    """
    trace, span, severity, tags, limit = (
        first(params, name)
        for name in ("traceId", "spanId", "severity", "attributes", "limit")
    )
    query = LogQuery(
        service=params.get("service") or None,
        severity_min=_severity(*severity) if severity else 0,
        words=_words(first(params, "words")),
        tags=check_tags(parse_tag_map(*tags) if tags else ()),
        trace_id=parse_trace(*trace) if trace else b"",
        span_id=parse_span_id(*span) if span else b"",
        limit=parse_int(*limit, 1, MAX_LOGS) if limit else _DEFAULT_LOGS,
        after=_page_token(first(params, "pageToken")),
        oldest_first=_is_oldest_first(params),
    )
    if trace and not any(map(params.get, _TIMES)):
        return query
    start_ns, end_ns = range_ns(params, now_ns)
    return replace(query, start_ns=start_ns, end_ns=end_ns)


def _severity(name: str, text: str) -> int:
    if text.isdigit():
        return parse_int(name, text, 0, len(SEVERITY_NUMBERS))
    number = SEVERITY_NUMBERS.get(text.upper())
    if number is None:
        raise InvalidQueryError(
            f"parameter '{name}' must be trace, debug, info, warn, error, fatal or a number "
            f"up to {len(SEVERITY_NUMBERS)}, is {text[:80]!r}"
        )
    return number


def _words(given: tuple[str, str] | None) -> tuple[str, ...]:
    """Return the words of a parameter; what is in quotes is one."""
    if given is None:
        return ()
    name, text = given
    words = tuple(one for found in _WORDS.findall(text) for one in found if one)
    if len(words) > MAX_WORDS:
        raise InvalidQueryError(
            f"parameter '{name}' has {len(words)} words; at most {MAX_WORDS} can be "
            "searched for at once"
        )
    return words


def _is_oldest_first(params: QueryParams) -> bool:
    order = params.get("order") or "newest"
    if order not in ("newest", "oldest"):
        raise InvalidQueryError(
            f"parameter 'order' must be newest or oldest, is {order[:80]!r}"
        )
    return order == "oldest"


def _page_token(given: tuple[str, str] | None) -> tuple[int, int] | None:
    if given is None:
        return None
    name, text = given
    token = _TOKEN.fullmatch(text)
    if token is None or int(token[2]) > _MAX_SKIPPED:
        raise InvalidQueryError(
            f"parameter '{name}' must be a nextPageToken of an earlier answer, "
            f"is {text[:80]!r}"
        )
    return int(token[1]), int(token[2])


def _answer_page(page: LogPage) -> Response:
    content: dict[str, object] = {"logs": [_log(one) for one in page.logs]}
    if page.after is not None:
        time_ns, count = page.after
        content["nextPageToken"] = f"{time_ns}-{count}"
    if page.is_partial:
        content["partial"] = True
    return answer(content)


def _log(found: StoredLog) -> dict[str, object]:
    origin = found.origin
    return {
        "service": origin.service_name,
        **log_record_to_json(found.record),
        "resource": {"attributes": attributes_to_json(origin.resource.attributes)},
        "scope": {
            "name": origin.scope.name,
            "version": origin.scope.version,
            "attributes": attributes_to_json(origin.scope.attributes),
        },
    }
