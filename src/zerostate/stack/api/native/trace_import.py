"""Trace file upload. Imported spans take the same ingest path as exported ones."""

import asyncio
import zlib
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from zstandard import ZstdError

from zerostate.errors import InvalidQueryError, OtlpDecodeError, TraceFileError
from zerostate.stack.api.native.trace.trace_schemas import Imported
from zerostate.stack.api.responses import json_response, v3_errors
from zerostate.stack.collector import Ingest
from zerostate.stack.otlp import TraceBatch, decode_protobuf
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.trace_files import read_trace_file, requests_of, unpacked

MAX_FILE_BYTES: Final = 64 << 20
"""Maximum decompressed file size: about 80,000 spans in JSON."""

_MEMORY_RATIO: Final = 3
"""The memory of reading a file that is a single document, relative to its size."""

MAX_TRACE_IDS: Final = 100

_CHUNK_BYTES: Final = 1 << 20


@dataclass
class _ImportResult:
    format: str = ""
    span_count: int = 0
    left_out: Counter[tuple[str, str]] = field(default_factory=Counter)
    trace_ids: dict[bytes, None] = field(default_factory=dict)

    def batches(self, file: IO[bytes]) -> Iterator[TraceBatch]:
        """Yield the span batches of `file`, recording its format, trace ids and skipped items."""
        for portion in read_trace_file(file):
            self.format = portion.format
            self.left_out[portion.what, portion.because] += portion.left_out
            for resource in portion.batch.resource_spans:
                for scope in resource.scope_spans:
                    self.trace_ids |= dict.fromkeys(
                        span.trace_id for span in scope.spans
                    )
            yield portion.batch


@final
class ImportApi:
    def __init__(self, ingest: Ingest, temporary_dir: Path | None = None) -> None:
        """Buffer uploads in unnamed files in `temporary_dir` (default: the system's)."""
        self._temporary_dir = temporary_dir
        self._ingest = ingest
        # Import one file at a time to bound memory use.
        self._import_slot = asyncio.Semaphore(1)

    def route(self) -> Route:
        return Route("/api/zs/import", v3_errors(self._import), methods=["POST"])

    async def _import(self, request: Request) -> Response:
        with TemporaryFile(dir=self._temporary_dir) as upload:
            received_bytes = 0
            async for chunk in request.stream():
                received_bytes += len(chunk)
                if received_bytes > MAX_FILE_BYTES:
                    raise _too_large()
                await asyncio.to_thread(upload.write, chunk)
            async with self._import_slot:
                result = await self._store(upload)
        listed_ids = list(result.trace_ids)[:MAX_TRACE_IDS]
        return json_response(
            Imported(
                format=result.format,
                spanCount=result.span_count,
                leftOut=[
                    {"count": count, "what": what, "because": because}
                    for (what, because), count in result.left_out.items()
                    if count
                ],
                traceCount=len(result.trace_ids),
                traceIds=[trace_id.hex() for trace_id in listed_ids],
            )
        )

    async def _store(self, upload: IO[bytes]) -> _ImportResult:
        result = _ImportResult()
        try:
            size_bytes = await asyncio.to_thread(_checked_size, upload)
            if size_bytes * _MEMORY_RATIO > max(MEMORY.spare_bytes(), _CHUNK_BYTES):
                await asyncio.to_thread(MEMORY.make_room, size_bytes * _MEMORY_RATIO)
            requests = requests_of(result.batches(upload))
            while (
                request := await asyncio.to_thread(next, requests, None)
            ) is not None:
                accepted = await self._ingest.accept(
                    request[0], decode_protobuf, is_import=True
                )
                result.span_count += accepted.span_count
                result.left_out["span", accepted.rejected_because] += (
                    accepted.rejected_spans
                )
        except (TraceFileError, OtlpDecodeError) as error:
            stored = (
                f" (the first {result.span_count:,} spans were stored)"
                if result.span_count
                else ""
            )
            raise InvalidQueryError(f"{error}{stored}") from error
        if not result.span_count:
            reasons = [
                because for (_, because), count in result.left_out.items() if count
            ]
            skipped = f" (skipped: {reasons[0]})" if reasons else ""
            raise InvalidQueryError(f"no spans were imported{skipped}")
        return result


def _checked_size(upload: IO[bytes]) -> int:
    """Return the decompressed size, and enforce its limit before any span is stored."""
    upload.seek(0)
    size_bytes = 0
    try:
        # The reader reports truncation, after importing the complete records.
        with suppress(EOFError), unpacked(upload) as content:
            while chunk := content.read(_CHUNK_BYTES):
                size_bytes += len(chunk)
                if size_bytes > MAX_FILE_BYTES:
                    raise _too_large()
    except (OSError, ZstdError, zlib.error) as error:
        raise TraceFileError(f"cannot decompress the file: {error}") from error
    upload.seek(0)
    return size_bytes


def _too_large() -> InvalidQueryError:
    return InvalidQueryError(
        f"file exceeds the upload limit of {MAX_FILE_BYTES >> 20} MiB; "
        "use `zerostate trace import FILE` instead"
    )
