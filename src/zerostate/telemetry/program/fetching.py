"""The time that a program waits for the result of a call, as part of the call's span.

SQLite and server-side cursors do most of their work after ``execute`` has returned, and an
HTTP client may return before the body has arrived. The span grows by the duration of each
fetch or read, but not by the program's time between them.

Such a span is exported when its cursor or body is exhausted, closed or dropped, and at
the latest with its parent. The instrumentations' duration metrics omit this time, and
the unbuffered cursors of the MySQL drivers are not timed.
"""

# ruff: noqa: ANN401  # the cursors of any driver

import atexit
import os
from collections.abc import Callable
from time import time_ns
from typing import Any, Final, TypeGuard, final

from opentelemetry.trace import SpanKind
from typing_extensions import override

from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.detail import Unfinished, end_all
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context

FETCHES: Final = ("fetchone", "fetchmany", "fetchall", "__next__")

ROWS: Final = "_zerostate_rows"
"""The key of `Rows` in a cursor's ``__dict__``, which bypasses its ``__setattr__``."""

_WITHOUT_PARENT: Final[dict[Unfinished, int]] = {}
_DEADLINES: Final[set["_Deadline"]] = set()
_NO_OWNER: Final = (None, None)
"""The thread and the task of an open span that is current in none."""

_pid = os.getpid()


class Rows:
    """The open span of a statement, which ends when the cursor drops this object.

    A program may keep a cursor that it has not exhausted, so the end of the parent span,
    or of the process, ends it too.
    """

    __slots__ = ("ends_ns", "pid", "span")

    # Set by `await_rows`, which is faster than a constructor.
    span: RecordedSpan
    ends_ns: dict[Unfinished, int]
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
            self.span.origin.open_spans[self.span] = _NO_OWNER
            self.span.end(end_ns)

    __del__ = end


@final
class Body(Rows):
    """The open span of an HTTP call, which ends when the response drops this object.

    Unlike a cursor, a response is often returned to a caller that reads it, as by the
    handler of a proxy. So it outlasts its parent, but not the request, job or script.
    """

    __slots__ = ("__weakref__", "_deadline", "_idle_ns", "_is_closed", "source")

    def __init__(self, span: RecordedSpan, parent: RecordedSpan | None) -> None:
        """Take over the end of `span`, which its instrumentation is about to end."""
        span.hold()
        # The span is not in `ends_ns` during a read, so that nothing ends it then.
        self.span, self.ends_ns, self.pid = span, {span: time_ns()}, _pid
        self._idle_ns, self._is_closed = 0, False
        self._deadline = _Deadline(span, self.ends_ns, parent)
        self.source: object = None
        """An object to keep alive, whose `id` leads to this one."""
        # A body that is never read must not be reported as a call that hangs.
        span.origin.open_spans.pop(span, None)

    @override
    def __reduce__(self) -> tuple[type[None], tuple[()]]:
        # A pickle or a deep copy of the response has no span.
        return type(None), ()

    def start_read(self) -> bool:
        """Start to time a read; return False within another read, or after the end."""
        end_ns = self.ends_ns.pop(self.span, None)
        if end_ns is None or self.pid != _pid:
            return False
        self.span.origin.open_spans[self.span] = _NO_OWNER
        self._idle_ns = time_ns() - end_ns
        return True

    def end_read(self, *, is_last: bool, error: BaseException | None = None) -> None:
        """Add the time of the read. The program may continue after a cancelled one."""
        self.ends_ns[self.span] = time_ns() - self._idle_ns
        if isinstance(error, Exception):
            span = self.span
            # The stable conventions, in which the instrumentations set it too.
            if span.end_time is None and "http.request.method" in span.raw_attributes:
                span.set_attribute("error.type", type(error).__qualname__)
            self.fail(error)
        elif is_last or self._is_closed:
            self.end()

    @override
    def end(self) -> None:
        """End the span, after the read in progress if there is one."""
        self._is_closed = True
        if self.ends_ns:
            self._deadline.cancel()
            if self.span.end_time is None:  # the process may be terminating
                super().end()

    __del__ = end


@final
class _Deadline:
    """The entry of a `Body` among the unfinished children of its nearest open ancestor.

    It does not refer to the `Body`, whose finalizer would then never run.
    """

    __slots__ = ("_ancestor", "_ends_ns", "_span")

    def __init__(
        self,
        span: RecordedSpan,
        ends_ns: dict[Unfinished, int],
        parent: RecordedSpan | None,
    ) -> None:
        self._span, self._ends_ns = span, ends_ns
        _DEADLINES.add(self)
        self._attach(parent)

    def _attach(self, ancestor: RecordedSpan | None) -> None:
        self._ancestor = ancestor
        if ancestor is not None:
            ancestor.unfinished_children()[self] = 0

    def cancel(self) -> None:
        _DEADLINES.discard(self)
        ancestor, self._ancestor = self._ancestor, None
        if ancestor is not None:
            ancestor.unfinished_children().pop(self, None)

    def end(self, _end_time: int, /) -> None:
        """Move to the next ancestor. Without one, end the span, except during a read."""
        if (ancestor := self._ancestor) is not None:
            self._attach(_open_parent(ancestor))
        if self._ancestor is None and self._ends_ns:
            self.expire()

    def expire(self) -> None:
        """End the span, even during a read."""
        self.cancel()
        end_ns = self._ends_ns.pop(self._span, None)
        if self._span.end_time is None:
            self._span.end(end_ns)


def _open_parent(span: RecordedSpan) -> RecordedSpan | None:
    """Return the parent of `span`, if it is open and part of the same request or job."""
    if not span.parent_id or span.kind in {SpanKind.SERVER, SpanKind.CONSUMER}:
        return None
    newest_first = reversed(span.origin.open_spans.copy())
    return next((each for each in newest_first if each.span_id == span.parent_id), None)


def can_stay_open(span: object) -> TypeGuard[RecordedSpan]:
    """Return whether a `Rows` or a `Body` may end `span`."""
    # A finalizer must not call a span processor, whose lock its thread may hold.
    return type(span) is RecordedSpan and not span.origin.core.processors


def await_rows(span: Any) -> Rows | None:
    """Keep the span of a successful statement open, or end it if that is unsafe."""
    if not can_stay_open(span):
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
    """End the spans that no parent will end, and those of all response bodies."""
    end_all(_WITHOUT_PARENT)
    for deadline in _DEADLINES.copy():
        deadline.expire()


def _after_fork_in_child() -> None:
    # The inherited spans are the parent's to report.
    global _pid  # noqa: PLW0603  # process-wide state
    _pid = os.getpid()
    _WITHOUT_PARENT.clear()
    for deadline in _DEADLINES.copy():
        deadline.cancel()


atexit.register(end_statements)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork_in_child)
