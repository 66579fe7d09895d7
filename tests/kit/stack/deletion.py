"""Data with a marker string, and a search for it in the files of a data directory."""

import base64
import json
import re
import sqlite3
import zlib
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import pyarrow.parquet as pq
import zstandard

from kit.stack.logs import log_request, text_record
from kit.stack.metrics import metric_request, point, time_ns
from kit.stack.spans import T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.deletion import Deleter, Tombstones
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.traceql import parse

MARKER = "jane.roe-5c1f"
QUERY = f'{{ span.user = "{MARKER}" }}'


def call(trace, text, start_ms=0):
    """Return a client and a server batch that have `text` in every place for a string."""
    attributes = (("user", text), (f"key.{text}", 1), ("peer.service", f"peer-{text}"))
    client = span(
        trace,
        1,
        f"GET /{text}",
        kind=SpanKind.CLIENT,
        start_ms=start_ms,
        attributes=attributes,
        events=(Event(T0_NS, text, ((text, text),)),),
        links=((999, 1),),
    )
    server = span(trace, 2, "serve", kind=SpanKind.SERVER, parent=1, start_ms=start_ms)
    return (
        batch(of_service("web", client, resource=(("owner", text),), scope=text)),
        batch(of_service(f"api-{text}", server)),
    )


def logs_of(trace, text):
    record = text_record(text, T0_NS + trace, trace_id=trace_id(trace))
    record.attributes.add(key="user").value.string_value = text
    return log_request(record)


def exemplars_of(texts):
    """Return a request with one data point, and an exemplar for each trace in `texts`."""
    exemplars = [
        {
            "timeUnixNano": time_ns(1),
            "asDouble": 1.0,
            "traceId": trace_id(trace).hex(),
            "spanId": span_id(1).hex(),
            "filteredAttributes": [{"key": "user", "value": {"stringValue": text}}],
        }
        for trace, text in texts.items()
    ]
    return metric_request("gauge", [point(None, 1, 5.0, exemplars=exemplars)])


async def fill(store, texts):
    """Write a trace, a log record and an exemplar for each trace number in `texts`."""
    parts = [part for trace, text in texts.items() for part in call(trace, text)]
    await store.write_protobuf(b"".join(part.payload for part in parts))
    logs = b"".join(logs_of(trace, text) for trace, text in texts.items())
    await store.log_writer.write_protobuf(logs)
    await store.metrics.write_protobuf(exemplars_of(texts))


async def deletion_of(store, query=QUERY):
    ids = await store.reader.all_trace_ids(TraceQuery(traceql=parse(query).root), 10**6)
    return Deletion(traces=KeySet(ids))


async def run_deletion(store, directory, deletion, tombstones=None):
    deleter = Deleter(directory, store.eraser, tombstones or Tombstones())
    progress = await deleter.submit(deleter.new_intent(deletion))
    await deleter.run_due()
    assert progress.completed.is_set(), progress.problem


def files_with(directory, marker=MARKER):
    """Return the files that contain `marker`, as it is or in an encoded form."""
    return sorted(
        str(path.relative_to(directory))
        for path in directory.rglob("*")
        if path.is_file() and any(marker.encode() in text for text in _contents(path))
    )


def _contents(path):
    raw = _read(path)
    yield raw
    # Every zstd frame: Parquet pages, and rollups in live or free SQLite pages.
    offset = -1
    while (offset := raw.find(zstandard.FRAME_HEADER, offset + 1)) >= 0:
        with suppress(zstandard.ZstdError):
            decompressor = zstandard.ZstdDecompressor().decompressobj()
            yield decompressor.decompress(memoryview(raw)[offset : offset + (1 << 22)])
    if path.suffix == ".parquet" and raw.endswith(b"PAR1"):
        table = pq.read_table(path)
        yield repr((table.schema.names, table.to_pylist())).encode()
    if path.name.startswith("incidents.db"):
        yield from _zlib_streams(raw)
    if path.name == "incidents.db":
        yield from _incident_blobs(path)
    if path.name.startswith("running-spans.json"):
        for entry in json.loads(raw)["spans"]:
            yield base64.b64decode(entry["traces"])


def _incident_blobs(path):
    """Yield the decompressed blobs of the live rows, which may span several pages."""
    with TemporaryDirectory() as directory:
        for each in (path, Path(f"{path}-wal")):
            with suppress(FileNotFoundError):
                Path(directory, each.name).write_bytes(_read(each))
        with closing(sqlite3.connect(Path(directory, path.name))) as db:
            query = "select content from summaries union all select content from facts"
            yield from (zlib.decompress(content) for (content,) in db.execute(query))


def _zlib_streams(raw):
    """Yield the readable start of every zlib stream, also in free pages and in the WAL."""
    for header in re.finditer(b"\x78[\x01\x5e\x9c\xda]", raw):
        decompressor, text = zlib.decompressobj(), b""
        with suppress(zlib.error):
            for at in range(header.start(), header.start() + 4096, 64):
                text += decompressor.decompress(raw[at : at + 64])
        yield text


def _read(path):
    # Closing a descriptor releases this process's SQLite locks on the file, which is
    # harmless while no other process opens it.
    return path.read_bytes()
