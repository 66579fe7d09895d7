"""Export over TLS and mutual TLS."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kit.export.certificates import Certificates, make_certificates
from kit.export.receiver import Receiver
from zerostate.errors import ConfigError
from zerostate.telemetry.export import HttpTarget, TlsConfig
from zerostate.telemetry.export.batch import ExportSuccess, Outcome, RetryableFailure

LONG_S = 20


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


def server_context(
    files: Certificates, *, requires_client_cert: bool
) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(files.server, files.server_key)
    if requires_client_cert:
        context.load_verify_locations(files.ca)
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def send(receiver: Receiver, tls: TlsConfig, times: int = 1) -> list[Outcome]:
    transport = HttpTarget(url=receiver.url, tls=tls).open()
    outcomes = [transport.send(b"payload", LONG_S) for _ in range(times)]
    transport.close()
    return outcomes


def test_export_succeeds_with_trusted_ca(
    files: Certificates,
) -> None:
    context = server_context(files, requires_client_cert=False)
    with Receiver(context=context) as receiver:
        outcomes = send(receiver, TlsConfig(ca_file=str(files.ca)), times=3)

        assert outcomes == [ExportSuccess()] * 3
        assert receiver.connections == 1
        assert receiver.requests[0].body == b"payload"


def test_untrusted_server_certificate_is_rejected(files: Certificates) -> None:
    context = server_context(files, requires_client_cert=False)
    with Receiver(context=context) as receiver:
        [outcome] = send(receiver, TlsConfig())

        assert isinstance(outcome, RetryableFailure)
        assert "certificate verify failed" in outcome.message
        assert receiver.requests == []


def test_tls_to_plaintext_port_gives_hint() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        server.settimeout(LONG_S)

        def respond() -> None:
            connection, _ = server.accept()
            with connection:
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
                connection.recv(1 << 16)

        responded = pool.submit(respond)
        transport = HttpTarget(
            url=f"https://127.0.0.1:{server.getsockname()[1]}"
        ).open()
        outcome = transport.send(b"payload", LONG_S)
        transport.close()
        responded.result()

    assert isinstance(outcome, RetryableFailure)
    assert outcome.message.startswith("the port does not speak TLS")


def test_client_certificate_is_presented(files: Certificates) -> None:
    tls = TlsConfig(
        ca_file=str(files.ca),
        client_certificate_file=str(files.client),
        client_key_file=str(files.client_key),
    )
    context = server_context(files, requires_client_cert=True)
    with Receiver(context=context) as receiver:
        assert send(receiver, tls) == [ExportSuccess()]


def test_export_fails_without_required_client_certificate(
    files: Certificates,
) -> None:
    context = server_context(files, requires_client_cert=True)
    with Receiver(context=context) as receiver:
        [outcome] = send(receiver, TlsConfig(ca_file=str(files.ca)))

        assert isinstance(outcome, RetryableFailure)
        assert receiver.requests == []


def test_invalid_ca_file_is_reported_on_open(tmp_path: Path) -> None:
    wrong = tmp_path / "wrong.pem"
    wrong.write_text("not a certificate")
    target = HttpTarget(url="https://localhost/", tls=TlsConfig(ca_file=str(wrong)))

    with pytest.raises(ConfigError, match=r"tls\.ca_file: .*wrong\.pem"):
        target.open()
