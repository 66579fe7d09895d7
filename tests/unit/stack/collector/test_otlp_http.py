import asyncio
import gzip
import json
import zlib

import httpx
import pytest
import zstandard
from google.rpc.status_pb2 import Status as RpcStatus
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceResponse,
)

from kit.stack.client import AppClient
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.errors import StoreUnavailableError
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.collector.http_body import MAX_BODY_BYTES, MAX_DECODED_BYTES
from zerostate.stack.otlp import (
    Span,
    decode_protobuf,
    encode_protobuf,
    resource_spans_to_json,
)
from zerostate.stack.store import Accepted

_PROTOBUF = {"content-type": "application/x-protobuf"}
_JSON = {"content-type": "application/json; charset=utf-8"}
_SPANS = [of_service("a", span(1, 1), span(1, 2, parent=1))]


class _FullDisk:
    async def write(self, batch):
        raise StoreUnavailableError("no space left on device")


class _Receiver:
    def __init__(self, writer):
        self.ledger = Ledger()
        self.client = AppClient(otlp_http_app(Ingest(writer, self.ledger)))

    def post(self, body, headers):
        response = self.client.post("/v1/traces", content=body, headers=headers)
        assert self.ledger.is_balanced()
        assert self.ledger.queued_spans == 0
        return response


@pytest.fixture
def store():
    return MemoryStore()


@pytest.fixture
def receiver(store):
    return _Receiver(store)


def _stored(store):
    trace = asyncio.run(store.reader.trace(trace_id(1)))
    return 0 if trace is None else len(trace.spans)


_BODY = encode_protobuf(_SPANS)
_JSON_BODY = json.dumps(resource_spans_to_json(_SPANS)).encode()


@pytest.mark.parametrize(
    ("body", "headers"),
    [
        (_BODY, _PROTOBUF),
        (_BODY, {**_PROTOBUF, "content-encoding": "identity"}),
        (gzip.compress(_BODY), {**_PROTOBUF, "content-encoding": "GZIP"}),
        (zlib.compress(_BODY), {**_PROTOBUF, "content-encoding": "deflate"}),
        (zstandard.compress(_BODY), {**_PROTOBUF, "content-encoding": "zstd"}),
    ],
    ids=["plain", "identity", "gzip", "deflate", "zstd"],
)
def test_protobuf_request_is_stored_and_gets_protobuf_response(
    store, receiver, body, headers
):
    response = receiver.post(body, headers)

    assert response.status_code == 200
    assert response.headers["content-type"] == "application/x-protobuf"
    assert response.content == b""
    assert _stored(store) == 2
    assert receiver.ledger.stored_spans == 2


def test_json_request_is_stored_and_gets_json_response(store, receiver):
    body = gzip.compress(_JSON_BODY)
    response = receiver.post(body, {**_JSON, "content-encoding": "gzip"})

    assert (response.status_code, response.json()) == (200, {})
    assert response.headers["content-type"] == "application/json"
    assert _stored(store) == 2


def test_rejected_spans_are_reported_as_partial_success(store, receiver):
    bad = Span(trace_id=trace_id(1), span_id=b"short")
    mixed = [of_service("a", bad, span(1, 3))]
    in_protobuf = receiver.post(encode_protobuf(mixed), _PROTOBUF)
    in_json = receiver.post(json.dumps(resource_spans_to_json(mixed)), _JSON)

    partial = ExportTraceServiceResponse.FromString(in_protobuf.content).partial_success
    assert (in_protobuf.status_code, partial.rejected_spans) == (200, 1)
    assert "span id must be 8 bytes" in partial.error_message
    assert in_json.json()["partialSuccess"]["rejectedSpans"] == "1"
    assert receiver.ledger.dropped_spans == {"malformed_ids": 2}
    assert _stored(store) == 1


def test_malformed_body_returns_400_in_request_encoding(receiver):
    in_protobuf = receiver.post(b"\xff\xff", _PROTOBUF)
    in_json = receiver.post(b"{", _JSON)

    assert in_protobuf.status_code == in_json.status_code == 400
    status = RpcStatus.FromString(in_protobuf.content)
    assert (status.code, status.message) == (
        3,
        "invalid protobuf ExportTraceServiceRequest",
    )
    assert in_json.json()["code"] == 3
    assert "invalid JSON" in in_json.json()["message"]
    assert receiver.ledger.refused_requests == {"malformed": 2}


def test_body_not_matching_content_encoding_returns_400(receiver):
    response = receiver.post(_BODY, {**_PROTOBUF, "content-encoding": "gzip"})

    assert response.status_code == 400
    assert RpcStatus.FromString(response.content).message == "body is not valid gzip"


@pytest.mark.parametrize(
    ("headers", "message"),
    [
        ({"content-type": "text/plain"}, "Content-Type must be one of"),
        ({}, "Content-Type must be one of"),
        ({**_JSON, "content-encoding": "br"}, "Content-Encoding must be one of"),
    ],
)
def test_unsupported_media_type_or_coding_returns_415(receiver, headers, message):
    response = receiver.post(_BODY, headers)

    assert response.status_code == 415
    assert message in response.json()["message"]


@pytest.mark.parametrize(
    ("body", "headers"),
    [
        (bytes(MAX_BODY_BYTES + 1), _PROTOBUF),
        (bytes(MAX_BODY_BYTES + 1), {**_PROTOBUF, "transfer-encoding": "chunked"}),
        (
            gzip.compress(bytes(MAX_DECODED_BYTES + 1)),
            {**_PROTOBUF, "content-encoding": "gzip"},
        ),
        (
            gzip.compress(bytes(MAX_DECODED_BYTES + 1)),
            {**_JSON, "content-encoding": "gzip"},
        ),
    ],
    ids=["announced", "streamed", "gzip bomb", "gzip bomb in JSON"],
)
def test_oversized_body_returns_413(receiver, body, headers):
    response = receiver.post(body, headers)

    assert response.status_code == 413
    assert b"send smaller batches" in response.content
    assert receiver.ledger.refused_requests == {"too_large": 1}


@pytest.mark.parametrize("error", [None, StoreUnavailableError("full")])
def test_concurrent_identical_requests_share_one_write(error):
    ledger, bodies = Ledger(), []

    class SlowStore(_FullDisk):
        async def write_protobuf(self, body):
            bodies.append(body)
            while not ledger.repeated_requests:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0)
            if error:
                raise error
            return Accepted(2)

    async def post_twice():
        transport = httpx.ASGITransport(otlp_http_app(Ingest(SlowStore(), ledger)))
        async with httpx.AsyncClient(transport=transport, headers=_PROTOBUF) as client:
            body = encode_protobuf(_SPANS)
            posts = (client.post("http://a/v1/traces", content=body) for _ in range(2))
            return await asyncio.wait_for(asyncio.gather(*posts), 10)

    statuses = [response.status_code for response in asyncio.run(post_twice())]
    assert statuses == [503 if error else 200] * 2
    assert (len(bodies), ledger.stored_spans) == (1, 0 if error else 2)


def test_store_failure_returns_503_with_retry_after():
    receiver = _Receiver(_FullDisk())
    response = receiver.post(_BODY, _PROTOBUF)

    assert response.status_code == 503
    assert response.headers["retry-after"] == "2"
    status = RpcStatus.FromString(response.content)
    assert (status.code, status.message) == (14, "no space left on device")
    assert receiver.ledger.dropped_spans == {"store_unavailable": 2}
    assert receiver.ledger.received_spans == 2


def test_large_body_is_stored(store, receiver):
    many = [span(1, number, "op" * 20) for number in range(1, 2001)]
    response = receiver.post(batch(of_service("a", *many)).payload, _PROTOBUF)

    assert response.status_code == 200
    assert _stored(store) == 2000


def test_request_without_spans_succeeds_with_warning(receiver):
    response = receiver.post(b'{"data": []}', _JSON)

    assert response.status_code == 200
    assert "no spans" in response.json()["partialSuccess"]["errorMessage"]


def test_empty_request_succeeds(receiver):
    assert receiver.post(b"", _PROTOBUF).status_code == 200
    assert receiver.post(b"{}", _JSON).status_code == 200


def test_healthz_responds_and_other_routes_are_rejected(receiver):
    assert receiver.client.get("/healthz").json() == {"status": "ok"}
    assert receiver.client.get("/v1/traces").status_code == 405
    assert receiver.client.post("/v1/profiles").status_code == 404


def test_cancelled_write_is_counted_as_dropped():
    class _Stuck:
        def __init__(self):
            self.reached = asyncio.Event()

        async def write(self, batch):
            self.reached.set()
            await asyncio.Event().wait()

    async def run():
        ledger = Ledger()
        store = _Stuck()
        accept = Ingest(store, ledger).accept(_BODY, decode_protobuf)
        task = asyncio.create_task(accept)
        await store.reached.wait()
        assert ledger.queued_spans == 2
        assert ledger.is_balanced()
        task.cancel()
        await asyncio.wait([task])
        return ledger

    ledger = asyncio.run(run())
    assert ledger.dropped_spans == {"cancelled": 2}
    assert ledger.is_balanced()


class _StalledBody(httpx.AsyncByteStream):
    """A request body that never produces data."""

    async def __aiter__(self):
        await asyncio.Event().wait()
        yield b""


def test_read_timeout_returns_503_with_retry_after(store):
    ledger = Ledger()
    app = otlp_http_app(Ingest(store, ledger), read_timeout_s=0.01)
    response = AppClient(app).post(
        "/v1/traces", content=_StalledBody(), headers={**_PROTOBUF}
    )

    assert response.status_code == 503
    assert response.headers["retry-after"] == "2"
    assert ledger.refused_requests == {"too_slow": 1}


@pytest.mark.parametrize("path", ["/", "/v1/trace", "/v1/traces/v1/traces"])
def test_404_response_names_correct_path(receiver, path):
    response = receiver.client.post(path, content=b"", headers=_PROTOBUF)
    assert response.status_code == 404
    assert response.text.startswith(f"Not found: {path}. Send spans to /v1/traces.")
