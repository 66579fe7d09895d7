"""Tests for trace file upload."""

import asyncio
import gzip
import json
from unittest.mock import Mock

import pytest
from starlette.applications import Starlette

from kit.stack.client import AppClient
from kit.stack.spans import batch, of_service, span, trace_id
from kit.stack.temp_store import open_store
from zerostate.stack.api.native import trace_import
from zerostate.stack.api.native.trace_import import ImportApi
from zerostate.stack.collector import Ingest, Ledger

_OTLP = batch(of_service("web", span(1, 1), span(1, 2, parent=1), span(2, 3))).payload


def _post(body):
    store = open_store()
    ingest = Ingest(store, Ledger())
    client = AppClient(Starlette(routes=[ImportApi(ingest).route()]))
    return client.post("/api/zs/import", content=body), store.reader, ingest.ledger


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_imported_spans_are_stored_and_counted(pack):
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


def test_spans_of_truncated_gzip_file_are_stored():
    body = _post(gzip.compress(_OTLP)[:-8])[0].json()

    assert body["spanCount"] == 3
    assert body["leftOut"][0]["because"] == "file is truncated"


def test_skipped_spans_are_reported_with_reason():
    zipkin = [
        {"traceId": "1f", "id": "1", "name": "pay", "timestamp": 1, "duration": 2},
        {"traceId": "nothing", "id": "2"},
    ]
    body = _post(json.dumps(zipkin).encode())[0].json()

    assert (body["format"], body["spanCount"]) == ("Zipkin JSON", 1)
    [left_out] = body["leftOut"]
    assert (left_out["count"], left_out["what"]) == (1, "span")
    assert left_out["because"]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b"", "file is empty"),
        (b"hello", "expected OTLP, Jaeger or Zipkin data"),
        (gzip.compress(_OTLP)[:20], "file is truncated"),
        (gzip.compress(_OTLP)[:-8] + bytes(8), "cannot decompress"),
        (b'{"batches": []}', "no spans were imported"),
        (b'{"resourceMetrics": []}', "(skipped: metrics, not spans)"),
        (_OTLP[:-3], "file is truncated"),
    ],
)
def test_unreadable_file_is_rejected(body, message):
    response = _post(body)[0]

    assert response.status_code == 400
    assert message in response.json()["error"]["message"]


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_size_limit_applies_to_plain_and_compressed_files(monkeypatch, pack):
    monkeypatch.setattr(trace_import, "MAX_FILE_BYTES", 1 << 20)
    response = _post(pack(b"\n" * (1 << 21)))[0]

    assert response.status_code == 400
    message = response.json()["error"]["message"]
    assert "limit of 1 MiB" in message
    assert "zerostate trace import" in message


def test_room_is_made_for_the_decompressed_size(monkeypatch):
    memory = Mock(spare_bytes=lambda: 0)
    monkeypatch.setattr(trace_import, "MEMORY", memory)
    content = batch(of_service("web", span(1, 1, "x" * 400_000))).payload
    _post(gzip.compress(content))
    memory.make_room.assert_called_once_with(3 * len(content))
