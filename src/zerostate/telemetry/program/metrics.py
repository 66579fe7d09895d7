"""The export of the program's metrics, which works like that of spans.

The SDK's exporter would need protobuf and requests in the program's environment, and
would report its failures through the program's logs.
"""

import atexit
import functools
import os
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from logging import DEBUG, Logger, LogRecord
from time import time_ns
from types import ModuleType
from typing import Any, Final, final

from zerostate.telemetry.export import DestinationConfig, ExportPipeline, SpanLedger
from zerostate.telemetry.export.batch import Encoded
from zerostate.telemetry.export.pipeline import DEFAULT_EXIT_TIMEOUT_S
from zerostate.telemetry.metering.meters import Meters
from zerostate.telemetry.metering.series import (
    MeterScope,
    metric_field,
    monotonic_sum_field,
    number_point,
    sum_field,
)
from zerostate.telemetry.program.process_metrics import SCOPE, process_metrics
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.attributes import clean_mapping
from zerostate.telemetry.recorder.wire import delimited, key_values
from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import can_patch

DEFAULT_INTERVAL_MS: Final = 60_000
"""The default of OTEL_METRIC_EXPORT_INTERVAL in the specification."""

PROCESS_EXIT_TIMEOUT_S: Final = 1.0
"""Maximum time that the exit waits if there are only process metrics."""

_ATTRIBUTES: Final = "_zerostate_attributes"


@dataclass(frozen=True, slots=True)
class _Limits:
    max_queue_spans: int = 4096
    max_batch_spans: int = 512
    delay_s: float = 1.0


@final
class MetricExport:
    """Exporter of the process metrics and of the instruments of the API's proxy provider.

    It starts with the first span or instrument.
    The global provider is left unset, so the program can still set its own, and the API
    then redirects every instrument to that.
    """

    def __init__(
        self, recorder: RecorderProvider, destination: DestinationConfig, logger: Logger
    ) -> None:
        self._recorder, self._logger = recorder, logger
        self._redact = recorder.get_tracer(__name__).core.redactor.attributes
        self._meters = Meters(logger)
        self._ledger = SpanLedger("metrics")
        diagnostics = Logger(logger.name, logger.level)  # noqa: LOG001  # not shared
        diagnostics.addFilter(self._report)
        self._pipeline: ExportPipeline[bytes] = ExportPipeline(
            self._encode,
            [destination],
            _Limits(),
            self._ledger,
            diagnostics,
            exit_timeout_s=PROCESS_EXIT_TIMEOUT_S,
        )
        # It would run before the exit handler that collects the final values.
        atexit.unregister(self._pipeline._at_exit)  # noqa: SLF001  # see above
        self._process_metrics = process_metrics()
        self._start_ns = time_ns()
        self._thread_pid = 0
        self._collector = 0, False
        self._gevent_loop: Any = None
        """The program's event loop, if its metrics have callbacks."""
        when_imported("opentelemetry.metrics", self._patch)
        # A forked child too gets its threads with its first span.
        previous = recorder.open_spans.on_first_span

        def on_first_span() -> None:
            if previous is not None:
                previous()
            self._start_thread()

        recorder.open_spans.on_first_span = on_first_span
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._after_fork)

    def _report(self, record: LogRecord) -> bool:
        # Many receivers accept only spans, which is no fault if the program has no metrics.
        if self._meters.instruments or self._logger.isEnabledFor(DEBUG):
            self._logger.handle(record)
        return False

    def _patch(self, api: ModuleType) -> None:
        def binding(create: Callable[..., object]) -> Callable[..., object]:
            @functools.wraps(create)
            def create_and_bind(meter: Any, *args: object, **kwargs: object) -> object:  # noqa: ANN401  # private class
                instrument = create(meter, *args, **kwargs)
                if meter._real_meter is None:  # noqa: SLF001  # else the program has a provider
                    self._add(meter, instrument)
                return instrument

            return create_and_bind

        internal = api.get_meter.__globals__
        if not can_patch(sys.modules[internal["__name__"]]):
            return
        meter_class = internal["_ProxyMeter"]
        for name, method in list(vars(meter_class).items()):
            if name.startswith("create_"):
                setattr(meter_class, name, binding(method))
        # For programs that expect the SDK's provider, as under opentelemetry-instrument.
        proxy = vars(internal["_PROXY_METER_PROVIDER"])
        proxy["force_flush"] = proxy["shutdown"] = self._flush
        proxy["get_meter"] = _keeping_attributes(
            internal["_PROXY_METER_PROVIDER"].get_meter
        )

    def _add(self, meter: Any, instrument: Any) -> None:  # noqa: ANN401  # private classes
        try:
            scope = meter.name, meter.version, meter.schema_url
            given, _ = clean_mapping(
                getattr(meter, _ATTRIBUTES, None), sys.maxsize, None
            )
            instrument.on_meter_set(self._meters.get_meter(*scope, self._redact(given)))
            self._pipeline._exit_timeout_s = DEFAULT_EXIT_TIMEOUT_S  # noqa: SLF001  # these are worth the wait
            self._start_thread()
        except Exception as error:  # noqa: BLE001  # such as an invalid name, which the proxy accepts
            self._logger.warning("a metric is not exported: %s", error)

    def _after_fork(self) -> None:
        self._start_ns = time_ns()
        self._gevent_loop = None  # the child may replace its hub
        # The child would otherwise report the parent's measurements as its own.
        self._meters.reset()

    def _find_gevent_loop(self) -> None:
        library = native.green_library()
        is_gevent = library is not None and library.__name__ == "gevent"
        if is_gevent and self._gevent_loop is None and self._meters.has_callbacks:
            hub = sys.modules["gevent"].get_hub()
            if hub.main_hub:
                self._gevent_loop = hub.loop

    def _start_thread(self) -> None:
        self._find_gevent_loop()
        # Under eventlet, only a greenlet may take the locks of callbacks and instruments.
        collector = os.getpid(), native.is_under_eventlet()
        if self._collector != collector:
            self._thread_pid, self._collector = os.getpid(), collector
            # Early releases of Python 3.12 cannot start threads at exit.
            self._pipeline._start()  # noqa: SLF001  # see above
            with suppress(RuntimeError):  # thread limit or interpreter shutdown
                if native.is_under_eventlet():
                    run = functools.partial(
                        self._run, collector, threading.Event().wait
                    )
                    threading.Thread(
                        target=run, name="zerostate-metrics", daemon=True
                    ).start()
                else:
                    native.Thread(self._run, collector, native.Event().wait)

    def _run(self, collector: tuple[int, bool], wait: Callable[[float], bool]) -> None:
        text = os.environ.get("OTEL_METRIC_EXPORT_INTERVAL", "").strip()
        interval_ms = (int(text) if text.isdecimal() else 0) or DEFAULT_INTERVAL_MS
        interval_s = min(interval_ms / 1000, threading.TIMEOUT_MAX)
        # A greenlet continues in a forked child, which starts its own collector.
        while not wait(interval_s) and collector == self._collector:
            # A callback may use one of the program's sockets. On another thread it would
            # fail after sending, and leave its response to the program's next request.
            if (loop := self._gevent_loop) is None:
                self.collect()
            else:
                loop.run_callback_threadsafe(sys.modules["gevent"].spawn, self.collect)

    def _flush(self, timeout_millis: float = 10_000) -> bool:
        self.collect()
        return self._pipeline.force_flush(timeout_millis / 1000)

    def collect(self) -> None:
        """Queue the current value of every metric."""
        try:
            for encoded in (*self._meters.collect(self._redact), *self._read_process()):
                self._ledger.started()
                self._ledger.ended()
                self._pipeline.put(encoded)
        except Exception as error:  # noqa: BLE001  # thread entry point; logged
            self._logger.warning("cannot collect metrics: %s", error)

    def _read_process(self) -> Iterator[bytes]:
        """Yield the process metrics like `Meters.collect`, once the export has started."""
        if self._thread_pid != os.getpid():
            return
        now_ns = time_ns()
        for metric in self._process_metrics:
            points = b"".join(
                number_point(value, attributes, self._start_ns, now_ns)
                for value, attributes in metric.points()
            )
            if points:
                field = monotonic_sum_field if metric.is_monotonic else sum_field
                data = field(points)
                yield metric_field(
                    MeterScope(SCOPE), metric.name, metric.unit, "", data
                )

    def _encode(self, metrics: Sequence[bytes]) -> Encoded:
        attributes = self._redact(self._recorder.resource_attributes)
        resource = delimited(b"\x0a", key_values(b"\x0a", attributes))
        return Encoded(delimited(b"\x0a", resource + b"".join(metrics)))


def _keeping_attributes(get_meter: Callable[..., object]) -> Callable[..., object]:
    """Wrap the method of the proxy provider, which drops the attributes of a scope."""

    @functools.wraps(get_meter)
    def get_and_keep(
        name: str,
        version: object = None,
        schema_url: object = None,
        attributes: object = None,
    ) -> object:
        meter = get_meter(name, version, schema_url, attributes)
        if attributes:
            setattr(meter, _ATTRIBUTES, attributes)
        return meter

    return get_and_keep
