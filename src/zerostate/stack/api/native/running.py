"""The list of running and abandoned spans."""

from collections import Counter
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.schemas import RunningList, RunningSpan
from zerostate.stack.api.native.trace.profiles import profile_of
from zerostate.stack.api.params import (
    get_param,
    parse_duration_ns,
    parse_int,
    parse_trace,
)
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.running.readers import decode_rows
from zerostate.stack.running.table import MAX_SPANS, RunningSpans, SpanReport
from zerostate.stack.store import StoredSpan
from zerostate.stack.store.model.service_identity import Service, plain_names
from zerostate.trace_analysis.labels.span_summary import summary_of
from zerostate.trace_analysis.reading.span_state import SpanState
from zerostate.units import NS_PER_S

DEFAULT_LIMIT: Final = 100

_LISTED: Final = (SpanState.RUNNING, SpanState.ABANDONED)


@final
class RunningApi:
    """``/api/zs/running``, with errors in the v3 envelope."""

    def __init__(self, running: RunningSpans) -> None:
        self._running = running

    def routes(self) -> list[BaseRoute]:
        return [Route("/api/zs/running", v3_errors(self._list))]

    async def _list(self, request: Request) -> Response:
        params = request.query_params
        state = params.get("state") or SpanState.RUNNING
        if state not in _LISTED:
            raise InvalidQueryError("parameter 'state' must be running or abandoned")
        trace, minimum, limit = (
            get_param(params, name) for name in ("traceId", "minDuration", "limit")
        )
        min_ns = parse_duration_ns(*minimum) if minimum else 0
        count = parse_int(*limit, 1, MAX_SPANS) if limit else DEFAULT_LIMIT
        service, now_ns = params.get("service"), self._running.clock.wall_ns()
        matching = [
            entry
            for entry in (
                self._running.of_trace(parse_trace(*trace)) if trace else self._running
            )
            if entry.duration_ns(now_ns) >= min_ns
            and (not service or entry.service in plain_names(service))
        ]
        environment = params.get("environment")
        if environment or "/" in (service or ""):
            # Only the encoded span has its namespace and environment.
            rows = await decode_rows(matching, now_ns)
            matching = [
                entry
                for entry, row in zip(matching, rows, strict=True)
                for owner in [Service.of(row.origin.resource)]
                if (not service or service in (owner.name, owner.qualified_name))
                and (not environment or owner.environment == environment)
            ]
        counts = Counter(entry.state(now_ns) for entry in matching)
        entries = [entry for entry in matching if entry.state(now_ns) == state]
        if state == SpanState.RUNNING:
            entries.sort(key=lambda entry: (-entry.duration_ns(now_ns), entry.key))
        else:
            entries.sort(key=lambda e: (-e.seen_ns, -e.elapsed_ns, e.key))
        entries = entries[:count]
        rows = await decode_rows(entries, now_ns)
        return json_response(
            RunningList(
                spans=[
                    _span_json(e, row) for e, row in zip(entries, rows, strict=True)
                ],
                running=counts[SpanState.RUNNING],
                abandoned=counts[SpanState.ABANDONED],
                dropped=self._running.dropped,
            )
        )


def _span_json(entry: SpanReport, row: StoredSpan) -> RunningSpan:
    span = row.span
    listed: RunningSpan = {
        "traceId": span.trace_id.hex(),
        "spanId": span.span_id.hex(),
        "parentSpanId": span.parent_span_id.hex(),
        "service": row.origin.service_name,
        "name": span.name,
        "startTimeUnixNano": str(span.start_ns),
        "elapsedSeconds": span.duration_ns / NS_PER_S,
        "lastReportUnixNano": str(entry.seen_ns),
        "hasHeartbeats": bool(entry.interval_ns),
    }
    if summary := summary_of(span.name, dict(span.attributes)):
        listed["summary"] = summary
    if (profile := profile_of(span)) and profile.current:
        listed["location"] = profile.position()[0].location
    return listed
