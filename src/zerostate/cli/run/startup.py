"""The start and end of tracing inside each process of ``zerostate run``."""

import atexit
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Final, final

from zerostate.cli.run.settings import VARIABLE, RunSettings, note, write_lines
from zerostate.errors import ConfigError
from zerostate.telemetry import TelemetryConfig, init_tracer, run_file
from zerostate.telemetry.export import DestinationConfig, FileTarget
from zerostate.telemetry.program.command_line import describe_program
from zerostate.telemetry.program.instrumentations import activate_instrumentations
from zerostate.telemetry.program.root_span import (
    RootSpan,
    propagate_to_subprocesses,
    uncaught_exception,
)

EXIT_TIMEOUT_S: Final = 5.0
"""Maximum time that exporting may delay the exit, as in the library."""

MAX_SPAN_FILE_BYTES: Final = 32 << 20
"""Size at which the file of spans to print is rotated; one older file is kept."""


def start() -> None:
    settings = RunSettings.load()
    program = describe_program(sys.orig_argv)
    if settings is None or program.is_internal:
        return
    environ = os.environ
    if not environ.get("OTEL_SERVICE_NAME") and "service.name=" not in environ.get(
        "OTEL_RESOURCE_ATTRIBUTES", ""
    ):
        environ["OTEL_SERVICE_NAME"] = program.service
    if settings.prints_tree and not settings.is_child:
        import tempfile  # noqa: PLC0415  # slow to import

        directory = tempfile.mkdtemp(prefix="zerostate-run-")
        settings = settings._replace(span_file=str(Path(directory, "spans.jsonl")))
    elif settings.prints_tree and not Path(settings.span_file).parent.is_dir():
        return  # the trace has been printed
    settings._replace(is_child=True).save()
    run = _Run(settings)
    if not run.telemetry.is_enabled:
        return
    activate_instrumentations(note, names_missing=not settings.is_child)
    propagate_to_subprocesses(VARIABLE)
    if settings.is_child:
        has_span = "TRACEPARENT" in environ and not program.is_worker
        has_span = has_span and not program.is_server
    else:
        has_span = settings.root_span is True or (
            settings.root_span is None and not program.is_server
        )
    if has_span or program.is_worker:
        run.root.enter(
            program.name if has_span else None,
            on_serving=None if settings.root_span else run.report_serving,
        )
    else:
        run.report_serving()


@final
class _Run:
    def __init__(self, settings: RunSettings) -> None:
        self._settings = settings
        self._pid = os.getpid()
        self._is_serving = self._is_finished = False
        destinations = None
        if settings.prints_tree:
            target = FileTarget(
                path=settings.span_file, max_bytes=MAX_SPAN_FILE_BYTES, max_files=2
            )
            destinations = (DestinationConfig(name="tree", target=target),)
        config = TelemetryConfig(destinations=destinations, exports=settings.exports)
        self.telemetry: Final = init_tracer(config)
        exporters = os.environ.get("OTEL_TRACES_EXPORTER") or "otlp"
        wants_logs = os.environ.get("OTEL_LOGS_EXPORTER", "").strip() != "none"
        wants_logs = wants_logs and settings.exports
        if not settings.prints_tree and "otlp" in exporters.split(",") and wants_logs:
            try:
                self.telemetry.send_logs()
            except ConfigError as error:
                note(str(error))
        self.root: Final = RootSpan(self.telemetry.provider)
        atexit.register(self._exit)
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._terminate)

    @property
    def _is_main_process(self) -> bool:
        return not self._settings.is_child and os.getpid() == self._pid

    def report_serving(self) -> None:
        self._is_serving = True
        if self._is_main_process and self._settings.ui_url:
            note(f"traces: {self._settings.ui_url}/search")

    def _terminate(self, number: int, _frame: FrameType | None) -> None:
        # Restored first, so that a second signal ends the process at once.
        signal.signal(number, signal.SIG_DFL)
        try:
            self._finish(terminated_by="SIGTERM")
        finally:
            os.kill(os.getpid(), number)
            os._exit(128 + number)  # process 1 of a container ignores the signal

    def _exit(self) -> None:
        self._finish()
        if type(uncaught_exception()) is KeyboardInterrupt:
            # CPython exits by SIGINT only if the last source string that it executed
            # raised this. Our imports execute others, for dataclasses and named tuples.
            with suppress(KeyboardInterrupt):
                exec("raise KeyboardInterrupt")  # noqa: S102  # a constant

    def _finish(self, terminated_by: str = "") -> None:
        timeout_s = (
            EXIT_TIMEOUT_S if self._settings.exports else run_file.EXIT_TIMEOUT_S
        )
        if self._is_finished:
            self.telemetry.shutdown(timeout_s)
            return
        self._is_finished = True
        self.root.exit(terminated_by)
        is_flushed = self.telemetry.shutdown(timeout_s)
        if not self._is_main_process:
            return
        trace_id = "" if self._is_serving else self.root.trace_id
        if self._settings.prints_tree:
            from zerostate.cli.run.printing import take_traces  # noqa: PLC0415  # rarely needed

            write_lines(take_traces(Path(self._settings.span_file), trace_id))
        elif trace_id and is_flushed and self._settings.exports:
            url = self._settings.ui_url
            note(f"trace: {url}/trace/{trace_id}" if url else f"trace id: {trace_id}")
