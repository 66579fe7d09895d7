"""The base of the log and metric stores: a segment store in a subdirectory."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import ClassVar, Final, TypeVar

from zerostate.clock import Clock
from zerostate.errors import StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store.capabilities.journal import Journal
from zerostate.stack.store.context.cancellation import run_in_thread
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.read.query_runner import SegmentQueryRunner
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.recovery import open_catalog
from zerostate.stack.store.segments.write.segment_store import READ_ONLY, SegmentStore
from zerostate.stack.store.segments.write.signal import Signal

_Result = TypeVar("_Result")
_Snapshot = TypeVar("_Snapshot")

_PRIVATE_DIRECTORY: Final = 0o700

_QUERY_THREADS: Final = 2


class Substore:
    """A store of one `signal`, whose files are created on the first write."""

    signal: ClassVar[Signal]

    def __init__(
        self,
        path: Path,
        bounds: StoreBounds,
        clock: Clock | None,
        *,
        read_only: bool = False,
    ) -> None:
        """Recover the store in `path`, if it exists. The caller must hold the lock.

        Raises:
            StoreCorruptError: The store is corrupt, or was written by a newer version.
            StoreUnavailableError: The directory is inaccessible.
        """
        self._path = path
        self._bounds = bounds
        self._clock = clock
        self._read_only = read_only
        self.journal: Final = Journal()
        self._open_lock = asyncio.Lock()
        self._is_closed = False
        self._threads = ThreadPoolExecutor(
            _QUERY_THREADS, thread_name_prefix=f"zerostate-{path.name}"
        )
        self._store = self._open() if path.exists() else None

    def _open(self) -> SegmentStore:
        try:
            self._path.mkdir(_PRIVATE_DIRECTORY, exist_ok=True)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot create {self._path}: {error.strerror}"
            ) from error
        with ExitStack() as cleanup:
            catalog = open_catalog(
                self._path, self.signal, self._clock, read_only=self._read_only
            )
            cleanup.callback(catalog.close)
            store = SegmentStore(
                self._path,
                catalog,
                self.signal,
                self._bounds,
                self._clock,
                journal=self.journal,
            )
            cleanup.pop_all()
        store.start()
        return store

    @property
    def store(self) -> SegmentStore | None:
        """The underlying store; None before the first write."""
        return self._store

    @property
    def counters(self) -> StoreCounters:
        """Storage statistics; the span counters count the signal's records."""
        return self._store.counters if self._store else StoreCounters()

    async def write_protobuf(self, body: bytes) -> Accepted:
        if self._read_only:
            raise StoreUnavailableError(READ_ONLY)
        if self._store is None:
            async with self._open_lock:
                self._require_open()
                if self._store is None:
                    self._store = await asyncio.to_thread(self._open)
        return await self._store.write(body)

    async def scrub(self) -> None:
        if self._store is not None:
            await self._store.scrub()

    async def tidy(self) -> None:
        if self._store is not None:
            await self._store.tidy()

    async def aclose(self) -> None:
        """Finish in-flight writes and close the files. Idempotent."""
        async with self._open_lock:
            self._is_closed = True
            if self._store is not None:
                await self._store.aclose(self._threads.shutdown)
            self._threads.shutdown()

    def _require_open(self) -> None:
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")

    async def run_query(
        self,
        snapshot: Callable[[Engine, tuple[Segment, ...]], _Snapshot],
        query: Callable[[_Snapshot], _Result],
        default: _Result,
    ) -> _Result:
        """Run `query` in a worker thread; return `default` if the store does not exist."""
        return await self.run_query_at_position(
            snapshot, lambda taken, _position: query(taken), default
        )

    async def run_query_at_position(
        self,
        snapshot: Callable[[Engine, tuple[Segment, ...]], _Snapshot],
        query: Callable[[_Snapshot, int], _Result],
        default: _Result,
    ) -> _Result:
        """Like `run_query`; see `SegmentQueryRunner.run_at_position`."""
        self._require_open()
        store = self._store
        if store is None:
            return default
        runner = SegmentQueryRunner(
            store.segment_set,
            store.files,
            store.closing,
            partial(snapshot, store.engine),
        )
        return await run_in_thread(self._threads, lambda: runner.run_at_position(query))
