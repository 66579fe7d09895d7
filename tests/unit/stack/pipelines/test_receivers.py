"""Settings of the ``otlp`` receiver and the ``bearertokenauth`` extension."""

from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.pipelines.extensions.bearer_token import (
    BearerTokenAuthenticator,
    BearerTokenSettings,
)
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.testing import FakeClock


def read(text: str, kind: type = OtlpSettings):
    source = YamlDocument(text, Path("c.yaml"))
    return SettingsReader(source).read(kind, source.root, "receivers.otlp")


def test_empty_protocol_section_uses_collector_defaults():
    protocols = read("protocols:\n  grpc:\n  http:\n").protocols

    assert protocols.grpc.max_bytes == 4 << 20
    assert protocols.http.max_bytes == 20 << 20
    assert protocols.http.address is None
    assert protocols.http.tls is None


def test_all_receiver_settings_are_parsed():
    protocols = read("""
      protocols:
        grpc:
          endpoint: "[::1]:5317"
          max_recv_msg_size_mib: 16
        http:
          endpoint: localhost:5318
          max_request_body_size: 1000
          auth: {authenticator: bearertokenauth}
          cors: {allowed_origins: ["https://*.example"], max_age: 60}
          tls:
            cert_file: c
            key_file: k
            client_ca_file: a
            min_version: "1.3"
            reload_interval: 1m
    """).protocols

    assert protocols.grpc.address == ("::1", 5317)
    assert protocols.grpc.max_bytes == 16 << 20
    assert protocols.http.address == ("localhost", 5318)
    assert protocols.http.max_bytes == 1000
    assert protocols.http.cors.allowed_headers == ("X-Requested-With",)
    assert protocols.http.tls.files() == TlsFiles(
        cert_file=Path("c"),
        key_file=Path("k"),
        client_ca_file=Path("a"),
        min_version="1.3",
        reload_interval_s=60,
    )


def test_connection_settings_are_ignored():
    protocols = read("""
      protocols:
        grpc:
          max_concurrent_streams: 8
          keepalive: {server_parameters: {max_connection_age: 60s}}
        http: {idle_timeout: 10s}
    """).protocols

    assert protocols == read("protocols: {grpc: , http: }").protocols


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("protocols: {}", "at least one of grpc and http"),
        ("protocols: {htp: {}}", "did you mean http?"),
        ("protocols: {http: {endpoint: localhost}}", "expected an address such as"),
        ("protocols: {http: {endpoint: 'a:70000'}}", "expected an address such as"),
        ("protocols: {http: {endpoint: 'http://a:1'}}", "expected an address such as"),
        (
            "protocols: {http: {tls: {cert_file: c}}}",
            "cert_file and key_file are required",
        ),
        ("protocols: {http: {tls: {}}}", "cert_file and key_file are required"),
        (
            "protocols: {grpc: {tls: {cert_file: c, key_file: k, min_version: '1.3'}}}",
            "gRPC supports only 1.2",
        ),
        (
            "protocols: {http: {cors: {allowed_origins: [a]}}}",
            "'a' is not a valid origin",
        ),
        (
            "protocols: {grpc: {max_recv_msg_size_mib: 65}}",
            "must be at most 64, got 65",
        ),
    ],
)
def test_invalid_receiver_settings_are_rejected_with_line(text, problem):
    with pytest.raises(ConfigError, match=problem) as caught:
        read(text)

    assert "c.yaml: line 1" in str(caught.value)


@pytest.mark.parametrize(
    ("settings", "headers", "is_allowed"),
    [
        ({"token": "a"}, {"authorization": "Bearer a"}, True),
        ({"token": "a"}, {"authorization": "Bearer b"}, False),
        ({"token": "a"}, {"authorization": "a"}, False),
        ({"token": "a"}, {}, False),
        ({"tokens": ("a", "b")}, {"authorization": "Bearer b"}, True),
        ({"token": "a", "scheme": ""}, {"authorization": "a"}, True),
        ({"token": "a", "header": "X-Key"}, {"x-key": "Bearer a"}, True),
        ({"token": "a", "header": "X-Key"}, {"authorization": "Bearer a"}, False),
        # An empty list entry is not a valid token.
        ({"tokens": ("a", "")}, {"authorization": "Bearer "}, False),
    ],
)
def test_bearer_token_honours_header_and_scheme(settings, headers, is_allowed):
    denial = BearerTokenAuthenticator(BearerTokenSettings(**settings)).deny(headers)

    assert (denial is None) == is_allowed
    assert is_allowed or (denial.http_status, denial.rpc_code) == (401, 16)


def test_token_file_is_reloaded_on_change(tmp_path):
    path, clock = tmp_path / "tokens", FakeClock()
    path.write_text("first for the shop\n\nsecond\n")
    tokens = BearerTokenAuthenticator(BearerTokenSettings(filename=str(path)), clock)

    def accepts(token: str) -> bool:
        return tokens.deny({"authorization": f"Bearer {token}"}) is None

    assert accepts("first")
    assert accepts("second")
    path.write_text("third")
    clock.advance(1)
    assert accepts("third")
    assert not accepts("first")
    path.write_text("\n")
    clock.advance(1)
    assert accepts("third")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("scheme: Bearer", "token, tokens or filename is required"),
        ("{token: a, tokens: [b]}", "token and tokens are both set"),
        ("tokens: ['']", "filename is required"),
    ],
)
def test_missing_or_conflicting_tokens_are_rejected(text, problem):
    with pytest.raises(ConfigError, match=problem):
        read(text, BearerTokenSettings)


def test_settings_repr_omits_tokens():
    assert "s3cret" not in repr(BearerTokenSettings(token="s3cret"))
