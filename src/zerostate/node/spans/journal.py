"""Write-ahead log of the spans that account for a requester's tasks and payments.

Spans are exported in batches, so a killed process loses its latest and its open spans.
The next process exports them from the journal, with their original ids and times.
"""

import logging
import os
import struct
from collections.abc import AsyncIterator, Iterator
from contextlib import (
    AbstractContextManager,
    asynccontextmanager,
    contextmanager,
    suppress,
)
from pathlib import Path
from typing import Final, TypeVar, final
from zlib import crc32

import trio

from zerostate._base.platform.files import PRIVATE_MODE
from zerostate.errors import TaskInterruptedError
from zerostate.node.spans import messages_pb2 as pb
from zerostate.p2p.background import open_background, start_clean
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import SAMPLED
from zerostate.telemetry.recorder.open_span_copy import copy_open_span
from zerostate.telemetry.sharing import ForwardedSpan, export_encoder, forward_spans

JOURNAL_NAME: Final = "spans.journal"

_ANCESTOR_NAMES: Final = (
    spans.JOB_RUN.name,
    spans.TASK_CALL.name,
    spans.TASK_RUN.name,
    spans.TASK_RESULT.name,
)
"""The spans that are also recorded when they start."""

JOURNALLED_NAMES: Final = (
    *_ANCESTOR_NAMES,
    spans.TASK_RERUN.name,
    spans.PAYMENT_FLOW.name,
    spans.PAYMENT_TRANSACTION.name,
)
"""The spans that carry receipts, payments and spot checks, and their ancestors."""

MIN_INTERVAL_S: Final = 5.0
"""Minimum interval between the flushes that allow the journal to be truncated."""

MAX_UNEXPORTED_BYTES: Final = 8 << 20
"""Size of the finished spans retained while export fails: about 2,000 tasks."""

FLUSH_TIMEOUT_MS: Final = 2000

SHUTDOWN_TIMEOUT_MS: Final = 300

REPLAY_BATCH: Final = 512
"""Spans replayed between two flushes; a quarter of the default export queue."""

_MAGIC: Final = b"zerostate span journal 1\n"

_HEADER: Final = struct.Struct("<II?")
"""Size and CRC-32 of an OTLP request with one span, and whether that span is open."""

_STATUS_ERROR: Final = 2

_Span = TypeVar("_Span")

_logger: Final = logging.getLogger("zerostate.node")


@final
class SpanJournal:
    """A file with each span's start and end, until its export has been confirmed.

    Writes are not synced: they survive the process, but not a power failure. A write
    error is logged once, and does not affect tasks.
    """

    def __init__(self, path: Path, provider: RecorderProvider) -> None:
        self._path: Final = path
        self._provider: Final = provider
        self._encoder: Final = export_encoder(provider)
        self._open: Final[dict[int, bytes]] = {}
        self._finished: Final[list[bytes]] = []
        self._descriptor: int | None = None
        self._has_warned = False

    @contextmanager
    def recording(self, block: AbstractContextManager[_Span]) -> Iterator[_Span]:
        """Enter the block of a span, and record the span when it starts and ends."""
        recorded: RecordedSpan | None = None
        try:
            with block as span:
                if isinstance(span, RecordedSpan) and span.bits & SAMPLED:
                    recorded = span
                    if span.name in _ANCESTOR_NAMES:
                        started = copy_open_span(span, span.start_time)
                        self._open[span.span_id] = self._append(started, is_open=True)
                yield span
        finally:
            if recorded is not None:
                self._open.pop(recorded.span_id, None)
                self._finished.append(self._append(recorded, is_open=False))

    @asynccontextmanager
    async def serve(self, interval_s: float) -> AsyncIterator[None]:
        """Export the previous process's spans, and truncate the journal periodically."""
        recovered = _read(self._path)
        self._finished[:0] = (
            _record(data.SerializeToString(), is_open=False) for data in recovered
        )
        self._rewrite()
        replayed = trio.Event()

        async def run() -> None:
            await self._replay(recovered)
            replayed.set()
            while True:
                await self._truncate()
                await trio.sleep(max(MIN_INTERVAL_S, interval_s))

        try:
            async with open_background() as nursery:
                start_clean(nursery, run)
                yield
        finally:
            is_due = replayed.is_set() and self._finished
            if is_due and self._provider.force_flush(SHUTDOWN_TIMEOUT_MS):
                self._finished.clear()
                self._rewrite()
            self._close()

    async def _replay(self, recovered: list[pb.TracesData]) -> None:
        if recovered:
            _logger.info("exporting %d spans of the previous run", len(recovered))
        while batch := recovered[:REPLAY_BATCH]:
            del recovered[:REPLAY_BATCH]
            forward_spans(self._provider, map(as_forwarded, batch))
            await self._flush()

    async def _truncate(self) -> None:
        """Drop the records of exported spans, and the oldest ones beyond the limit."""
        count = len(self._finished)
        if count and not await self._flush():
            is_full = sum(map(len, self._finished)) > MAX_UNEXPORTED_BYTES
            count = len(self._finished) // 2 if is_full else 0
        if count:
            del self._finished[:count]
            self._rewrite()
        elif self._open:
            # The modification time becomes the end of the spans that a crash leaves open.
            with suppress(OSError):
                os.utime(self._path)

    async def _flush(self) -> bool:
        return await trio.to_thread.run_sync(
            self._provider.force_flush,
            FLUSH_TIMEOUT_MS,
            abandon_on_cancel=True,  # type: ignore[call-arg]  # missing from the stubs
        )

    def _append(self, span: RecordedSpan, *, is_open: bool) -> bytes:
        payload = self._encoder.encode([span]).payload
        record = _record(payload, is_open=is_open) if payload else b""
        if self._descriptor is not None:
            with self._logging_errors():
                os.write(self._descriptor, record)
        return record

    def _rewrite(self) -> None:
        draft = self._path.with_suffix(".new")
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        self._close()
        with self._logging_errors():
            self._descriptor = os.open(draft, flags, PRIVATE_MODE)
            records = (_MAGIC, *self._finished, *self._open.values())
            os.write(self._descriptor, b"".join(records))
            draft.replace(self._path)

    def _close(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    @contextmanager
    def _logging_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as exc:
            if not self._has_warned:
                self._has_warned = True
                _logger.warning(
                    "%s: %s; a crash would lose recent spans", self._path, exc.strerror
                )


def _record(payload: bytes, *, is_open: bool) -> bytes:
    return _HEADER.pack(len(payload), crc32(payload), is_open) + payload


def _read(path: Path) -> list[pb.TracesData]:
    """Return the last record of each span, up to the first damaged record."""
    try:
        data, stopped_ns = path.read_bytes(), path.stat().st_mtime_ns
    except OSError:
        return []
    latest: dict[bytes, pb.TracesData] = {}
    offset = len(_MAGIC) if data.startswith(_MAGIC) else len(data)
    while offset + _HEADER.size <= len(data):
        size_bytes, checksum, is_open = _HEADER.unpack_from(data, offset)
        offset += _HEADER.size + size_bytes
        payload = data[offset - size_bytes : offset]
        if not payload or crc32(payload) != checksum:
            break
        request = pb.TracesData.FromString(payload)
        encoded = request.resource_spans[0].scope_spans[0].spans
        span = pb.Span.FromString(encoded[0])
        if is_open:
            _interrupt(span, stopped_ns)
            encoded[0] = span.SerializeToString()
        latest[span.span_id] = request
    return list(latest.values())


def _interrupt(span: pb.Span, stopped_ns: int) -> None:
    span.end_time_unix_nano = max(span.start_time_unix_nano, stopped_ns)
    span.status.code, span.status.message = _STATUS_ERROR, "the node was killed"
    error_type = span.attributes.add(key=attr.ERROR_TYPE)
    error_type.value.string_value = TaskInterruptedError.code


def as_forwarded(request: pb.TracesData) -> ForwardedSpan:
    """Return the only span of `request`, ready for export."""
    group = request.resource_spans[0]
    scope = group.scope_spans[0]
    resource = group.resource.SerializeToString()
    return ForwardedSpan(resource, scope.scope.name, scope.spans[0])
