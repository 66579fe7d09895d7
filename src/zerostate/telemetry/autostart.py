"""Configurator that makes ``opentelemetry-instrument`` use this library instead of the SDK."""

import logging
import os
from typing import TYPE_CHECKING, Final, final

from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.tracer import init_tracer

if TYPE_CHECKING:
    from opentelemetry.sdk.resources import Resource

_LOGGER: Final = logging.getLogger("zerostate.telemetry")
_EXPORTER_VARIABLES: Final = ("OTEL_METRICS_EXPORTER", "OTEL_LOGS_EXPORTER")
_LOG_HANDLER_VARIABLE: Final = "OTEL_PYTHON_LOGGING_AUTO_INSTRUMENTATION_ENABLED"


@final
class Configurator:
    """Configurator that starts tracing from environment variables.

    The application need not call `init_tracer`; if it does, its settings take over. Metrics
    and logs are delegated to the SDK, and only started if their exporters are configured.
    """

    def configure(self, auto_instrumentation_version: str | None = None) -> None:
        """Start tracing. Called once, before the instrumentations are loaded."""
        resource = {}
        if auto_instrumentation_version:
            resource["telemetry.auto.version"] = auto_instrumentation_version
        telemetry = init_tracer(TelemetryConfig(resource_attributes=resource))
        if not any(map(os.environ.get, _EXPORTER_VARIABLES)):
            return
        try:
            _start_metrics_and_logs(telemetry.provider.resource)  # type: ignore[attr-defined]  # defined by our provider
        except Exception:
            _LOGGER.exception("telemetry: failed to start metrics and logs")


def _start_metrics_and_logs(resource: "Resource") -> None:
    # The SDK has no public way to start one signal without the others.
    from opentelemetry.sdk import (  # noqa: PLC0415  # heavy; only for this command
        _configuration as sdk,
    )

    metrics = sdk._get_exporter_names("metrics")  # noqa: SLF001  # see above
    logs = sdk._get_exporter_names("logs")  # noqa: SLF001  # see above
    _, metric_exporters, log_exporters = sdk._import_exporters([], metrics, logs)  # noqa: SLF001  # see above
    if metrics:
        sdk._init_metrics(metric_exporters, resource)  # noqa: SLF001  # see above
    if logs:
        sdk._init_logging(  # noqa: SLF001  # see above
            log_exporters,
            resource,
            os.environ.get(_LOG_HANDLER_VARIABLE, "").strip().lower() == "true",
        )
