"""Whoever watches over a stack learns who sends without a token."""

import pytest

from kit.stack.client import AppClient
from zerostate.stack.access.ingest_auth import TokenGate
from zerostate.stack.access.tokens import Tokens
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.collector.auth_failure_log import MAX_TOLD, RefusedSenders
from zerostate.stack.store import MemoryStore


def test_a_sender_without_a_token_is_told_of_once(tmp_path, caplog) -> None:
    ingest = Ingest(MemoryStore(), Ledger())
    gate = TokenGate(Tokens(tmp_path / "tokens.json"))
    client = AppClient(otlp_http_app(ingest, gate=gate))
    for _ in range(2):
        headers = {"content-type": "application/x-protobuf"}
        assert client.post("/v1/traces", headers=headers).status_code == 401

    [told] = caplog.messages
    assert told.startswith("what 127.0.0.1 sends is refused, which is said once: ")
    assert "zerostate token add NAME --write" in told


@pytest.mark.parametrize(
    ("peer", "host"),
    [
        ("ipv4:192.0.2.1:4317", "192.0.2.1"),
        ("ipv6:%5B2001:db8::1%5D:4317", "2001:db8::1"),
        ("unix:", "somebody"),
    ],
)
def test_grpc_tells_who_a_peer_is(caplog, peer: str, host: str) -> None:
    RefusedSenders().tell(peer, "no token")
    assert caplog.messages[0].startswith(f"what {host} sends")


def test_many_senders_fill_no_log(caplog) -> None:
    senders = RefusedSenders()
    for number in range(2 * MAX_TOLD):
        senders.tell(f"192.0.2.{number % 256}", "no token")
    assert len(caplog.messages) == MAX_TOLD
