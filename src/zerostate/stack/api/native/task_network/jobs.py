"""Job endpoints. They read only a few spans of each task, never a job's whole trace."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final, cast, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.api.native.task_network.conditions import in_traces, of_tasks
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.time_range import inclusive_range_ns
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.running import RunningSpans, live_reader
from zerostate.stack.running.readers import decode_rows
from zerostate.stack.running.table import SpanReport
from zerostate.stack.store import Reader, StoredSpan, TraceQuery
from zerostate.stack.store.context.result_memory import attempt
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.task_network.job_spans import PAYMENT_NAMES, PHASES, JobSpan
from zerostate.stack.task_network.jobs import (
    job_details,
    job_summaries,
    mark_disconnected,
)
from zerostate.stack.task_network.network.connections import (
    connections_of,
    disconnected_peers,
    emitter_id,
)
from zerostate.stack.task_network.schemas import Job, JobList, ListedTask
from zerostate.stack.traceql.parser import condition_of, parse
from zerostate.stack.traceql.syntax import Filter, SpansetExpression

MAX_RUNS: Final = 100
"""Maximum number of finished ``job.run`` spans in the list, newest first."""

MAX_SPANS: Final = 100_000
"""Maximum number of spans read for one job, newest first; a task has two or more."""

PAGE_SPANS: Final = 20_000

MIN_PHASE: Final = "50ms"
"""Duration below which a compilation or transfer counts as execution."""

MAX_NAMED_EXECUTORS: Final = 100
"""Maximum number of executors whose service names are looked up; twice a guild's size."""

MAX_CLOSES: Final = 1_000
"""Maximum number of connection closes read for one job, newest first; ten per executor."""

_MAY_BE_UNPAID: Final = condition_of(
    f'name = "{spans.TASK_RUN.name}" && span.{attr.TASK_PRICE} > 0 && (status = error'
    f" || span.{attr.CANCELLED} = true || span.{attr.JOB_ID} = nil)"
)
"""The tasks whose own span does not show them as paid; see `JobTask.unpaid`."""

_DECIDES_RETRIES: Final = (
    f'name = "{spans.JOB_RUN.name}" || (name = "{spans.TASK_RUN.name}"'
    f" && (status = error || span.{attr.TASK_ATTEMPT} > 1))"
)
"""A job's count of failed inputs, its failed attempts, and those that may replace them."""

_NAMES: Final = (
    spans.JOB_RUN.name,
    spans.TASK_RUN.name,
    spans.TASK_RESULT.name,
    spans.TASK_RERUN.name,
)


@final
class JobsApi:
    def __init__(self, reader: Reader, clock: Clock, running: RunningSpans) -> None:
        self._reader = reader
        self._clock = clock
        self._running = running

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/jobs", v3_errors(self._list)),
            Route("/api/zs/jobs/{trace_id}", v3_errors(self._job)),
        ]

    async def _list(self, request: Request) -> Response:
        start_ns, end_ns = inclusive_range_ns(
            request.query_params, self._clock.wall_ns()
        )
        runs, is_partial = await job_runs(self._reader, self._running, start_ns, end_ns)
        rows, is_cut = await self._doubtful_tasks(runs) if runs else ([], False)
        jobs = await asyncio.to_thread(job_summaries, runs, rows)
        return json_response(JobList(jobs=jobs, partial=is_partial or is_cut))

    async def _doubtful_tasks(
        self, runs: Sequence[JobSpan]
    ) -> tuple[list[JobSpan], bool]:
        """Return the ``task.run`` and payment spans of the jobs' tasks that may be unpaid."""
        trace_ids = {run.trace_id for run in runs}
        condition = all_of(_MAY_BE_UNPAID, in_traces(trace_ids))
        query = TraceQuery(traceql=Filter(condition), limit=MAX_SPANS)
        found, is_partial = await _find(self._reader, query, (), (), 0)
        task_ids = [row.text(attr.TASK_ID) for row in found]
        names = spans.TASK_RUN.name, *PAYMENT_NAMES
        rows, is_cut = await self._of_tasks(trace_ids, task_ids, names)
        return rows, is_partial or is_cut

    async def _job(self, request: Request) -> Response:
        live = live_reader(self._reader, self._running)
        trace_id = await find_trace_id(live, "traceId", request.path_params["trace_id"])
        job = await self.details(trace_id, request.query_params.get("job"))
        if job is None:
            raise TraceNotFoundError("trace contains no such job")
        await asyncio.to_thread(mark_disconnected, job, await self._lost_peers(job))
        return await build_in_thread(lambda: json_response(job))

    async def _lost_peers(self, job: Job) -> dict[str, int]:
        """Return the time of each peer's loss, which the job's trace lacks between tasks."""
        start_ns = int(job["startTimeUnixNano"])
        query = TraceQuery(
            operation=spans.P2P_CONNECTION_CLOSE.name,
            start_min_ns=start_ns,
            start_max_ns=start_ns + job["extentNano"],
            limit=MAX_CLOSES,
        )
        closes = (await self._reader.find_spans(query)).spans
        own = (row for row in closes if emitter_id(row) == job["requester"]["peerId"])
        return disconnected_peers(connections_of(own))

    async def details(self, trace_id: bytes, job_id: str | None = None) -> Job | None:
        """Return `job_details`, and whether spans may be missing as ``partial``."""
        phases = f"({_named(PHASES)}) && duration >= {MIN_PHASE}"
        rows, is_partial = await _find(
            self._reader,
            _in_trace(trace_id, f"{_named(_NAMES)} || ({phases})"),
            self._running.of_trace(trace_id),
            (*_NAMES, *PHASES, spans.TASK_QUEUE.name),
            self._running.clock.wall_ns(),
        )
        services = await self._services(trace_id, rows)
        programs, is_cut = await self._program_spans(trace_id)
        is_partial |= is_cut
        context = job_id, self._clock.wall_ns(), services, programs
        job = await asyncio.to_thread(job_details, rows, *context)
        tasks = job["tasks"] if job else []
        if unpaid := [task["taskId"] for task in tasks if task["isUnpaid"]]:
            payments, is_cut = await self._of_tasks([trace_id], unpaid, PAYMENT_NAMES)
            rows, is_partial = rows + payments, is_partial or is_cut
            job = await asyncio.to_thread(job_details, rows, *context)
        return None if job is None else job | {"partial": is_partial}

    async def retried(self, trace_id: bytes) -> set[str]:
        """Return the ids of the tasks that the pages of a trace's jobs show as retried."""
        now_ns = self._running.clock.wall_ns()
        rows, _ = await _find(
            self._reader,
            _in_trace(trace_id, _DECIDES_RETRIES),
            self._running.of_trace(trace_id),
            (spans.JOB_RUN.name, spans.TASK_RUN.name),
            now_ns,
        )
        runs = [row for row in rows if row.name == spans.JOB_RUN.name]
        if not runs:
            return set()
        task_ids = [row.text(attr.TASK_ID) for row in rows]
        names = spans.TASK_RUN.name, spans.TASK_RESULT.name
        parts, _ = await self._of_tasks([trace_id], task_ids, names)
        rows = list({row.span_id: row for row in rows + parts}.values())
        retried = set[str]()
        for job_id in {run.text(attr.JOB_ID) for run in runs}:
            job = await asyncio.to_thread(job_details, rows, job_id, now_ns, {})
            tasks = job["tasks"] if job else []
            retried.update(t["taskId"] for t in tasks if t["state"] == "retried")
        return retried

    async def _program_spans(self, trace_id: bytes) -> tuple[list[JobSpan], bool]:
        """Return the programs' phases and, if there are any, the spans that lead to a task."""
        phases = f"span.{attr.PROGRAM_REPORTED} = true"
        if not (await self._reader.find_spans(_in_trace(trace_id, phases, 1))).spans:
            return [], False
        names = spans.EXECUTION_TASK.name, spans.EXECUTION_EXECUTE.name
        query = _in_trace(trace_id, f"{phases} || {_named(names)}")
        return await _find(self._reader, query, (), (), 0)

    async def _of_tasks(
        self, trace_ids: Iterable[bytes], task_ids: Sequence[str], names: Sequence[str]
    ) -> tuple[list[JobSpan], bool]:
        """Return the spans of some tasks that have one of `names`."""
        if not task_ids:
            return [], False
        named = condition_of(_named(names))
        condition = all_of(named, in_traces(trace_ids), of_tasks(task_ids))
        query = TraceQuery(traceql=Filter(condition), limit=MAX_SPANS)
        return await _find(self._reader, query, (), (), 0)

    async def _services(
        self, trace_id: bytes, rows: Sequence[JobSpan]
    ) -> dict[str, str]:
        """Return the service name of each executor that has a span in the trace."""
        services = {
            row.requester["peerId"]: row.requester["service"] or "" for row in rows
        }
        executors = {
            row.text(attr.PEER_ID) or row.text(attr.TASK_EXECUTOR) for row in rows
        }
        for peer_id in sorted(executors - services.keys())[:MAX_NAMED_EXECUTORS]:
            if peer_id.isalnum():
                query = _in_trace(trace_id, f'resource.{attr.PEER_ID} = "{peer_id}"', 1)
                for row in (await self._reader.find_spans(query)).spans:
                    services[peer_id] = row.origin.service_name
        return services


@final
class RetriedAttempts:
    """The failed tasks that their jobs retry, read once per trace for one request."""

    def __init__(self, jobs: JobsApi) -> None:
        self._jobs: Final = jobs
        self._by_trace: Final[dict[str, set[str]]] = {}

    async def includes(self, task: ListedTask) -> bool:
        if task["state"] != "failed" or not task["jobId"]:
            return False
        if (trace_id := task["traceId"]) not in self._by_trace:
            self._by_trace[trace_id] = await self._jobs.retried(bytes.fromhex(trace_id))
        return task["taskId"] in self._by_trace[trace_id]


async def job_runs(
    reader: Reader, running: RunningSpans, start_ns: int, end_ns: int
) -> tuple[list[JobSpan], bool]:
    """Return the ``job.run`` spans that overlap a range, and whether any may be missing."""
    name = spans.JOB_RUN.name
    query = TraceQuery(
        operation=name, end_min_ns=start_ns, start_max_ns=end_ns, limit=MAX_RUNS
    )
    now_ns = running.clock.wall_ns()
    runs, is_partial = await _find(reader, query, list(running), (name,), now_ns)
    overlapping = [r for r in runs if r.start_ns <= end_ns and r.end_ns >= start_ns]
    return overlapping, is_partial


def spanset(traceql: str) -> SpansetExpression:
    return cast("SpansetExpression", parse(traceql).root)


def _named(names: Iterable[str]) -> str:
    return " || ".join(f'name = "{name}"' for name in names)


def _in_trace(trace_id: bytes, condition: str, limit: int | None = None) -> TraceQuery:
    traceql = spanset(f'{{ trace:id = "{trace_id.hex()}" && ({condition}) }}')
    return TraceQuery(traceql=traceql, limit=limit or MAX_SPANS)


async def _find(
    reader: Reader,
    query: TraceQuery,
    entries: Sequence[SpanReport],
    names: Sequence[str],
    now_ns: int,
) -> tuple[list[JobSpan], bool]:
    """Return the result of `query` and the unfinished `entries` that have one of `names`."""

    def convert(stored: Iterable[StoredSpan]) -> list[JobSpan]:
        return [JobSpan.of(row) for row in stored]

    rows: list[JobSpan] = []
    finished: set[tuple[bytes, bytes]] = set()
    after, is_partial, has_more = None, False, True
    while has_more and len(rows) < query.limit:
        limit = min(PAGE_SPANS, query.limit - len(rows))
        with attempt(keep=False):
            page = await reader.find_spans(replace(query, limit=limit, after=after))
            finished.update((row.span.trace_id, row.span.span_id) for row in page.spans)
            rows += await asyncio.to_thread(convert, page.spans)
        is_partial |= page.is_partial
        if has_more := len(page.spans) == limit:
            after = page.spans[-1].span.start_ns, page.spans[-1].span.span_id
    # Decode only likely matches: the table holds the spans of all programs.
    likely = [
        entry
        for entry in entries
        if entry.key not in finished
        and any(name.encode() in entry.payload for name in names)
    ]
    unfinished = await decode_rows(likely, now_ns)
    rows += convert(row for row in unfinished if row.span.name in names)
    return rows, is_partial or has_more
