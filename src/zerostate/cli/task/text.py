"""What a node answers about tasks, in lines for people."""

import time
from collections.abc import Iterator
from typing import Final, NamedTuple

from zerostate.cli.failures import one_line
from zerostate.cli.node.client import parsed
from zerostate.cli.output import Answer, part_of
from zerostate.cli.report import Report, printed_lines
from zerostate.cli.text import columns
from zerostate.errors import ProcessError
from zerostate.units import NS_PER_S

MAX_OUTPUT_LINES: Final = 3
"""Lines of a task's output that are shown in short."""

_TITLES: Final = ("TASK", "STATE", "PROGRAM", "PRICE", "SUBMITTED", "EXECUTOR")

Line = tuple[str, bool]
"""A line, and whether it is about an error."""


class _Task(NamedTuple):
    task_id: str
    state: str
    program: str | None
    executor: str | None
    price: int | None
    begun_unix_ns: int


class _Tasks(NamedTuple):
    tasks: tuple[_Task, ...]


class _Stage(NamedTuple):
    text: str
    at_unix_ns: int


class _Error(NamedTuple):
    code: str
    message: str


class _Status(NamedTuple):
    stages: tuple[_Stage, ...]
    error: _Error | None


def all_lines(answer: Answer) -> Iterator[Line]:
    """Yield all that is known of a task."""
    return Report(
        task=part_of(answer, "task"),
        receipt=part_of(answer, "receipt"),
        payment=part_of(answer, "payment"),
        urls={"trace": _trace_url(answer)},
    ).lines()


def short_lines(answer: Answer) -> Iterator[Line]:
    """Yield what ran, what came of it, what it cost, and where its trace is."""
    task = part_of(answer, "task") or {}
    receipt = part_of(answer, "receipt")
    outcome = task.get("outcome")
    task_id = one_line(str(task.get("id") or answer.get("task_id")))
    if outcome is None:
        yield task_id, False
    elif outcome == "ok":
        yield f"{task_id}  done", False
    elif outcome == "cancelled":
        yield f"{task_id}  cancelled", False
    else:
        yield f"{task_id}  failed: {one_line(str(outcome))}", True
    if task.get("executor") is not None:
        yield f"program  {one_line(_what_ran(task, receipt))}", False
    if task.get("output_bytes"):
        yield from _output(task, task_id)
    if receipt is not None:
        yield _price(receipt, part_of(answer, "payment"))
    yield from printed_lines(task)
    url = _trace_url(answer)
    if url is not None:
        yield f"See it at {one_line(url)}", False


def status_lines(answer: Answer) -> Iterator[Line]:
    """Yield how far a task is, and its stages."""
    yield state_line(answer)
    status = parsed(_Status, answer, "a task's status")
    for stage in status.stages:
        at = time.strftime("%H:%M:%S", time.localtime(stage.at_unix_ns // NS_PER_S))
        yield one_line(f"  {at}  {stage.text}"), False
    if status.error is not None:
        yield one_line(f"  {status.error.code}: {status.error.message}"), True


def state_line(answer: Answer) -> Line:
    """Return how far a task is."""
    state, ahead = text_of(answer, "state"), answer.get("tasks_ahead")
    now = answer.get("transfer")
    if ahead is not None:
        now = f"behind {ahead} of your tasks" if ahead else "next in the queue"
    text = state if now is None else f"{state}, {now}"
    return one_line(f"{text_of(answer, 'task_id')}  {text}"), state == "failed"


def list_lines(answer: Answer) -> Iterator[str]:
    """Yield a line for each of a node's tasks.

    Raises:
        ProcessError: The answer is something else.
    """
    tasks = parsed(_Tasks, answer, "a list of tasks").tasks
    if tasks:
        yield from columns([_TITLES, *map(_row, tasks)])
    else:
        yield "No tasks yet; zerostate task submit begins one."


def text_of(answer: Answer, name: str) -> str:
    """Return a text that an answer must have.

    Raises:
        ProcessError: It does not.
    """
    value = answer.get(name)
    if not isinstance(value, str):
        raise ProcessError(f"the node's answer has no {name}")
    return value


def _row(task: _Task) -> tuple[str, ...]:
    begun = time.localtime(task.begun_unix_ns // NS_PER_S)
    return (
        task.task_id,
        task.state,
        task.program or "-",
        "-" if task.price is None else f"{task.price:,}",
        time.strftime("%Y-%m-%d %H:%M:%S", begun),
        task.executor or "-",
    )


def _what_ran(task: Answer, receipt: Answer | None) -> str:
    took_ns = (receipt or {}).get("wall_time_ns")
    took = f" in {took_ns / NS_PER_S:.3f} s" if isinstance(took_ns, int) else ""
    return f"{task.get('program') or 'ran'}{took} on {task['executor']}"


def _output(task: Answer, task_id: str) -> Iterator[Line]:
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
        whole = f"zerostate task result {task_id} --output FILE"
        yield f"{title}… {task['output_bytes']} bytes in all: {whole}", False


def _price(receipt: Answer, payment: Answer | None) -> Line:
    price = receipt.get("price")
    if not receipt.get("verified"):
        return "price    not paid: the receipt does not prove the task", True
    if not isinstance(price, int) or not price:
        return "price    nothing", False
    if payment is None:
        return f"price    {price:,}, not paid yet", False
    is_wrong = not payment.get("verified")
    return f"price    {price:,}, {'NOT verified' if is_wrong else 'paid'}", is_wrong


def _trace_url(answer: Answer) -> str | None:
    url = answer.get("trace_url")
    return url if isinstance(url, str) else None
