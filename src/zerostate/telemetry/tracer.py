"""`init_tracer` and the handle that controls tracing for the process."""

import atexit
import logging
import os
import weakref
from functools import partial
from time import monotonic
from types import TracebackType
from typing import TYPE_CHECKING, Final, Self, final

from opentelemetry.trace import Tracer, TracerProvider

from zerostate.telemetry import provider as process_provider
from zerostate.telemetry import queued_spans, run_file
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.export import (
    ExportPipeline,
    LedgerSnapshot,
    SpanLedger,
    exit_hooks,
    final_flush,
)
from zerostate.telemetry.export.lost_spans import Loss, LossFormat
from zerostate.telemetry.export.pipeline import DEFAULT_EXIT_TIMEOUT_S
from zerostate.telemetry.log_export.fastapi_export import before_auto_configure
from zerostate.telemetry.pools import PoolPropagation
from zerostate.telemetry.propagators import install_configured_propagator
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.redaction import Redactor
from zerostate.telemetry.recorder.unfinished_spans import abort_work
from zerostate.telemetry.running_spans.running import RunningSpanReporter
from zerostate.telemetry.runtime import native, real_time
from zerostate.telemetry.sanitising import Sanitiser, build_sanitiser
from zerostate.telemetry.settings.destinations import (
    destinations,
    heartbeat_destinations,
    logs_destination,
)
from zerostate.telemetry.settings.effective import (
    EffectiveConfig,
    log_startup_warnings,
    resolve,
)
from zerostate.telemetry.settings.resource import (
    refresh_after_fork,
    resource_attributes,
)
from zerostate.telemetry.sharing import ForwardedSpan, encode_batch
from zerostate.telemetry.variables import reset_warnings

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from opentelemetry.metrics import MeterProvider

    from zerostate.telemetry.export.batch import Encoded
    from zerostate.telemetry.export.metrics import MetricPoint
    from zerostate.telemetry.log_export.otlp_log_handler import OtlpLogHandler
    from zerostate.telemetry.profiling import StackSampler

MAX_WAIT_S: Final = 86_400.0
"""Upper limit for timeouts; one day is treated as infinite."""

_LOGS_TIMEOUT_S: Final = 2.0
"""Time that a flush or shutdown waits for log records, whose receiver may hang."""

_LOG_RECORDS_PER_S: Final = 5_000
"""A backlog extends that time, as if it were exported at this modest rate."""

_FASTAPI_VARIABLE: Final = "FASTAPI_OTEL_AUTO_CONFIGURE"
"""Makes FastAPI export log records, unredacted unless our logger provider is installed."""

DEFAULT_TIMEOUT_S: Final = 30.0
"""Default timeout of `TelemetryHandle.force_flush` and `shutdown`."""


@final
class TelemetryHandle:
    """Handle to the tracing of this process, returned by `init_tracer`.

    As a context manager it shuts down on exit. Recording and export never raise, block
    beyond the given timeout, or drop a span without counting it in `stats`.
    """

    def __init__(self, config: EffectiveConfig) -> None:
        real_time.protect()
        self._config = config
        self._lock = native.new_lock()
        self._is_shut_down = False
        self._ended = native.Event()
        self._is_flushed = True
        self._logs: OtlpLogHandler | None = None
        self._has_logger_provider = False
        self._pools: PoolPropagation | None = None
        self._ledger = SpanLedger()
        limits = config.limits
        self._sanitiser = build_sanitiser(
            config.sanitising,
            allowed_chars=max(
                limits.max_value_chars or 0, limits.max_detail_chars or 0
            ),
        )
        stacks = self._stack_sampler = _stack_sampler(config, self._sanitiser)
        self._recorder = (
            _recorder(config, self._ledger, self._sanitiser, stacks)
            if config.enabled
            else None
        )
        self._running: RunningSpanReporter | None = None
        if self._recorder is not None and config.running_spans is not False:
            self._running = _reporter(config, self._recorder, self._sanitiser, stacks)
        if self._recorder is not None and stacks is not None:
            stacks.watch(self._recorder.open_spans)
        self.provider: Final[TracerProvider] = (
            self._recorder
            or process_provider.DisabledProvider(resource_attributes(config))
        )
        """Tracer provider to pass to layers and instrumentations."""

    @property
    def is_enabled(self) -> bool:
        """Whether spans are recorded."""
        return self._recorder is not None and not self._is_shut_down

    def get_tracer(self, name: str, version: str | None = None) -> Tracer:
        """Return a tracer of this handle's provider for the scope `name`."""
        return self.provider.get_tracer(name, version)

    def trace_url(self, trace_id: int | str) -> str | None:
        """Return the UI URL of a trace, or None if ``jaeger_ui`` is not configured.

        `trace_id` is an integer, as in a span context, or 32 hex digits.
        """
        if self._config.jaeger_ui is None:
            return None
        text = trace_id if isinstance(trace_id, str) else f"{trace_id:032x}"
        return f"{self._config.jaeger_ui}/trace/{text}"

    def stats(self) -> LedgerSnapshot:
        """Return exact counts of all spans so far, by outcome."""
        return self._ledger.snapshot()

    def log_stats(self) -> LedgerSnapshot | None:
        """Return `stats` for log records; None unless `send_logs` was called."""
        return None if self._logs is None else self._logs.ledger.snapshot()

    def metrics(self) -> "Iterator[MetricPoint]":
        """Yield the current `stats` as OpenTelemetry ``otel.sdk.*`` metrics."""
        return self._ledger.metrics()

    def observe(self, provider: "MeterProvider") -> None:
        """Register `stats` as observable metrics with an OpenTelemetry meter provider."""
        self._ledger.observe(provider)

    def send_logs(self, level: int = logging.NOTSET) -> None:
        """Export this process's log records to the span receiver until `shutdown`.

        Covers `logging` and OpenTelemetry's Logs API, for which it installs the global
        logger provider unless there is one. Records carry the current trace and span ids
        and are redacted like spans. Handlers and the program's output are unaffected.
        Does nothing if telemetry is disabled.

        Args:
            level: Minimum level of `logging` records. Logger levels still apply.

        Raises:
            ConfigError: The logs URL cannot be derived from the traces URL.
        """
        recorder = self._recorder
        if recorder is None or self._is_shut_down or self._logs is not None:
            return
        from zerostate.telemetry.log_export import log_capture  # noqa: PLC0415  # rarely needed
        from zerostate.telemetry.log_export.otlp_log_handler import (  # noqa: PLC0415  # likewise
            OtlpLogHandler,
        )
        from zerostate.telemetry.log_lines import (  # noqa: PLC0415  # likewise
            JsonLineFormatter,
        )

        config = self._config
        redactor = Redactor(self._sanitiser)
        self._logs = OtlpLogHandler(
            logs_destination(config),
            lambda: redactor.attributes(recorder.resource_attributes),
            JsonLineFormatter(service=config.service_name, sanitise=self._sanitiser),
            config.logger,
        )
        self._logs.setLevel(level)
        log_capture.start_capture(self._logs)
        self._install_logger_provider()
        if self._pools is not None:
            self._pools.invalidate()

    def _install_logger_provider(self) -> None:
        from zerostate.telemetry.log_export import logger_provider  # noqa: PLC0415  # rarely needed

        if self._recorder is not None and not self._is_shut_down:
            self._has_logger_provider = True
            logger_provider.install(
                self._recorder,
                Redactor(self._sanitiser),
                self._config.logger,
                self._logs,
            )

    def _install(self, config: TelemetryConfig) -> bool:
        """Make this handle process-wide; return False if another tracer provider is."""
        install_configured_propagator(self._config.logger)
        if os.environ.get(_FASTAPI_VARIABLE, "").lower() == "true":
            self._install_logger_provider()
        before_auto_configure(self._install_logger_provider)
        if self._config.pool_propagation:
            self._pools = PoolPropagation(
                lambda: partial(
                    _start_worker, config, self._logs.level if self._logs else None
                ),
                self._config.logger,
            )
            self._pools.start()
        if self._recorder is not None:
            final_flush.add(self._recorder)
            # Registered after the pipeline's handler, so that it runs before the last export.
            atexit.register(self._abort_work)
        return process_provider.install(self.provider)

    def _abort_work(self) -> None:
        if self._recorder is not None and not exit_hooks.is_exit_intercepted:
            abort_work(self._recorder.open_spans.spans())

    def _logs_timeout_s(self) -> float:
        stats = self.log_stats()
        queued = stats.destinations["logs"].queued if stats else 0
        return _LOGS_TIMEOUT_S + queued // _LOG_RECORDS_PER_S

    def _stop_logs(self, timeout_s: float) -> None:
        if not self._has_logger_provider or self._recorder is None:
            return
        from zerostate.telemetry.log_export import log_capture, logger_provider  # noqa: PLC0415  # already loaded

        logger_provider.uninstall(self._recorder)
        if self._logs is not None:
            log_capture.stop_capture(self._logs)
            self._logs.pipeline.shutdown(timeout_s)
            self._logs.close()

    def force_flush(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Export all ended spans, and wait 2 seconds for log records, or longer for a backlog.

        Returns:
            True if all spans were exported within `timeout_s` seconds.
        """
        recorder = self._recorder
        if recorder is None:
            return True
        if self._is_shut_down:
            return self._wait_for_shutdown(timeout_s)
        deadline_s = monotonic() + _clamp_timeout_s(timeout_s)
        is_flushed = recorder.force_flush(
            max(1, int(_clamp_timeout_s(timeout_s) * 1000))
        )
        if self._logs is not None:
            remaining_s = max(0.0, deadline_s - monotonic())
            self._logs.pipeline.force_flush(min(remaining_s, self._logs_timeout_s()))
        return is_flushed

    def shutdown(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Flush pending spans and stop tracing. Idempotent and thread-safe.

        A second call waits for the first and returns its result.

        Returns:
            True if everything was exported within `timeout_s` seconds. Remaining spans are
            spooled if a spool is configured, and otherwise counted as dropped.
        """
        with self._lock:
            is_first = not self._is_shut_down
            self._is_shut_down = True
        if not is_first:
            return self._wait_for_shutdown(timeout_s)
        try:
            if self._pools is not None:
                self._pools.stop()
            timeout_s, started_s = _clamp_timeout_s(timeout_s), monotonic()
            logs_s = min(self._logs_timeout_s(), max(timeout_s / 2, _LOGS_TIMEOUT_S))
            self._stop_logs(min(timeout_s, logs_s))
            timeout_s -= max(0.0, monotonic() - started_s - _LOGS_TIMEOUT_S)
            process_provider.uninstall(self.provider)
            reset_warnings()
            if self._stack_sampler is not None:
                self._stack_sampler.shutdown()
            deadline_s = monotonic() + timeout_s
            if self._recorder is not None:
                self._is_flushed = self._recorder.shutdown(_clamp_timeout_s(timeout_s))
            if self._running is not None:
                self._running.shutdown(max(0.0, deadline_s - monotonic()))
        finally:
            final_flush.remove(self._recorder)
            atexit.unregister(self._abort_work)
            self._ended.set()
        return self._is_flushed

    def _wait_for_shutdown(self, timeout_s: float) -> bool:
        has_ended = self._ended.yield_until_set(_clamp_timeout_s(timeout_s))
        return has_ended and self._is_flushed

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.shutdown()


def init_tracer(config: TelemetryConfig | None = None) -> TelemetryHandle:
    """Start tracing this process, using ``OTEL_*`` variables for anything not in `config`.

    Installs the global tracer provider and propagator. The propagator is installed even
    if tracing is disabled, so that context is still forwarded; it is W3C unless
    OTEL_PROPAGATORS or ``set_global_textmap`` selects another. An existing third-party
    provider is left in place with a warning, and spans created through the returned
    handle are still exported. May be called again after `TelemetryHandle.shutdown`.

    Until the shutdown, a SIGTERM or SIGHUP that would end the process first exports the
    finished telemetry. Invalid ``OTEL_*`` variables are ignored with a warning.

    Raises:
        ConfigError: `config` is invalid or the installed OpenTelemetry version is
            unsupported. Nothing is installed in that case.
    """
    from zerostate.telemetry.runtime.versions import check_opentelemetry  # noqa: PLC0415  # once

    check_opentelemetry()
    config = config or TelemetryConfig()
    effective = resolve(config)
    handle = TelemetryHandle(effective)
    log_startup_warnings(effective)
    if not handle._install(config) and effective.enabled:  # noqa: SLF001  # the same module
        effective.logger.warning(
            "telemetry: another tracer provider is already installed and was not replaced;"
            " use the handle's get_tracer or provider"
        )
    return handle


def _start_worker(config: TelemetryConfig, log_level: int | None) -> None:
    """Start tracing in a pool worker, without repeating the parent's startup warnings."""
    handle = TelemetryHandle(resolve(config))
    handle._install(config)  # noqa: SLF001  # the same module
    if log_level is not None:
        handle.send_logs(log_level)


def _stack_sampler(
    config: EffectiveConfig, sanitiser: Sanitiser
) -> "StackSampler | None":
    if not (config.enabled and config.stack_sampling):
        return None
    # Samples reveal as much as a stack trace, so the same redaction rule decides.
    if sanitiser("exception.stacktrace", "sample") != "sample":
        config.logger.warning(
            "telemetry: stacks are not sampled, because exception.stacktrace is redacted"
        )
        return None
    from zerostate.telemetry.profiling import StackSampler  # noqa: PLC0415  # opt-in

    return StackSampler(config.logger)


def _recorder(
    config: EffectiveConfig,
    ledger: SpanLedger,
    sanitiser: Sanitiser,
    stacks: "StackSampler | None",
) -> RecorderProvider:
    resource = resource_attributes(config)
    encoder = SpanEncoder(
        resource,
        sanitise=sanitiser,
        logger=config.logger,
        count_truncated=ledger.truncated,
    )

    def encode(spans: "Sequence[RecordedSpan | ForwardedSpan]") -> "Encoded":
        # On the export thread, so that ending a span costs the application nothing more.
        if stacks is not None:
            stacks.annotate_ended(spans)
        return encode_batch(encoder, spans)

    def encode_losses(losses: "Sequence[Loss]") -> bytes:
        redacted = Redactor(sanitiser).attributes(recorder.resource_attributes)
        return queued_spans.encode_losses(redacted, losses)

    pipeline: ExportPipeline[RecordedSpan | ForwardedSpan] | None = None
    configured, batch = destinations(config), config.batch
    exit_s = DEFAULT_EXIT_TIMEOUT_S
    if output := run_file.run_file_destination():
        configured, batch = (*configured, output), run_file.with_long_queue(batch)
        # A receiver that is down must not hold up the exit for that long.
        exit_s = run_file.EXIT_TIMEOUT_S if len(configured) == 1 else exit_s
    if configured:
        pipeline = ExportPipeline(
            encode,
            configured,
            batch,
            ledger,
            config.logger,
            exit_timeout_s=exit_s,
            size_of=queued_spans.estimated_bytes,
            losses=LossFormat(queued_spans.place_of, encode_losses),
        )
    recorder = RecorderProvider(
        resource=resource,
        sampler=config.sampler,
        sink=pipeline,
        ledger=ledger,
        limits=config.limits,
        logger=config.logger,
        sanitiser=sanitiser,
        export_urls=[
            getattr(destination.target, "url", "") for destination in configured
        ],
    )
    if pipeline is not None and recorder.local_traces is not None:
        pipeline.before_shutdown = recorder.local_traces.flush
    if output or stacks is not None:
        from zerostate.telemetry.profiling import call_sites  # noqa: PLC0415  # opt-in

        if output:
            call_sites.follow_executors()
        hook = call_sites.add_call_site if output else call_sites.add_call_line
        recorder._set_start_hook(hook)  # noqa: SLF001  # not for users
    recorder._set_call_locator(lambda: _call_location(sanitiser))  # noqa: SLF001  # not for users
    _RECORDERS[recorder] = encoder
    return recorder


def _call_location(sanitiser: Sanitiser) -> dict[str, str | int]:
    from zerostate.telemetry.profiling import call_sites  # noqa: PLC0415  # only after a failure

    is_redacted = sanitiser("exception.stacktrace", "sample") != "sample"
    return {} if is_redacted else call_sites.current_line()


def _reporter(
    config: EffectiveConfig,
    recorder: RecorderProvider,
    sanitiser: Sanitiser,
    stacks: "StackSampler | None",
) -> RunningSpanReporter | None:
    receivers = heartbeat_destinations(destinations(config))
    if not receivers:
        return None
    is_forced = bool(config.running_spans)
    return RunningSpanReporter(
        recorder,
        receivers,
        sanitiser,
        config.logger,
        is_forced=is_forced,
        stack_sampler=stacks,
    )


_RECORDERS: Final["weakref.WeakKeyDictionary[RecorderProvider, SpanEncoder]"] = (
    weakref.WeakKeyDictionary()
)


def _after_fork_in_child() -> None:
    for recorder, encoder in list(_RECORDERS.items()):
        resource = refresh_after_fork(recorder.resource_attributes)
        recorder.describe(resource)
        encoder.describe(resource)


if hasattr(os, "register_at_fork"):  # not on Windows, which does not fork
    os.register_at_fork(after_in_child=_after_fork_in_child)


def _clamp_timeout_s(timeout_s: object) -> float:
    """Clamp `timeout_s` to a valid timeout without raising."""
    if not isinstance(timeout_s, int | float) or timeout_s != timeout_s:  # noqa: PLR0124  # only NaN differs from itself
        return DEFAULT_TIMEOUT_S
    return min(max(0.0, float(timeout_s)), MAX_WAIT_S)
