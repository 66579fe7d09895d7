"""The time that a lazy cursor spends on its rows, as part of its statement's span.

SQLite and server-side cursors do most of their work after ``execute`` has returned. The
span grows by the duration of each fetch, but not by the program's time between them.
"""

# ruff: noqa: ANN401  # the cursors of any driver

import atexit
import os
from collections.abc import Callable
from time import time_ns
from typing import Any, Final, final

from opentelemetry.trace import Span

from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.detail import end_all
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context

FETCHES: Final = ("fetchone", "fetchmany", "fetchall", "__next__")

ROWS: Final = "_zerostate_rows"
"""The key of `Rows` in a cursor's ``__dict__``, which bypasses its ``__setattr__``."""

_WITHOUT_PARENT: Final[dict[Span, int]] = {}
_pid = os.getpid()


@final
class Rows:
    """The open span of a statement, which ends when the cursor drops this object.

    A program may keep a cursor that it has not exhausted, so the end of the parent span,
    or of the process, ends it too.
    """

    __slots__ = ("ends_ns", "pid", "span")

    # Set by `await_rows`, which is faster than a constructor.
    span: RecordedSpan
    ends_ns: dict[Span, int]
    """The end times of the parent's unfinished children."""
    pid: int

    def add_time_since(self, start_ns: int) -> None:
        elapsed_ns = time_ns() - start_ns
        if self.span in self.ends_ns:
            self.ends_ns[self.span] += elapsed_ns

    def fail(self, error: BaseException) -> None:
        is_end = isinstance(error, StopIteration | StopAsyncIteration)
        if isinstance(error, Exception) and not is_end:
            self.span.record_failure(
                error, records=True, sets_status=True, escaped=True
            )
        self.end()  # the traceback may keep this object alive

    def end(self) -> None:
        end_ns = self.ends_ns.pop(self.span, None)
        if end_ns is not None and self.pid == _pid:
            # `end` expects it there, and its exception would be slow.
            self.span.origin.open_spans[self.span] = None
            self.span.end(end_ns)

    __del__ = end


def await_rows(span: Any) -> Rows | None:
    """Keep the span of a successful statement open, or end it if that is unsafe."""
    # A finalizer must not call a span processor, whose lock its thread may hold.
    if type(span) is not RecordedSpan or span.origin.core.processors:
        span.__exit__(None, None, None)
        return None
    parent = get_context().get(SPAN_KEY)
    if type(parent) is RecordedSpan and parent.end_time is None:
        ends_ns = parent.unfinished_children()
    else:
        ends_ns = _WITHOUT_PARENT
    ends_ns[span] = time_ns()
    rows = Rows()
    rows.span, rows.ends_ns, rows.pid = span, ends_ns, _pid
    # An idle cursor must not be reported as a statement that hangs.
    span.origin.open_spans.pop(span, None)
    return rows


def timed_fetch(kind: type, name: str) -> Callable[..., Any]:
    """Return the method `name` for a subclass of `kind` that stores `ROWS`."""
    is_last = name == "fetchall"

    def fetch(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        # Taken from the cursor, so that a fetch that calls another counts once.
        state = self.__dict__
        rows, state[ROWS] = state.get(ROWS), None
        start_ns = time_ns()
        try:
            result = getattr(kind, name)(self, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            if rows is not None:
                rows.add_time_since(start_ns)
                rows.fail(error)
            raise
        if rows is not None:
            # `add_time_since`, inlined because this may run for each row.
            elapsed_ns = time_ns() - start_ns
            try:
                rows.ends_ns[rows.span] += elapsed_ns
            except KeyError:  # the parent has ended it
                return result
            if not is_last and result is not None:
                state[ROWS] = rows
        return result

    return fetch


def end_statements() -> None:
    """End the spans that no parent will end."""
    end_all(_WITHOUT_PARENT)


def _after_fork_in_child() -> None:
    # The inherited spans are the parent's to report.
    global _pid  # noqa: PLW0603  # process-wide state
    _pid = os.getpid()
    _WITHOUT_PARENT.clear()


atexit.register(end_statements)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
