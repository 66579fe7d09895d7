"""Trace files that the page hands to the stack."""

import asyncio
import gzip
import json

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.stack.api.native import trace_import
from zerostate.stack.api.native.trace_import import ImportApi
from zerostate.stack.collector import Ingest, Ledger
from zerostate.stack.store import MemoryStore

_OTLP = batch(of_service("web", span(1, 1), span(1, 2, parent=1), span(2, 3))).payload


def _post(body):
    store = MemoryStore()
    ingest = Ingest(store, Ledger())
    client = AppClient(Starlette(routes=[ImportApi(ingest).route()]))
    return client.post("/api/zs/import", content=body), store.reader, ingest.ledger


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_the_spans_of_a_file_are_stored_and_in_the_books(pack):
    response, reader, ledger = _post(pack(_OTLP))

    assert response.json() == {
        "format": "OTLP protobuf",
        "spanCount": 3,
        "leftOut": [],
        "traceCount": 2,
        "traceIds": [trace_id(1).hex(), trace_id(2).hex()],
    }
    assert len(asyncio.run(reader.trace(trace_id(1))).spans) == 2
    assert ledger.stored_spans == 3


def test_what_is_left_out_is_told_with_the_reason():
    zipkin = [
        {"traceId": "1f", "id": "1", "name": "pay", "timestamp": 1, "duration": 2},
        {"traceId": "nothing", "id": "2"},
    ]
    found = _post(json.dumps(zipkin).encode())[0].json()

    assert (found["format"], found["spanCount"]) == ("Zipkin JSON", 1)
    [left_out] = found["leftOut"]
    assert (left_out["count"], left_out["what"]) == (1, "span")
    assert left_out["because"]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b"", "the file is empty"),
        (b"hello", "not OTLP, Jaeger's or Zipkin's"),
        (gzip.compress(_OTLP)[:-9], "cannot be unpacked"),
        (_OTLP[:-3], "the file breaks off"),
    ],
)
def test_a_file_that_cannot_be_read_is_refused_with_the_reason(body, message):
    response = _post(body)[0]

    assert response.status_code == 400
    assert message in response.json()["error"]["message"]


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_a_file_that_is_too_long_is_refused_packed_or_not(monkeypatch, pack):
    monkeypatch.setattr(trace_import, "MAX_FILE_BYTES", 1 << 20)
    response = _post(pack(b"\n" * (1 << 21)))[0]

    assert response.status_code == 400
    message = response.json()["error"]["message"]
    assert "longer than 1 MiB" in message
    assert "zerostate trace import" in message
