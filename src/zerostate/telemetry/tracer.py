"""`init_tracer`: start tracing this process, and the handle that ends it."""

import logging
import os
import threading
import weakref
from time import monotonic
from types import TracebackType
from typing import TYPE_CHECKING, Final, Self, final

from opentelemetry.trace import Tracer, TracerProvider

from zerostate.telemetry import provider as process_provider
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.destinations import destinations, logs_destination
from zerostate.telemetry.effective import EffectiveConfig, begin_log, resolve
from zerostate.telemetry.export import ExportPipeline, LedgerSnapshot, SpanLedger
from zerostate.telemetry.propagators import install_configured_propagator
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.redaction import Redactor
from zerostate.telemetry.resource import of_this_process, resource_attributes
from zerostate.telemetry.sanitising import Sanitiser, build_sanitiser
from zerostate.telemetry.variables import reset_warnings

if TYPE_CHECKING:
    from collections.abc import Iterator

    from opentelemetry.metrics import MeterProvider

    from zerostate.telemetry.export.metrics import MetricPoint
    from zerostate.telemetry.log_sender import LogSender

MAX_WAIT_S: Final = 86_400.0
"""Longest wait that can be asked for, in seconds: a day stands for ever."""

_LOGS_TIMEOUT_S: Final = 2.0
"""Longest that a flush or shutdown waits for log records, in seconds."""

DEFAULT_TIMEOUT_S: Final = 30.0
"""Longest that `TelemetryHandle.force_flush` and `shutdown` wait unless told."""


@final
class TelemetryHandle:
    """Tracing of this process, from `init_tracer` to `shutdown`.

    Usable as a context manager, which shuts down when the block is left. After
    `init_tracer` nothing here raises, blocks for longer than it is told, or drops a
    span without counting it in `stats`.
    """

    def __init__(self, config: EffectiveConfig) -> None:
        self._config = config
        self._lock = threading.Lock()
        self._is_shut_down = False
        self._ended = threading.Event()
        self._handed_over = True
        self._logs: LogSender | None = None
        self._ledger = SpanLedger()
        limits = config.limits
        self._sanitiser = build_sanitiser(
            config.sanitising,
            allowed_chars=max(
                limits.max_value_chars or 0, limits.max_detail_chars or 0
            ),
        )
        self._recorder = (
            _recorder(config, self._ledger, self._sanitiser) if config.enabled else None
        )
        self.provider: Final[TracerProvider] = (
            self._recorder or process_provider.OffProvider(resource_attributes(config))
        )
        """Give this to layers and instrumentations."""

    @property
    def is_enabled(self) -> bool:
        """Whether spans are recorded."""
        return self._recorder is not None and not self._is_shut_down

    def get_tracer(self, name: str, version: str | None = None) -> Tracer:
        """Return a tracer of this handle's provider for the scope `name`."""
        return self.provider.get_tracer(name, version)

    def trace_url(self, trace_id: int | str) -> str | None:
        """Return the page of a trace; None if ``jaeger_ui`` was not configured.

        Args:
            trace_id: As in a span context (int), or 32 hex digits.
        """
        if self._config.jaeger_ui is None:
            return None
        text = trace_id if isinstance(trace_id, str) else f"{trace_id:032x}"
        return f"{self._config.jaeger_ui}/trace/{text}"

    def stats(self) -> LedgerSnapshot:
        """Return what became of every span so far, to the span."""
        return self._ledger.snapshot()

    def log_stats(self) -> LedgerSnapshot | None:
        """Return `stats` for log records; None unless `send_logs` was called."""
        return None if self._logs is None else self._logs.ledger.snapshot()

    def metrics(self) -> "Iterator[MetricPoint]":
        """Yield `stats` as OpenTelemetry's ``otel.sdk.*`` metrics, now."""
        return self._ledger.metrics()

    def observe(self, provider: "MeterProvider") -> None:
        """Report `stats` as metrics of `provider`, from now on.

        Args:
            provider: An OpenTelemetry meter provider; ours records traces only.
        """
        self._ledger.observe(provider)

    def send_logs(self, level: int = logging.NOTSET) -> None:
        """Send what the process logs to where its spans go, until `shutdown`.

        Records have the ids of the trace and span that they were written in, and lose the
        same secrets as spans. Does nothing if telemetry is disabled.

        Args:
            level: The least severe level that is sent. What loggers do not let through is
                not sent either.

        Raises:
            ConfigError: It is not known where the receiver takes logs.
        """
        recorder = self._recorder
        if recorder is None or self._is_shut_down or self._logs is not None:
            return
        from zerostate.telemetry.log_lines import (  # noqa: PLC0415  # most do without
            JsonLineFormatter,
        )
        from zerostate.telemetry.log_sender import (  # noqa: PLC0415  # likewise
            LogSender,
        )

        config = self._config
        redactor = Redactor(self._sanitiser)
        self._logs = LogSender(
            logs_destination(config),
            lambda: redactor.attributes(recorder.resource_attributes),
            JsonLineFormatter(service=config.service_name, sanitise=self._sanitiser),
            config.logger,
        )
        self._logs.setLevel(level)
        logging.getLogger().addHandler(self._logs)

    def force_flush(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Export what has ended so far, and wait up to 2 seconds for log records.

        Returns:
            True if all spans were handed over within `timeout_s` seconds.
        """
        recorder = self._recorder
        if recorder is None:
            return True
        if self._is_shut_down:
            return self._wait_for_end(timeout_s)
        deadline_s = monotonic() + _bounded_s(timeout_s)
        is_flushed = recorder.force_flush(max(1, int(_bounded_s(timeout_s) * 1000)))
        if self._logs is not None:
            left_s = max(0.0, deadline_s - monotonic())
            self._logs.pipeline.force_flush(min(left_s, _LOGS_TIMEOUT_S))
        return is_flushed

    def shutdown(self, timeout_s: float = DEFAULT_TIMEOUT_S) -> bool:
        """Export what is left and stop. Safe to call twice, and from any thread.

        A second call waits for the first and returns the same.

        Returns:
            True if all was handed over within `timeout_s` seconds. What was not is
            in the spool, where there is one, or counted as dropped.
        """
        with self._lock:
            is_first = not self._is_shut_down
            self._is_shut_down = True
        if not is_first:
            return self._wait_for_end(timeout_s)
        if self._logs is not None:
            logging.getLogger().removeHandler(self._logs)
            self._logs.pipeline.shutdown(min(_bounded_s(timeout_s), _LOGS_TIMEOUT_S))
            self._logs.close()
        try:
            process_provider.uninstall(self.provider)
            reset_warnings()
            if self._recorder is not None:
                self._handed_over = self._recorder.shutdown(_bounded_s(timeout_s))
        finally:
            self._ended.set()
        return self._handed_over

    def _wait_for_end(self, timeout_s: float) -> bool:
        return self._ended.wait(_bounded_s(timeout_s)) and self._handed_over

    def __enter__(self) -> Self:
        """Return the handle itself."""
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Shut down."""
        self.shutdown()


def init_tracer(config: TelemetryConfig | None = None) -> TelemetryHandle:
    """Start tracing this process, as the ``OTEL_*`` variables say without a `config`.

    Installs the tracer provider and, also when disabled, the propagator, so that a
    process that does not trace still forwards context: W3C unless OTEL_PROPAGATORS
    names others, or ``set_global_textmap`` was called. Where somebody else's provider
    is installed already, it is left alone and a warning says so; spans made through
    the returned handle are exported all the same. May be called again after
    `TelemetryHandle.shutdown`.

    Invalid ``OTEL_*`` variables are ignored with a warning.

    Raises:
        ConfigError: `config`, or the OpenTelemetry that is there, cannot be used;
            nothing was installed.
    """
    from zerostate.telemetry.versions import check_opentelemetry  # noqa: PLC0415  # once

    check_opentelemetry()
    effective = resolve(config or TelemetryConfig())
    handle = TelemetryHandle(effective)
    begin_log(effective)
    install_configured_propagator(effective.logger)
    if not process_provider.install(handle.provider) and effective.enabled:
        effective.logger.warning(
            "telemetry: another tracer provider is installed already and was left;"
            " use the handle's get_tracer or provider"
        )
    return handle


def _recorder(
    config: EffectiveConfig, ledger: SpanLedger, sanitiser: Sanitiser
) -> RecorderProvider:
    resource = resource_attributes(config)
    encoder = SpanEncoder(
        resource,
        sanitise=sanitiser,
        logger=config.logger,
        count_cuts=ledger.truncated,
    )
    pipeline: ExportPipeline[RecordedSpan] | None = None
    if found := destinations(config):
        pipeline = ExportPipeline(
            encoder.encode, found, config.batch, ledger, config.logger
        )
    recorder = RecorderProvider(
        resource=resource,
        sampler=config.sampler,
        sink=pipeline,
        ledger=ledger,
        limits=config.limits,
        logger=config.logger,
        sanitiser=sanitiser,
        export_urls=[getattr(one.target, "url", "") for one in found],
    )
    _RECORDERS[recorder] = encoder
    return recorder


_RECORDERS: Final["weakref.WeakKeyDictionary[RecorderProvider, SpanEncoder]"] = (
    weakref.WeakKeyDictionary()
)


def _after_fork_in_child() -> None:
    for recorder, encoder in list(_RECORDERS.items()):
        resource = of_this_process(recorder.resource_attributes)
        recorder.describe(resource)
        encoder.describe(resource)


if hasattr(os, "register_at_fork"):  # not on Windows, which does not fork
    os.register_at_fork(after_in_child=_after_fork_in_child)


def _bounded_s(timeout_s: object) -> float:
    """Return a wait that every clock takes: nothing here may raise."""
    if not isinstance(timeout_s, int | float) or timeout_s != timeout_s:  # noqa: PLR0124  # only NaN differs from itself
        return DEFAULT_TIMEOUT_S
    return min(max(0.0, float(timeout_s)), MAX_WAIT_S)
