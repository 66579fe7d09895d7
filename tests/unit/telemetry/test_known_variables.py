"""Warnings for misspelt and unsupported environment variables."""

import re
from pathlib import Path

import pytest

import zerostate
from zerostate.telemetry.settings.known_variables import (
    KNOWN_VARIABLES,
    ineffective_variables,
)


def warnings_for(*names):
    return [
        str(problem) for problem in ineffective_variables(dict.fromkeys(names, "x"))
    ]


def test_every_variable_in_source_is_listed() -> None:
    named = {
        name
        for path in Path(zerostate.__file__).parent.rglob("*.py")
        if path.name != "known_variables.py"
        for name in re.findall(
            r'"((?:OTEL|ZEROSTATE)_[A-Z_]+)"', path.read_text("utf-8")
        )
    }

    # Variables of the SDK and the instrumentations, which are set or read on their behalf.
    prefixes = "OTEL_PYTHON_", "OTEL_INSTRUMENTATION_", "OTEL_SEMCONV_"
    sdk_variables = {name for name in named if name.startswith(prefixes)}
    sdk_variables |= {"OTEL_METRICS_EXPORTER", "OTEL_LOGS_EXPORTER", "OTEL_CONFIG_FILE"}
    sdk_variables |= {name for name in named if "_METRIC" in name and "OTEL_" in name}
    assert named - sdk_variables <= KNOWN_VARIABLES
    # Obsolete, but older programs may still set it.
    assert KNOWN_VARIABLES - named == set()


@pytest.mark.parametrize(
    ("misspelt", "meant"),
    [
        ("OTEL_SERVICENAME", "OTEL_SERVICE_NAME"),
        ("otel_service_name", "OTEL_SERVICE_NAME"),
        ("OTEL_TRACE_SAMPLER", "OTEL_TRACES_SAMPLER"),
        ("OTEL_TRACES_SAMPLER_ARGS", "OTEL_TRACES_SAMPLER_ARG"),
        ("OTEL_EXPORTER_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"),
        ("OTEL_EXPORTER_OLTP_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"),
        ("OTEL_EXPORTER_OTLP_HEADER", "OTEL_EXPORTER_OTLP_HEADERS"),
        ("ZEROSTATE_PAYMENT_PASSPHRAZE", "ZEROSTATE_PAYMENT_PASSPHRASE"),
    ],
)
def test_misspelt_name_gets_suggestion(misspelt, meant) -> None:
    assert warnings_for(misspelt) == [
        f"{misspelt}: unknown variable; did you mean {meant}?"
    ]


def test_variables_for_other_programs_cause_no_warning() -> None:
    assert not warnings_for(
        *KNOWN_VARIABLES,
        "OTEL_EXPORTER_OTLP_LOGS_ENDPOINT",
        "OTEL_EXPORTER_OTLP_METRICS_HEADERS",
        "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE",
        "OTEL_METRICS_EXPORTER",
        "OTEL_METRIC_EXPORTER",
        "OTEL_METRIC_EXPORT_INTERVAL",
        "OTEL_BLRP_SCHEDULE_DELAY",
        "OTEL_LOGRECORD_ATTRIBUTE_COUNT_LIMIT",
        "OTEL_EXPORTER_PROMETHEUS_PORT",
        "OTEL_SEMCONV_STABILITY_OPT_IN",
        "OTEL_INSTRUMENTATION_HTTP_KNOWN_METHODS",
        "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_CLIENT_REQUEST",
        "OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_REQUEST",
        "OTEL_PYTHON_LOG_CORRELATION",
        "OTEL_PYTHON_EXPORTER_OTLP_HTTP_TRACES_CREDENTIAL_PROVIDER",
        "OTEL_NODE_RESOURCE_DETECTORS",
        "OTEL_DOTNET_AUTO_TRACES_ENABLED",
        "OTEL_JAVAAGENT_ENABLED",
        "OTEL_GO_AUTO_TARGET_EXE",
        "OTEL_PHP_TRACES_PROCESSOR",
        "OTEL_RUBY_INSTRUMENTATION_RACK_ENABLED",
        "OTEL_SERVICE_NAMESPACE",
        "OTEL_SERVICE_HOST",
        "OTEL_COLLECTOR_PORT_4317_TCP",
        "PATH",
    )


def test_unsupported_variable_warns() -> None:
    (zipkin,) = warnings_for("OTEL_EXPORTER_ZIPKIN_ENDPOINT")
    (file,) = warnings_for("OTEL_EXPERIMENTAL_CONFIG_FILE")

    assert zipkin.endswith("the Zipkin format is not supported; sending spans as OTLP")
    assert file.endswith(
        "configuration files are not supported; using the other variables"
    )
    assert list(ineffective_variables({"OTEL_ENTITIES": ""})) == []
