"""TLS listeners: certificate reloading and mutual TLS."""

import asyncio
import shutil
import socket
import ssl

import grpc
import grpc.aio
import pytest
from starlette.responses import PlainTextResponse

from kit.export.certificates import make_certificates
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import batch, of_service, span
from kit.stack.virtual_time import run_jumping
from zerostate.stack.access.certificates import Certificates
from zerostate.stack.access.tls_files import TlsFiles
from zerostate.stack.collector import GrpcReceiver, Ingest, Ledger
from zerostate.stack.server.acceptor import HANDSHAKE_TIMEOUT_S
from zerostate.stack.server.http_server import WebServer
from zerostate.stack.server.sockets import listen, port_of
from zerostate.testing import FakeClock

_EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
_GET = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


@pytest.fixture(scope="module")
def primary(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("primary"))


@pytest.fixture(scope="module")
def renewed(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("renewed"))


class _Renewable:
    """Replaceable certificate files that `Certificates` reloads without delay."""

    def __init__(self, directory, bundle):
        self.files = TlsFiles(
            cert_file=directory / "server.pem",
            key_file=directory / "server-key.pem",
            client_ca_file=directory / "ca.pem",
        )
        self.clock = FakeClock()
        self.put(bundle)
        self.certificates = Certificates(self.files, self.clock)

    def put(self, bundle):
        shutil.copy(bundle.server, self.files.cert_file)
        shutil.copy(bundle.server_key, self.files.key_file)
        shutil.copy(bundle.ca, self.files.client_ca_file)
        self.clock.advance(self.files.reload_interval_s)


async def _get(port, trusted, identity=None):
    """Return the HTTP response body, or b"" if the client certificate is rejected."""
    context = ssl.create_default_context(cafile=trusted.ca)
    if identity:
        context.load_cert_chain(identity.client, identity.client_key)
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", port, ssl=context, server_hostname="localhost"
    )
    try:
        writer.write(_GET)
        return (await reader.read()).partition(b"\r\n\r\n")[2]
    except (ssl.SSLError, ConnectionError):
        return b""
    finally:
        writer.close()


@pytest.mark.threat("eavesdropping")
def test_http_reloads_certificate_and_client_ca(tmp_path, primary, renewed):
    async def run():
        renewable = _Renewable(tmp_path, primary)
        listening = listen("127.0.0.1", 0, "--otlp-http")
        port = port_of(listening)
        server = WebServer(
            PlainTextResponse("in"), listening, 1, certificates=renewable.certificates
        )
        running = asyncio.create_task(server.run_until_stopped())
        await server.ready.wait()
        responses = [
            await _get(port, primary, identity) for identity in (primary, renewed, None)
        ]
        renewable.put(renewed)
        with pytest.raises(ssl.SSLCertVerificationError):
            await _get(port, primary, primary)
        responses += [
            await _get(port, renewed, identity) for identity in (renewed, primary, None)
        ]
        server.stop()
        await running
        return responses

    assert asyncio.run(run()) == [b"in", b"", b""] * 2


def test_idle_tls_client_does_not_delay_shutdown(primary):
    async def run():
        files = TlsFiles(cert_file=primary.server, key_file=primary.server_key)
        listening = listen("127.0.0.1", 0, "--ui")
        address = listening.getsockname()
        server = WebServer(
            PlainTextResponse("in"), listening, 60, certificates=Certificates(files)
        )
        running = asyncio.create_task(server.run_until_stopped())
        await server.ready.wait()
        client = await asyncio.to_thread(_idle_connection, address, primary)
        server.stop()
        # Well below the 60 s grace period.
        await asyncio.wait_for(running, 30)
        client.close()

    asyncio.run(run())


def test_tls_handshake_times_out(primary):
    async def run():
        files = TlsFiles(cert_file=primary.server, key_file=primary.server_key)
        listening = listen("127.0.0.1", 0, "--ui")
        port = port_of(listening)
        server = WebServer(
            PlainTextResponse("in"), listening, 1, certificates=Certificates(files)
        )
        running = asyncio.create_task(server.run_until_stopped())
        await server.ready.wait()
        loop = asyncio.get_running_loop()
        start_s = loop.time()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        assert await reader.read() == b""
        writer.close()
        server.stop()
        await running
        return loop.time() - start_s

    assert run_jumping(run()) < 2 * HANDSHAKE_TIMEOUT_S


def _idle_connection(address, trusted):
    """Make one request, and return the connection without reading from it again."""
    context = ssl.create_default_context(cafile=trusted.ca)
    client = context.wrap_socket(
        socket.create_connection(address), server_hostname="localhost"
    )
    client.sendall(_GET.replace(b"Connection: close\r\n", b""))
    assert client.recv(1000).startswith(b"HTTP/1.1 200")
    return client


async def _export(port, trusted, identity):
    credentials = grpc.ssl_channel_credentials(
        trusted.ca.read_bytes(),
        identity.client_key.read_bytes(),
        identity.client.read_bytes(),
    )
    # Prevent gRPC from reusing the first connection.
    options = [("grpc.use_local_subchannel_pool", 1)]
    async with grpc.aio.secure_channel(
        f"localhost:{port}", credentials, options=options
    ) as channel:
        try:
            body = batch(of_service(str(trusted.ca), span(1, 1))).payload
            await channel.unary_unary(_EXPORT)(body, timeout=20)
        except grpc.RpcError as error:
            return error.code().name
    return "OK"


@pytest.mark.threat("eavesdropping")
def test_grpc_reloads_certificate_and_client_ca(tmp_path, primary, renewed):
    async def run():
        renewable = _Renewable(tmp_path, primary)
        ledger = Ledger()
        receiver = GrpcReceiver(Ingest(MemoryStore(), ledger))
        port = await receiver.start("127.0.0.1", 0, renewable.certificates)
        responses = [
            await _export(port, primary, identity) for identity in (primary, renewed)
        ]
        renewable.put(renewed)
        responses += [
            await _export(port, renewed, identity) for identity in (renewed, primary)
        ]
        await receiver.aclose(0)
        return responses, ledger.received_spans

    assert asyncio.run(run()) == (["OK", "UNAVAILABLE"] * 2, 2)


def test_minimum_tls_version_is_enforced(primary):
    files = TlsFiles(
        cert_file=primary.server, key_file=primary.server_key, min_version="1.3"
    )
    server = Certificates(files).server_context()
    client = ssl.create_default_context(cafile=primary.ca)
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_side = client.wrap_bio(to_client, to_server, server_hostname="localhost")
    server_side = server.wrap_bio(to_server, to_client, server_side=True)
    with pytest.raises(ssl.SSLWantReadError):
        client_side.do_handshake()

    with pytest.raises(ssl.SSLError, match=r"(?i)version|protocol"):
        server_side.do_handshake()
