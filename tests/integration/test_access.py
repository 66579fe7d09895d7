"""Authentication on every port of a loopback stack that requires tokens."""

import asyncio
import os
import socket
import ssl

import grpc
import httpx
import pytest

from kit.export.certificates import make_certificates
from kit.processes.stack import StackProcess
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.cli.query import open_query
from zerostate.cli.trace.importer import open_sender
from zerostate.stack.access.token_file import add_token
from zerostate.telemetry import TelemetryConfig, TelemetryHandle
from zerostate.telemetry.settings.effective import resolve

pytestmark = pytest.mark.e2e

_SERVICES = "opentelemetry.proto.collector"
_EXPORTS = [
    f"/{_SERVICES}.trace.v1.TraceService/Export",
    f"/{_SERVICES}.logs.v1.LogsService/Export",
    f"/{_SERVICES}.metrics.v1.MetricsService/Export",
]
_BODY = batch(of_service("shop", span(1, 1))).payload
_PROTOBUF = {"content-type": "application/x-protobuf"}


class _Secured:
    """A stack with tokens and TLS, and clients that trust it."""

    def __init__(self, stack, certificates, secrets):
        self.ready = stack.ready
        self.certificates = certificates
        self.secrets = secrets
        self.http = httpx.Client(
            verify=ssl.create_default_context(cafile=certificates.ca)
        )

    def headers(self, user):
        return {"authorization": f"Bearer {self.secrets[user]}"} if user else {}

    def request(self, path, user=None, method="GET"):
        url = self.ready["ui"] + path
        return self.http.request(method, url, headers=self.headers(user))

    def post(self, path, user=None):
        url = self.ready["otlp_http"] + path
        headers = _PROTOBUF | self.headers(user)
        return self.http.post(url, content=_BODY, headers=headers)

    def call(self, method, user=None):
        """Return the status of an export over gRPC."""
        address = self.ready["otlp_grpc"].removeprefix("https://")
        trust = grpc.ssl_channel_credentials(self.certificates.ca.read_bytes())
        with grpc.secure_channel(address, trust) as channel:
            export = channel.unary_unary(method)
            try:
                export(_BODY, timeout=20, metadata=list(self.headers(user).items()))
            except grpc.RpcError as error:
                return error.code().name
        return "OK"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    data = tmp_path_factory.mktemp("data")
    certificates = make_certificates(tmp_path_factory.mktemp("certificates"))
    secrets = {
        user: add_token(data, user, permissions)
        for user, permissions in (("reader", ["read"]), ("writer", ["write"]))
    }
    secrets["unknown"] = "zs_unknown"
    access = {
        "ZEROSTATE_REQUIRE_TOKENS": "1",
        "ZEROSTATE_TLS_CERT": str(certificates.server),
        "ZEROSTATE_TLS_KEY": str(certificates.server_key),
    }
    with StackProcess(data, env=os.environ | access) as stack:
        client = _Secured(stack, certificates, secrets)
        with client.http:
            yield client


@pytest.mark.parametrize("user", [None, "unknown"])
@pytest.mark.threat("remote-access")
def test_requests_without_valid_token_are_denied(secured, user):
    def ledger():
        return secured.request("/api/zs/ledger", "reader").json()

    before = ledger()
    pages = ["/", "/healthz", "/static/app.js", "/api/services", "/api/zs/about"]
    for path in [*pages, "/tempo/api/search?q={}", "/api/v1/query?query=up", "/none"]:
        assert secured.request(path, user).status_code == 401, path
    assert secured.request("/api/zs/import", user, "POST").status_code == 401
    for signal in ("traces", "logs", "metrics"):
        assert secured.post(f"/v1/{signal}", user).status_code == 401
    assert {secured.call(method, user) for method in _EXPORTS} == {"UNAUTHENTICATED"}

    after = ledger()
    assert after["receivedSpans"] == before["receivedSpans"]
    refused = [
        stats["refusedRequests"].get("unauthorized", 0) for stats in (before, after)
    ]
    assert refused[1] - refused[0] == 6


@pytest.mark.threat("remote-access")
def test_token_permissions_are_enforced(secured):
    assert secured.post("/v1/traces", "writer").status_code == 200
    assert secured.call(_EXPORTS[0], "writer") == "OK"
    path = f"/api/traces/{trace_id(1).hex()}"
    assert secured.request(path, "reader").status_code == 200
    assert secured.request(path, "writer").status_code == 403
    assert secured.post("/v1/traces", "reader").status_code == 403
    assert secured.call(_EXPORTS[0], "reader") == "PERMISSION_DENIED"


@pytest.mark.parametrize("protocol", ["http", "grpc"])
def test_built_in_clients_authenticate_from_environment(secured, protocol, monkeypatch):
    token = secured.secrets["writer"]
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_HEADERS", f"Authorization=Bearer%20{token}")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", str(secured.certificates.ca))
    monkeypatch.setenv("ZEROSTATE_TOKEN", secured.secrets["reader"])
    endpoint = secured.ready[f"otlp_{protocol}"]
    kind = "grpc" if protocol == "grpc" else "http/protobuf"
    config = TelemetryConfig(service_name="own", otlp_endpoint=endpoint, protocol=kind)
    with TelemetryHandle(resolve(config)) as telemetry:
        with telemetry.get_tracer("own").start_as_current_span("sent") as sent:
            sent_id = f"{sent.get_span_context().trace_id:032x}"
        telemetry.force_flush()
        assert telemetry.stats().destinations["otlp"].exported == 1
    with open_sender(secured.ready["otlp_http"]) as sender:
        assert sender.send(_BODY) == (0, "")

    async def read():
        async with open_query(secured.ready["ui"]) as query:
            return await query.trace(sent_id)

    assert [stored.name for stored in asyncio.run(read()).spans] == ["sent"]


@pytest.mark.threat("eavesdropping")
def test_all_ports_reject_plaintext(secured):
    for name in ("otlp_http", "otlp_grpc", "ui"):
        url = httpx.URL(secured.ready[name])
        assert url.scheme == "https"
        with socket.create_connection((url.host, url.port), timeout=20) as plain:
            plain.sendall(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
            response = b""
            try:
                while part := plain.recv(4096):
                    response += part
            except ConnectionResetError:
                pass
        assert b"HTTP" not in response


def test_unauthenticated_health_check_returns_only_status(secured):
    response = secured.http.get(secured.ready["otlp_http"] + "/healthz")

    assert response.json() == {"status": "ok"}


def test_ready_event_includes_token_with_all_permissions(secured):
    secured.secrets["starter"] = secured.ready["token"]

    assert secured.request("/api/services", "starter").status_code == 200
    assert secured.post("/v1/traces", "starter").status_code == 200
