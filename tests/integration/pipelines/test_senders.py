"""What exporters send, and what they make of the answers, over real sockets."""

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

from kit.export.certificates import Certificates, make_certificates
from kit.export.grpc_service import Service, serving
from kit.export.receiver import Receiver, Reply, Reset, partial_success
from kit.nobody import NOBODY
from kit.stack.pipelines import request
from zerostate.errors import ConfigError
from zerostate.stack.config.yaml_reader import YamlText
from zerostate.stack.otlp import Span
from zerostate.stack.otlp.json_decode import decode_json
from zerostate.stack.pipelines.exporters.otlp_grpc import GrpcSender, OtlpGrpcSettings
from zerostate.stack.pipelines.exporters.otlp_http import HttpSender, OtlpHttpSettings
from zerostate.stack.pipelines.exporters.sending import RejectedError, TryAgainError
from zerostate.stack.pipelines.settings import SettingsReader

BODY = request(Span(b"\1" * 16, b"\2" * 8, name="a"))


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def settings(kind, given: dict):
    source = YamlText(yaml.safe_dump(given), Path("c.yaml"))
    return SettingsReader(source).read(kind, source.root, "exporter")


def over_http(given: dict, times: int = 1) -> list[object]:
    return asyncio.run(outcomes(HttpSender, settings(OtlpHttpSettings, given), times))


def over_grpc(given: dict, times: int = 1) -> list[object]:
    return asyncio.run(outcomes(GrpcSender, settings(OtlpGrpcSettings, given), times))


async def outcomes(kind, given, times: int) -> list[object]:
    """Return what each time comes back: a number of spans, or an error."""
    sender = kind(given)
    found: list[object] = []
    for _ in range(times):
        try:
            found.append(await sender.send(BODY))
        except (RejectedError, TryAgainError) as error:
            found.append(error)
    await sender.aclose()
    return found


@pytest.mark.parametrize("encoding", ["proto", "json"])
def test_a_request_arrives_over_http_with_its_headers(encoding) -> None:
    with Receiver() as receiver:
        given = {
            "endpoint": f"http://127.0.0.1:{receiver.port}/",
            "headers": {"Api-Key": "k"},
            "encoding": encoding,
        }
        assert over_http(given, times=2) == [0, 0]
        [one, _] = receiver.requests
        assert receiver.connections == 1
    assert (one.path, one.headers["api-key"]) == ("/v1/traces", "k")
    if encoding == "proto":
        assert one.payload == BODY
    else:
        assert decode_json(one.payload).batch.payload == BODY


def test_answers_over_http_say_whether_to_try_again() -> None:
    script = (
        Reply(429, {"Retry-After": "7"}),
        Reply(503, {"Retry-After": "Wed, 21 Oct 2015 07:28:00 GMT"}),
        Reply(400, {}, b"no such tenant"),
        partial_success(1, "too old"),
        Reset(),
    )
    with Receiver(*script) as receiver:
        given = {"traces_endpoint": receiver.url, "compression": "none"}
        busy, down, refused, partly, broken = over_http(given, times=5)
        assert receiver.requests[0].body == BODY
    assert (type(busy), busy.after_s) == (TryAgainError, 7)
    assert (type(down), down.after_s) == (TryAgainError, 0)
    assert isinstance(refused, RejectedError)
    assert str(refused).endswith("answered 400: no such tenant")
    assert partly == 1
    assert isinstance(broken, TryAgainError)


def test_a_destination_that_nobody_vouches_for_gets_nothing(files) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.server, files.server_key)
    context.load_verify_locations(files.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    own = {"cert_file": str(files.client), "key_file": str(files.client_key)}
    with Receiver(context=context) as receiver:
        [refused] = over_http({"traces_endpoint": receiver.url, "tls": own})
        assert "certificate verify failed" in str(refused)
        for trust in ({"ca_file": str(files.ca)}, {"insecure_skip_verify": True}):
            assert over_http({"traces_endpoint": receiver.url, "tls": own | trust}) == [
                0
            ]
        assert len(receiver.requests) == 2


def test_answers_over_grpc_say_whether_to_try_again() -> None:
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
        given = {"endpoint": url, "headers": {"Api-Key": "k"}}
        taken, down, busy, full, unknown = over_grpc(given, times=5)
    assert taken == 0
    assert (service.bodies[0], service.metadata[0]["api-key"]) == (BODY, "k")
    assert (type(down), down.after_s) == (TryAgainError, 0)
    assert (type(busy), busy.after_s) == (TryAgainError, 7)
    assert isinstance(full, RejectedError)
    assert isinstance(unknown, RejectedError)


def test_grpc_is_encrypted_unless_the_file_says_otherwise(files) -> None:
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
        assert over_grpc({"endpoint": endpoint, "tls": tls}) == [0]
    [error] = over_grpc({"endpoint": NOBODY, "tls": {"insecure": True}})
    assert isinstance(error, TryAgainError)


@pytest.mark.parametrize(
    ("kind", "given", "problem"),
    [
        (OtlpHttpSettings, {}, "endpoint is missing"),
        (OtlpHttpSettings, {"endpoint": "shop:4318"}, "expected an address such as"),
        (OtlpGrpcSettings, {}, "endpoint is missing"),
        (
            OtlpGrpcSettings,
            {"endpoint": "x:1", "tls": {"insecure_skip_verify": True}},
            "cannot be had over gRPC",
        ),
        (
            OtlpHttpSettings,
            {"endpoint": "http://x", "tls": {"cert_file": "x"}},
            "need each other",
        ),
        (
            OtlpHttpSettings,
            {"endpoint": "http://x", "sending_queue": {"queue_size": 0}},
            "queue_size: expected 1 or more",
        ),
    ],
)
def test_settings_that_cannot_work_are_refused(kind, given, problem) -> None:
    with pytest.raises(ConfigError, match=problem):
        settings(kind, given)


def test_a_certificate_that_cannot_be_read_is_named() -> None:
    given = {"endpoint": "https://127.0.0.1", "tls": {"ca_file": "/no/such/file"}}
    with pytest.raises(ConfigError, match="/no/such/file cannot be read"):
        HttpSender(settings(OtlpHttpSettings, given))
