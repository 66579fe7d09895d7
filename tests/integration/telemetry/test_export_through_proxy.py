"""Export through a proxy configured in the environment, entirely on loopback."""

import ssl
from pathlib import Path

import grpc
import pytest

from kit.closed_port import PORT
from kit.export.certificates import Certificates, make_certificates
from kit.export.grpc_service import Service, serving
from kit.export.receiver import Receiver, Reply
from kit.export.tunnel import Tunnel
from zerostate.telemetry.export import GrpcTarget, HttpTarget, TlsConfig
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    PermanentFailure,
    RetryableFailure,
)

LONG_S = 20
USER = {"proxy-authorization": "Basic bWU6c0BjcmV0"}


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(autouse=True)
def _no_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "GRPC_PROXY", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.lower(), raising=False)


def send(target, times: int = 1):
    transport = target.open()
    try:
        body = transport.prepare(b"payload")
        outcomes = [transport.send(body, LONG_S) for _ in range(times)]
    finally:
        transport.close()
    return outcomes if times > 1 else outcomes[0]


def tls_receiver(files: Certificates) -> Receiver:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.server, files.server_key)
    return Receiver(context=context)


def test_plain_request_is_forwarded_by_proxy(monkeypatch) -> None:
    with Receiver(Reply(), Reply(407)) as proxy:
        monkeypatch.setenv("http_proxy", f"http://me:s%40cret@127.0.0.1:{proxy.port}")
        outcomes = send(
            HttpTarget(url=f"http://localhost:{PORT}/v1/traces?a=b"), times=2
        )

    request = proxy.requests[0]
    assert outcomes == [ExportSuccess(), PermanentFailure("407", "HTTP 407")]
    assert request.path == f"http://localhost:{PORT}/v1/traces?a=b"
    assert request.headers["host"] == f"localhost:{PORT}"
    assert request.headers.items() >= USER.items()
    assert request.body == b"payload"


def test_tls_request_uses_connect_tunnel(monkeypatch, files) -> None:
    tls = TlsConfig(ca_file=str(files.ca))
    with Tunnel() as proxy, tls_receiver(files) as receiver:
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:s%40cret@{proxy.address}")
        outcomes = send(HttpTarget(url=receiver.url, tls=tls), times=2)

    [connect] = proxy.connects
    assert outcomes == [ExportSuccess()] * 2
    assert connect.target == f"CONNECT 127.0.0.1:{receiver.port} HTTP/1.1"
    assert connect.headers.items() >= USER.items()
    assert USER.keys().isdisjoint(receiver.requests[0].headers)


def test_rejected_connect_error_names_proxy(monkeypatch) -> None:
    with Tunnel(status=407) as proxy:
        monkeypatch.setenv("https_proxy", proxy.address)
        outcome = send(HttpTarget(url=f"https://localhost:{PORT}/"))

    text = f"proxy {proxy.address} responded with HTTP 407"
    assert outcome == RetryableFailure("connection", text)


def test_no_proxy_bypasses_proxy(monkeypatch) -> None:
    with Tunnel() as proxy, Receiver() as receiver:
        monkeypatch.setenv("HTTP_PROXY", proxy.address)
        monkeypatch.setenv("NO_PROXY", "127.0.0.0/8")
        assert send(HttpTarget(url=receiver.url)) == ExportSuccess()

    assert proxy.connects == []


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_grpc_uses_connect_tunnel(monkeypatch, files, scheme: str) -> None:
    pair = [(Path(files.server_key).read_bytes(), Path(files.server).read_bytes())]
    credentials = grpc.ssl_server_credentials(pair) if scheme == "https" else None
    tls = TlsConfig(ca_file=str(files.ca))
    service = Service()
    with Tunnel() as proxy, serving(service, credentials) as url:
        monkeypatch.setenv("HTTPS_PROXY", f"http://me:s%40cret@{proxy.address}")
        assert send(GrpcTarget(url=url, tls=tls)) == ExportSuccess()

    [connect] = proxy.connects
    assert connect.target == f"CONNECT {url.partition('//')[2]} HTTP/1.1"
    assert connect.headers.items() >= USER.items()
    assert service.bodies == [b"payload"]


def test_no_proxy_bypasses_proxy_for_grpc(monkeypatch) -> None:
    with Tunnel() as proxy, serving(Service()) as url:
        monkeypatch.setenv("HTTPS_PROXY", f"http://{proxy.address}")
        monkeypatch.setenv("NO_PROXY", "127.0.0.1")
        assert send(GrpcTarget(url=url)) == ExportSuccess()

    assert proxy.connects == []
