"""The export of a traced program's log records and metrics."""

import functools
import os
from collections.abc import Callable

from zerostate.errors import ConfigError
from zerostate.telemetry.program.metrics import MetricExport
from zerostate.telemetry.program.own_providers import CONFIG_FILE_VARIABLE
from zerostate.telemetry.program.process_metrics import (
    SCOPE,
    ProcessMetric,
    process_metrics,
)
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.settings.destinations import AWAITED, metrics_destination
from zerostate.telemetry.tracer import TelemetryHandle


def start_other_signals(
    telemetry: TelemetryHandle, *, is_exported: bool
) -> Callable[[], None]:
    """Start the export, and return a function that queues the current metrics.

    Args:
        is_exported: False if the spans are only printed or written to a file.
    """
    config, recorder = telemetry._config, telemetry.provider  # noqa: SLF001  # not for users
    environ = os.environ
    has_receiver = is_exported and "otlp" in config.exporters
    if has_receiver and environ.get("OTEL_LOGS_EXPORTER", "").strip() != "none":
        try:
            telemetry.send_logs()
        except ConfigError as error:
            config.logger.warning("%s", error)
    exporter = environ.get("OTEL_METRICS_EXPORTER", "").strip() or "otlp"
    is_off = exporter == "none" or environ.get(CONFIG_FILE_VARIABLE)
    if is_off or not isinstance(recorder, RecorderProvider):
        return lambda: None
    has_settings = any(n.startswith("OTEL_EXPORTER_OTLP_METRICS_") for n in environ)
    if exporter != "otlp" or (has_settings and is_exported and not AWAITED):
        try:
            _start_sdk_exporter(recorder, exporter)
        except Exception as error:  # noqa: BLE001  # third-party code; the program must still run
            config.logger.warning("metrics are not exported: %s", error)
    elif has_receiver and (destination := metrics_destination(config)):
        return MetricExport(recorder, destination, config.logger).collect
    return lambda: None


def _start_sdk_exporter(recorder: RecorderProvider, names: str) -> None:
    # The SDK has no public way to start one signal without the others.
    from opentelemetry.sdk import _configuration as sdk  # noqa: PLC0415  # heavy

    os.environ.setdefault("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", _protocol())
    entries = [
        sdk._get_exporter_entry_point(name.strip(), "metrics")  # noqa: SLF001  # see above
        for name in names.split(",")
    ]
    _, exporters, _ = sdk._import_exporters([], entries, [])  # noqa: SLF001  # see above
    sdk._init_metrics(exporters, recorder.resource)  # noqa: SLF001  # see above
    _observe_process()


def _observe_process() -> None:
    from opentelemetry import metrics as api  # noqa: PLC0415  # rarely needed

    def observe(metric: ProcessMetric, _options: object) -> list[api.Observation]:
        return [api.Observation(*point) for point in metric.points()]

    meter = api.get_meter(SCOPE)
    for metric in process_metrics():
        create = (
            meter.create_observable_counter
            if metric.is_monotonic
            else meter.create_observable_up_down_counter
        )
        create(metric.name, [functools.partial(observe, metric)], metric.unit)


def _protocol() -> str:
    # The SDK defaults to gRPC, whereas the specification and our exporter use HTTP.
    return os.environ.get("OTEL_EXPORTER_OTLP_PROTOCOL") or "http/protobuf"
