"""Detection of misspelt and unsupported environment variables."""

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

KNOWN_VARIABLES: Final = frozenset(
    [
        f"OTEL_EXPORTER_OTLP_{signal}{suffix}"
        for signal in ("", "TRACES_")
        for suffix in _OTLP
    ]
    + [f"OTEL_BSP_{suffix}" for suffix in _BATCH]
    + [
        "OTEL_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT",
        "OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_EXPERIMENTAL_RESOURCE_DETECTORS",
        "OTEL_LINK_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_LOG_LEVEL",
        "OTEL_PROPAGATORS",
        "OTEL_RESOURCE",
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
        "ZEROSTATE_AUDIT_LOG",
        "ZEROSTATE_COMPILED",
        "ZEROSTATE_CONFIG",
        "ZEROSTATE_CORS_ORIGINS",
        "ZEROSTATE_DATA",
        "ZEROSTATE_DEBUG_INCIDENTS",
        "ZEROSTATE_HEALTH_SOCKET",
        "ZEROSTATE_HOST",
        "ZEROSTATE_INPUT",
        "ZEROSTATE_JSON_LOGS",
        "ZEROSTATE_KEEP",
        "ZEROSTATE_KEEP_INCIDENTS",
        "ZEROSTATE_MAX_DISK",
        "ZEROSTATE_MAX_LOG_DISK",
        "ZEROSTATE_MAX_METRIC_DISK",
        "ZEROSTATE_MAX_SPANS",
        "ZEROSTATE_MEMORY_LIMIT",
        "ZEROSTATE_NODE",
        "ZEROSTATE_NOTIFY_USERS",
        "ZEROSTATE_OPEN_ALL",
        "ZEROSTATE_OPEN_OTLP",
        "ZEROSTATE_OTLP_GRPC",
        "ZEROSTATE_OTLP_HTTP",
        "ZEROSTATE_PAYMENT_PASSPHRASE",
        "ZEROSTATE_POOL_PROPAGATION",
        "ZEROSTATE_PUBLIC_URL",
        "ZEROSTATE_READ_ONLY",
        "ZEROSTATE_RECEIVE_ONLY",
        "ZEROSTATE_REQUIRE_TOKENS",
        "ZEROSTATE_RUNNING_SPANS",
        "ZEROSTATE_SAMPLE_BY_OUTCOME",
        "ZEROSTATE_SPOOL_DIR",
        "ZEROSTATE_STACK_SAMPLING",
        "ZEROSTATE_STORE",
        "ZEROSTATE_TLS_CERT",
        "ZEROSTATE_TLS_CLIENT_CA",
        "ZEROSTATE_TLS_KEY",
        "ZEROSTATE_TOKEN",
        "ZEROSTATE_TRIAGE_USERS",
        "ZEROSTATE_TRUSTED_PROXIES",
        "ZEROSTATE_UI",
        "ZEROSTATE_URL",
        "ZEROSTATE_USER_HEADER",
        "ZEROSTATE_VERBOSE",
    ]
)
"""Every variable that ZeroState reads."""

_SIGNALS: Final = ("METRICS", "LOGS", "PROFILES")

FOR_OTHER_SIGNALS: Final = frozenset(
    [f"OTEL_EXPORTER_OTLP_{signal}_{suffix}" for signal in _SIGNALS for suffix in _OTLP]
    + [f"OTEL_{signal}_EXPORTER" for signal in _SIGNALS]
    + [f"OTEL_BLRP_{suffix}" for suffix in _BATCH]
    + [
        "OTEL_LOGRECORD_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_LOGRECORD_ATTRIBUTE_VALUE_LENGTH_LIMIT",
        "OTEL_METRIC_EXPORT_INTERVAL",
        "OTEL_METRIC_EXPORT_TIMEOUT",
    ]
)
"""OpenTelemetry variables for metrics and logs whose names resemble those in `KNOWN_VARIABLES`.
They are valid for other programs, so they cause no warning."""

_AS_OTLP: Final = "sending spans as OTLP"
_BY_VARIABLES: Final = "using the other variables"

_UNSUPPORTED: Final = {
    "OTEL_CONFIG_FILE": ("configuration files are not supported", _BY_VARIABLES),
    "OTEL_EXPERIMENTAL_CONFIG_FILE": (
        "configuration files are not supported",
        _BY_VARIABLES,
    ),
    "OTEL_ENTITIES": ("entities are not supported", "use OTEL_RESOURCE_ATTRIBUTES"),
    "OTEL_EXPORTER_JAEGER_": ("the Jaeger format is not supported", _AS_OTLP),
    "OTEL_EXPORTER_ZIPKIN_": ("the Zipkin format is not supported", _AS_OTLP),
}
"""Unsupported trace variables by prefix, with the reason and the fallback."""

_MIN_SIMILARITY_RATIO: Final = 0.88
"""Similarity threshold for reporting a misspelling.

It allows one or two wrong letters or a missing short word, but excludes the variables
of other SDKs.
"""


def ineffective_variables(environ: Mapping[str, str]) -> Iterator[VariableProblem]:
    """Yield a problem for each variable that is unsupported or looks misspelt."""
    for name, value in environ.items():
        upper = name.upper()
        if not value.strip() or not upper.startswith(("OTEL_", "ZEROSTATE_")):
            continue
        unsupported = next(
            (
                message
                for prefix, message in _UNSUPPORTED.items()
                if upper.startswith(prefix)
            ),
            None,
        )
        if unsupported is not None:
            yield VariableProblem(name, *unsupported)
        elif name not in KNOWN_VARIABLES and (suggestion := _closest_match(upper)):
            yield VariableProblem(
                name, "unknown variable", f"did you mean {suggestion}?"
            )


def _closest_match(name: str) -> str | None:
    if name in FOR_OTHER_SIGNALS:
        return None
    from difflib import get_close_matches  # noqa: PLC0415  # rarely needed

    known = KNOWN_VARIABLES | FOR_OTHER_SIGNALS
    matches = get_close_matches(name, known, 1, _MIN_SIMILARITY_RATIO)
    return matches[0] if matches and matches[0] in KNOWN_VARIABLES else None
