"""Text rendering of a node's task responses."""

import time
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from zerostate.cli.failures import one_line
from zerostate.cli.output import Response
from zerostate.cli.report import Report, captured_output_lines
from zerostate.cli.responses import parse_optional, parse_response
from zerostate.cli.task.live_progress import TaskProgress, format_elapsed
from zerostate.cli.text import columns
from zerostate.errors import ProcessError
from zerostate.jobs.reports import (
    moves_of,
    object_field,
    spot_check_of,
    unreproduced_of,
)
from zerostate.units import NS_PER_S

MAX_OUTPUT_LINES: Final = 3
"""Output lines included in the summary."""

_TITLES: Final = ("TASK", "STATE", "PROGRAM", "PRICE", "SUBMITTED", "EXECUTOR")

_EXECUTING_TITLES: Final = ("TASK", "PHASE", "PROGRAM", "ELAPSED", "REQUESTER")

_EXECUTED_TITLES: Final = ("TASK", "OUTCOME", "PROGRAM", "TIME", "ENDED", "REQUESTER")

Line = tuple[str, bool]
"""An output line as ``(text, is_error)``."""


class _Task(Struct, frozen=True):
    task_id: str
    state: str
    program: str | None
    executor: str | None
    price: int | None
    begun_unix_ns: int


class _Tasks(Struct, frozen=True):
    tasks: tuple[_Task, ...]


class _Executing(Struct, frozen=True):
    task_id: str
    phase: str
    program: str | None
    elapsed_ns: int
    requester: str


class _Executed(Struct, frozen=True):
    task_id: str
    outcome: str
    program: str | None
    elapsed_ns: int
    ended_unix_ns: int
    requester: str


class _Stage(Struct, frozen=True):
    text: str
    at_unix_ns: int


class _Error(Struct, frozen=True):
    code: str
    message: str


class _Status(Struct, frozen=True):
    stages: tuple[_Stage, ...]
    error: _Error | None


def all_lines(response: Response) -> Iterator[Line]:
    return Report(
        task=object_field(response, "task"),
        receipt=object_field(response, "receipt"),
        payment=object_field(response, "payment"),
        urls={"trace": _trace_url(response)},
    ).lines()


def short_lines(response: Response) -> Iterator[Line]:
    """Yield a summary of a task: program, outcome, price and trace URL."""
    task = object_field(response, "task") or {}
    receipt = object_field(response, "receipt")
    outcome = task.get("outcome")
    task_id = one_line(str(task.get("id") or response.get("task_id")))
    if outcome is None:
        yield task_id, False
    elif outcome == "ok":
        yield f"{task_id}  done", False
    elif outcome == "cancelled":
        yield f"{task_id}  cancelled", False
    else:
        yield f"{task_id}  failed: {one_line(str(outcome))}", True
    if task.get("executor") is not None:
        yield f"program  {one_line(_program_summary(task, receipt))}", False
    for source, target in moves_of(response):
        yield one_line(f"moved    from {source} to {target}"), False
    if task.get("output_bytes"):
        yield from _output(task, task_id)
    if receipt is not None:
        yield _price(receipt, object_field(response, "payment"))
    yield from _spot_check_lines(response)
    yield from captured_output_lines(task)
    url = _trace_url(response)
    if url is not None:
        yield f"View it at {one_line(url)}", False


def _spot_check_lines(response: Response) -> Iterator[Line]:
    for executor, reason in unreproduced_of(response):
        yield one_line(f"warning: not reproduced from {executor}: {reason}"), True
    check = spot_check_of(response)
    if check is None and response.get("receipt"):
        why = response.get("unchecked")
        yield one_line(f"check    none{f': {why}' if why else ''}"), False
    if check is not None:
        for executor, reason in check.mismatches:
            yield one_line(f"rejected {executor}, not paid: {reason}"), True
        if check.mismatches:
            yield (
                "list its unchecked results with: zerostate task list --suspect",
                False,
            )
        reason = (
            f" ({check.reason})"
            if check.verdict == "undecided" and check.reason
            else ""
        )
        yield one_line(f"check    {check.verdict} by re-execution{reason}"), False
        for task_id, executor, price in check.checks:
            yield (
                one_line(f"         {price:,} more to {executor} for {task_id}"),
                False,
            )
        if check.checked_task is not None:
            yield one_line(f"         this task checks {check.checked_task}"), False


def status_lines(response: Response) -> Iterator[Line]:
    yield state_line(response)
    status = parse_response(_Status, response, "a task's status")
    for stage in status.stages:
        at = time.strftime("%H:%M:%S %Z", time.localtime(stage.at_unix_ns // NS_PER_S))
        yield one_line(f"  {at}  {stage.text}"), False
    if running := parse_optional(TaskProgress, response.get("progress")):
        yield from ((f"  {line}", False) for line in running.lines())
    if status.error is not None:
        yield one_line(f"  {status.error.code}: {status.error.message}"), True


def state_line(response: Response) -> Line:
    """Return a task's id and state, with why it is queued or its transfer progress."""
    state, ahead = required_string(response, "state"), response.get("tasks_ahead")
    detail = response.get("transfer")
    if ahead is not None:
        detail = f"behind {ahead} of your tasks" if ahead else "next in the queue"
        if reason := response.get("waiting"):
            detail = f"{detail}: {reason}"
    text = state if detail is None else f"{state}, {detail}"
    return one_line(
        f"{required_string(response, 'task_id')}  {text}"
    ), state == "failed"


def list_lines(response: Response) -> Iterator[str]:
    tasks = parse_response(_Tasks, response, "a list of tasks").tasks
    executing = parse_response(
        list[_Executing], response.get("executing", []), "a list of tasks"
    )
    executed = parse_response(
        list[_Executed], response.get("executed", []), "a list of tasks"
    )
    if tasks:
        yield from columns([_TITLES, *map(_row, tasks)])
    for reason in parse_optional(list[str], response.get("waiting")) or ():
        yield one_line(f"Queued tasks are waiting: {reason}")
    if executing:
        if tasks:
            yield ""
        yield "Executing for other peers:"
        yield from columns([_EXECUTING_TITLES, *map(_executing_row, executing)])
    if executed:
        if tasks or executing:
            yield ""
        yield "Finished for other peers:"
        yield from columns([_EXECUTED_TITLES, *map(_executed_row, executed)])
    if not (tasks or executing or executed):
        yield "No tasks. Use 'zerostate task submit' to submit one."


def suspect_lines(response: Response) -> Iterator[str]:
    if tasks := parse_response(_Tasks, response, "a list of tasks").tasks:
        yield from columns([_TITLES, *map(_row, tasks)])
    else:
        yield "No unchecked results of executors that failed a spot check."


def required_string(response: Response, name: str) -> str:
    """Return a required string field; raise `ProcessError` if it is missing."""
    value = response.get(name)
    if not isinstance(value, str):
        raise ProcessError(f"invalid response from the node: missing {name}")
    return value


def _row(task: _Task) -> tuple[str, ...]:
    return (
        task.task_id,
        task.state,
        task.program or "-",
        "-" if task.price is None else f"{task.price:,}",
        _local_time(task.begun_unix_ns),
        task.executor or "-",
    )


def _executing_row(task: _Executing) -> tuple[str, ...]:
    elapsed = format_elapsed(task.elapsed_ns)
    return task.task_id, task.phase, task.program or "-", elapsed, task.requester


def _executed_row(task: _Executed) -> tuple[str, ...]:
    times = format_elapsed(task.elapsed_ns), _local_time(task.ended_unix_ns)
    return task.task_id, task.outcome, task.program or "-", *times, task.requester


def _local_time(unix_ns: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(unix_ns // NS_PER_S))


def _program_summary(task: Response, receipt: Response | None) -> str:
    wall_time_ns = (receipt or {}).get("wall_time_ns")
    duration = (
        f" in {wall_time_ns / NS_PER_S:.3f} s" if isinstance(wall_time_ns, int) else ""
    )
    return f"{task.get('program') or 'ran'}{duration} on {task['executor']}"


def _output(task: Response, task_id: str) -> Iterator[Line]:
    lines = str(task.get("output_preview") or "").splitlines()
    title = "output   "
    for line in lines[:MAX_OUTPUT_LINES]:
        yield title + one_line(line), False
        title = " " * len(title)
    files = task.get("files")
    if isinstance(files, dict) and files:
        names = ", ".join(f"{name} ({size} bytes)" for name, size in files.items())
        yield f"files    {one_line(names)}", False
    elif len(lines) > MAX_OUTPUT_LINES:
        command = f"zerostate task result {task_id} --output FILE"
        yield f"{title}… {task['output_bytes']} bytes in total; run: {command}", False


def _price(receipt: Response, payment: Response | None) -> Line:
    price = receipt.get("price")
    if not receipt.get("verified"):
        return "price    not paid: the receipt failed verification", True
    if not isinstance(price, int) or not price:
        return "price    free", False
    if payment is None:
        return f"price    {price:,}, not paid yet", False
    is_unverified = not payment.get("verified")
    return (
        f"price    {price:,}, {'NOT verified' if is_unverified else 'paid'}",
        is_unverified,
    )


def _trace_url(response: Response) -> str | None:
    url = response.get("trace_url")
    return url if isinstance(url, str) else None
