"""The receiver ``otlp`` and its authenticator, as the Collector's file has them."""

from pathlib import Path

import pytest

from zerostate.errors import ConfigError
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.config.yaml_reader import YamlText
from zerostate.stack.pipelines.extensions.bearer_token import (
    BearerTokens,
    BearerTokenSettings,
)
from zerostate.stack.pipelines.receivers.otlp import OtlpSettings
from zerostate.stack.pipelines.settings import SettingsReader
from zerostate.testing import FakeClock


def read(text: str, kind: type = OtlpSettings):
    source = YamlText(text, Path("c.yaml"))
    return SettingsReader(source).read(kind, source.root, "receivers.otlp")


def test_a_protocol_that_is_only_named_has_the_defaults_of_the_collector():
    protocols = read("protocols:\n  grpc:\n  http:\n").protocols

    assert protocols.grpc.max_bytes == 4 << 20
    assert protocols.http.max_bytes == 20 << 20
    assert protocols.http.address is None
    assert protocols.http.tls is None


def test_all_settings_are_read():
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
        look_every_s=60,
    )


def test_what_is_about_connections_changes_nothing():
    protocols = read("""
      protocols:
        grpc:
          include_metadata: true
          keepalive: {server_parameters: {max_connection_age: 60s}}
        http: {idle_timeout: 10s}
    """).protocols

    assert protocols == read("protocols: {grpc: , http: }").protocols


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("protocols: {}", "name grpc, http or both"),
        ("protocols: {htp: {}}", "did you mean http?"),
        ("protocols: {http: {endpoint: localhost}}", "expected an address such as"),
        ("protocols: {http: {endpoint: 'a:70000'}}", "expected an address such as"),
        ("protocols: {http: {endpoint: 'http://a:1'}}", "expected an address such as"),
        ("protocols: {http: {tls: {cert_file: c}}}", "needs cert_file and key_file"),
        ("protocols: {http: {tls: {}}}", "needs cert_file and key_file"),
        (
            "protocols: {grpc: {tls: {cert_file: c, key_file: k, min_version: '1.3'}}}",
            "for gRPC only 1.2",
        ),
        ("protocols: {http: {cors: {allowed_origins: [a]}}}", "'a' is no origin"),
        ("protocols: {grpc: {max_recv_msg_size_mib: 65}}", "must be at most 64, is 65"),
    ],
)
def test_what_cannot_work_is_refused_with_its_line(text, problem):
    with pytest.raises(ConfigError, match=problem) as caught:
        read(text)

    assert "c.yaml: line 1" in str(caught.value)


@pytest.mark.parametrize(
    ("settings", "headers", "is_let_in"),
    [
        ({"token": "a"}, {"authorization": "Bearer a"}, True),
        ({"token": "a"}, {"authorization": "Bearer b"}, False),
        ({"token": "a"}, {"authorization": "a"}, False),
        ({"token": "a"}, {}, False),
        ({"tokens": ("a", "b")}, {"authorization": "Bearer b"}, True),
        ({"token": "a", "scheme": ""}, {"authorization": "a"}, True),
        ({"token": "a", "header": "X-Key"}, {"x-key": "Bearer a"}, True),
        ({"token": "a", "header": "X-Key"}, {"authorization": "Bearer a"}, False),
        # An empty token in a list lets nobody in.
        ({"tokens": ("a", "")}, {"authorization": "Bearer "}, False),
    ],
)
def test_requests_show_a_token_as_the_file_says(settings, headers, is_let_in):
    denial = BearerTokens(BearerTokenSettings(**settings)).deny(headers)

    assert (denial is None) == is_let_in
    assert is_let_in or (denial.http_status, denial.rpc_code) == (401, 16)


def test_a_file_with_tokens_is_read_again_when_it_changes(tmp_path):
    path, clock = tmp_path / "tokens", FakeClock()
    path.write_text("first for the shop\n\nsecond\n")
    tokens = BearerTokens(BearerTokenSettings(filename=str(path)), clock)

    def lets_in(token: str) -> bool:
        return tokens.deny({"authorization": f"Bearer {token}"}) is None

    assert lets_in("first")
    assert lets_in("second")
    path.write_text("third")
    clock.advance(1)
    assert lets_in("third")
    assert not lets_in("first")
    path.write_text("\n")
    clock.advance(1)
    assert lets_in("third")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("scheme: Bearer", "needs token, tokens or filename"),
        ("{token: a, tokens: [b]}", "has token and tokens"),
        ("tokens: ['']", "needs token"),
    ],
)
def test_an_authenticator_without_a_token_is_refused(text, problem):
    with pytest.raises(ConfigError, match=problem):
        read(text, BearerTokenSettings)


def test_settings_do_not_show_their_tokens():
    assert "s3cret" not in repr(BearerTokenSettings(token="s3cret"))
