"""Resolution of port addresses, TLS and authentication. No port is bound."""

from pathlib import Path

import pytest

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.app.ports import receiver_ports, sampling_port, ui_port_settings
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.pipelines import DEFAULT
from zerostate.stack.pipelines.config.configuration import parse_configuration

TLS = TlsFiles(cert_file=Path("c"), key_file=Path("k"))
MUTUAL = TlsFiles(cert_file=Path("c"), key_file=Path("k"), client_ca_file=Path("a"))

FILE = """
extensions:
  bearertokenauth: {token: s3cret}
receivers:
  otlp:
    protocols:
      http: %s
      grpc: %s
exporters:
  zerostate:
service:
  extensions: [bearertokenauth]
  pipelines:
    traces: {receivers: [otlp], exporters: [zerostate]}
"""


def config(**options) -> StackConfig:
    return StackConfig(data_dir=Path("x"), pipelines=Path("c.yaml"), **options)


def ports_of(stack_config: StackConfig, http: str | None = None, grpc: str = ""):
    """Return the ports by role. `http` and `grpc` are YAML for the receiver's protocols."""
    file = (
        DEFAULT
        if http is None
        else parse_configuration(FILE % (http, grpc), Path("c.yaml"), {})
    )
    receivers = receiver_ports(stack_config, file)
    return {"page": ui_port_settings(stack_config, receivers)} | {
        port.protocol: port for port in receivers
    }


def protections(stack_config: StackConfig, *settings: str) -> list[str]:
    return [port.protection for port in ports_of(stack_config, *settings).values()]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, ["none", "none", "none"]),
        ({"host": "::1"}, ["none", "none", "none"]),
        ({"host": "0.0.0.0"}, ["token", "token", "token"]),
        ({"host": "192.0.2.1"}, ["token", "token", "token"]),
        ({"host": "stack.example"}, ["token", "token", "token"]),
        ({"host": "0.0.0.0", "open_otlp": True}, ["token", "none", "none"]),
        ({"requires_tokens": True}, ["token", "token", "token"]),
        ({"host": "0.0.0.0", "tls": TLS}, ["token", "token", "token"]),
        ({"host": "0.0.0.0", "tls": MUTUAL}, ["token", "certificate", "certificate"]),
    ],
)
@pytest.mark.threat("remote-access")
def test_exposed_ports_require_authentication(options, expected):
    assert protections(config(**options)) == expected


def test_protection_depends_on_each_endpoint_address():
    ports = ports_of(config(), "{endpoint: ':5318'}", "{endpoint: 'localhost:5317'}")

    assert [port.is_exposed for port in ports.values()] == [False, True, False]
    assert [port.protection for port in ports.values()] == ["none", "token", "none"]
    assert (ports["http"].number, ports["grpc"].number) == (5318, 5317)
    assert not is_loopback(ports["http"].host)
    assert ports["http"].option == "receivers.otlp.protocols.http.endpoint"


def test_authenticator_extension_applies_to_its_protocol_only():
    auth = "{auth: {authenticator: bearertokenauth}}"

    assert protections(config(), auth, "") == ["none", "bearertokenauth", "none"]


@pytest.mark.threat("eavesdropping")
def test_tls_on_one_port_applies_to_all():
    tls = "{tls: {cert_file: s, key_file: k, client_ca_file: a, min_version: '1.3'}}"
    ports = ports_of(config(), tls, "")

    assert all(port.tls and port.tls.cert_file == Path("s") for port in ports.values())
    assert ports["http"].tls.client_ca_file == Path("a")
    assert ports["page"].tls.client_ca_file is None
    assert ports["grpc"].tls.client_ca_file is None
    assert ports["grpc"].protection == "none"
    with_mutual_tls = ports_of(config(tls=MUTUAL))
    assert with_mutual_tls["page"].tls == TLS
    assert with_mutual_tls["http"].tls == with_mutual_tls["grpc"].tls == MUTUAL


@pytest.mark.parametrize(
    ("options", "http", "problem"),
    [
        (
            {"otlp_http_port": 5000},
            "{endpoint: 'localhost:4318'}",
            "--otlp-http 5000 conflicts with receivers.otlp.protocols.http.endpoint",
        ),
        (
            {"chosen": frozenset({"otlp_http_port"})},
            "{endpoint: 'localhost:5000'}",
            "--otlp-http 4318 conflicts with",
        ),
        ({}, "{endpoint: 'localhost:4317'}", "port 4317 is assigned to both"),
        ({}, "{auth: {authenticator: oidc}}", "oidc is not an authenticator in"),
        (
            {"cors_origins": ("http://a",)},
            "{cors: {allowed_origins: ['http://b']}}",
            "--cors-origin conflicts with receivers",
        ),
    ],
)
def test_conflicting_port_settings_are_rejected(options, http, problem):
    with pytest.raises(ConfigError, match=problem.replace("(", r"\(")):
        ports_of(config(**options), http, "")


def test_options_may_repeat_or_complete_the_file():
    stack_config = config(otlp_http_port=5000, otlp_grpc_port=5001)
    ports = ports_of(stack_config, "{endpoint: 'localhost:5000'}", "")

    assert (ports["http"].number, ports["grpc"].number) == (5000, 5001)


def test_only_configured_protocols_are_served():
    only_grpc = FILE.replace("      http: %s\n", "") % ""
    file = parse_configuration(only_grpc, Path("c.yaml"), {})

    assert [port.protocol for port in receiver_ports(config(), file)] == ["grpc"]


def test_each_receiver_has_separate_ports():
    text = """
      receivers:
        otlp: {protocols: {grpc: }}
        otlp/others: {protocols: {grpc: {endpoint: "0.0.0.0:5317"}}}
      exporters: {zerostate: }
      service:
        pipelines:
          traces: {receivers: [otlp, otlp/others], exporters: [zerostate]}
    """
    file = parse_configuration(text, Path("c.yaml"), {})
    ports = [
        (port.receiver, port.number, port.protection)
        for port in receiver_ports(config(), file)
    ]

    assert ports == [("otlp", 4317, "none"), ("otlp/others", 5317, "token")]


@pytest.mark.parametrize(
    ("endpoint", "options", "expected"),
    [
        ("", {}, ("none", None)),
        ("0.0.0.0:5778", {}, ("token", None)),
        ("0.0.0.0:5778", {"open_otlp": True}, ("none", None)),
        ("", {"requires_tokens": True, "tls": TLS}, ("token", TLS)),
    ],
)
def test_sampling_port_follows_token_and_tls_settings(endpoint, options, expected):
    text = f"""
      receivers: {{otlp: }}
      exporters: {{zerostate: }}
      extensions: {{remote_sampling: {{http: {{endpoint: "{endpoint}"}}}}}}
      service:
        extensions: [remote_sampling]
        pipelines: {{traces: {{receivers: [otlp], exporters: [zerostate]}}}}
    """
    file = parse_configuration(text, Path("c.yaml"), {})
    stack_config = config(**options)
    port = sampling_port(
        stack_config,
        file,
        ui_port_settings(stack_config, receiver_ports(stack_config, file)),
    )

    assert port.number == 5778
    assert (port.protection, port.tls) == expected


def test_open_otlp_with_required_tokens_is_rejected():
    with pytest.raises(ConfigError, match="--open-otlp contradicts --require-tokens"):
        config(open_otlp=True, requires_tokens=True)
