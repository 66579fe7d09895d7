"""The end of tracing in a process of ``zerostate run``, however the process ends."""

import atexit
import json
import os
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Final, final

from zerostate.cli.run.late_stack import LateStack
from zerostate.cli.run.messages import note, write_lines
from zerostate.cli.run.settings import VARIABLE, RunSettings
from zerostate.telemetry import TelemetryHandle, run_file
from zerostate.telemetry.export import final_flush
from zerostate.telemetry.export.pipeline import all_pipelines
from zerostate.telemetry.program import processes
from zerostate.telemetry.program.fetching import end_statements
from zerostate.telemetry.program.root_span import RootSpan, uncaught_exception
from zerostate.telemetry.runtime.termination import before_termination
from zerostate.telemetry.serving.untraced import WATCH

EXIT_TIMEOUT_S: Final = 5.0
"""Maximum time that exporting may delay the exit, as in the library."""

MAX_TERMINATION_S: Final = 4 * EXIT_TIMEOUT_S
"""Time after which a signal ends a flush that hangs. Each kind of telemetry has its own timeout."""


@final
class Exits:
    """Handlers that end the root span, flush, and tell the user where the trace is."""

    def __init__(
        self,
        settings: RunSettings,
        telemetry: TelemetryHandle,
        root: RootSpan,
        isolation: AbstractContextManager[object],
        collect_metrics: Callable[[], None],
        *,
        late: LateStack | None,
    ) -> None:
        self._late = late
        self._settings, self._telemetry = settings, telemetry
        self._root, self._isolation = root, isolation
        self._pid = os.getpid()
        self._is_serving = self._is_detached = False
        self._finished_pid = 0
        self._finisher: tuple[int, int] | None = None
        """The process and thread that are in the final flush."""
        self._after_finish: Callable[[], None] = lambda: None
        self._timeout_s = (
            EXIT_TIMEOUT_S if settings.exports else run_file.EXIT_TIMEOUT_S
        )
        self._collect_metrics = collect_metrics
        self.reports: list[Callable[[bool], None]] = []
        """Callbacks for messages at exit, whose argument is whether a signal has stopped it."""
        atexit.register(self._exit)
        is_local = settings.prints_tree or not settings.exports
        limit_s = 2 * run_file.EXIT_TIMEOUT_S if is_local else MAX_TERMINATION_S
        before_termination(self._terminate, limit_s)
        processes.before_immediate_exit(self._exit_immediately)
        processes.around_exec(self._replacing, VARIABLE)

    @property
    def _is_main_process(self) -> bool:
        return not self._settings.is_child and os.getpid() == self._pid

    def report_serving(self) -> None:
        self._is_serving = True
        if self._late:
            self._late.is_serving = True
        if self._is_main_process and self._settings.ui_url:
            note(f"traces: {self._settings.ui_url}/search")

    def detach_root_span(self) -> None:
        """Let the program's spans have the parents that they have without the tracer."""
        self._is_detached |= self._root.detach()

    def _exit(self) -> None:
        self._finish()
        if type(uncaught_exception()) is KeyboardInterrupt:
            # CPython exits by SIGINT only if the last source string that it executed
            # raised this. Our imports execute others, for dataclasses and named tuples.
            with suppress(KeyboardInterrupt):
                exec("raise KeyboardInterrupt")  # noqa: S102  # a constant

    def _exit_immediately(self, code: int) -> None:
        self._root.end_others(f"exit code {code}" if code else "")
        self._finish(code=code)

    def _terminate(self, signal_name: str, die: Callable[[], None]) -> None:
        if self._finisher == (os.getpid(), threading.get_ident()):
            # The signal has interrupted the final flush, which it cannot wait for.
            self._after_finish = die
            return
        try:
            failure = f"terminated by {signal_name}"
            self._root.end_others(failure)
            self._finish(failure=failure)
            final_flush.flush()  # the program's own providers, whose exit handlers do not run
        finally:
            die()

    @contextmanager
    def _replacing(self, is_traced: bool) -> Iterator[Mapping[str, str]]:  # a callback
        """Prepare for ``exec``, and yield the settings of the new program."""
        end_statements()
        self._root.end_others()
        successor = self._settings._replace(is_child=not self._is_main_process)
        if is_traced:
            # It continues the root span, whose status then reflects its outcome.
            successor = successor._replace(resumed=self._root.identity())
            self._collect_metrics()
            self._telemetry.force_flush(self._timeout_s)  # also spans that are held
            for pipeline in all_pipelines():
                pipeline.force_flush(self._timeout_s)
        else:
            self._finish(code=0)
            span_file = successor.span_file if successor.is_child else ""
            successor = successor._replace(resumed=(), span_file=span_file)
        yield {VARIABLE: json.dumps(successor)}

    def _finish(self, *, code: int | None = None, failure: str = "") -> None:
        if self._finished_pid == os.getpid():
            # A signal handler cannot wait for the flush that it has interrupted.
            if self._finisher != (os.getpid(), threading.get_ident()):
                self._telemetry.shutdown(self._timeout_s)  # waits for the first call
            return
        self._finished_pid = os.getpid()
        self._finisher = os.getpid(), threading.get_ident()
        try:
            self._flush(code, failure)
        finally:
            self._finisher = None
            self._after_finish()

    def _flush(self, code: int | None, failure: str) -> None:
        WATCH.report()
        for report in self.reports:
            report(bool(failure) or self._root.is_stopped)
        end_statements()
        self._root.exit(code=code, failure=failure)
        self._collect_metrics()
        is_flushed = self._telemetry.shutdown(self._timeout_s)
        # Those of metrics, and of a program that has called `init_tracer`.
        for pipeline in all_pipelines():
            pipeline.exit()
        if self._is_main_process:
            with self._isolation:
                self._report(is_flushed=is_flushed)

    def _report(self, *, is_flushed: bool) -> None:
        write_lines([])  # messages that were withheld
        trace_id = "" if self._is_serving else self._root.trace_id
        url = self._settings.ui_url
        if self._settings.prints_tree:
            from zerostate.cli.run.printing import take_traces  # noqa: PLC0415  # rarely needed

            url = self._late.shown_url if self._late and self._late.is_found else ""
            lines = take_traces(Path(self._settings.span_file), trace_id)
            if lines or not url:
                write_lines(lines or ["zerostate: no spans were recorded"])
            if url:
                note(
                    f"trace: {url}/trace/{trace_id}"
                    if trace_id
                    else f"traces: {url}/search"
                )
        elif trace_id and is_flushed and self._settings.exports:
            note(f"trace: {url}/trace/{trace_id}" if url else f"trace id: {trace_id}")
            if self._is_detached and url:
                note(f"the program's own traces: {url}/search")
