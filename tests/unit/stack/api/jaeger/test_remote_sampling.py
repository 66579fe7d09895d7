"""Tests for remote sampling: access control and the observing writer."""

import asyncio

import pytest

from kit.stack.client import AppClient
from kit.stack.pipelines import request
from kit.stack.temp_store import open_store
from kit.stack.tokens import tokens_of
from zerostate.stack.api.jaeger.remote_sampling import RemoteSampling
from zerostate.stack.otlp import Resource, Span
from zerostate.stack.pipelines.extensions.remote_sampling import RemoteSamplingSettings
from zerostate.stack.server.port_info import Port

_PORT = Port(purpose="sampling strategies", option="x", host="127.0.0.1", number=5778)
_SECURED = Port(purpose="", option="x", host="0.0.0.0", number=5778, protection="token")


def status(port: Port, permission: str, headers: dict[str, str]) -> int:
    sampling = RemoteSampling(RemoteSamplingSettings())
    app = sampling.app(port, tokens_of("s3cret", permission))
    return AppClient(app).get("/sampling?service=shop", headers=headers).status_code


@pytest.mark.parametrize(
    ("permission", "token", "expected"),
    [("write", "s3cret", 200), ("read", "s3cret", 403), ("write", "other", 401)],
)
@pytest.mark.threat("remote-access")
def test_exposed_port_requires_write_token(permission, token, expected):
    headers = {"authorization": f"Bearer {token}"}

    assert status(_SECURED, permission, headers) == expected


def test_loopback_port_needs_no_token_but_checks_host():
    assert status(_PORT, "write", {}) == 200
    assert status(_PORT, "write", {"host": "evil.example"}) == 403


def test_observing_writer_stores_spans():
    sampling = RemoteSampling(RemoteSamplingSettings())
    shop = Resource((("service.name", "shop"),))
    body = request(Span(b"\1" * 16, b"\2" * 8, name="buy"), resource=shop)

    store = open_store()
    accepted = asyncio.run(sampling.watching(store).write_protobuf(body))

    assert accepted.span_count == 1
    assert asyncio.run(store.reader.trace(b"\1" * 16)) is not None
