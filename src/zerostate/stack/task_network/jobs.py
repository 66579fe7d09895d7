"""Summary of a job from its requester's spans: inputs, executors, stragglers and cost."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from statistics import median_low
from typing import Final

from zerostate.errors import BudgetExhaustedError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.task_network.job_failures import group_failures
from zerostate.stack.task_network.job_spans import (
    Execution,
    JobSpan,
    JobTask,
    is_over_budget,
    limit_failures,
    tasks_of,
)
from zerostate.stack.task_network.job_suspects import checked_tasks, suspect_tasks
from zerostate.stack.task_network.job_time import (
    Interval,
    attribute_time,
    summarise,
)
from zerostate.stack.task_network.program_phases import total_phases
from zerostate.stack.task_network.schemas import (
    Job,
    JobExecutor,
    JobSummary,
    JobTaskRow,
    ProgramPhase,
    TaskError,
)
from zerostate.trace_analysis.labels.peer_names import recorded_names
from zerostate.units import NS_PER_S

STRAGGLER_RATIO: Final = 3
"""Multiple of the median run time above which a task is a straggler."""

MIN_STRAGGLER_EXCESS_NS: Final = NS_PER_S
"""Minimum excess over the median; less is scheduling noise."""

MIN_COMPLETED: Final = 3
"""Number of completed executions below which the median is not a usable baseline."""

IDLE_TIMEOUT_NS: Final = 60 * NS_PER_S
"""Inactivity after which a job without a ``job.run`` span is considered interrupted."""


def job_summaries(runs: Iterable[JobSpan], rows: Iterable[JobSpan]) -> list[JobSummary]:
    """Return a list entry for each job of the ``job.run`` spans, newest first.

    `rows` are the ``task.run`` and payment spans of at least the tasks that may be unpaid.
    """
    ordered = sorted(rows, key=lambda span: span.start_ns)
    unpaid = Counter[tuple[bytes, str]]()
    for task in tasks_of(ordered, ordered):
        unpaid[task.first.trace_id, task.first.text(attr.JOB_ID)] += task.unpaid
    jobs: defaultdict[tuple[bytes, str], list[JobSpan]] = defaultdict(list)
    for run in sorted(runs, key=lambda run: run.start_ns):
        jobs[run.trace_id, run.text(attr.JOB_ID)].append(run)
    newest = sorted(jobs, key=lambda key: -jobs[key][-1].start_ns)
    return [_with_unpaid(_summary(jobs[key]), unpaid[key]) for key in newest]


def _with_unpaid(summary: JobSummary, unpaid: int) -> JobSummary:
    """Divide the cost as ``task map`` prints it: what is countersigned, and what is owed."""
    cost = summary["cost"]
    paid = None if cost is None else max(0, int(cost) - unpaid)
    return summary | {"paidCost": _amount(paid), "unpaidCost": str(unpaid)}


def _summary(runs: Sequence[JobSpan]) -> JobSummary:
    """Summarise a job by its last run, whose totals include the earlier runs."""
    last = runs[-1]
    inputs, completed = last.count(attr.JOB_INPUTS), last.count(attr.JOB_COMPLETED)
    state = last.state
    if state == "completed" and (completed is None or completed < (inputs or 0)):
        state = "failed" if last.count(attr.JOB_FAILED) else "cancelled"
    return {
        "traceId": last.trace_id.hex(),
        "jobId": last.text(attr.JOB_ID),
        "name": last.text(attr.JOB_NAME),
        "state": state,
        "requester": last.requester,
        "runs": len(runs),
        "startTimeUnixNano": str(runs[0].start_ns),
        "durationNano": str(sum(run.duration_ns for run in runs)),
        "inputs": inputs,
        "completed": completed,
        "failed": last.count(attr.JOB_FAILED),
        "suspectOutputs": last.count(attr.JOB_SUSPECT_OUTPUTS) or 0,
        "cost": _amount(last.count(attr.JOB_COST)),
        "paidCost": None,
        "unpaidCost": "0",
        "budget": _amount(last.count(attr.JOB_BUDGET)),
        "isBudgetExhausted": last.text(attr.ERROR_TYPE) == BudgetExhaustedError.code,
    }


def job_details(
    rows: Iterable[JobSpan],
    job_id: str | None,
    now_ns: int,
    services: Mapping[str, str],
    program_spans: Sequence[JobSpan] = (),
) -> Job | None:
    """Return the tasks and executors of a job, by default the trace's first, or None.

    The totals of a finished job are those that its client reported. Until then they are
    computed from the tasks. `services` names the executors that share their spans.
    `program_spans` are the programs' phases, and their ancestors up to ``execution.task``.
    """
    ordered = sorted(rows, key=lambda span: span.start_ns)
    job_ids = (span.text(attr.JOB_ID) for span in ordered)
    job_id = job_id or next(filter(None, job_ids), None)
    own = [span for span in ordered if span.text(attr.JOB_ID) == job_id]
    if not own:
        return None
    runs = [span for span in own if span.name == spans.JOB_RUN.name]
    tasks = tasks_of(own, ordered)
    own += (task.run for task in tasks)
    start_ns, end_ns = own[0].start_ns, max(span.end_ns for span in own)
    summary = _summary(runs) if runs else _without_runs(own, end_ns, now_ns)
    if runs and summary["state"] == "unfinished":
        # Its tasks may have ended after its last heartbeat.
        duration_ns = int(summary["durationNano"]) + end_ns - runs[-1].end_ns
        summary["durationNano"] = str(duration_ns)
    if summary["failed"] is not None:
        is_running = summary["state"] == "running"
        limit_failures(tasks, summary["failed"], is_running=is_running)
    states = Counter(task.state for task in tasks if not task.is_superseded)
    checks_cost = sum(task.run.count(attr.RERUN_COST) or 0 for task in tasks)
    cost = str(sum(task.price for task in tasks) + checks_cost)
    summary["cost"] = summary["cost"] or cost
    results = states["completed"] + states["unpaid"]
    if summary["completed"] is None:
        summary |= {"completed": results, "failed": states["failed"]}
    executions = [execution for task in tasks for execution in task.executions]
    median_ns = _median_ns(executions, MIN_COMPLETED)
    limit_ns = None
    if median_ns is not None:
        limit_ns = max(median_ns * STRAGGLER_RATIO, median_ns + MIN_STRAGGLER_EXCESS_NS)
    names = {**recorded_names(each.span.attributes for each in executions), **services}
    stragglers = _stragglers(executions, limit_ns, services)
    times = attribute_time(_intervals(runs, tasks))
    failures, groups = group_failures(tasks)
    checked = checked_tasks(tasks, ordered)
    suspects = suspect_tasks(tasks, runs, checked)
    entries = [
        _task_entry(task, start_ns, stragglers, suspects, groups.get(id(task)))
        for task in tasks
    ]
    waits_ns = [task.wait_ns for task in tasks if task.executions]
    phases = _program_phases(tasks, program_spans)
    phases_cost = sum(int(phase["price"]) for phase in phases if not phase["depth"])
    return {
        **_with_unpaid(summary, sum(task.unpaid for task in tasks)),
        "summary": summarise(times, names, median_low(waits_ns or [0])),
        "phases": [
            {"phase": phase, "executor": peer_id or None, "durationNano": time_ns}
            for (phase, peer_id), time_ns in times.most_common()
        ],
        "suspectOutputs": max(summary["suspectOutputs"], len(suspects)),
        "programPhases": phases,
        "costOutsidePhases": str(max(0, int(cost) - checks_cost - phases_cost)),
        "tasksCost": cost,
        "checksCost": str(checks_cost),
        "running": states["running"],
        "queued": states["queued"],
        "waiting": _wait_reasons(tasks, ordered),
        "retried": sum(task.state == "retried" for task in tasks),
        "moved": len({e["label"] or e["taskId"] for e in entries if e["moves"]}),
        "results": results,
        "checkedResults": len(checked),
        "startTimeUnixNano": str(start_ns),
        "extentNano": end_ns - start_ns,
        "medianNano": median_ns,
        "stragglerNano": limit_ns,
        "executors": _executors(tasks, stragglers, names),
        "failures": failures,
        "tasks": entries,
        "partial": False,
    }


def _wait_reasons(tasks: Sequence[JobTask], rows: Iterable[JobSpan]) -> list[str]:
    """Return the distinct reasons why unfinished tasks are not executing."""
    queued = {task.run.text(attr.TASK_ID) for task in tasks if task.state == "queued"}
    executors = {task.executor for task in tasks if task.state == "running"}
    reasons = set()
    for span in (row for row in rows if row.state == "running"):
        is_compiling = span.name == spans.EXECUTION_COMPILE.name
        if is_compiling and span.requester["peerId"] in executors:
            reasons.add(f"{span.requester['service']} is compiling the module")
        elif span.text(attr.TASK_ID) in queued:
            reasons.add(span.text(attr.QUEUE_MESSAGE))
    return sorted(reasons - {""})


def _without_runs(tasks: Sequence[JobSpan], end_ns: int, now_ns: int) -> JobSummary:
    """Summarise a job whose ``job.run`` has been neither exported nor reported."""
    return _summary(tasks[:1]) | {
        "name": tasks[0].text(attr.MANIFEST_NAME),
        "state": "running" if now_ns - end_ns < IDLE_TIMEOUT_NS else "unfinished",
        "durationNano": str(end_ns - tasks[0].start_ns),
    }


def _intervals(runs: Iterable[JobSpan], tasks: Iterable[JobTask]) -> Iterator[Interval]:
    """Yield the job's activities. Each outer span has the time that its parts leave."""
    yield from (Interval(("idle", ""), run.start_ns, run.end_ns) for run in runs)
    for task in tasks:
        yield from (Interval(("queued", ""), s.start_ns, s.end_ns) for s in task.runs)
        if task.price and task.executions:
            result_ns = task.executions[-1].span.end_ns
            yield Interval(("paying", ""), result_ns, task.run.end_ns)
        for execution in task.executions:
            yield from execution.intervals


def _program_phases(
    tasks: Iterable[JobTask], rows: Sequence[JobSpan]
) -> list[ProgramPhase]:
    payees = {t.run.text(attr.TASK_ID): t.executor if t.price else None for t in tasks}
    task_ids = {row.span_id: row.text(attr.TASK_ID) for row in rows}
    executions: dict[object, bool] = {}
    for row in sorted(rows, key=lambda row: -row.start_ns):
        if (task_id := task_ids.get(row.parent_span_id, "")) in payees:
            executions[row.span_id] = payees[task_id] == row.requester["peerId"]
            if executions[row.span_id]:
                payees[task_id] = None  # only its last execution is paid
    return total_phases(rows, executions)


def _stragglers(
    executions: Sequence[Execution], limit_ns: int | None, services: Mapping[str, str]
) -> set[int]:
    """Return the `id` of each execution that ran for longer than the limit.

    An executor that shares no spans may have been compiling until its first result.
    """
    warm_ns: dict[str, int] = {}
    for execution in executions:
        if execution.state == "completed":
            end_ns = execution.span.end_ns
            warm_ns[execution.executor] = min(
                end_ns, warm_ns.get(execution.executor, end_ns)
            )

    def run_ns(execution: Execution) -> int:
        if execution.executor in services:
            return execution.run_ns
        end_ns = execution.span.end_ns
        return min(execution.run_ns, end_ns - warm_ns.get(execution.executor, end_ns))

    return {id(e) for e in executions if limit_ns is not None and run_ns(e) > limit_ns}


def _executors(
    tasks: Iterable[JobTask], stragglers: set[int], services: Mapping[str, str]
) -> list[JobExecutor]:
    executions: defaultdict[str, list[Execution]] = defaultdict(list)
    costs, inputs = Counter[str](), Counter[tuple[str, str]]()
    unpaid, unreproduced = Counter[str](), Counter[str]()
    for task in tasks:
        for run in task.runs:
            unreproduced.update(run.text(attr.TASK_UNREPRODUCED).split())
        if task.executor:
            costs[task.executor] += task.price
            unpaid[task.executor] += task.unpaid
            inputs[task.executor, task.state] += not task.is_superseded
        for execution in task.executions:
            if execution.is_resumed and execution.state == "completed":
                # It supersedes the span that was interrupted, or that received the result.
                own = executions[execution.executor]
                while own and any(own[-1] is other for other in task.executions):
                    own.pop()
            executions[execution.executor].append(execution)
    entries: list[JobExecutor] = []
    for peer_id in sorted(executions.keys() | costs.keys() | unreproduced.keys()):
        own = executions[peer_id]
        states = Counter(execution.state for execution in own)
        entries.append(
            {
                "peerId": peer_id,
                "completed": inputs[peer_id, "completed"] + inputs[peer_id, "unpaid"],
                "failedInputs": inputs[peer_id, "failed"],
                "failed": states["failed"],
                "running": states["running"],
                "stragglers": sum(id(execution) in stragglers for execution in own),
                "medianNano": _median_ns(own, 1),
                "cost": str(costs[peer_id]),
                "paidCost": str(costs[peer_id] - unpaid[peer_id]),
                "unpaidCost": str(unpaid[peer_id]),
            }
        )
        if unreproduced[peer_id]:
            entries[-1]["unreproduced"] = unreproduced[peer_id]
        if peer_id in services:
            entries[-1]["service"] = services[peer_id]
    return entries


def mark_disconnected(job: Job, lost_ns: Mapping[str, int]) -> None:
    """Mark the executors that were lost at the given times, and have not worked since."""
    start_ns = int(job["startTimeUnixNano"])
    returned = {
        execution["executor"]
        for task in job["tasks"]
        for execution in task["executions"]
        if start_ns + execution["offsetNano"] > lost_ns.get(execution["executor"], 0)
    }
    for executor in job["executors"]:
        if executor["peerId"] in lost_ns and executor["peerId"] not in returned:
            executor["isDisconnected"] = True


def _task_entry(
    task: JobTask,
    origin_ns: int,
    stragglers: set[int],
    suspects: set[int],
    failure_group: int | None,
) -> JobTaskRow:
    run, state = task.run, task.state
    error = TaskError(type=run.text(attr.ERROR_TYPE), message=run.error_message)
    is_starved = is_over_budget(run.attributes)
    has_failed = run.state == "failed" and state != "completed" and not is_starved
    return {
        "taskId": run.text(attr.TASK_ID),
        "label": task.first.text(attr.TASK_LABEL),
        "attempt": task.first.count(attr.TASK_ATTEMPT) or 1,
        "state": state,
        "error": error if has_failed else None,
        "executor": task.executor or None,
        "price": _amount(run.count(attr.TASK_PRICE)),
        "waitNano": task.wait_ns,
        "runNano": task.run_ns or None,
        "isStraggler": any(
            id(execution) in stragglers for execution in task.executions
        ),
        "isSuspect": id(task) in suspects,
        "isUnpaid": task.unpaid > 0,
        "isOverBudget": is_starved,
        "moves": task.moves,
        "executions": [
            {
                "executor": execution.executor,
                "state": execution.span.state,
                "offsetNano": execution.span.start_ns - origin_ns,
                "durationNano": execution.span.duration_ns,
                "compileNano": execution.time_ns("compiling"),
                "isStraggler": id(execution) in stragglers,
            }
            for execution in task.executions
        ],
        "failureGroup": failure_group,
    }


def _median_ns(executions: Iterable[Execution], min_count: int) -> int | None:
    times_ns = [
        e.run_ns for e in executions if e.span.state == "completed" and not e.is_resumed
    ]
    return median_low(times_ns) if len(times_ns) >= min_count else None


def _amount(amount: int | None) -> str | None:
    """Return an amount as a string, because JavaScript loses precision above 2^53."""
    return None if amount is None else str(amount)
