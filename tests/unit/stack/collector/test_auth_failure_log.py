"""Logging of exports that fail authentication."""

import pytest

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from zerostate.stack.access.ingest_auth import TokenAuthenticator
from zerostate.stack.access.tokens import Tokens
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.collector.auth_failure_log import MAX_LOGGED_HOSTS, AuthFailureLog


def test_unauthenticated_client_is_logged_once(tmp_path, caplog) -> None:
    ingest = Ingest(MemoryStore(), Ledger())
    gate = TokenAuthenticator(Tokens(tmp_path / "tokens.json"))
    client = AppClient(otlp_http_app(ingest, gate=gate))
    for _ in range(2):
        headers = {"content-type": "application/x-protobuf"}
        assert client.post("/v1/traces", headers=headers).status_code == 401

    [message] = caplog.messages
    assert message.startswith("rejected export from 127.0.0.1 (logged once): ")
    assert "zerostate token add NAME --write" in message


@pytest.mark.parametrize(
    ("peer", "host"),
    [
        ("ipv4:192.0.2.1:4317", "192.0.2.1"),
        ("ipv6:%5B2001:db8::1%5D:4317", "2001:db8::1"),
        ("unix:", "unknown address"),
    ],
)
def test_host_is_extracted_from_grpc_peer(caplog, peer: str, host: str) -> None:
    AuthFailureLog().record(peer, "no token")
    assert caplog.messages[0].startswith(f"rejected export from {host} (")


def test_number_of_logged_hosts_is_limited(caplog) -> None:
    failures = AuthFailureLog()
    for number in range(2 * MAX_LOGGED_HOSTS):
        failures.record(f"192.0.2.{number % 256}", "no token")
    assert len(caplog.messages) == MAX_LOGGED_HOSTS
