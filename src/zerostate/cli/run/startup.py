"""The start of tracing inside each process of ``zerostate run``."""

import functools
import logging
import os
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

import zerostate._base.control_characters  # noqa: F401  # `note` imports it outside the isolation
from zerostate.cli.run.exits import Exits
from zerostate.cli.run.late_stack import LateStack, TreeTarget
from zerostate.cli.run.messages import disclaim_anonymous_pipe, note
from zerostate.cli.run.settings import VARIABLE, RunSettings
from zerostate.errors import ConfigError
from zerostate.telemetry import TelemetryConfig, TelemetryHandle, init_tracer, run_file
from zerostate.telemetry.export import DestinationConfig, FileTarget, exit_hooks
from zerostate.telemetry.profiling.known_frames import recognise
from zerostate.telemetry.profiling.stacks import LAUNCHED
from zerostate.telemetry.program import (
    own_providers,
    processes,
    threads,
    unittest_spans,
)
from zerostate.telemetry.program.command_line import (
    TEST_RUNNERS,
    Program,
    describe_program,
    service_name,
)
from zerostate.telemetry.program.event_handlers import trace_event_handlers
from zerostate.telemetry.program.instrumentations import (
    activate_instrumentations,
    disabled_instrumentations,
)
from zerostate.telemetry.program.job_queues import trace_job_queues
from zerostate.telemetry.program.launched_package import (
    find_launched_package,
    package_version,
)
from zerostate.telemetry.program.other_signals import start_other_signals
from zerostate.telemetry.program.revision import revision_attributes
from zerostate.telemetry.program.root_span import RootSpan
from zerostate.telemetry.program.untraced_work import UntracedWork
from zerostate.telemetry.provider import install_listeners
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.runtime.private_frames import Role
from zerostate.telemetry.serving.untraced import WATCH
from zerostate.telemetry.serving.web_servers import trace_web_servers
from zerostate.telemetry.settings.destinations import AWAITED, SUBSTITUTES
from zerostate.telemetry.settings.resource import PACKAGE, REPOSITORY

MAX_SPAN_FILE_BYTES: Final = 32 << 20
"""Size at which the file of spans to print is rotated; one older file is kept."""

_ISOLATION: Final[list[object]] = []
"""A reference through which eventlet finds the isolation's lock; it warns otherwise."""


def start(isolation: AbstractContextManager[object]) -> None:
    """Start tracing. Inside `isolation`, imports do not find the program's modules."""
    settings = RunSettings.load()
    program = describe_program(sys.orig_argv)
    if settings is None or program.is_internal:
        return
    _ISOLATION.append(isolation)
    if settings.is_child:
        disclaim_anonymous_pipe()
    _describe_resource(program)
    environ = os.environ
    if settings.prints_tree and not settings.span_file:
        import tempfile  # noqa: PLC0415  # slow to import

        directory = tempfile.mkdtemp(prefix="zerostate-run-")
        tempfile.tempdir = None  # cached, but the program may yet change TMPDIR
        settings = settings._replace(span_file=str(Path(directory, "spans.jsonl")))
    elif settings.prints_tree and not Path(settings.span_file).parent.is_dir():
        return  # the trace has been printed
    settings._replace(is_child=True, resumed=()).save()
    guard = functools.partial(_loading, isolation)
    is_exported = settings.exports and not settings.prints_tree
    late = LateStack(settings) if settings.awaited_url else None
    may_be_exported = is_exported or late is not None
    with guard():
        threads.block_signals_in_our_threads()
        exit_hooks.is_exit_intercepted = True
        telemetry = _init_tracer(settings, late)
        collect_metrics = start_other_signals(telemetry, is_exported=may_be_exported)
        root = RootSpan(telemetry.provider)
        exits = Exits(settings, telemetry, root, isolation, collect_metrics, late=late)
        if not telemetry.is_enabled:
            return
        recognise(Role.CALLER)  # reports a release that lacks these functions
        # First, because an instrumentation binds the names that this replaces.
        trace_web_servers(note, disabled_instrumentations())
        activate_instrumentations(
            note,
            names_missing=not settings.is_child,
            guard=guard,
            # It follows the program's provider, except into a test's capture.
            tracer_provider=own_providers.global_provider(),
        )
        trace_job_queues(root.leave)
        trace_event_handlers()
        processes.propagate_to_subprocesses(VARIABLE)
        threads.hide_threads()
        if run_file.VARIABLE in environ:
            unittest_spans.trace_unittest()
        _enter_root_span(root, program, settings, exits)
        if may_be_exported and run_file.VARIABLE not in environ:
            root.limit_spans(lambda: telemetry.stats().started)
        own_providers.when_spans_are_observed(exits.detach_root_span)
        own_providers.allow_own_providers(telemetry, note, is_exported=is_exported)
        try:
            own_providers.apply_config_file()
        except ConfigError as error:
            note(str(error))
        watch = _watch_for_untraced_work(program, settings, telemetry, root, exits)
        _trace_job_functions(program, settings, root, exits, watch)


def _trace_job_functions(
    program: Program,
    settings: RunSettings,
    root: RootSpan,
    exits: Exits,
    watch: UntracedWork | None,
) -> None:
    if not settings.jobs:
        return
    from zerostate.telemetry.program import job_functions  # noqa: PLC0415  # only on use

    def before_job() -> None:
        WATCH.is_traced = True
        root.release()
        # What remains outside the jobs is usually the wait for the next one.
        if watch is not None:
            watch.cancel()

    names = [job_functions.JobName(*name) for name in settings.jobs]
    jobs = job_functions.JobFunctions(names, note, before_job)
    jobs.install(sys.argv[0], program.name if sys.argv[0] == "-m" else "")
    pid = os.getpid()

    def report_missing(_is_stopped: bool) -> None:
        # Only the workers of a server may have imported a module that is named in part.
        has_workers = program.is_server and os.times().children_user > 0
        if not settings.is_child and os.getpid() == pid and not has_workers:
            jobs.report_missing()

    exits.reports.append(report_missing)


def _watch_for_untraced_work(
    program: Program,
    settings: RunSettings,
    telemetry: TelemetryHandle,
    root: RootSpan,
    exits: Exits,
) -> UntracedWork | None:
    provider = telemetry.provider
    is_one_job = settings.root_span or run_file.VARIABLE in os.environ
    is_part = settings.is_child and root.is_parent
    is_tool = program.name == "python" or program.service in TEST_RUNNERS
    if is_one_job or is_part or is_tool or not isinstance(provider, RecorderProvider):
        return None
    watch = UntracedWork(
        # The jobs of a script may all be in its children.
        "" if settings.jobs else program.name,
        root,
        provider.open_spans,
        lambda: telemetry.stats().sampled_out > 0,
        note,
    )
    watch.start()
    exits.reports.append(watch.finish)
    own_providers.when_spans_are_observed(watch.cancel)
    install_listeners.append(watch.cancel)
    return watch


def _describe_resource(program: Program) -> None:
    environ = os.environ
    if not environ.get("OTEL_SERVICE_NAME") and "service.name=" not in environ.get(
        "OTEL_RESOURCE_ATTRIBUTES", ""
    ):
        environ["OTEL_SERVICE_NAME"] = service_name(program, sys.argv[0])
    REPOSITORY.update(revision_attributes(sys.argv[0]))
    if package := find_launched_package(program, sys.argv[0]):
        LAUNCHED.append(f"{package}{os.sep}" if package.is_dir() else str(package))
        if version := package_version(package):
            PACKAGE["service.version"] = version


@contextmanager
def _loading(isolation: AbstractContextManager[object]) -> Iterator[None]:
    """Load third-party tracing code. A Python that it starts would load it again."""
    value = os.environ.get(VARIABLE)
    if value:
        os.environ[VARIABLE] = ""
    try:
        with isolation:
            yield
    finally:
        if value:
            os.environ[VARIABLE] = value


def _init_tracer(settings: RunSettings, late: LateStack | None) -> TelemetryHandle:
    if settings.prints_tree:
        target = FileTarget(
            path=settings.span_file, max_bytes=MAX_SPAN_FILE_BYTES, max_files=2
        )
        tree = TreeTarget(target, late.replaces_tree) if late else target
        SUBSTITUTES[:] = [DestinationConfig(name="tree", target=tree)]
    AWAITED[:] = [late.receiver] if late else []
    logger = logging.getLogger("zerostate.run")
    logger.addFilter(_divert)
    logger.setLevel(logging.DEBUG if _is_debugging() else logging.WARNING)
    return init_tracer(
        TelemetryConfig(
            destinations=None if late else tuple(SUBSTITUTES) or None,
            protocol="http/protobuf" if late else None,
            exports=settings.exports,
            logger=logger,
        )
    )


def _is_debugging() -> bool:
    return os.environ.get("OTEL_LOG_LEVEL", "").strip().lower() in {"debug", "info"}


def _divert(record: logging.LogRecord) -> bool:
    """Print a diagnostic of the tracer, and keep it from the program's log handlers."""
    # Not the record's own method, which the program's record factory may have replaced.
    text = logging.LogRecord.getMessage(record).removeprefix("telemetry: ")
    if record.exc_info:
        text += f": {record.exc_info[1]!r}"
    # The library does not support this variable, but `start` applies it.
    if not text.startswith(own_providers.CONFIG_FILE_VARIABLE):
        note(text)
    return False


def _enter_root_span(
    root: RootSpan, program: Program, settings: RunSettings, exits: Exits
) -> None:
    if settings.is_child:
        has_span = "TRACEPARENT" in os.environ and not program.is_worker
        has_span = has_span and not program.is_server
    else:
        has_span = settings.root_span is True or (
            settings.root_span is None and not program.is_server
        )
    if has_span or settings.resumed or program.is_worker:
        root.enter(
            program.name if has_span or settings.resumed else None,
            None if settings.root_span else exits.report_serving,
            settings.resumed,
            # A launcher has replaced itself with a server.
            is_serving=not has_span and not program.is_worker,
        )
    else:
        exits.report_serving()
