"""Which ports there are, who reaches them, and what they ask for. No port is opened."""

from pathlib import Path

import pytest

from zerostate._base.loopback import is_loopback
from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.app.ports import page_port, receiver_ports, sampling_port
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.pipelines import DEFAULT, parse_configuration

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


def config(**more) -> StackConfig:
    return StackConfig(data_dir=Path("x"), pipelines=Path("c.yaml"), **more)


def ports_of(given: StackConfig, http: str | None = None, grpc: str = ""):
    """Return the ports by what they are for; `http` and `grpc` are settings in the file."""
    file = (
        DEFAULT
        if http is None
        else parse_configuration(FILE % (http, grpc), Path("c.yaml"), {})
    )
    receivers = receiver_ports(given, file)
    return {"page": page_port(given, receivers)} | {
        one.protocol: one for one in receivers
    }


def protections(given: StackConfig, *settings: str) -> list[str]:
    return [one.protection for one in ports_of(given, *settings).values()]


@pytest.mark.parametrize(
    ("more", "expected"),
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
def test_a_port_that_others_can_reach_asks_who_comes(more, expected):
    assert protections(config(**more)) == expected


def test_each_port_of_a_file_is_judged_by_its_own_address():
    found = ports_of(config(), "{endpoint: ':5318'}", "{endpoint: 'localhost:5317'}")

    assert [one.is_exposed for one in found.values()] == [False, True, False]
    assert [one.protection for one in found.values()] == ["none", "token", "none"]
    assert (found["http"].number, found["grpc"].number) == (5318, 5317)
    assert not is_loopback(found["http"].host)
    assert found["http"].option == "receivers.otlp.protocols.http.endpoint"


def test_an_extension_decides_wherever_the_file_says_so():
    auth = "{auth: {authenticator: bearertokenauth}}"

    assert protections(config(), auth, "") == ["none", "bearertokenauth", "none"]


def test_with_one_port_encrypted_none_is_left_that_is_not():
    tls = "{tls: {cert_file: s, key_file: k, client_ca_file: a, min_version: '1.3'}}"
    found = ports_of(config(), tls, "")

    assert all(one.tls and one.tls.cert_file == Path("s") for one in found.values())
    assert found["http"].tls.client_ca_file == Path("a")
    assert found["page"].tls.client_ca_file is None
    assert found["grpc"].tls.client_ca_file is None
    assert found["grpc"].protection == "none"
    own = ports_of(config(tls=MUTUAL))
    assert own["page"].tls == TLS
    assert own["http"].tls == own["grpc"].tls == MUTUAL


@pytest.mark.parametrize(
    ("more", "http", "problem"),
    [
        (
            {"otlp_http_port": 5000},
            "{endpoint: 'localhost:4318'}",
            "--otlp-http says port 5000, and receivers.otlp.protocols.http.endpoint",
        ),
        (
            {"chosen": frozenset({"otlp_http_port"})},
            "{endpoint: 'localhost:5000'}",
            "--otlp-http says port 4318",
        ),
        ({}, "{endpoint: 'localhost:4317'}", "port 4317 is given to"),
        ({}, "{auth: {authenticator: oidc}}", "oidc is no authenticator among"),
        (
            {"cors_origins": ("http://a",)},
            "{cors: {allowed_origins: ['http://b']}}",
            "--cors-origin and receivers",
        ),
    ],
)
def test_options_and_file_do_not_contradict_each_other(more, http, problem):
    with pytest.raises(ConfigError, match=problem.replace("(", r"\(")):
        ports_of(config(**more), http, "")


def test_options_that_agree_with_the_file_or_fill_it_in_are_fine():
    given = config(otlp_http_port=5000, otlp_grpc_port=5001)
    found = ports_of(given, "{endpoint: 'localhost:5000'}", "")

    assert (found["http"].number, found["grpc"].number) == (5000, 5001)


def test_only_the_protocols_that_a_file_names_are_served():
    only_grpc = FILE.replace("      http: %s\n", "") % ""
    file = parse_configuration(only_grpc, Path("c.yaml"), {})

    assert [one.protocol for one in receiver_ports(config(), file)] == ["grpc"]


def test_each_receiver_has_ports_of_its_own():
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
    found = [
        (one.receiver, one.number, one.protection)
        for one in receiver_ports(config(), file)
    ]

    assert found == [("otlp", 4317, "none"), ("otlp/others", 5317, "token")]


@pytest.mark.parametrize(
    ("endpoint", "more", "expected"),
    [
        ("", {}, ("none", None)),
        ("0.0.0.0:5778", {}, ("token", None)),
        ("0.0.0.0:5778", {"open_otlp": True}, ("none", None)),
        ("", {"requires_tokens": True, "tls": TLS}, ("token", TLS)),
    ],
)
def test_the_port_for_sampling_is_no_exception(endpoint, more, expected):
    text = f"""
      receivers: {{otlp: }}
      exporters: {{zerostate: }}
      extensions: {{remote_sampling: {{http: {{endpoint: "{endpoint}"}}}}}}
      service:
        extensions: [remote_sampling]
        pipelines: {{traces: {{receivers: [otlp], exporters: [zerostate]}}}}
    """
    file = parse_configuration(text, Path("c.yaml"), {})
    given = config(**more)
    port = sampling_port(given, file, page_port(given, receiver_ports(given, file)))

    assert port.number == 5778
    assert (port.protection, port.tls) == expected


def test_open_and_closed_at_once_is_refused():
    with pytest.raises(ConfigError, match="--open-otlp contradicts --require-tokens"):
        config(open_otlp=True, requires_tokens=True)
