"""The embedded store, which combines the stores of spans, log records and metrics."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store.metrics.store import MetricStore
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.queries.reader import SqlReader
from zerostate.stack.store.segments.eraser import SegmentEraser
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.legacy.migration import import_v1_wal
from zerostate.stack.store.segments.logs.log_store import LogStore
from zerostate.stack.store.segments.metrics.metric_segments import MetricSegments
from zerostate.stack.store.segments.read.earlier_spans import EarlierSpans
from zerostate.stack.store.segments.read.partial_cache import PartialCache
from zerostate.stack.store.segments.read.query_runner import SegmentQueryRunner
from zerostate.stack.store.segments.read.recent_segments import RecentSegments
from zerostate.stack.store.segments.read.rollup_cache import RollupCache
from zerostate.stack.store.segments.read.segment_cache import SegmentCache
from zerostate.stack.store.segments.read.snapshot import FAILED_IDS_BYTES, Snapshot
from zerostate.stack.store.segments.read.span_samples import SegmentSamples
from zerostate.stack.store.segments.read.summary_cache import SummaryCache
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.catalog_file import LOGS, METRICS
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.recovery import open_catalog
from zerostate.stack.store.segments.write.segment_store import SegmentStore
from zerostate.stack.store.segments.write.signal import SPANS
from zerostate.stack.store.writing.directory import DataDirectory

_MAINTENANCE_INTERVAL_S: Final = 60.0
"""Interval between maintenance rounds, capped at a tenth of the retention period but no
less than one second."""

_log: Final = logging.getLogger(__name__)


@final
class DurableStore:
    """The embedded `Store`. The other signals are stored in `logs` and `metrics`.

    After `open`, it must be used from a single event loop. See `SegmentStore` for the
    durability guarantee.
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
        """Recover the store's state. Use `open` instead of calling this directly."""
        self._directory = directory
        self._interval_s = min(_MAINTENANCE_INTERVAL_S, max(1.0, bounds.keep_s / 10))
        self._spans = SegmentStore(
            directory.path, log, SPANS, bounds, clock, earlier_spans=EarlierSpans
        )
        self.journal: Final = self._spans.journal
        import_v1_wal(directory.path, log, self._spans.compactor)
        self.logs = LogStore(
            directory.path / LOGS,
            log_bounds or bounds.of_logs(),
            clock,
            read_only=log.read_only,
        )
        self.log_writer = self.logs
        self.metric_segments = MetricSegments(
            directory.path / METRICS,
            bounds.of_metrics(),
            clock,
            read_only=log.read_only,
        )
        self.metrics = MetricStore(self.metric_segments)
        self._substores = (self.logs, self.metric_segments)
        self.eraser = SegmentEraser(self._spans, self.logs, self.metric_segments)
        self._recent = RecentSegments()
        self._spans.compactor.on_sealed = self._recent.keep
        self._spans.start()
        segment_set = self._spans.segment_set
        self._rollups = RollupCache(log, self._spans.files)
        self.reader = SqlReader(
            SegmentQueryRunner(
                segment_set,
                self._spans.files,
                self._spans.closing,
                partial(
                    Snapshot,
                    self._spans.engine,
                    self._rollups,
                    summary_cache=SummaryCache(),
                    segment_cache=SegmentCache(),
                    recent=self._recent,
                    failed_ids=PartialCache(FAILED_IDS_BYTES),
                ),
            ),
            partial(SegmentSamples, segment_set),
        )
        if not log.read_only and (numbers := frozenset(log.without_rollup())):
            older = [
                segment
                for segment in segment_set.current.segments
                if segment.number in numbers
            ]
            self._spans.submit(partial(self._backfill_rollups, older))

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
        """Lock the data directory at `path` and recover the store in it.

        Blocking; does not need an event loop. `log_bounds` is derived from `bounds` by
        default.
        With `read_only`, writes are rejected and no file is modified.

        Raises:
            StoreLockedError: Another process has locked the directory.
            StoreCorruptError: The store is corrupt, or was written by a newer version.
            StoreUnavailableError: The directory is inaccessible.
        """
        with ExitStack() as cleanup:
            directory = DataDirectory(path, read_only=read_only)
            cleanup.callback(directory.close)
            catalog = open_catalog(path, SPANS, clock, read_only=read_only)
            cleanup.callback(catalog.close)
            store = cls(
                directory,
                catalog,
                bounds or StoreBounds(),
                log_bounds=log_bounds,
                clock=clock,
            )
            cleanup.pop_all()
        return store

    @property
    def counters(self) -> StoreCounters:
        return self._spans.counters

    def share_disk_limit(self, derived_bytes: Callable[[], int]) -> None:
        """Count the data that is derived from the spans towards `StoreBounds.max_bytes`."""
        self._spans.compactor.derived_bytes = derived_bytes

    async def write(self, batch: TraceBatch) -> None:
        if batch.span_count:
            await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._spans.write(body)

    async def tend(self) -> None:
        """Run scrubbing, retention and compaction until the store is closed."""
        interval_s = self._interval_s
        repeat = partial(PERIODIC.repeat, is_finished=self._spans.closing.is_set)
        # Independently: on a full disk, one store may wait for the other to free space.
        async with asyncio.TaskGroup() as tasks:
            for name, work, delay_s in (
                ("span_segments", self._tidy_spans, interval_s),
                ("log_segments", self.logs.tidy, interval_s),
                ("metric_segments", self.metric_segments.tidy, interval_s),
                ("scrubbing", self._scrub, 0),
            ):
                tasks.create_task(repeat(name, work, interval_s, delay_s=delay_s))

    async def _tidy_spans(self) -> None:
        self._recent.expire()
        await self._spans.tidy()

    async def tidy(self) -> None:
        await self._tidy_spans()
        for substore in self._substores:
            await substore.tidy()
        await self._scrub()

    async def _scrub(self) -> None:
        await self._spans.scrub()
        for substore in self._substores:
            await substore.scrub()

    async def aclose(self) -> None:
        """Finish in-flight writes, close the files and unlock the directory.

        Idempotent. Later writes and queries are rejected.
        """
        if self._spans.closing.is_set():
            return
        try:
            await self._spans.aclose(self.reader.close)
            for substore in self._substores:
                await substore.aclose()
        finally:
            self._directory.close()

    def _backfill_rollups(self, segments: list[Segment]) -> None:
        """Backfill rollups for segments written by an earlier version, newest first."""
        if not segments or self._spans.closing.is_set():
            return
        newest = segments.pop()
        try:
            self._rollups.add(newest)
        except StoreCorruptError as error:
            self._spans.segment_set.mark_damaged(newest, error)
        except StoreUnavailableError as error:
            # The next query that needs this rollup retries.
            _log.warning("%s", error)
        # One segment per job, because ingestion may be waiting for a seal.
        self._spans.submit(partial(self._backfill_rollups, segments))
