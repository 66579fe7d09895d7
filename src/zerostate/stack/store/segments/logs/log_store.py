"""The store for log records: like that of spans, in a directory of its own."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, TypeVar, final

from zerostate.clock import Clock
from zerostate.errors import StoreUnavailableError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.cancellation import ask_aside
from zerostate.stack.store.logs import LogPage, LogQuery, LogVolume
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.segments.logs.log_search import LogSearch, LogSnapshot
from zerostate.stack.store.segments.logs.log_volume import log_volume
from zerostate.stack.store.segments.read.query_runner import SegmentRespondent
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.recovery import open_catalog
from zerostate.stack.store.segments.write.segment_store import READ_ONLY, SegmentStore
from zerostate.stack.store.segments.write.signal import LOG_RECORDS

_Answer = TypeVar("_Answer")

_PRIVATE_DIRECTORY: Final = 0o700

_QUERY_THREADS: Final = 2
"""Questions answered at the same time; others wait."""


@final
class LogStore:
    """A `LogWriter` and `LogReader`. What it needs is made when the first record comes."""

    def __init__(
        self,
        path: Path,
        bounds: StoreBounds,
        clock: Clock | None,
        *,
        read_only: bool = False,
    ) -> None:
        """Read back what the directory holds, which this process alone must use.

        Raises:
            StoreCorruptError: It is damaged, or was written by a newer version.
            StoreUnavailableError: The directory cannot be used.
        """
        self._path = path
        self._bounds = bounds
        self._clock = clock
        self._read_only = read_only
        self._opening = asyncio.Lock()
        self._is_closed = False
        self._threads = ThreadPoolExecutor(
            _QUERY_THREADS, thread_name_prefix="zerostate-logs"
        )
        self._store = self._open() if path.exists() else None

    def _open(self) -> SegmentStore:
        try:
            self._path.mkdir(_PRIVATE_DIRECTORY, exist_ok=True)
        except OSError as error:
            raise StoreUnavailableError(
                f"{self._path} cannot be made: {error.strerror}"
            ) from error
        with ExitStack() as undoing:
            catalog = open_catalog(
                self._path, LOG_RECORDS, self._clock, read_only=self._read_only
            )
            undoing.callback(catalog.close)
            store = SegmentStore(
                self._path, catalog, LOG_RECORDS, self._bounds, self._clock
            )
            undoing.pop_all()
        store.start()
        return store

    @property
    def counters(self) -> StoreCounters:
        """What is held, and what happened; log records are counted as spans."""
        return self._store.counters if self._store else StoreCounters()

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `LogWriter.write_protobuf`."""
        if self._read_only:
            raise StoreUnavailableError(READ_ONLY)
        if self._store is None:
            async with self._opening:
                self._require_open()
                if self._store is None:
                    self._store = await asyncio.to_thread(self._open)
        return await self._store.write(body)

    async def find(self, query: LogQuery) -> LogPage:
        """See `LogReader.find`."""
        return await self._ask(
            lambda stored: LogSearch(stored, query).run(), LogPage(())
        )

    async def volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        """See `LogReader.volume`."""
        return await self._ask(lambda stored: log_volume(stored, query, step_ns), {})

    async def services(self) -> tuple[str, ...]:
        """See `LogReader.services`."""
        return await self._ask(_services, ())

    async def scrub(self) -> None:
        """Verify the checksums of the segments that are due."""
        if self._store is not None:
            await self._store.scrub()

    async def tidy(self) -> None:
        """Expire and merge segments, and return when it is done."""
        if self._store is not None:
            await self._store.tidy()

    async def aclose(self) -> None:
        """Finish the writes under way and close the files. May be called again."""
        async with self._opening:
            self._is_closed = True
            if self._store is not None:
                await self._store.aclose(self._threads.shutdown)
            self._threads.shutdown()

    def _require_open(self) -> None:
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")

    async def _ask(
        self, question: Callable[[LogSnapshot], _Answer], nothing: _Answer
    ) -> _Answer:
        """Return the answer to a question; `nothing` if there never was a record."""
        self._require_open()
        store = self._store
        if store is None:
            return nothing
        respondent = SegmentRespondent(
            store.holdings,
            store.files,
            store.closing,
            partial(LogSnapshot, store.engine),
        )
        return await ask_aside(self._threads, lambda: respondent.answer(question))


def _services(stored: LogSnapshot) -> tuple[str, ...]:
    labels = (one.labels for one in stored.segments)
    found = {service for one in labels for service, _ in one.operations.values}
    return tuple(sorted(found))
