"""Finds environment variables that are misspelt or not supported."""

from collections.abc import Iterator, Mapping
from typing import Final

from zerostate.telemetry.variables import VariableProblem

_OTLP: Final = (
    "CERTIFICATE",
    "CLIENT_CERTIFICATE",
    "CLIENT_KEY",
    "COMPRESSION",
    "ENDPOINT",
    "HEADERS",
    "INSECURE",
    "PROTOCOL",
    "TIMEOUT",
)
_BATCH: Final = (
    "EXPORT_TIMEOUT",
    "MAX_EXPORT_BATCH_SIZE",
    "MAX_QUEUE_SIZE",
    "SCHEDULE_DELAY",
)

READ_HERE: Final = frozenset(
    [f"OTEL_EXPORTER_OTLP_{of}{what}" for of in ("", "TRACES_") for what in _OTLP]
    + [f"OTEL_BSP_{what}" for what in _BATCH]
    + [
        "OTEL_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT",
        "OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_EXPERIMENTAL_RESOURCE_DETECTORS",
        "OTEL_LINK_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_LOG_LEVEL",
        "OTEL_PROPAGATORS",
        "OTEL_RESOURCE_ATTRIBUTES",
        "OTEL_SDK_DISABLED",
        "OTEL_SERVICE_NAME",
        "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT",
        "OTEL_SPAN_EVENT_COUNT_LIMIT",
        "OTEL_SPAN_LINK_COUNT_LIMIT",
        "OTEL_TRACES_EXPORTER",
        "OTEL_TRACES_SAMPLER",
        "OTEL_TRACES_SAMPLER_ARG",
        "ZEROSTATE_ALERTS",
        "ZEROSTATE_COMPILED",
        "ZEROSTATE_CONFIG",
        "ZEROSTATE_CORS_ORIGINS",
        "ZEROSTATE_DATA",
        "ZEROSTATE_HOST",
        "ZEROSTATE_JSON_LOGS",
        "ZEROSTATE_KEEP",
        "ZEROSTATE_MAX_DISK",
        "ZEROSTATE_MAX_LOG_DISK",
        "ZEROSTATE_MAX_SPANS",
        "ZEROSTATE_NODE",
        "ZEROSTATE_OPEN_OTLP",
        "ZEROSTATE_OTLP_GRPC",
        "ZEROSTATE_OTLP_HTTP",
        "ZEROSTATE_PARENT_PID",  # a former one, which older programs may still set
        "ZEROSTATE_PAYMENT_PASSPHRASE",
        "ZEROSTATE_REQUIRE_TOKENS",
        "ZEROSTATE_SPOOL_DIR",
        "ZEROSTATE_STORE",
        "ZEROSTATE_TLS_CERT",
        "ZEROSTATE_TLS_CLIENT_CA",
        "ZEROSTATE_TLS_KEY",
        "ZEROSTATE_TOKEN",
        "ZEROSTATE_UI",
        "ZEROSTATE_URL",
        "ZEROSTATE_VERBOSE",
    ]
)
"""Every variable that ZeroState reads."""

_SIGNALS: Final = ("METRICS", "LOGS", "PROFILES")

FOR_OTHER_SIGNALS: Final = frozenset(
    [f"OTEL_EXPORTER_OTLP_{of}_{what}" for of in _SIGNALS for what in _OTLP]
    + [f"OTEL_{of}_EXPORTER" for of in _SIGNALS]
    + [f"OTEL_BLRP_{what}" for what in _BATCH]
    + [
        "OTEL_LOGRECORD_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_LOGRECORD_ATTRIBUTE_VALUE_LENGTH_LIMIT",
        "OTEL_METRIC_EXPORT_INTERVAL",
        "OTEL_METRIC_EXPORT_TIMEOUT",
    ]
)
"""OpenTelemetry variables for metrics and logs whose names resemble those in `READ_HERE`.
They are valid for other programs, so they cause no warning."""

_AS_OTLP: Final = "sending spans as OTLP"
_BY_VARIABLES: Final = "using the other variables"

_WITHOUT_EFFECT: Final = {
    "OTEL_CONFIG_FILE": ("configuration files are not supported", _BY_VARIABLES),
    "OTEL_EXPERIMENTAL_CONFIG_FILE": (
        "configuration files are not supported",
        _BY_VARIABLES,
    ),
    "OTEL_ENTITIES": ("entities are not supported", "use OTEL_RESOURCE_ATTRIBUTES"),
    "OTEL_EXPORTER_JAEGER_": ("Jaeger's own format is not supported", _AS_OTLP),
    "OTEL_EXPORTER_ZIPKIN_": ("Zipkin's format is not supported", _AS_OTLP),
}
"""Unsupported variables for traces, by prefix: the reason, and what happens instead."""

_LEAST_LIKENESS_RATIO: Final = 0.88
"""Names at least this similar count as misspelt. That allows for a wrong letter or two, or
a missing short word. The names that other SDKs use are less similar."""


def strange_variables(environ: Mapping[str, str]) -> Iterator[VariableProblem]:
    """Yield variables that have no effect although someone probably expects one."""
    for name, value in environ.items():
        upper = name.upper()
        if not value.strip() or not upper.startswith(("OTEL_", "ZEROSTATE_")):
            continue
        told = next(
            (t for s, t in _WITHOUT_EFFECT.items() if upper.startswith(s)), None
        )
        if told is not None:
            yield VariableProblem(name, *told)
        elif name not in READ_HERE and (meant := _nearest(upper)):
            yield VariableProblem(name, "unknown variable", f"did you mean {meant}?")


def _nearest(name: str) -> str | None:
    if name in FOR_OTHER_SIGNALS:
        return None
    from difflib import get_close_matches  # noqa: PLC0415  # rarely needed

    known = READ_HERE | FOR_OTHER_SIGNALS
    found = get_close_matches(name, known, 1, _LEAST_LIKENESS_RATIO)
    return found[0] if found and found[0] in READ_HERE else None
