"""Submits tasks to a running node, and asks how they are."""

from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate.cli.failures import EXIT_OK, failure_of, one_line
from zerostate.cli.node.client import ANSWER_S, ask_node, show_from_node
from zerostate.cli.output import (
    Answer,
    part_of,
    print_json,
    print_lines,
    print_notes,
    print_text,
)
from zerostate.cli.progress import Progress
from zerostate.cli.task.files import (
    STANDARD,
    OutputPlaces,
    TaskOptions,
    chosen_fields,
    has_piped_input,
    named_files,
    readable_by_node,
    save_kept,
    usual_deadline_s,
)
from zerostate.cli.task.text import (
    Line,
    all_lines,
    list_lines,
    short_lines,
    state_line,
    status_lines,
    text_of,
)
from zerostate.errors import ZeroStateError
from zerostate.units import NS_PER_S

# Nothing heavy is imported above: this is loaded for --help, too.
# ruff: noqa: PLC0415

AROUND_A_TASK_S: Final = 120.0
"""Longest that a guild, bids and payment take beside a task's own deadline, in seconds."""

MAX_WAIT_S: Final = 3600.0
"""Longest that a node lets anybody wait for a result, in seconds."""


@dataclass(frozen=True, slots=True)
class Request:
    """Which node a command asks, and how it prints the answer."""

    node: Path | None
    as_json: bool
    details: bool = False
    """Whether people see all that is known, and each stage."""

    def lines(self, answer: Answer) -> Iterator[Line]:
        """Yield what came of a task, for people."""
        return all_lines(answer) if self.details else short_lines(answer)


def submit(
    options: TaskOptions, request: Request, outputs: OutputPlaces, *, detach: bool
) -> int:
    """Have the node begin a task; unless `detach`, wait for it and show the result.

    Raises:
        ZeroStateError: The node did not take the task, or the task failed.
    """
    begun: dict[str, object] = {}

    async def run() -> None:
        outputs.check(as_json=request.as_json)
        fields = chosen_fields(options, outputs)
        deadline_s = options.deadline_s
        if deadline_s is None:
            deadline_s = usual_deadline_s(options.module, fields)
        if options.input is None and has_piped_input():
            print_notes(
                ["note: the task does not get what is piped in; --input - passes it"]
            )
        task = {
            # The node has another working directory.
            "module_path": str(options.module.absolute()),
            "members": options.members,
            "deadline_s": deadline_s,
            "queue_s": options.queue_s,
            "manifest": fields,
            "files": named_files(options.files),
        }
        with readable_by_node(options.input) as path:
            task["input_path"] = path
            answer = await ask_node(
                request.node, "task_submit", task, timeout_s=ANSWER_S
            )
        begun.update(answer)
        task_id = text_of(answer, "task_id")
        if answer.get("trace_url"):
            # Immediately: the command may be ended before the task is.
            print_notes([f"Follow it at {one_line(text_of(answer, 'trace_url'))}"])
        if not detach:
            longest_s = options.queue_s + deadline_s + AROUND_A_TASK_S
            wait_s = min(longest_s, MAX_WAIT_S)
            await wait_for(task_id, request, outputs, wait_s=wait_s)
            return
        if outputs != OutputPlaces():
            print_notes([_how_to_save(task_id, "the output", outputs)])
        if request.as_json:
            print_json(answer)
        else:
            print_text([one_line(task_id)])

    return _run(run(), request, begun)


def status(task_id: str, request: Request) -> int:
    """Show how far a task is."""
    return _show("task_status", task_id, request, status_lines)


def list_newest(request: Request, *, limit: int) -> int:
    """Show the node's newest tasks, the newest first."""
    params = {"limit": limit}
    return show_from_node(
        request.node, "task_list", params, list_lines, as_json=request.as_json
    )


def cancel(task_id: str, request: Request) -> int:
    """Cancel a task.

    Raises:
        ZeroStateError: The node does not know it, or it has ended.
    """
    return _show("task_cancel", task_id, request, lambda answer: [state_line(answer)])


def result(
    task_id: str, request: Request, outputs: OutputPlaces, *, wait_s: float
) -> int:
    """Wait for a task's end and show what came of it.

    Raises:
        ZeroStateError: The task failed, or has not ended in time.
    """

    async def run() -> None:
        outputs.check(as_json=request.as_json)
        await wait_for(task_id, request, outputs, wait_s=wait_s)

    return _run(run(), request)


def _show(
    method: str,
    task_id: str,
    request: Request,
    lines: Callable[[Answer], Iterable[Line]],
) -> int:
    async def run() -> None:
        params = {"task_id": task_id}
        answer = await ask_node(request.node, method, params, timeout_s=ANSWER_S)
        if request.as_json:
            print_json(answer)
        else:
            print_lines(lines(answer))

    return _run(run(), request)


def _run(
    work: Coroutine[object, object, None], request: Request, begun: Answer | None = None
) -> int:
    """Do `work`; if it fails, show what is known of the task, in `begun` or the error.

    `begun` is empty until the node has taken a new task. The id of one that it refused
    is not shown to people: the node does not know it any more.
    """
    import asyncio

    from zerostate.cli.node.control import ControlError

    try:
        asyncio.run(work)
    except ZeroStateError as exc:
        # A failed task's report comes with its error.
        known = {**(begun or {}), **(exc.data if isinstance(exc, ControlError) else {})}
        if request.as_json:
            print_json({**known, "error": failure_of(exc).as_json()})
        elif known and begun != {}:
            print_lines(request.lines(known))
        raise
    return EXIT_OK


async def wait_for(
    task_id: str, request: Request, outputs: OutputPlaces, *, wait_s: float
) -> None:
    """Wait for a task's end, show its stages, and then what came of it.

    Raises:
        ZeroStateError: The task failed, or has not ended in time.
    """
    progress = Progress()
    first_unix_ns: int | None = None
    is_queue_told = False

    def step(stage: str, text: str, data: Mapping[str, object]) -> None:
        nonlocal is_queue_told
        if data.get("tasks_ahead") is not None and not is_queue_told:
            # Also where there is no spinner, and with the id that cancels it.
            progress.line(one_line(f"{task_id}  {text}"))
            is_queue_told = True
        if stage == "task.now" or not request.details:
            progress.doing(text)
            return
        # By the node's clock: a task may have run for long before anybody asked.
        nonlocal first_unix_ns
        match data:
            case {"at_unix_ns": int(at_unix_ns)}:
                first_unix_ns = first_unix_ns or at_unix_ns
                progress.step(text, elapsed_s=(at_unix_ns - first_unix_ns) / NS_PER_S)
            case _:
                progress.step(text)

    with progress.shown():
        progress.doing(f"waiting for {task_id}")
        answer = await ask_node(
            request.node,
            "task_result",
            {"task_id": task_id, "wait_s": wait_s},
            timeout_s=wait_s + ANSWER_S,
            on_progress=step,
        )
    task = part_of(answer, "task") or {}
    if outputs != OutputPlaces():
        save_kept(task, output=outputs.output, directory=outputs.directory)
    if request.as_json:
        print_json(answer)
    elif outputs.output == STANDARD:
        # That is for the output alone.
        print_notes(line for line, _ in request.lines(answer))
    else:
        print_lines(request.lines(answer))
    if task.get("files") and outputs.directory is None and not request.as_json:
        places = OutputPlaces(directory=Path("DIR"))
        print_notes([_how_to_save(task_id, "the files", places)])


def _how_to_save(task_id: str, what: str, outputs: OutputPlaces) -> str:
    command = f"zerostate task result {task_id} {outputs.as_options()}"
    return one_line(f"note: to save {what}, run: {command}")
