"""OTLP/HTTP and OTLP/gRPC senders against real servers: requests and error classification."""

import asyncio
import ssl
from pathlib import Path

import grpc
import pytest
import yaml
from google.protobuf.any_pb2 import Any
from google.protobuf.duration_pb2 import Duration
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.export.certificates import Certificates, make_certificates
from kit.export.grpc_service import Service, serving
from kit.export.receiver import Receiver, Reply, Reset, partial_success
from kit.stack.pipelines import request
from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlDocument
from zerostate.stack.otlp import Span
from zerostate.stack.otlp.json_codec.json_decode import decode_json
from zerostate.stack.pipelines.exporters.otlp_grpc import GrpcSender, OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import HttpSender, OtlpHttpSettings
from zerostate.stack.pipelines.exporters.sending import (
    PermanentError,
    RetryableError,
    TooLargeError,
)
from zerostate.stack.pipelines.settings import SettingsReader

SENT = (0, "")
BODY = request(Span(b"\1" * 16, b"\2" * 8, name="a"))


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def settings(kind, config: dict):
    source = YamlDocument(yaml.safe_dump(config), Path("c.yaml"))
    return SettingsReader(source).read(kind, source.root, "exporter")


def over_http(config: dict, times: int = 1) -> list[object]:
    return asyncio.run(outcomes(HttpSender, settings(OtlpHttpSettings, config), times))


def over_grpc(config: dict, times: int = 1) -> list[object]:
    return asyncio.run(outcomes(GrpcSender, settings(OtlpGrpcSettings, config), times))


async def outcomes(kind, config, times: int) -> list[object]:
    """Send `times` requests and return each one's result or error."""
    sender = kind(config)
    results: list[object] = []
    for _ in range(times):
        try:
            results.append(await sender.send(BODY))
        except (PermanentError, RetryableError) as error:
            results.append(error)
    await sender.aclose()
    return results


@pytest.mark.parametrize("encoding", ["proto", "json"])
def test_http_sender_sends_body_and_headers(encoding) -> None:
    with Receiver() as receiver:
        config = {
            "endpoint": f"http://127.0.0.1:{receiver.port}/",
            "headers": {"Api-Key": "k"},
            "encoding": encoding,
        }
        assert over_http(config, times=2) == [SENT, SENT]
        [first, _] = receiver.requests
        assert receiver.connections == 1
    assert (first.path, first.headers["api-key"]) == ("/v1/traces", "k")
    if encoding == "proto":
        assert first.payload == BODY
    else:
        assert decode_json(first.payload).batch.payload == BODY


def test_http_sender_classifies_responses_as_retryable_or_permanent() -> None:
    script = (
        Reply(429, {"Retry-After": "7"}),
        Reply(503, {"Retry-After": "Wed, 21 Oct 2015 07:28:00 GMT"}),
        Reply(400, {}, b"no such tenant"),
        partial_success(1, "too old"),
        Reset(),
    )
    with Receiver(*script) as receiver:
        config = {"traces_endpoint": receiver.url, "compression": "none"}
        busy, down, rejected, partial, broken = over_http(config, times=5)
        assert receiver.requests[0].body == BODY
    assert (type(busy), busy.after_s) == (RetryableError, 7)
    assert (type(down), down.after_s) == (RetryableError, 0)
    assert isinstance(rejected, PermanentError)
    assert str(rejected).endswith("responded with 400: no such tenant")
    assert partial == (1, "too old")
    assert isinstance(broken, RetryableError)


def test_http_sender_rejects_untrusted_server_certificate(files) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.server, files.server_key)
    context.load_verify_locations(files.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    client_cert = {"cert_file": str(files.client), "key_file": str(files.client_key)}
    with Receiver(context=context) as receiver:
        [rejected] = over_http({"traces_endpoint": receiver.url, "tls": client_cert})
        assert "certificate verify failed" in str(rejected)
        for trust in ({"ca_file": str(files.ca)}, {"insecure_skip_verify": True}):
            assert over_http(
                {"traces_endpoint": receiver.url, "tls": client_cert | trust}
            ) == [SENT]
        assert len(receiver.requests) == 2


def test_grpc_sender_classifies_statuses_as_retryable_or_permanent() -> None:
    detail = Any()
    detail.Pack(RetryInfo(retry_delay=Duration(seconds=7)))
    status = Status(code=8, message="busy", details=[detail]).SerializeToString()
    service = Service(
        b"",
        (grpc.StatusCode.UNAVAILABLE, ()),
        (grpc.StatusCode.RESOURCE_EXHAUSTED, (("grpc-status-details-bin", status),)),
        (grpc.StatusCode.RESOURCE_EXHAUSTED, ()),
        (grpc.StatusCode.UNAUTHENTICATED, ()),
    )
    with serving(service) as url:
        config = {"endpoint": url, "headers": {"Api-Key": "k"}}
        succeeded, down, busy, full, unknown = over_grpc(config, times=5)
    assert succeeded == SENT
    assert (service.bodies[0], service.metadata[0]["api-key"]) == (BODY, "k")
    assert (type(down), down.after_s) == (RetryableError, 0)
    assert (type(busy), busy.after_s) == (RetryableError, 7)
    assert isinstance(full, PermanentError)
    assert isinstance(unknown, PermanentError)


def test_grpc_sender_uses_tls_by_default(files) -> None:
    server = grpc.ssl_server_credentials(
        [(files.server_key.read_bytes(), files.server.read_bytes())],
        files.ca.read_bytes(),
        require_client_auth=True,
    )
    service = Service()
    tls = {
        "ca_file": str(files.ca),
        "cert_file": str(files.client),
        "key_file": str(files.client_key),
    }
    with serving(service, server) as url:
        endpoint = url.removeprefix("https://")
        assert over_grpc({"endpoint": endpoint, "tls": tls}) == [SENT]
    [error] = over_grpc({"endpoint": UNREACHABLE_ADDRESS, "tls": {"insecure": True}})
    assert isinstance(error, RetryableError)


@pytest.mark.parametrize(
    ("kind", "config", "problem"),
    [
        (OtlpHttpSettings, {}, "endpoint is missing"),
        (OtlpHttpSettings, {"endpoint": "shop:4318"}, "expected an address such as"),
        (OtlpGrpcSettings, {}, "endpoint is missing"),
        (
            OtlpGrpcSettings,
            {"endpoint": "x:1", "tls": {"insecure_skip_verify": True}},
            "not supported over gRPC",
        ),
        (
            OtlpHttpSettings,
            {"endpoint": "http://x", "tls": {"cert_file": "x"}},
            "must be set together",
        ),
        (
            OtlpHttpSettings,
            {"endpoint": "http://x", "sending_queue": {"queue_size": 0}},
            "queue_size: must be at least 1, got 0",
        ),
    ],
)
def test_invalid_exporter_settings_are_rejected(kind, config, problem) -> None:
    with pytest.raises(ConfigError, match=problem):
        settings(kind, config)


def test_unreadable_certificate_error_names_the_file() -> None:
    config = {"endpoint": "https://127.0.0.1", "tls": {"ca_file": "/no/such/file"}}
    with pytest.raises(ConfigError, match="cannot read /no/such/file"):
        HttpSender(settings(OtlpHttpSettings, config))


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b'{"partialSuccess": {"rejectedSpans": "3", "errorMessage": "x"}}', (3, "x")),
        (b'{"partialSuccess": {"rejectedLogRecords": 2}}', (2, "")),
        (b'{"partial_success": {"rejected_data_points": 1}}', (1, "")),
        (b'{"partialSuccess": {"rejectedSpans": null}}', SENT),
        (b"{}", SENT),
        (b"OK", SENT),
    ],
)
def test_http_sender_reads_partial_success_in_json(body, expected) -> None:
    with Receiver(Reply(200, {}, body)) as receiver:
        config = {"traces_endpoint": receiver.url, "encoding": "json"}
        assert over_http(config) == [expected]


def test_http_sender_reads_status_in_json() -> None:
    with Receiver(Reply(400, {}, b'{"code": 3, "message": "too old"}')) as receiver:
        [error] = over_http({"traces_endpoint": receiver.url, "encoding": "json"})
    assert str(error).endswith("responded with 400: too old")


def test_senders_recognize_a_request_that_is_too_large() -> None:
    with Receiver(Reply(413)) as receiver:
        [http_error] = over_http({"traces_endpoint": receiver.url})
    limit = [("grpc.max_receive_message_length", 10)]
    with serving(Service(), options=limit) as url:
        [grpc_error] = over_grpc({"endpoint": url})
    with serving(Service((grpc.StatusCode.RESOURCE_EXHAUSTED, ()))) as url:
        [over_quota] = over_grpc({"endpoint": url})
    assert type(http_error) is type(grpc_error) is TooLargeError
    assert type(over_quota) is PermanentError


@pytest.mark.parametrize("status", [307, 308])
def test_http_sender_follows_redirect_within_its_origin(status) -> None:
    with Receiver(Reply(status, {"Location": "/moved?a=1"})) as receiver:
        config = {"endpoint": f"http://user:secret@127.0.0.1:{receiver.port}"}
        assert over_http(config) == [SENT]
        first, second = receiver.requests
    assert (second.path, second.payload) == ("/moved?a=1", BODY)
    assert second.headers["authorization"] == first.headers["authorization"]


def test_http_sender_keeps_data_after_a_web_page() -> None:
    bodies = b"<html>Sign in</html>", b"", b"OK", b"{}"
    script = (Reply(200, {"Content-Type": "text/html"}, body) for body in bodies)
    with Receiver(*script) as receiver:
        error, *others = over_http({"traces_endpoint": receiver.url}, times=4)
    assert type(error) is RetryableError
    assert "a web page" in str(error)
    assert others == [SENT] * 3


def test_http_sender_keeps_data_after_unsafe_or_endless_redirects() -> None:
    with Receiver() as other:
        script = (
            Reply(302, {"Location": "/login"}),
            Reply(308, {"Location": f"{other.url}?key=secret"}),
            *[Reply(307, {"Location": "/loop"})] * 5,
        )
        with Receiver(*script) as receiver:
            errors = over_http({"traces_endpoint": receiver.url}, times=3)
            assert len(receiver.requests) == len(script)
        assert not other.requests
    assert [type(error) for error in errors] == [RetryableError] * 3
    assert f"a redirect to http://127.0.0.1:{other.port} that" in str(errors[1])
