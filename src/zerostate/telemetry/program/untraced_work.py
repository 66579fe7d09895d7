"""The message about a program that keeps working outside any request or job.

A script is reported if it is still one trace after `LONG_RUN_S`. A server or a worker
is reported if one of the application's functions has run at least twice within
`WINDOW_S`, and for a second in total, outside all spans. Each function is named once,
so a slow start-up does not hide later work. A script of any duration is also reported
at exit if it has spans, no job was traced, and one of its libraries handles SIGTERM, as
workers such as arq do.

Suggestions need stack sampling, and a process in which no trace has been sampled out.
There is no message after a call of a ``--job`` function, with ``--output``, under a
test runner, or if the program has its own tracer provider.
"""

import mmap
import os
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random
from time import monotonic, thread_time
from typing import Final, final

from opentelemetry.trace import SpanKind

from zerostate.telemetry.profiling.activities import untraced_stacks
from zerostate.telemetry.profiling.repeated_calls import RepeatedCalls
from zerostate.telemetry.program.handler_search import similar_handlers
from zerostate.telemetry.program.root_span import RootSpan
from zerostate.telemetry.recorder.open_spans import OpenSpans
from zerostate.telemetry.runtime import native

LONG_RUN_S: Final = 30.0
"""Age from which a process is reported while it runs."""

UNEXPLAINED_RUN_S: Final = 60.0
"""Age from which a script is reported although no function can be suggested yet."""

MIN_RUN_S: Final = 5.0
"""Age from which a script is reported when a signal stops it."""

WINDOW_S: Final = 120.0
"""Time for which samples are added up, so that rare, short calls never amount to work."""

INTERVAL_S: Final = 0.25
MAX_QUIET_INTERVAL_S: Final = 2.0
QUIET_RATIO: Final = 0.2
"""The interval between samples grows to this share of the time for which nothing has changed."""

CPU_BUDGET_RATIO: Final = 0.001
"""Share of one core that the samples may use; their interval grows to meet it."""

MAX_SUGGESTIONS: Final = 6
"""Functions that the message names."""

_STOP_TIMEOUT_S: Final = 1.0

_NAME_SLOTS: Final = 1 << 16
"""Flags for the hashes of reported names; so many that two rarely share one."""


@final
class UntracedWork:
    """A thread that looks for such work, and names each of its functions once.

    A script is reported because its root span is still the parent of all that it does. Any
    other process is reported only if stack samples show repeated calls outside all spans.
    Samples cannot distinguish a slow start-up from work, so a message never ends the search.

    Args:
        program: The name of a script that may be reported without samples, or nothing.
        is_sampled_out: Whether some spans have not been recorded. A sample cannot distinguish
            their work from untraced work.
    """

    def __init__(
        self,
        program: str,
        root: RootSpan,
        open_spans: OpenSpans,
        is_sampled_out: Callable[[], bool],
        note: Callable[[str], None],
    ) -> None:
        self._program, self._root, self._open_spans = program, root, open_spans
        self._is_sampled_out, self._note = is_sampled_out, note
        # Shared with forked workers, which would all print the same message.
        self._is_cancelled = mmap.mmap(-1, 1)
        self._is_reported = mmap.mmap(-1, _NAME_SLOTS)
        self._has_spans = False
        self._pid = 0
        self._started_s = 0.0
        self._calls = RepeatedCalls()
        self._stop = native.Event()
        self._thread: native.Thread | None = None

    def start(self) -> None:
        """Watch this process, and each forked worker of a server from its first span."""
        previous = self._open_spans.on_first_span

        def on_first_span() -> None:
            if previous is not None:
                previous()
            self._has_spans = True
            if not self._root.is_parent:
                self._start_thread()

        self._open_spans.on_first_span = on_first_span
        self._open_spans.expect_span()  # the root span does not count
        self._start_thread()

    def cancel(self) -> None:
        """Report nothing, because the program's work is traced by other means."""
        self._is_cancelled[0] = 1

    def finish(self, is_stopped: bool) -> None:  # noqa: FBT001  # a callback
        """Stop watching at exit; `is_stopped` is whether a signal has caused it."""
        if self._pid != os.getpid():
            return
        self._stop.set()
        if self._thread is not None:
            self._thread.join(_STOP_TIMEOUT_S)
        is_long = is_stopped and monotonic() - self._started_s >= MIN_RUN_S
        if is_long or not self._root.is_parent:
            self._conclude(needs_function=False)
        elif self._has_spans and (library := self._root.stoppable_library):
            # It may have emptied its queue, in jobs that were too short for any sample.
            self._conclude(needs_function=False, library=library)

    def _start_thread(self) -> None:
        if self._pid == os.getpid() or self._is_cancelled[0]:
            return
        self._pid, self._started_s = os.getpid(), monotonic()
        self._calls, self._stop, self._thread = RepeatedCalls(), native.Event(), None
        with suppress(RuntimeError):  # the thread limit, or the interpreter's shutdown
            self._thread = native.Thread(self._watch)

    def _watch(self) -> None:
        jitter = Random()  # noqa: S311  # not a secret
        interval_s, window_end_s = INTERVAL_S, monotonic() + WINDOW_S
        changed_s = monotonic()
        # A fixed interval could follow the rhythm of the program.
        while not self._stop.wait(interval_s * jitter.uniform(0.5, 1.5)):
            if self._is_cancelled[0]:
                return
            if monotonic() > window_end_s:
                self._calls, window_end_s = RepeatedCalls(), monotonic() + WINDOW_S
            before_s = thread_time()
            if self._sample():
                changed_s = monotonic()
            if (age_s := monotonic() - self._started_s) >= LONG_RUN_S:
                self._conclude(needs_function=age_s < UNEXPLAINED_RUN_S)
            cost_s = thread_time() - before_s
            quiet_s = min(MAX_QUIET_INTERVAL_S, (monotonic() - changed_s) * QUIET_RATIO)
            affordable_s = min(LONG_RUN_S, cost_s / CPU_BUDGET_RATIO)
            interval_s = max(INTERVAL_S, quiet_s, affordable_s)

    def _sample(self) -> bool:
        """Return whether an untraced call has started or ended."""
        # Without the stack sampler, or with greenlets, the spans of threads are unknown.
        if self._open_spans.current_owner is None or native.green_library():
            return False
        owners = self._open_spans.owners.copy()
        # A query or a call that is in no request or job is itself untraced work.
        root_id = self._root.span_id
        traced = {
            span
            for span in owners
            if span.span_id != root_id
            and (span.kind is not SpanKind.CLIENT or span.parent_id not in {0, root_id})
        }
        # The program's threads may change what is being read.
        with suppress(Exception):
            return self._calls.add(untraced_stacks(owners.values(), traced), INTERVAL_S)
        return False

    def _conclude(self, *, needs_function: bool, library: str = "") -> None:
        """Release the root span of a worker whose jobs are traced, and report other work."""
        if self._root.has_served:
            self._root.release()
        if self._is_cancelled[0]:
            return
        names = self._new_names()
        is_one_trace = bool(self._program) and self._root.is_parent
        is_first = not self._is_reported[_slot("")]
        if not (names or (is_one_trace and is_first and not needs_function)):
            return
        for name in ("", *names):
            self._is_reported[_slot(name)] = 1
        subject = self._program if is_one_trace else "the program"
        finding = (
            f"{library} handles SIGTERM, as a worker does, but no job was traced"
            if library
            else f"{subject} keeps working outside any request or job"
        )
        self._note(
            f"{finding}; to give each call of a function its own trace, add"
            f" {_options(names) or '--job MODULE:FUNCTION'}"
        )

    def _new_names(self) -> list[str]:
        """Return the functions to suggest that no message has covered yet."""
        functions = [
            each
            for each in self._calls.functions()
            if not self._is_reported[_slot(f"{each.module}:{each.name}")]
        ]
        if not functions or self._is_sampled_out():
            return []
        names = [f"{each.module}:{each.name}" for each in functions]
        for each in functions[:MAX_SUGGESTIONS]:
            others = similar_handlers(each.file, each.name)
            names += [f"{each.module}:{other}" for other in others]
        return [n for n in dict.fromkeys(names) if not self._is_reported[_slot(n)]]


def _slot(name: str) -> int:
    return zlib.crc32(name.encode(errors="replace")) % _NAME_SLOTS


def _options(names: Sequence[str]) -> str:
    options = " ".join(f"--job {name}" for name in names[:MAX_SUGGESTIONS])
    return (
        f"{options}, and likewise for other handlers"
        if names[MAX_SUGGESTIONS:]
        else options
    )
