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
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple, TypeVar, final
from zlib import crc32

import trio

from zerostate._base.platform.files import PRIVATE_MODE
from zerostate.errors import TaskInterruptedError
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.validation import STATUS_ERROR
from zerostate.node.spans.verdicts import HeldWork, work_of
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

_MAGIC: Final = b"zerostate span journal 2\n"

_READABLE: Final = (b"zerostate span journal 1\n", _MAGIC)
"""Version 1 has no undecided spans."""

_HEADER: Final = struct.Struct("<IIB")
"""Size and CRC-32 of an OTLP request with one span, and the flags of that span."""

_OPEN: Final = 1
_UNDECIDED: Final = 2
"""The span's task awaited its verdict, so the span has the sampler's decision."""

_UNSAMPLED: Final = 4

_CERTAIN_STATE: Final = "ot=th:0"
"""The tracestate of a task that a crash has interrupted, which is always kept."""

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
        self._undecided: Final[dict[HeldWork, list[bytes]]] = {}
        self._descriptor: int | None = None
        self._has_warned = False

    @contextmanager
    def recording(self, block: AbstractContextManager[_Span]) -> Iterator[_Span]:
        """Enter the block of a span, and record the span when it starts and ends."""
        recorded: RecordedSpan | None = None
        try:
            with block as span:
                if isinstance(span, RecordedSpan) and (span.is_kept() or work_of(span)):
                    recorded = span
                    if span.name in _ANCESTOR_NAMES:
                        self._on_start(span)
                yield span
        finally:
            if recorded is not None:
                self._on_end(recorded)

    def _on_start(self, span: RecordedSpan) -> None:
        started = copy_open_span(span, span.start_time)
        self._open[span.span_id] = self._append(started, _OPEN | _flags_of(span))

    def _on_end(self, span: RecordedSpan) -> None:
        self._open.pop(span.span_id, None)
        if (work := work_of(span)) is None:
            self._finished.append(self._append(span))
            return
        if not (work.local.verdict and work.local.verdict.is_kept):
            record = self._append(span, _flags_of(span))
            self._undecided.setdefault(work, []).append(record)
        work.when_kept(partial(self._on_keep, work, span))

    def _on_keep(self, work: HeldWork, span: RecordedSpan) -> None:
        self._undecided.pop(work, None)
        self._finished.append(self._append(work.local.as_exported(span)))

    @asynccontextmanager
    async def serve(self, interval_s: float) -> AsyncIterator[None]:
        """Export the previous process's spans, and truncate the journal periodically."""
        recovered = _read(self._path)
        self._finished[:0] = (_record(data.SerializeToString()) for data in recovered)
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
        # A crash no longer affects these tasks. A late reason records their spans again.
        ended = [
            work
            for work in self._undecided
            if not (work.local.open_count or work.local.is_sampled)
        ]
        for work in ended:
            del self._undecided[work]
        if count or ended:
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

    def _append(self, span: RecordedSpan, flags: int = 0) -> bytes:
        payload = self._encoder.encode([span]).payload
        record = _record(payload, flags) if payload else b""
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
            undecided = chain.from_iterable(self._undecided.values())
            records = (_MAGIC, *self._finished, *undecided, *self._open.values())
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


def _flags_of(span: RecordedSpan) -> int:
    if work_of(span) is None:
        return 0
    return _UNDECIDED if span.bits & SAMPLED else _UNDECIDED | _UNSAMPLED


def _record(payload: bytes, flags: int = 0) -> bytes:
    return _HEADER.pack(len(payload), crc32(payload), flags) + payload


def _read(path: Path) -> list[pb.TracesData]:
    """Return the spans to export: the last record of each, unless its task was dropped."""
    try:
        data, stopped_ns = path.read_bytes(), path.stat().st_mtime_ns
    except OSError:
        return []
    latest = {record.span.span_id: record for record in _records(data)}.values()
    interrupted = {record.span.trace_id for record in latest if record.flags & _OPEN}
    recovered = []
    for request, span, flags in latest:
        if flags & _OPEN:
            _interrupt(span, stopped_ns)
        if flags & _UNDECIDED and span.trace_id in interrupted:
            span.trace_state = _CERTAIN_STATE
        elif flags & _UNSAMPLED:
            continue
        if flags:
            request.resource_spans[0].scope_spans[0].spans[0] = span.SerializeToString()
        recovered.append(request)
    return recovered


class _Record(NamedTuple):
    request: pb.TracesData
    span: pb.Span
    flags: int


def _records(data: bytes) -> Iterator[_Record]:
    """Yield the records up to the first damaged one."""
    offset = len(_MAGIC) if data.startswith(_READABLE) else len(data)
    while offset + _HEADER.size <= len(data):
        size_bytes, checksum, flags = _HEADER.unpack_from(data, offset)
        offset += _HEADER.size + size_bytes
        payload = data[offset - size_bytes : offset]
        if not payload or crc32(payload) != checksum:
            return
        request = pb.TracesData.FromString(payload)
        encoded = request.resource_spans[0].scope_spans[0].spans[0]
        yield _Record(request, pb.Span.FromString(encoded), flags)


def _interrupt(span: pb.Span, stopped_ns: int) -> None:
    span.end_time_unix_nano = max(span.start_time_unix_nano, stopped_ns)
    span.status.code, span.status.message = STATUS_ERROR, "the node was killed"
    error_type = span.attributes.add(key=attr.ERROR_TYPE)
    error_type.value.string_value = TaskInterruptedError.code


def as_forwarded(request: pb.TracesData) -> ForwardedSpan:
    """Return the only span of `request`, ready for export."""
    group = request.resource_spans[0]
    scope = group.scope_spans[0]
    resource = group.resource.SerializeToString()
    return ForwardedSpan(resource, scope.scope.name, scope.spans[0])
