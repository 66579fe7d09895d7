"""Files with traces, stored as if their spans had been exported."""

import asyncio
import zlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from zstandard import ZstdError

from zerostate.errors import InvalidQueryError, OtlpDecodeError, TraceFileError
from zerostate.stack.api.responses import answer, v3_errors
from zerostate.stack.collector import Ingest
from zerostate.stack.otlp import TraceBatch, decode_protobuf
from zerostate.stack.trace_files import read_trace_file, requests_of, unpacked

MAX_FILE_BYTES: Final = 64 << 20
"""Longest file, unpacked: some 80,000 spans in JSON. Reading takes seven times as much memory,
which this process must have beside its store."""

MAX_TRACE_IDS: Final = 100
"""Traces of a file that are named: what anybody looks through."""

_PART_BYTES: Final = 1 << 20


@dataclass
class _Found:
    """What was in a file."""

    format: str = ""
    span_count: int = 0
    left_out: Counter[tuple[str, str]] = field(default_factory=Counter)
    trace_ids: dict[bytes, None] = field(default_factory=dict)

    def batches(self, file: IO[bytes]) -> Iterator[TraceBatch]:
        """Yield the spans of `file`, and note what is seen."""
        for portion in read_trace_file(file):
            self.format = portion.format
            self.left_out[portion.what, portion.because] += portion.left_out
            for resource in portion.batch.resource_spans:
                for scope in resource.scope_spans:
                    self.trace_ids |= dict.fromkeys(one.trace_id for one in scope.spans)
            yield portion.batch


@final
class ImportApi:
    """``POST /api/zs/import``, whose body is a file, with errors in the v3 envelope."""

    def __init__(self, ingest: Ingest, temporary_dir: Path | None = None) -> None:
        """Buffer uploads in unnamed files in `temporary_dir` (default: the system's)."""
        self._temporary_dir = temporary_dir
        self._ingest = ingest
        # One file at a time, because of the memory that each takes.
        self._turn = asyncio.Semaphore(1)

    def route(self) -> Route:
        """Return the route."""
        return Route("/api/zs/import", v3_errors(self._import), methods=["POST"])

    async def _import(self, request: Request) -> Response:
        with (
            TemporaryFile(dir=self._temporary_dir) as packed,
            TemporaryFile(dir=self._temporary_dir) as file,
        ):
            received_bytes = 0
            async for part in request.stream():
                received_bytes += len(part)
                if received_bytes > MAX_FILE_BYTES:
                    raise _too_long()
                await asyncio.to_thread(packed.write, part)
            async with self._turn:
                found = await self._store(packed, file)
        named = list(found.trace_ids)[:MAX_TRACE_IDS]
        return answer(
            {
                "format": found.format,
                "spanCount": found.span_count,
                "leftOut": [
                    {"count": count, "what": what, "because": because}
                    for (what, because), count in found.left_out.items()
                    if count
                ],
                "traceCount": len(found.trace_ids),
                "traceIds": [one.hex() for one in named],
            }
        )

    async def _store(self, packed: IO[bytes], file: IO[bytes]) -> _Found:
        found = _Found()
        try:
            await asyncio.to_thread(_unpack, packed, file)
            requests = requests_of(found.batches(file))
            while (one := await asyncio.to_thread(next, requests, None)) is not None:
                accepted = await self._ingest.accept(one[0], decode_protobuf)
                found.span_count += accepted.span_count
                found.left_out["span", accepted.rejected_because] += (
                    accepted.rejected_spans
                )
        except (TraceFileError, OtlpDecodeError) as error:
            stored = (
                f" (the first {found.span_count:,} spans are stored)"
                if found.span_count
                else ""
            )
            raise InvalidQueryError(f"{error}{stored}") from error
        return found


def _unpack(packed: IO[bytes], file: IO[bytes]) -> None:
    packed.seek(0)
    try:
        with unpacked(packed) as content:
            while part := content.read(_PART_BYTES):
                file.write(part)
                if file.tell() > MAX_FILE_BYTES:
                    raise _too_long()
    except (EOFError, OSError, ZstdError, zlib.error) as error:
        raise TraceFileError(f"the file cannot be unpacked: {error}") from error
    file.seek(0)


def _too_long() -> InvalidQueryError:
    return InvalidQueryError(
        f"the file is longer than {MAX_FILE_BYTES >> 20} MiB, which is the most that can be "
        "opened here: send it with `zerostate trace import FILE`"
    )
