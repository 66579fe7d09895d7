"""Findings endpoints: those of one trace, and those of a time range, ranked."""

from contextlib import suppress
from dataclasses import replace
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import StoreError
from zerostate.semconv import spans
from zerostate.stack.analyses import Analyses
from zerostate.stack.api.native.task_network.jobs import JobsApi
from zerostate.stack.api.native.window import parse_window
from zerostate.stack.api.params import get_param, parse_bool
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.derived.request_counts import View
from zerostate.stack.findings.ranking import FindingRanker, findings_of_trace
from zerostate.stack.findings.tally import StoredTally, Tally
from zerostate.stack.incidents.explained_findings import explaining_incident
from zerostate.stack.selection.fitting import LARGE_TRACES
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.context.omissions import has_omission, report_omission
from zerostate.stack.store.context.result_memory import attempt

_MIN_STORED_NS: Final = 5 * MINUTE_NS
"""Stored tallies may never cover enough of a shorter live range."""


@final
class FindingsApi:
    """The findings routes. `live` also returns the spans that are still running."""

    def __init__(
        self,
        reader: Reader,
        live: Reader,
        clock: Clock,
        jobs: JobsApi,
        analyses: Analyses,
    ) -> None:
        self._analyses = analyses
        self._jobs = jobs
        self._reader = reader
        self._live = live
        self._clock = clock
        self._ranker = FindingRanker(reader, clock)

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/traces/{trace_id}/findings", v3_errors(self._of_trace)),
            Route("/api/zs/findings", v3_errors(self._ranked)),
        ]

    async def _of_trace(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._live, "traceId", request.path_params["trace_id"]
        )
        # Each step releases its memory, because the outline of a large job needs most of it.
        with attempt(keep=False):
            body = await findings_of_trace(self._live, trace_id, self._clock)
        with attempt(keep=False):
            names = (await self._live.outline_table(trace_id))["name"]
        is_job = spans.JOB_RUN.name in names.unique().to_pylist()
        if is_job and (job := await self._jobs.details(trace_id)):
            body["analysed"] = True
            body["jobSummary"], body["jobTasks"] = job["summary"], len(job["tasks"])
        return json_response(body)

    async def _ranked(self, request: Request) -> Response:
        params = request.query_params
        window = await parse_window(params, self._reader, self._clock.wall_ns())
        data = self._analyses.data
        stored = None
        # The evaluator reports a database that fails.
        with suppress(StoreError), data.reporting_damage():
            if waits(request):
                await data.feed.poll()
            stored = await self._analyses.findings.tally(
                window.requested_start_ns, window.end_ns
            )
        is_live = window.end_ns > self._clock.wall_ns() - MINUTE_NS
        is_long = window.end_ns - window.requested_start_ns >= _MIN_STORED_NS
        spares_store = not waits(request) and data.is_busy()
        if stored is None and is_live and is_long and spares_store:
            # A sample of the range would decode all its segments, which the rounds soon cover.
            stored = StoredTally(Tally(), window.start_ns, is_complete=False)
        requests = self._analyses.requests
        starts_ns = await requests.counted_range(
            window.requested_start_ns, window.end_ns, waits=waits(request)
        )
        query = replace(window.query, starts_ns=starts_ns)
        if starts_ns is not None:
            window = replace(window, rows=await self._reader.operation_metrics(query))
        figures = await requests.figures(query, View.ENDPOINT, waits=waits(request))
        allows_preview = params.get("preview") == "true" and not waits(request)
        body = await self._ranker.findings(
            window,
            figures.served,
            params.get("service", ""),
            stored,
            allows_preview=allows_preview,
            supplements=not spares_store,
        )
        body["complete"] = figures.is_complete and (
            stored is None or stored.is_complete
        )
        if not body["complete"]:
            report_omission(
                "backlog", "imported or late spans are still being analysed"
            )
        body["complete"] &= not has_omission(LARGE_TRACES)
        param = get_param(params, "incidents")
        if param and parse_bool(*param) and body["findings"]:
            times = window.start_ns, window.end_ns
            found = await self._analyses.incidents.incidents(
                times, "", window.environment, waits=waits(request)
            )
            body["findings"] = [
                each | {"incidentId": key}
                if (key := explaining_incident(each, found["incidents"]))
                else each
                for each in body["findings"]
            ]
        return json_response(body)
