"""The store that keeps what it acknowledged: a log, and segments that are searched."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store.directory import DataDirectory
from zerostate.stack.store.queries.reader import StoredReader
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.legacy.migration import import_logs
from zerostate.stack.store.segments.logs.log_store import LogStore
from zerostate.stack.store.segments.read.query_runner import SegmentRespondent
from zerostate.stack.store.segments.read.rollup_cache import Rollups
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.store.segments.read.summary_cache import LargeTraces
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import LOGS
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.recovery import open_catalog
from zerostate.stack.store.segments.write.segment_store import SegmentStore
from zerostate.stack.store.segments.write.signal import SPANS

_ROUND_S: Final = 60.0
"""Pause between rounds of expiry and merging; a tenth of the retention time if that is
less, but at least a second."""

_log: Final = logging.getLogger(__name__)


@final
class DurableStore:
    """A `Writer`, and the `Reader` of what it wrote. Log records are in `logs`.

    For one event loop, after `open`. What a request has gone through when it is
    acknowledged, `SegmentStore` says.
    """

    def __init__(
        self,
        directory: DataDirectory,
        log: Catalog,
        bounds: StoreBounds,
        *,
        log_bounds: StoreBounds | None = None,
        clock: Clock | None = None,
    ) -> None:
        """Wire a store and read back what it holds; use `open`."""
        self._directory = directory
        self._round_s = min(_ROUND_S, max(1.0, bounds.keep_s / 10))
        self._spans = SegmentStore(directory.path, log, SPANS, bounds, clock)
        import_logs(directory.path, log, self._spans.upkeep)
        self.logs = LogStore(
            directory.path / LOGS,
            log_bounds or bounds.of_logs(),
            clock,
            read_only=log.read_only,
        )
        self.log_writer = self.logs
        self._spans.start()
        held = self._spans.holdings
        self._rollups = Rollups(log, self._spans.files)
        self.reader = StoredReader(
            SegmentRespondent(
                held,
                self._spans.files,
                self._spans.closing,
                partial(
                    Snapshot, self._spans.engine, self._rollups, large=LargeTraces()
                ),
            )
        )
        if not log.read_only and (numbers := frozenset(log.without_rollup())):
            older = [one for one in held.now.segments if one.number in numbers]
            self._spans.submit(partial(self._add_rollups, older))

    @classmethod
    def open(
        cls,
        path: Path,
        bounds: StoreBounds | None = None,
        *,
        log_bounds: StoreBounds | None = None,
        clock: Clock | None = None,
        read_only: bool = False,
    ) -> "DurableStore":
        """Take the data directory at `path` and read back what it holds.

        Blocks; needs no event loop.

        Args:
            path: The directory.
            bounds: How many spans it holds.
            log_bounds: How many log records it holds; as `bounds` say unless given.
            clock: The time; None for the machine's.
            read_only: Change no file, and reject writes.

        Raises:
            StoreLockedError: Another process uses the directory.
            StoreCorruptError: It is damaged, or was written by a newer version.
            StoreUnavailableError: The directory cannot be used.
        """
        with ExitStack() as undoing:
            directory = DataDirectory(path, read_only=read_only)
            undoing.callback(directory.close)
            catalog = open_catalog(path, SPANS, clock, read_only=read_only)
            undoing.callback(catalog.close)
            store = cls(
                directory,
                catalog,
                bounds or StoreBounds(),
                log_bounds=log_bounds,
                clock=clock,
            )
            undoing.pop_all()
        return store

    @property
    def counters(self) -> StoreCounters:
        """What is held, and what happened."""
        return self._spans.counters

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        if batch.span_count:
            await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        return await self._spans.write(body)

    async def tend(self) -> None:
        """Verify, expire and merge segments for as long as the store is open."""
        # Independently: on a full disk, one store may wait for the other to free space.
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._repeat(self._spans.tidy, self._round_s))
            tasks.create_task(self._repeat(self.logs.tidy, self._round_s))
            tasks.create_task(self._repeat(self._scrub, 0))

    async def _repeat(
        self, work: Callable[[], Awaitable[None]], delay_s: float
    ) -> None:
        while not self._spans.closing.is_set():
            await asyncio.sleep(delay_s)
            delay_s = self._round_s
            try:
                await work()
            except Exception:  # noqa: BLE001 - a task's top: the next round may do better
                _log.exception("cannot tend the segments")

    async def tidy(self) -> None:
        """Do what `tend` does each minute, and return when it is done."""
        await self._spans.tidy()
        await self.logs.tidy()
        await self._scrub()

    async def _scrub(self) -> None:
        await self._spans.scrub()
        await self.logs.scrub()

    async def aclose(self) -> None:
        """Finish the writes under way, close the files and give the directory back.

        May be called again. Later writes are refused, and so are later questions.
        """
        if self._spans.closing.is_set():
            return
        try:
            await self._spans.aclose(self.reader.close)
            await self.logs.aclose()
        finally:
            self._directory.close()

    def _add_rollups(self, segments: list[Segment]) -> None:
        """Add up the spans that an earlier version stored, the newest first."""
        if not segments or self._spans.closing.is_set():
            return
        newest = segments.pop()
        try:
            self._rollups.add(newest)
        except StoreCorruptError as error:
            self._spans.holdings.set_aside(newest, error)
        except StoreUnavailableError as error:
            # Whoever asks for it will try again.
            _log.warning("%s", error)
        # One at a time: senders may wait for a segment to be written.
        self._spans.submit(partial(self._add_rollups, segments))
