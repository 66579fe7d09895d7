"""Invalid environment variables cause a warning, never an error."""

import logging
import subprocess
import sys

import pytest

from kit.export.certificates import make_certificates
from kit.systems import IS_WINDOWS
from zerostate._base.platform.installation import install_command
from zerostate.errors import ConfigError
from zerostate.telemetry import init_tracer
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.settings.effective import resolve

UNUSABLE = [
    ("OTEL_SDK_DISABLED", "1", "'1' is neither true nor false", "false"),
    ("OTEL_TRACES_EXPORTER", "zipkin", "'zipkin' is not one of", "otlp"),
    ("OTEL_TRACES_SAMPLER", "xray", "'xray' is not one of", "parentbased_always_on"),
    ("OTEL_EXPORTER_OTLP_PROTOCOL", "http", "'http' is not one of", "http/protobuf"),
    (
        "OTEL_EXPORTER_OTLP_ENDPOINT",
        "ftp://x",
        "'ftp://x'",
        "http://localhost:4318",
    ),
    ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://", "'http://'", "localhost"),
    ("OTEL_EXPORTER_OTLP_COMPRESSION", "brotli", "'brotli' is not one of", "none"),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", "-1", "'-1' is not a number", "10000"),
    ("OTEL_BSP_EXPORT_TIMEOUT", "nan", "'nan' is not a number", "600000"),
    (
        "OTEL_BSP_MAX_QUEUE_SIZE",
        "0",
        "'0' is not a positive integer",
        "limited in bytes",
    ),
    ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "9" * 99, "is not a positive integer", "512"),
    ("OTEL_BSP_SCHEDULE_DELAY", "soon", "'soon' is not a number", "5000"),
    ("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "-1", "'-1' is not a non-negative", "128"),
    ("OTEL_LOG_LEVEL", "loud", "'loud' is not one of debug", "the current level"),
    ("OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT", "a\nb", r"'a\nb' is not", "no limit"),
    (
        "ZEROSTATE_SPOOL_DIR",
        f"{__file__}/x",
        "choose a writable directory" if IS_WINDOWS else "Not a directory",
        "no spool",
    ),
]


USABLE = [
    ("OTEL_EXPORTER_OTLP_PROTOCOL", "HTTP/JSON", "protocol", "http/json"),
    ("OTEL_EXPORTER_OTLP_COMPRESSION", "GZIP", "compression", "gzip"),
    ("OTEL_TRACES_EXPORTER", "None", "exporters", ()),
    ("OTEL_TRACES_EXPORTER", "OTLP, console", "exporters", ("otlp", "console")),
    ("OTEL_TRACES_EXPORTER", "otlp_proto_grpc", "protocol", "grpc"),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", "0", "timeout_s", 600),
    ("OTEL_EXPORTER_OTLP_TIMEOUT", "99999999", "timeout_s", 600),
    ("OTEL_BSP_EXPORT_TIMEOUT", "0", "timeout_s", 10),
    ("OTEL_SDK_DISABLED", "False", "enabled", True),
]


def resolved(environ=None, **fields):
    return resolve(TelemetryConfig(**{"service_name": "s", **fields}), environ or {})


def warnings_for(environ, **fields):
    return [str(problem) for problem in resolved(environ, **fields).ignored]


@pytest.mark.parametrize(
    ("variable", "text", "reason", "instead"), UNUSABLE, ids=[c[0] for c in UNUSABLE]
)
def test_invalid_variable_is_ignored_with_warning(variable, text, reason, instead):
    (line,) = warnings_for({variable: text})

    assert line.startswith(f"{variable}: ")
    assert reason in line
    assert line.rpartition("; ")[2].startswith("using ")
    assert instead in line.rpartition("; ")[2]
    assert line.endswith(" instead")
    assert "\n" not in line


@pytest.mark.parametrize(
    ("variable", "text", "field", "value"),
    USABLE,
    ids=[f"{c[0]}={c[1]}" for c in USABLE],
)
def test_valid_value_is_case_insensitive(variable, text, field, value):
    config = resolved({variable: text})

    assert getattr(config, field) == value
    assert config.ignored == ()


def test_invalid_traces_variable_falls_back_to_general_one():
    environ = {
        "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT": "long",
        "OTEL_EXPORTER_OTLP_TIMEOUT": "2000",
    }

    assert resolved(environ).timeout_s == 2
    assert warnings_for(environ)[0].endswith("; using 2000 instead")


def test_batch_size_is_limited_to_queue_size():
    assert resolved({"OTEL_BSP_MAX_QUEUE_SIZE": "100"}).batch.max_batch_spans == 100

    environ = {"OTEL_BSP_MAX_EXPORT_BATCH_SIZE": "4096"}
    assert resolved(environ).batch.max_batch_spans == 4096

    environ["OTEL_BSP_MAX_QUEUE_SIZE"] = "2048"
    assert resolved(environ).batch.max_batch_spans == 512
    assert "exceeds the queue size" in warnings_for(environ)[0]


def test_zero_delay_is_raised_to_minimum():
    assert resolved({"OTEL_BSP_SCHEDULE_DELAY": "0"}).batch.delay_s == 0.1


def test_timeout_that_looks_like_seconds_warns():
    environ = {"OTEL_EXPORTER_OTLP_TIMEOUT": "10"}

    assert resolved(environ).timeout_s == 0.01
    assert warnings_for(environ)[0].endswith("; use 10000 for 10 s")
    (warning,) = warnings_for({"OTEL_EXPORTER_OTLP_TIMEOUT": "1,5"})
    assert warning.endswith("; use 1500 for 1,5 s")


def test_invalid_headers_are_skipped_and_not_quoted():
    text = "api-key=a b, s3cret ,Content-Length=5,x=%0A"
    config = resolved({"OTEL_EXPORTER_OTLP_HEADERS": text})

    assert config.headers == {"api-key": "a b"}
    assert [problem.reason.partition(" is")[0] for problem in config.ignored] == [
        "entry 2",
        "entry 3",
        "entry 4",
    ]
    assert "s3cret" not in str(config.ignored)


def test_resource_attribute_without_value_is_skipped():
    config = resolve(TelemetryConfig(), {"OTEL_RESOURCE_ATTRIBUTES": "a=b, c,"})

    assert [str(problem) for problem in config.ignored] == [
        "OTEL_RESOURCE_ATTRIBUTES: entry 2 is not a key=value pair; skipping it"
    ]


def test_spool_directory_variable_is_used(tmp_path):
    wanted = tmp_path / "new" / "spool"

    config = resolve(TelemetryConfig(), {"ZEROSTATE_SPOOL_DIR": str(wanted)})

    assert (config.spool_dir, config.ignored) == (wanted, ())


def test_endpoint_password_is_not_logged():
    environ = {"OTEL_EXPORTER_OTLP_ENDPOINT": "ftp://me:s3cret@h/a?key=s3cret"}

    assert "'ftp://***@h/a?***'" in warnings_for(environ)[0]


@pytest.mark.parametrize(
    ("endpoint", "shown"),
    [("h:4318?key=s3cret", "h:4318?***"), ("me:123/s3cret@h:4318", "***@h:4318")],
)
def test_credentials_of_an_endpoint_without_a_scheme_are_not_shown(endpoint, shown):
    environ = {
        "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "ftp://h",
        "OTEL_EXPORTER_OTLP_ENDPOINT": endpoint,
    }

    assert warnings_for(environ)[0].endswith(f"using {shown} instead")


def test_password_of_the_jaeger_address_is_not_shown():
    config = resolve(TelemetryConfig(jaeger_ui="http://me:s3cret@h"), {})
    assert "http://***@h" in [each.value for each in config.origins]

    with pytest.raises(ConfigError, match=r"jaeger_ui: '\*\*\*@h:1'"):
        resolve(TelemetryConfig(jaeger_ui="me:s3cret@h:1"), {})


def test_invalid_proxy_warns():
    environ = {"HTTP_PROXY": "socks5://me:s3cret@127.0.0.1:9"}

    (line,) = warnings_for(environ)
    assert line.startswith("HTTP_PROXY: invalid HTTP proxy URL")
    assert "s3cret" not in line
    assert warnings_for(environ | {"NO_PROXY": "localhost"}) == []


def test_remote_sampler_starts_with_initial_rate():
    environ = {
        "OTEL_TRACES_SAMPLER": "parentbased_jaeger_remote",
        "OTEL_TRACES_SAMPLER_ARG": "endpoint=http://x:1, initialSamplingRate=0.25",
    }

    sampler = resolved(environ).sampler
    assert repr(sampler) == "ParentBased(JaegerRemote(ConsistentProbability(0.25)))"
    assert warnings_for(environ) == []


@pytest.mark.parametrize(
    ("argument", "problem"),
    [
        ("endpoint=x:1", "not an http or https URL"),
        ("endpoint=http://x:1,initialSamplingRate=2", "between 0 and 1, got 2.0"),
        ("pollingIntervalMs=-5", "a number of milliseconds"),
        ("0.25", "'0.25' is unknown"),
    ],
)
def test_invalid_remote_sampler_argument_warns(argument, problem):
    environ = {
        "OTEL_TRACES_SAMPLER": "jaeger_remote",
        "OTEL_TRACES_SAMPLER_ARG": argument,
    }

    (line,) = warnings_for(environ)
    assert problem in line
    assert "using the defaults instead" in line


def test_sampler_argument_without_sampler_warns():
    assert (
        "no effect unless OTEL_TRACES_SAMPLER is set"
        in warnings_for({"OTEL_TRACES_SAMPLER_ARG": "0.1"})[0]
    )


def test_unreadable_certificates_are_ignored_if_tls_is_used(tmp_path):
    names = ("CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY")
    files = {f"OTEL_EXPORTER_OTLP_{n}": str(tmp_path / f"{n}.pem") for n in names}
    https = {"OTEL_EXPORTER_OTLP_ENDPOINT": "https://localhost:4318"}

    config = resolved(files | https)

    assert (config.ca_file, config.client_certificate_file) == (None, None)
    assert config.client_key_file is None
    assert [problem.name for problem in config.ignored] == list(files)[:2]
    assert config.ignored[0].instead == "using the system's CA certificates instead"
    assert resolved(files).ignored == ()


def test_valid_certificates_are_used(tmp_path):
    files = make_certificates(tmp_path)
    both = tmp_path / "both.pem"
    both.write_bytes(files.client.read_bytes() + files.client_key.read_bytes())
    environ = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": "https://localhost:4318",
        "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE": str(both),
        "REQUESTS_CA_BUNDLE": str(files.ca),
    }

    config = resolved(environ)

    assert config.ignored == ()
    assert config.ca_file == files.ca
    assert config.client_certificate_file == config.client_key_file == both


def test_key_without_certificate_is_ignored():
    config = resolved({"OTEL_EXPORTER_OTLP_CLIENT_KEY": "key.pem"})

    assert config.client_key_file is None
    assert [problem.name for problem in config.ignored] == [
        "OTEL_EXPORTER_OTLP_CLIENT_KEY"
    ]


def test_invalid_argument_raises():
    with pytest.raises(ConfigError, match="protocol: 'GRPC'"):
        resolved(protocol="GRPC")
    with pytest.raises(ConfigError, match="timeout_s: must be > 0"):
        resolved(timeout_s=0)


def test_default_service_name_matches_sdk():
    name = resolve(TelemetryConfig(), {}).service_name

    assert name.startswith("unknown_service:python")


def test_resource_attribute_sets_service_name():
    config = TelemetryConfig(resource_attributes={"service.name": "shop"})

    assert resolve(config, {"OTEL_SERVICE_NAME": "env"}).service_name == "shop"


def test_each_warning_is_logged_once_until_shutdown(caplog, monkeypatch):
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "xray")
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "none")
    monkeypatch.delenv("OTEL_SERVICE_NAME", raising=False)

    for _ in range(2):
        caplog.clear()
        with init_tracer(TelemetryConfig()), init_tracer(TelemetryConfig()):
            pass
        lines = [record.getMessage() for record in caplog.records]
        assert [line.split()[1] for line in lines] == [
            "OTEL_TRACES_SAMPLER:",
            "OTEL_SERVICE_NAME:",
        ]


def test_disabled_tracing_logs_no_warnings(caplog, monkeypatch):
    monkeypatch.setenv("OTEL_SDK_DISABLED", "true")
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "xray")

    with init_tracer(TelemetryConfig()):
        assert caplog.records == []


@pytest.fixture
def telemetry_logger():
    logger = logging.getLogger("zerostate.telemetry")
    level = logger.level
    yield logger
    logger.setLevel(level)


def test_log_level_applies_only_to_default_logger(
    telemetry_logger, caplog, monkeypatch
):
    monkeypatch.setenv("OTEL_LOG_LEVEL", "Error")
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "xray")

    with init_tracer(TelemetryConfig()):
        assert telemetry_logger.level == logging.ERROR
    assert caplog.records == []
    own = logging.getLogger("test.own")
    with init_tracer(TelemetryConfig(logger=own)):
        assert own.level == logging.NOTSET


def test_value_requiring_missing_package_is_ignored():
    script = """
import sys
sys.modules["grpc"] = sys.modules["zstandard"] = None
from zerostate.telemetry import init_tracer
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.settings.effective import resolve
for name, text in (("PROTOCOL", "grpc"), ("COMPRESSION", "zstd")):
    config = resolve(TelemetryConfig(), {f"OTEL_EXPORTER_OTLP_{name}": text})
    print(config.protocol, config.compression, config.ignored[0].reason)
for environ in (
    {"OTEL_TRACES_EXPORTER": "otlp_proto_grpc"},
    {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://localhost:4317"},
):
    config = resolve(TelemetryConfig(), environ)
    print(config.protocol, config.compression, config.ignored[0].reason)
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )

    grpc = f"'grpc' requires the package 'grpc' ({install_command('grpc')})"
    zstd = f"'zstd' requires the package 'zstandard' ({install_command('zstd')})"
    assert done.stdout.splitlines() == [
        f"http/protobuf none {reason}" for reason in (grpc, zstd, grpc, grpc)
    ]
