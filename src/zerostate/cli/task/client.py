"""Task submission and status requests to a running node."""

import math
import os
import time
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.failures import failure_of
from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.node.client import call_node, show_from_node
from zerostate.cli.output import (
    Response,
    print_json,
    print_lines,
    print_notes,
    print_text,
)
from zerostate.cli.progress import Progress
from zerostate.cli.responses import parse_optional
from zerostate.cli.task.files import (
    STANDARD,
    OutputTargets,
    copy_archived_output,
    has_piped_input,
    shareable_input,
)
from zerostate.cli.task.live_progress import LiveProgress, TaskProgress
from zerostate.cli.task.text import (
    Line,
    all_lines,
    list_lines,
    required_string,
    short_lines,
    state_line,
    status_lines,
    suspect_lines,
)
from zerostate.errors import ZeroStateError
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S
from zerostate.jobs.options import (
    TaskOptions,
    build_manifest_fields,
    default_deadline_s,
)
from zerostate.jobs.reports import object_field
from zerostate.jobs.scripts import import_hint
from zerostate.units import NS_PER_S

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

MAX_WAIT_S: Final = 3600.0
"""Maximum result timeout that every version of the node accepts; longer waits repeat."""


@dataclass(frozen=True, slots=True)
class Request:
    """Target node and output format of a task command."""

    node: Path | None
    as_json: bool
    details: bool = False
    """Whether to print every stage and the full report."""

    def lines(self, response: Response) -> Iterator[Line]:
        yield from all_lines(response) if self.details else short_lines(response)
        if warning := response.get("warning"):
            yield one_line(f"warning: {warning}"), False


def submit(
    options: TaskOptions, request: Request, outputs: OutputTargets, *, detach: bool
) -> int:
    """Submit a task and, unless `detach` is set, wait for its result and print it.

    Raises:
        ZeroStateError: The node rejected the task, or the task failed.
    """
    accepted: dict[str, object] = {}

    async def run() -> None:
        outputs.check(as_json=request.as_json)
        fields = build_manifest_fields(
            options, wants_files=outputs.directory is not None
        )
        deadline_s = options.deadline_s
        if deadline_s is None:
            deadline_s = default_deadline_s(options.module, fields)
        if options.input is None and has_piped_input():
            print_notes(
                ["note: piped input is ignored; use --input - to pass it to the task"]
            )
        task = {
            # The node has a different working directory.
            "module_path": str(options.module.absolute()),
            "members": options.members,
            "deadline_s": deadline_s,
            **options.optional_params(),
            "manifest": fields,
            "files": options.file_params(),
        }
        if os.environ.get("TRACEPARENT"):
            from zerostate.telemetry.environment import carrier_from_environment

            task["trace_headers"] = carrier_from_environment().headers()
        with shareable_input(options.input) as path:
            task["input_path"] = path
            response = await call_node(
                request.node, "task_submit", task, timeout_s=RESPONSE_TIMEOUT_S
            )
        accepted.update(response)
        task_id = required_string(response, "task_id")
        if response.get("trace_url"):
            # Print it now, in case the command is interrupted.
            print_notes(
                [f"Follow it at {one_line(required_string(response, 'trace_url'))}"]
            )
        if not detach:
            # The node enforces the queue timeout and the deadline of each attempt.
            await wait_for(task_id, request, outputs, wait_s=math.inf)
            return
        if outputs != OutputTargets():
            print_notes([_save_hint(task_id, "the output", outputs)])
        if request.as_json:
            print_json(response)
        else:
            print_text([one_line(task_id)])

    return _run(run(), request, accepted)


def status(task_id: str, request: Request) -> int:
    return _show("task_status", task_id, request, status_lines)


def list_newest(request: Request, *, limit: int, suspect: bool = False) -> int:
    params = {"limit": limit, "suspect": True} if suspect else {"limit": limit}
    lines = suspect_lines if suspect else list_lines
    return show_from_node(
        request.node, "task_list", params, lines, as_json=request.as_json
    )


def cancel(task_id: str, request: Request) -> int:
    """Cancel a task; raise `ZeroStateError` if it is unknown or has already ended."""
    return _show(
        "task_cancel", task_id, request, lambda response: [state_line(response)]
    )


def result(
    task_id: str, request: Request, outputs: OutputTargets, *, wait_s: float
) -> int:
    """Wait for a task and print its result; raise `ZeroStateError` on failure or timeout."""

    async def run() -> None:
        outputs.check(as_json=request.as_json)
        await wait_for(task_id, request, outputs, wait_s=wait_s)

    return _run(run(), request)


def _show(
    method: str,
    task_id: str,
    request: Request,
    lines: Callable[[Response], Iterable[Line]],
) -> int:
    async def run() -> None:
        params = {"task_id": task_id}
        response = await call_node(
            request.node, method, params, timeout_s=RESPONSE_TIMEOUT_S
        )
        if request.as_json:
            print_json(response)
        else:
            print_lines(lines(response))

    return _run(run(), request)


def _run(
    work: Coroutine[object, object, None],
    request: Request,
    accepted: Response | None = None,
) -> int:
    """Run `work`; on failure, print the task details from `accepted` and from the error.

    `accepted` stays empty until the node accepts a new task. Text output omits the id of a
    rejected task, because the node does not retain it.
    """
    import asyncio

    from zerostate.jobs.control import ControlError

    try:
        asyncio.run(work)
    except ZeroStateError as exc:
        # The error carries the failed task's report.
        details = {
            **(accepted or {}),
            **(exc.data if isinstance(exc, ControlError) else {}),
        }
        if request.as_json:
            print_json({**details, "error": failure_of(exc).as_json()})
        elif details and accepted != {}:
            print_lines(request.lines(details))
            task = object_field(details, "task") or {}
            if hint := import_hint(str(task.get("stderr_preview"))):
                print_notes([f"note: {hint}"])
        raise
    return EXIT_OK


async def wait_for(
    task_id: str, request: Request, outputs: OutputTargets, *, wait_s: float
) -> None:
    """Wait for a task while reporting its progress, then print its result.

    Raises:
        ZeroStateError: The task failed or the wait timed out.
    """
    progress = Progress()
    live = LiveProgress(progress)
    first_unix_ns: int | None = None
    last_reason: str | None = None

    def step(stage: str, text: str, data: Mapping[str, object]) -> None:
        nonlocal last_reason
        reason = str(data.get("waiting") or last_reason or "")
        if data.get("tasks_ahead") is not None and reason != last_reason:
            # Print this even without a terminal, including the id needed to cancel.
            progress.line(one_line(f"{task_id}  {text}"))
            last_reason = reason
        if running := parse_optional(TaskProgress, data.get("progress")):
            live.show(running)
            return
        if stage == "task.now" or not request.details:
            progress.doing(text)
            return
        # Use the node's timestamps: the task may have started long before this command.
        nonlocal first_unix_ns
        match data:
            case {"at_unix_ns": int(at_unix_ns)}:
                first_unix_ns = first_unix_ns or at_unix_ns
                progress.step(text, elapsed_s=(at_unix_ns - first_unix_ns) / NS_PER_S)
            case _:
                progress.step(text)

    with progress.shown():
        progress.doing(f"waiting for {task_id}")
        response = await _fetch_result(task_id, request, wait_s, step)
    task = object_field(response, "task") or {}
    if outputs != OutputTargets():
        copy_archived_output(task, output=outputs.output, directory=outputs.directory)
    if request.as_json:
        print_json(response)
    elif outputs.output == STANDARD:
        # Stdout is reserved for the task's output.
        print_notes(line for line, _ in request.lines(response))
    else:
        print_lines(request.lines(response))
    if task.get("files") and outputs.directory is None and not request.as_json:
        example = OutputTargets(directory=Path("DIR"))
        print_notes([_save_hint(task_id, "the files", example)])


async def _fetch_result(
    task_id: str,
    request: Request,
    wait_s: float,
    on_progress: Callable[[str, str, Mapping[str, object]], None],
) -> Response:
    from zerostate.jobs.control import ControlError

    while True:
        step_s, started_s = min(wait_s, MAX_WAIT_S), time.monotonic()
        try:
            return await call_node(
                request.node,
                "task_result",
                {"task_id": task_id, "wait_s": step_s},
                timeout_s=step_s + RESPONSE_TIMEOUT_S,
                on_progress=on_progress,
            )
        except ControlError as exc:
            wait_s -= step_s
            # The error of a finished task carries its report.
            if exc.data or wait_s <= 0 or time.monotonic() - started_s < step_s:
                raise


def _save_hint(task_id: str, subject: str, outputs: OutputTargets) -> str:
    command = f"zerostate task result {task_id} {outputs.as_options()}"
    return one_line(f"note: to save {subject}, run: {command}")
