"""The queues of a time range, the messages behind their figures, and scheduled jobs."""

import asyncio
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final, cast, final, get_args

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.errors import InvalidQueryError, QueueNotFoundError
from zerostate.stack.api.params import get_param, parse_duration_ns, parse_int
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.api.shared_views import waits
from zerostate.stack.api.time_range import range_minutes, range_ns
from zerostate.stack.queues.figures import MAX_PARTITIONS, Figures, counted_minutes
from zerostate.stack.queues.listing import Selection, messages
from zerostate.stack.queues.schemas import (
    JobRun,
    MessageFigure,
    QueueHistory,
    QueueMessages,
    QueueRow,
    Queues,
    ScheduledJob,
    ScheduledJobs,
)
from zerostate.stack.queues.stored import StoredQueues
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.trace_analysis.queues.runs import recurrences, starts_by_job
from zerostate.trace_analysis.queues.table import Lane, Table
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.service_names import selects, service_names
from zerostate.units import NS_PER_S

MAX_QUEUES: Final = 1_000
MAX_MESSAGES: Final = 1_000
_DEFAULT_MESSAGES: Final = 100
_MAX_NUMBER: Final = 2**31

_CYCLE_MINUTES: Final = 1_440, 7 * 1_440
"""A pause is planned if the job was in the same one a day or a week earlier."""

_OVERDUE_PERIODS: Final = 1.5
_MAX_RUN_DELAY_S: Final = 30
"""A run is seen only when it has ended, and its span has been exported."""


@final
class QueuesApi:
    def __init__(self, queues: StoredQueues) -> None:
        self._queues = queues

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/queues", v3_errors(self._list)),
            Route("/api/zs/queues/{queue_id}", v3_errors(self._history)),
            Route("/api/zs/queues/{queue_id}/messages", v3_errors(self._messages)),
            Route("/api/zs/schedules", v3_errors(self._schedules)),
        ]

    def _minutes(self, params: QueryParams) -> range:
        return range_minutes(
            params, *range_ns(params, self._queues.data.clock.wall_ns())
        )

    async def _figures(self, request: Request) -> tuple[Figures, bool]:
        minutes = self._minutes(request.query_params)
        return await self._queues.figures(minutes, waits=waits(request))

    async def _list(self, request: Request) -> Response:
        figures, is_complete = await self._figures(request)
        params = request.query_params
        words = params.get("words", "").casefold().split()
        rows = [
            row
            for lane, row in figures.rows.items()
            if _is_selected(lane, params)
            if all(
                e in f"{lane.name}\n{row['consumer']}\n{lane.group}".casefold()
                for e in words
            )
        ]
        return json_response(
            Queues(
                startUnixNano=str(figures.minutes.start * MINUTE_NS),
                endUnixNano=str(figures.minutes.stop * MINUTE_NS),
                queues=sorted(rows, key=_urgency)[:MAX_QUEUES],
                queueCount=len(rows),
                environments=sorted({each.environment for each in figures.rows} - {""}),
                complete=is_complete,
            )
        )

    async def _history(self, request: Request) -> Response:
        figures, is_complete = await self._figures(request)
        queue_id = request.path_params["queue_id"]
        lane = next(
            (k for k, row in figures.rows.items() if row["id"] == queue_id), None
        )
        if lane is None:
            raise QueueNotFoundError("the queue has no messages in this time range")
        partitions = await asyncio.to_thread(figures.partitions, lane)
        return json_response(
            QueueHistory(
                startUnixNano=str(figures.minutes.start * MINUTE_NS),
                endUnixNano=str(figures.minutes.stop * MINUTE_NS),
                stepSeconds=figures.step_minutes * 60,
                queue=figures.rows[lane],
                points=await asyncio.to_thread(figures.points, lane),
                partitions=partitions[:MAX_PARTITIONS],
                partitionCount=len(partitions),
                complete=is_complete,
            )
        )

    async def _messages(self, request: Request) -> Response:
        params = request.query_params
        selection = _selection(
            request.path_params["queue_id"],
            counted_minutes(self._minutes(params)),
            params,
        )
        limit = _number(params, "limit", 1, MAX_MESSAGES) or _DEFAULT_MESSAGES
        offset = _number(params, "offset", 0, _MAX_NUMBER) or 0
        present, is_complete = await self._queues.present(waits=waits(request))
        listed = messages(self._queues.ledger, present, selection, offset)
        found = await asyncio.to_thread(list, islice(listed, limit + 1))
        return json_response(
            QueueMessages(
                messages=found[:limit], hasMore=len(found) > limit, complete=is_complete
            )
        )

    async def _schedules(self, request: Request) -> Response:
        params = request.query_params
        end_minute = self._minutes(params).stop
        runs, is_complete = await self._queues.runs(end_minute, waits=waits(request))
        end_s = min(end_minute * 60, self._queues.data.now_s())
        earlier = {
            minutes * 60: (await self._queues.runs(before, waits=False))[0]
            for minutes in _CYCLE_MINUTES
            if len(runs.rows) and (before := int(end_s // 60) + 1 - minutes) > 0
        }
        jobs = await asyncio.to_thread(_scheduled_jobs, runs, earlier, end_s, params)
        return json_response(ScheduledJobs(jobs=jobs, complete=is_complete))


def _is_selected(lane: Lane, filters: Mapping[str, str]) -> bool:
    return filters.get("environment", "") in ("", lane.environment) and selects(
        filters.get("service", ""), lane.service, lane.namespace
    )


def _urgency(row: QueueRow) -> tuple[int, int, int, str, str]:
    oldest_ns = row.get("oldestNano", 0)
    return -oldest_ns, -row["failed"], -row["sent"], row["queue"], row["id"]


def _number(params: QueryParams, name: str, lowest: int, highest: int) -> int | None:
    param = get_param(params, name)
    return parse_int(*param, lowest, highest) if param else None


def _selection(queue_id: str, minutes: range, params: QueryParams) -> Selection:
    figure, choices = params.get("figure") or "sent", get_args(MessageFigure)
    if figure not in choices:
        raise InvalidQueryError(
            f"parameter 'figure' must be one of {', '.join(choices)}, got {figure[:50]!r}"
        )
    min_wait = get_param(params, "minWait")
    return Selection(
        queue_id,
        cast("MessageFigure", figure),
        minutes,
        _number(params, "partition", -1, _MAX_NUMBER),
        parse_duration_ns(*min_wait) / NS_PER_S if min_wait else 0,
    )


def _scheduled_jobs(
    runs: Table, earlier: Mapping[int, Table], end_s: float, filters: Mapping[str, str]
) -> list[ScheduledJob]:
    """`earlier` has the latest runs as they were some seconds before `end_s`."""
    cycles = {cycle_s: starts_by_job(each) for cycle_s, each in earlier.items()}
    names = service_names((each.service, each.namespace) for each in runs.lanes)
    jobs = []
    for lane, period_s, last, last_success in recurrences(runs):
        due_s = last["start_s"] + _OVERDUE_PERIODS * period_s + _MAX_RUN_DELAY_S
        # After a pause, the next run may be as late as any other.
        until_s = end_s - (due_s - last["start_s"] - period_s)
        is_planned = any(
            abs(last["start_s"] - cycle_s - _latest_s(own[lane], until_s - cycle_s))
            < min(period_s, cycle_s) / 2
            for cycle_s, own in cycles.items()
            if lane in own
        )
        job = ScheduledJob(
            service=names[lane.service, lane.namespace],
            operation=lane.name,
            environment=lane.environment,
            periodNano=round(period_s * NS_PER_S),
            overdue=bool(due_s < end_s) and not is_planned,
            lastRun=_run(last),
        )
        if last_success is not None:
            job["lastSuccess"] = _run(last_success)
        if _is_selected(lane, filters):
            jobs.append(job)
    return sorted(
        jobs,
        key=lambda e: (
            not e["lastRun"]["failed"],
            not e["overdue"],
            e["service"],
            e["operation"],
        ),
    )


def _latest_s(starts_s: Sequence[float], until_s: float) -> float:
    return max((each for each in starts_s if each <= until_s), default=0)


def _run(run: Array) -> JobRun:
    return JobRun(
        traceId=f"{run['trace_high']:016x}{run['trace_low']:016x}",
        timeUnixNano=str(round(float(run["start_s"]) * NS_PER_S)),
        failed=bool(run["has_failed"]),
    )
