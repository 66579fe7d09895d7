"""What the tasks of a trace add to its error: their cancellation, or their program's message."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Container, Sequence
from typing import Final, NamedTuple

from zerostate.errors import (
    DeadlineError,
    ExitCodeError,
    MemoryLimitError,
    OutOfFuelError,
    OutputLimitError,
    TrapError,
)
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import SpanOutline, StoredSpan
from zerostate.trace_analysis.error_groups.program_errors import error_line, failure_key
from zerostate.trace_analysis.reading.tables.conventions import first_text

_CRASHES: Final = (ExitCodeError.code, TrapError.code)
"""The failures that a program explains on standard error."""

_LIMITS: Final = (
    OutOfFuelError.code,
    MemoryLimitError.code,
    OutputLimitError.code,
    DeadlineError.code,
)


class ProgramError(NamedTuple):
    """The failure of a task's program, which would recur on any executor.

    Attributes:
        program: The program's name; empty if the trace lacks the requester's spans.
        line: The line of its standard error that states the error, if any.
        key: Equal for the failures of one program with the same error.
        row: The requester's ``task.result``, or else the executor's span.
    """

    program: str
    line: str
    key: str
    row: StoredSpan


def task_runs(outlines: Sequence[SpanOutline]) -> dict[bytes, bytes]:
    """Map the stored id of each span of a task to that of its nearest ``task.run``."""
    runs = {s.stored_id: s.stored_id for s in outlines if s.name == spans.TASK_RUN.name}
    children = defaultdict(list)
    for span in outlines if runs else ():
        children[span.parent_id].append(span.stored_id)
    queue = list(runs)
    for parent_id in queue:  # the queue grows during iteration
        for span_id in children.pop(parent_id, ()):
            runs.setdefault(span_id, runs[parent_id])
            queue.append(span_id)
    return runs


def without_cancelled_tasks(
    outlines: Sequence[SpanOutline], cancelled: Container[bytes]
) -> list[SpanOutline]:
    """Omit the tasks whose root is `cancelled`: peers reject their messages in flight."""
    runs = task_runs(outlines)
    return [span for span in outlines if runs.get(span.stored_id, b"") not in cancelled]


async def program_error(
    origin: StoredSpan,
    outlines: Sequence[SpanOutline],
    load: Callable[[bytes], Awaitable[Sequence[StoredSpan]]],
) -> ProgramError | None:
    """Return the program's error, if `origin` reports one. `load` finds spans by id."""
    code = first_text(dict(origin.span.attributes), attr.ERROR_TYPE)
    is_task = origin.span.name.startswith(("execution.", "task."))
    if not is_task or code not in (*_CRASHES, *_LIMITS):
        return None
    run_id = task_runs(outlines).get(origin.span.span_id)
    runs = await load(run_id) if run_id else ()
    run = dict(runs[0].span.attributes) if runs else {}
    results = [
        span
        for span in outlines
        if (span.parent_id, span.name) == (run_id, spans.TASK_RESULT.name)
        and span.status == StatusCode.ERROR
    ]
    last = max(results, key=lambda span: span.start_ns, default=None)
    rows = [*(await load(last.stored_id) if last else ()), origin]
    row = next(r for r in rows if (attr.ERROR_TYPE, code) in r.span.attributes)
    written = [e.attributes for e in row.span.events if e.name == attr.EVENT_STDERR]
    stderr = first_text(
        dict(written[-1] if written else row.span.attributes), attr.STDERR
    )
    # The last line before a limit is reached is arbitrary.
    line = error_line(stderr) if code in _CRASHES else ""
    key = failure_key(
        code, first_text(run, attr.TASK_LABEL), line or row.span.status.message
    )
    return ProgramError(first_text(run, attr.MANIFEST_NAME), line, key, row)
