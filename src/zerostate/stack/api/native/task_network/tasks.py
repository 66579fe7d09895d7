"""Task endpoints, which check span claims against signed receipts and payments."""

import asyncio
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.api.jaeger.otlp_json import traces_to_otlp
from zerostate.stack.api.native.task_network.jobs import (
    JobsApi,
    RetriedAttempts,
    job_runs,
    spanset,
)
from zerostate.stack.api.native.task_network.network_schemas import TaskList
from zerostate.stack.api.native.task_network.task_search import (
    Matches,
    TaskFilter,
    find_finished,
    summarise,
)
from zerostate.stack.api.native.task_network.task_spans import (
    BUCKETS,
    load_tasks,
    page_pattern,
)
from zerostate.stack.api.native.trace.trace_schemas import Spans
from zerostate.stack.api.paging import page_fields, parse_page_token
from zerostate.stack.api.params import get_param, parse_bool, parse_int
from zerostate.stack.api.responses import (
    build_in_thread,
    json_response,
    lazy_response,
    v3_errors,
)
from zerostate.stack.api.time_range import inclusive_range_ns
from zerostate.stack.api.trace_ids import find_trace_id
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import Reader, Trace, TraceQuery
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.task_network.schemas import ListedTask
from zerostate.stack.traceql.tags import TagCondition
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE

MAX_TASKS: Final = 200
"""Maximum tasks per page; each takes a few milliseconds to read and verify."""

DEFAULT_TASKS: Final = 50

MAX_SETTLEMENTS: Final = 8
"""Maximum settlement traces read; the payer and the payee record one each."""

MAX_WHOLE_SPANS: Final = 5000
"""Size of a trace above which only the selected task is loaded."""

_TASK_SPAN_NAMES: Final = frozenset(
    spec.name
    for spec in (
        spans.TASK_RUN,
        spans.TASK_RESULT,
        spans.EXECUTION_TASK,
        spans.GUILD_CREATE,
        spans.PAYMENT_FLOW,
    )
)


@final
class TasksApi:
    def __init__(
        self, reader: Reader, clock: Clock, running: RunningSpans | None = None
    ) -> None:
        """Lookups by trace id in `reader` should include the spans of `running`."""
        self._running = running
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        return [
            Route("/api/zs/tasks", v3_errors(self._list)),
            Route("/api/zs/tasks/{trace_id}", v3_errors(self._task)),
            Route("/api/zs/tasks/{trace_id}/spans", v3_errors(self._spans)),
            Route("/api/zs/tasks/{trace_id}/verdict", v3_errors(self._verdict)),
        ]

    async def _list(self, request: Request) -> Response:
        params = request.query_params
        now_ns = self._clock.wall_ns()
        start_ns, end_ns = inclusive_range_ns(params, now_ns)
        param = get_param(params, "limit")
        limit = DEFAULT_TASKS if param is None else parse_int(*param, 1, MAX_TASKS)
        excluded = set[bytes]()
        if (param := get_param(params, "excludeJobs")) and parse_bool(*param):
            excluded = await self._job_traces(start_ns, end_ns)
        pattern = "|".join(trace_id.hex() for trace_id in excluded)
        query = TraceQuery(
            traceql=spanset(
                f'{{ name = "{spans.TASK_RUN.name}" && trace:id !~ "{pattern}" }}'
            )
            if excluded
            else None,
            operation=spans.TASK_RUN.name,
            start_min_ns=start_ns,
            start_max_ns=end_ns,
            limit=limit,
            after=parse_page_token(get_param(params, "pageToken")),
        )
        if wanted := TaskFilter.of(params):
            return json_response(await self._search(wanted, query, excluded))
        page = await self._reader.find_page(query)
        after = None
        if len(page.traces) == limit:
            last = page.traces[-1]
            after = last.spans[0].span.start_ns, last.trace_id
            start_ns = after[0]
        if query.after is not None:
            end_ns = min(end_ns, query.after[0])
        known_ids = excluded | {trace.trace_id for trace in page.traces}
        tasks = [
            *await self._with_running(page.traces),
            *await self._unfinished(known_ids, start_ns, end_ns),
        ]

        fields = page_fields(after, is_partial=page.is_partial)
        if not tasks:
            # Most stacks have none, and the import below would delay their first overview.
            return json_response(TaskList(tasks=[], omittedTasks=0, **fields))

        def summarise_all() -> list[tuple[list[ListedTask], int]]:
            from zerostate.stack.task_network.tasks.serialise import (  # noqa: PLC0415  # lazy: see its package
                task_summaries,
            )

            # The tasks of a job share a trace, and such traces share the limit.
            shared = sum(map(_has_several_tasks, tasks))
            per_trace = max(1, limit // max(1, shared))
            return [task_summaries(task, now_ns, per_trace) for task in tasks]

        listed, retried = await build_in_thread(summarise_all), self._retried()
        rows = [row for summaries, _ in listed for row in summaries]
        rows = [row for row in rows if not await retried.includes(row)]
        rows.sort(key=lambda row: -int(row["startTimeUnixNano"]))
        omitted = sum(count for _, count in listed)
        body = TaskList(tasks=rows, omittedTasks=omitted, **fields)
        return await build_in_thread(lambda: json_response(body))

    def _retried(self) -> RetriedAttempts:
        running = self._running or RunningSpans(self._clock)
        return RetriedAttempts(JobsApi(self._reader, self._clock, running))

    async def _job_traces(self, start_ns: int, end_ns: int) -> set[bytes]:
        running = self._running or RunningSpans(self._clock)
        runs, _ = await job_runs(self._reader, running, start_ns, end_ns)
        return {run.trace_id for run in runs}

    async def _search(
        self, wanted: TaskFilter, query: TraceQuery, excluded: set[bytes]
    ) -> TaskList:
        reader, now_ns = self._reader, self._clock.wall_ns()
        matches = Matches()
        if wanted.admits_finished:
            matches = await find_finished(
                reader, wanted, query, now_ns, self._retried()
            )
        tasks = list(matches.tasks.values())
        if wanted.admits_unfinished:
            # The time that this page covers.
            start_ns = matches.after[0] if matches.after else query.start_min_ns
            end_ns = query.after[0] if query.after else query.start_max_ns
            unfinished = await self._unfinished_tasks(excluded, start_ns, end_ns)
            tasks += filter(wanted.matches, unfinished)
        tasks.sort(key=lambda task: -int(task["startTimeUnixNano"]))
        fields = page_fields(matches.after, is_partial=matches.is_partial)
        return TaskList(tasks=tasks, omittedTasks=0, **fields)

    async def _unfinished_tasks(
        self, excluded: set[bytes], start_ns: int, end_ns: int
    ) -> list[ListedTask]:
        """Return the running and unfinished tasks of a range, also those of jobs."""
        jobs = await self._job_traces(start_ns, end_ns)
        traces = await self._unfinished(jobs, start_ns, end_ns)
        # A job's trace may be large, and only its open spans concern these tasks.
        for trace_id in jobs - excluded:
            entries = self._running.of_trace(trace_id) if self._running else ()
            if span_ids := [entry.key[1] for entry in entries]:
                rows = await self._reader.trace_part(
                    trace_id, span_ids, (0, END_OF_TIME_NS)
                )
                ordered = sorted(rows, key=lambda row: row.span.start_ns)
                traces.append(Trace(trace_id, tuple(ordered)))
        summaries = await asyncio.to_thread(summarise, traces, self._clock.wall_ns())
        return [
            task | {"sharesTrace": task["sharesTrace"] or task["jobId"] is not None}
            for task in summaries.values()
            if task["state"] in {"running", "unfinished"}
            and (task["taskId"] or bytes.fromhex(task["traceId"]) not in jobs)
            and start_ns <= int(task["startTimeUnixNano"]) <= end_ns
        ]

    async def _with_running(self, traces: Iterable[Trace]) -> list[Trace]:
        """Add unfinished spans, which searches omit, to the traces that have any."""
        live = set(self._running.trace_ids()) if self._running else set()
        return [
            (await self._reader.trace(trace.trace_id) or trace)
            if trace.trace_id in live
            else trace
            for trace in traces
        ]

    async def _unfinished(
        self, known_ids: set[bytes], start_ns: int, end_ns: int
    ) -> list[Trace]:
        """Return the tasks whose root span has not arrived yet.

        They are identified by its heartbeats, or else by their guild creation span.
        """
        guilds = await self._reader.find_spans(
            TraceQuery(
                operation=spans.GUILD_CREATE.name,
                start_min_ns=start_ns,
                start_max_ns=end_ns,
                limit=MAX_TASKS,
            )
        )
        # A root guild span belongs to a standalone guild, not to a task.
        ids = {
            stored.span.trace_id
            for stored in guilds.spans
            if stored.span.parent_span_id
        }
        ids |= set(islice(self._reported(start_ns, end_ns), MAX_TASKS))
        traces = [await self._reader.trace(key) for key in sorted(ids - known_ids)]
        return [trace for trace in traces if trace and not _has_ended(trace)]

    def _reported(self, start_ns: int, end_ns: int) -> Iterator[bytes]:
        """Yield the trace ids of the unfinished ``task.run`` spans in a range, once each."""
        name, seen = spans.TASK_RUN.name, set[bytes]()
        for entry in self._running or ():
            # Decode only likely matches: the table holds the spans of all programs.
            if entry.key[0] not in seen and name.encode() in entry.payload:
                span = entry.row(self._clock.wall_ns()).span
                if span.name == name and start_ns <= span.start_ns <= end_ns:
                    seen.add(span.trace_id)
                    yield span.trace_id

    async def _spans(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        token = get_param(request.query_params, "pageToken")
        outline = await self._reader.outline_table(trace_id)
        if not len(outline):
            raise TraceNotFoundError("No traces found")
        first = 0 if token is None else parse_int(*token, 0, BUCKETS - 1)
        pattern, following = page_pattern(first, len(outline))
        trace = await load_tasks(self._reader, trace_id, outline, pattern)
        body = Spans(result=traces_to_otlp([trace])["result"])
        if following is not None:
            body["nextPageToken"] = str(following)
        return await build_in_thread(lambda: lazy_response(body))

    async def _verdict(self, request: Request) -> Response:
        from zerostate.stack.task_network.tasks.serialise import (  # noqa: PLC0415  # lazy: see its package
            TasksVerifier,
        )

        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        outline, verifier = await self._reader.outline_table(trace_id), TasksVerifier()
        first: int | None = 0
        while first is not None:
            pattern, first = page_pattern(first, len(outline))
            page = await load_tasks(self._reader, trace_id, outline, pattern)
            await asyncio.to_thread(verifier.add, page)
        return await build_in_thread(lambda: json_response(verifier.verdict()))

    async def _trace_with(self, trace_id: bytes, task_id: str | None) -> Trace | None:
        """Load a trace or, if it is large, only one task: by default the first."""
        outline = await self._reader.outline_table(trace_id)
        first_task = outline["name"].index(spans.TASK_RUN.name).as_py()
        if len(outline) <= MAX_WHOLE_SPANS or first_task < 0:
            return await self._reader.trace(trace_id)
        if task_id is None:
            span_id = outline["stored_id"][first_task].as_py()
            for row in await self._reader.spans(trace_id, span_id):
                task_id = str(dict(row.span.attributes).get(attr.TASK_ID))
        # The id becomes a regular expression in a query.
        if not task_id or not task_id.replace("-", "").isalnum():
            raise TraceNotFoundError("trace contains no such task")
        entries = self._running.of_trace(trace_id) if self._running else ()
        running = [each.key[1] for each in entries if task_id.encode() in each.payload]
        return await load_tasks(self._reader, trace_id, outline, task_id, running)

    async def _task(self, request: Request) -> Response:
        trace_id = await find_trace_id(
            self._reader, "traceId", request.path_params["trace_id"]
        )
        task_id = request.query_params.get("task") or None
        trace = await self._trace_with(trace_id, task_id)
        if trace is None:
            raise TraceNotFoundError("No traces found")
        if not _TASK_SPAN_NAMES & _names(trace):
            raise TraceNotFoundError("trace contains no task spans")
        from zerostate.stack.task_network.tasks.serialise import (  # noqa: PLC0415  # lazy: see its package
            channel_of,
            has_job_stopped,
            select_task,
            task_details,
        )

        settlements: tuple[Trace, ...] = ()
        task = await asyncio.to_thread(select_task, trace, task_id)
        channel_id = await asyncio.to_thread(channel_of, task)
        if channel_id is not None:
            page = await self._reader.find_page(
                TraceQuery(
                    operation=spans.PAYMENT_CHANNEL_SETTLE.name,
                    tags=(TagCondition.from_value(attr.CHANNEL_ID, channel_id),),
                    start_min_ns=trace.spans[0].span.start_ns,
                    limit=MAX_SETTLEMENTS,
                )
            )
            settlements = page.traces
        details = partial(task_details, is_orphaned=has_job_stopped(trace))
        now_ns = self._clock.wall_ns()
        return await build_in_thread(
            lambda: json_response(details(task, settlements, now_ns))
        )


def _has_ended(trace: Trace) -> bool:
    return any(
        stored.span.name == spans.TASK_RUN.name
        and STATE_ATTRIBUTE not in dict(stored.span.attributes)
        for stored in trace.spans
    )


def _has_several_tasks(trace: Trace) -> bool:
    return sum(stored.span.name == spans.TASK_RUN.name for stored in trace.spans) > 1


def _names(trace: Trace) -> set[str]:
    return {stored.span.name for stored in trace.spans}
