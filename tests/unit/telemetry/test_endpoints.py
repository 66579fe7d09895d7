"""Resolution of the export endpoint, protocol and encryption."""

import pytest

from zerostate.errors import ConfigError
from zerostate.telemetry.config import TelemetryConfig
from zerostate.telemetry.export import ConsoleTarget, FileTarget, GrpcTarget, HttpTarget
from zerostate.telemetry.export.destination import DestinationConfig
from zerostate.telemetry.settings.destinations import destinations
from zerostate.telemetry.settings.effective import resolve

GRPC = {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}


def targets(environ, **fields):
    config = resolve(TelemetryConfig(service_name="s", **fields), environ)
    return [destination.target for destination in destinations(config)]


def grpc_target(endpoint, **environ) -> GrpcTarget:
    (target,) = targets(GRPC | environ, otlp_endpoint=endpoint)
    assert isinstance(target, GrpcTarget)
    return target


@pytest.mark.parametrize(
    ("endpoint", "server", "is_encrypted"),
    [
        ("collector.example:4317", ("collector.example", 4317), True),
        ("192.0.2.1:4317", ("192.0.2.1", 4317), True),
        ("dns:///collector.example:4317", ("collector.example", 4317), True),
        ("dns://127.0.0.1/collector.example", ("collector.example", 443), True),
        ("https://collector.example", ("collector.example", 443), True),
        ("https://localhost:4317", ("localhost", 4317), True),
        ("http://collector.example:4317", ("collector.example", 4317), False),
        ("localhost:4317", ("localhost", 4317), False),
        ("127.0.0.2:4317", ("127.0.0.2", 4317), False),
        ("[::1]:4317", ("::1", 4317), False),
        ("ipv4:127.0.0.1:4317", ("127.0.0.1", 4317), False),
        ("dns:///localhost:4317", ("localhost", 4317), False),
        ("unix:///run/otel.sock", ("///run/otel.sock", 0), False),
    ],
)
def test_grpc_is_encrypted_unless_local_or_http_scheme(endpoint, server, is_encrypted):
    target = grpc_target(endpoint)

    assert (target.server, target.is_encrypted) == (server, is_encrypted)
    (from_environment,) = targets(GRPC | {"OTEL_EXPORTER_OTLP_ENDPOINT": endpoint})
    assert from_environment == target


@pytest.mark.parametrize(
    ("insecure", "endpoint", "is_encrypted"),
    [
        ("true", "collector.example:4317", False),
        ("TRUE", "dns:///collector.example:4317", False),
        ("true", "https://collector.example:4317", True),
        ("false", "http://collector.example:4317", False),
        ("false", "localhost:4317", True),
        ("1", "collector.example:4317", True),
    ],
)
def test_insecure_variable_applies_to_grpc_without_scheme(
    insecure, endpoint, is_encrypted
):
    target = grpc_target(endpoint, OTEL_EXPORTER_OTLP_INSECURE=insecure)

    assert target.is_encrypted is is_encrypted


@pytest.mark.parametrize(
    ("endpoint", "url"),
    [
        ("collector:443", "https://collector:443/v1/traces"),
        ("http://h:1/base?key=a#b", "http://h:1/base/v1/traces?key=a"),
        ("http://h:1/v1/traces/", "http://h:1/v1/traces"),
    ],
)
def test_http_endpoint_is_completed(endpoint, url):
    (target,) = targets({"OTEL_EXPORTER_OTLP_ENDPOINT": endpoint})

    assert target.url == url


@pytest.mark.parametrize(
    ("endpoint", "is_grpc"),
    [
        ("http://127.0.0.1:4317", True),
        ("https://collector.example:4317/", True),
        ("collector.example:4317", True),
        ("dns:///collector.example:1", True),
        ("http://127.0.0.1:4318", False),
        ("http://127.0.0.1:4317/v1/traces", False),
        ("http://127.0.0.1:14317", False),
    ],
)
def test_port_4317_implies_grpc_by_default(endpoint, is_grpc):
    environ = {"OTEL_EXPORTER_OTLP_ENDPOINT": endpoint}

    for fields in ({"environ": environ}, {"environ": {}, "otlp_endpoint": endpoint}):
        (target,) = targets(**fields)
        assert isinstance(target, GrpcTarget) is is_grpc
    if "://" in endpoint and not endpoint.startswith("dns"):
        (target,) = targets(environ, protocol="http/protobuf")
        assert isinstance(target, HttpTarget)


def test_unencrypted_headers_warn_if_endpoint_has_no_scheme():
    def warnings_for(endpoint, **environ):
        config = TelemetryConfig(otlp_endpoint=endpoint, headers={"api-key": "k"})
        return [str(problem) for problem in resolve(config, environ).ignored]

    (line,) = warnings_for("collector.example:4318")
    assert line.startswith("otlp_endpoint: 'collector.example:4318' has no scheme")
    assert warnings_for("http://collector.example:4318") == []
    assert warnings_for("127.0.0.1:4318") == []
    assert warnings_for("collector.example:4317") == []


@pytest.mark.parametrize("endpoint", ["dns:///", "dns:", "ipv4:h:x", "grpc://h:1"])
def test_grpc_endpoint_without_host_is_rejected(endpoint):
    with pytest.raises(ConfigError, match="otlp_endpoint: "):
        grpc_target(endpoint)


@pytest.mark.parametrize("protocol", ["http/protobuf", "grpc"])
def test_url_credentials_become_authorization_header(protocol):
    environ = {"OTEL_EXPORTER_OTLP_PROTOCOL": protocol}
    endpoint = "https://me:s%40cret@collector.example:4318"
    (target,) = targets(environ, otlp_endpoint=endpoint)

    assert "@" not in target.url
    assert target.headers == {"authorization": "Basic bWU6c0BjcmV0"}
    given = {"Authorization": "Bearer x"}
    (target,) = targets(environ, otlp_endpoint=endpoint, headers=given)
    assert target.headers == given


def test_environment_selects_exporters():
    def exporters(text, **fields):
        return targets({"OTEL_TRACES_EXPORTER": text}, **fields)

    assert exporters("none") == []
    assert exporters("console") == [ConsoleTarget()]
    assert exporters("otlp/stdout") == [ConsoleTarget(is_otlp=True)]
    assert len(exporters("console,otlp")) == 2
    own = DestinationConfig(name="console", target=FileTarget(path="spans.jsonl"))
    assert exporters("none", more_destinations=(own,)) == [own.target]
    assert exporters("none", destinations=(own,)) == [own.target]
    assert exporters("console", more_destinations=(own,)) == [
        ConsoleTarget(),
        own.target,
    ]


def test_empty_destinations_are_rejected():
    with pytest.raises(ConfigError, match="must not be empty"):
        targets({}, destinations=())
