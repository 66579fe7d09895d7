"""Pipeline runtime, which builds the components and routes requests through them."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeAlias, final
from urllib.parse import quote

from zerostate.errors import ConfigError, OtlpDecodeError, StoreUnavailableError
from zerostate.stack.otlp import TraceBatch, count_spans
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.log_decoder import decode_logs
from zerostate.stack.otlp.metric_points import decode_points
from zerostate.stack.pipelines.components import (
    SENDERS,
    SPAN_METRICS,
    Component,
    Pipeline,
)
from zerostate.stack.pipelines.config.secret_checks import name_redactor
from zerostate.stack.pipelines.consumer import (
    BackgroundConsumer,
    Consumer,
    RequestConsumer,
)
from zerostate.stack.pipelines.counting_consumer import CountingConsumer, with_counter
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.exporters.file import FileExporter
from zerostate.stack.pipelines.exporters.merging import MergingExporter
from zerostate.stack.pipelines.extensions.file_storage import FileStorageSettings
from zerostate.stack.pipelines.forwarded_heartbeats import processing_heartbeats
from zerostate.stack.pipelines.log_batch import Batch, decode_batch
from zerostate.stack.pipelines.orphaned_files import claim_file, orphan_warnings
from zerostate.stack.pipelines.partial_delivery import DeliveryTracker
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.span_totals import SpanMetricsConnector
from zerostate.stack.pipelines.stats import (
    ExporterStats,
    PipelineAccount,
)
from zerostate.stack.store import Accepted, LogWriter, ProtobufWriter
from zerostate.stack.store.capabilities.erasure import KeySet

_log: Final = logging.getLogger(__name__)


@final
class Pipelines:
    """The running pipelines, exposed to receivers as a `ProtobufWriter`.

    A request is accepted once every pipeline has accepted it. If one fails, the client
    retries, and the retry goes only to the pipelines that have not accepted it yet.

    Attributes:
        accounts: Span counters of each traces pipeline.
        processors: Each processor's id with its input and output counters.
        exporters: Counters of each exporter, by id.
        dropped_spans: The most recently dropped spans.
        log_processors: Like `processors`, for logs pipelines.
        log_exporters: Like `exporters`, for logs pipelines.
        metric_processors: Like `processors`, for metrics pipelines.
        metric_exporters: Like `exporters`, for metrics pipelines.
        redact_name: Masks the blocked values of all redaction processors.
        span_totals: Span metrics from before sampling, if a pipeline computes them.
        on_logs_stored: Called with the number of log records that the store added.
    """

    def __init__(
        self,
        pipelines: Sequence[Pipeline],
        store: ProtobufWriter,
        directory: Path = Path(),
        extensions: Sequence[Component] = (),
        *,
        log_pipelines: Sequence[Pipeline] = (),
        log_store: LogWriter | None = None,
        metric_pipelines: Sequence[Pipeline] = (),
        metric_store: LogWriter | None = None,
        deleted: Callable[[], KeySet] = KeySet,
    ) -> None:
        """Build the pipelines, with their queues and spools in `directory`.

        `deleted` returns the traces that span metrics and `dropped_spans` must ignore.

        Raises:
            ConfigError: A component's settings are invalid.
            StoreError: A queue or spool cannot be read.
        """
        self.accounts: Final[list[PipelineAccount]] = []
        self.processors: Final[
            list[tuple[str, CountingConsumer, CountingConsumer]]
        ] = []
        self.exporters: Final[dict[str, ExporterStats]] = {}
        self.log_processors: Final[
            list[tuple[str, CountingConsumer, CountingConsumer]]
        ] = []
        self.log_exporters: Final[dict[str, ExporterStats]] = {}
        self.metric_processors: Final[
            list[tuple[str, CountingConsumer, CountingConsumer]]
        ] = []
        self.metric_exporters: Final[dict[str, ExporterStats]] = {}
        all_pipelines = (*pipelines, *log_pipelines, *metric_pipelines)
        self.redact_name: Final = name_redactor(all_pipelines)
        self.dropped_spans: Final = DroppedSpans(
            redact=self.redact_name, deleted=deleted
        )
        self._deleted = deleted
        self.on_logs_stored: Callable[[int], None] = lambda _count: None
        self.span_totals: SpanMetricsConnector | None = None
        self.queue_files: Final[set[Path]] = set()
        """The exporter queues, including those in ``file_storage`` directories."""
        self._store = store
        self._log_store = log_store
        self._metric_store = metric_store
        self._directory = directory
        self._files: set[Path] = set()
        self._storages = {
            extension.id: extension.settings
            for extension in extensions
            if isinstance(extension.settings, FileStorageSettings)
        }
        self._running: list[Consumer[Any]] = []
        self._exporters: dict[tuple[str, str], Consumer[Any]] = {}
        self._starts = [(pipeline, self._build(pipeline)) for pipeline in all_pipelines]
        self._all = PipelineInput(start for _, start in self._starts[: len(pipelines)])
        used = {directory / _queue_name(*key) for key in self._exporters} | self._files
        for warning in orphan_warnings(directory, used):
            _log.warning(warning)

    def entry(self, receiver: str) -> "PipelineInput":
        """Return a writer that feeds all traces pipelines that list `receiver`."""
        return PipelineInput(self._starts_of(receiver, "traces"))

    def log_entry(self, receiver: str) -> LogWriter | None:
        """Return a writer for the logs pipelines of `receiver`, or None if there are none."""
        starts = self._starts_of(receiver, "logs")
        if not starts:
            return None
        pipelines = [pipeline for pipeline, _ in self._starts]
        return processing_heartbeats(PipelineInput(starts, "logs"), pipelines, receiver)

    def metric_entry(self, receiver: str) -> LogWriter | None:
        """Like `log_entry`, for metrics pipelines."""
        starts = self._starts_of(receiver, "metrics")
        return PipelineInput(starts, "metrics") if starts else None

    def _starts_of(self, receiver: str, signal: PipelineSignal) -> list["_Start"]:
        return [
            start
            for pipeline, start in self._starts
            if pipeline.signal == signal
            and any(component.id == receiver for component in pipeline.receivers)
        ]

    async def run(self) -> None:
        """Run the components' background tasks until cancelled, then stop them in order."""
        components = dict.fromkeys((*self._running, *self._exporters.values()))
        tasks = [
            asyncio.create_task(component.run())
            for component in components
            if isinstance(component, BackgroundConsumer)
        ]
        if not tasks:
            return
        try:
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in ended:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
                await asyncio.wait([task])

    async def write(self, batch: TraceBatch) -> None:
        await self._all.write(batch)

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._all.write_protobuf(body)

    def _build(self, pipeline: Pipeline) -> "_Start":
        counters = {
            "traces": self.processors,
            "logs": self.log_processors,
            "metrics": self.metric_processors,
        }[pipeline.signal]
        exporters = [
            self._exporter(exporter, pipeline.signal) for exporter in pipeline.exporters
        ]
        if pipeline.signal == "metrics":
            for index, component in enumerate(pipeline.exporters):
                if component.kind in SENDERS:
                    stats = self.metric_exporters[component.id]
                    exporters[index] = MergingExporter(exporters[index], stats)
        is_storing = any(isinstance(exporter, _StoreExporter) for exporter in exporters)
        account = PipelineAccount(
            pipeline.id, self.dropped_spans, is_storing=is_storing
        )
        if pipeline.signal == "traces":
            self.accounts.append(account)
        next_consumer = with_counter(
            _StoreOnlySink(exporters[0], account)
            if len(exporters) == 1 and isinstance(exporters[0], _StoreExporter)
            else _FanOutSink(exporters, account)
        )
        processors = []
        for component in reversed(pipeline.processors):
            args = (component.id, component.settings, next_consumer, account)
            if spooling_factory := component.kind.spooling_processor:
                name = quote(f"{pipeline.id} {component.id}", safe=" ")
                path = self._directory / f"{name}.db"
                claim_file(path, self._files)
                processor = spooling_factory(*args, path)
            else:
                factory = component.kind.processor
                assert factory is not None, component.id  # noqa: S101  # checked by the parser
                processor = factory(*args)
            processors.append(processor)
            counted = with_counter(processor)
            counters.append((component.id, counted, next_consumer))
            next_consumer = counted
        # Stop each processor before the consumers that it feeds.
        self._running += reversed(processors)
        return account, next_consumer

    def _exporter(self, component: Component, signal: PipelineSignal) -> Consumer[Any]:
        if (component.id, signal) not in self._exporters:
            account = ExporterStats(component.id, self.dropped_spans, signal)
            accounts = {
                "traces": self.exporters,
                "logs": self.log_exporters,
                "metrics": self.metric_exporters,
            }[signal]
            accounts[component.id] = account
            exporter = self._new_exporter(component, account)
            self._exporters[component.id, signal] = exporter
        return self._exporters[component.id, signal]

    def _new_exporter(
        self, component: Component, account: ExporterStats
    ) -> Consumer[Any]:
        shared = self._exporters.get(
            (component.id, "traces"), self._exporters.get((component.id, "logs"))
        )
        if isinstance(shared, FileExporter):
            shared.add_account(account)
            return shared
        if component.kind is SPAN_METRICS:
            self.span_totals = SpanMetricsConnector(
                account, self.redact_name, self._deleted
            )
            return self.span_totals
        if factory := component.kind.exporter:
            return factory(component.settings, account, partial(self._path_in, account))
        if account.signal == "traces":
            return _StoreExporter(self._store, account)
        if account.signal == "metrics":
            if self._metric_store is None:
                raise ConfigError(
                    f"exporters.{component.id}: no metric store is available"
                )
            return _StoreExporter(self._metric_store, account)
        if self._log_store is None:
            raise ConfigError(f"exporters.{component.id}: no log store is available")
        return _StoreExporter(self._log_store, account, self._count_stored_logs)

    def _count_stored_logs(self, count: int) -> None:
        self.on_logs_stored(count)

    def _path_in(self, exporter: ExporterStats, storage: str) -> Path:
        """Return an exporter's queue path in `storage`, or in the data directory if it is empty."""
        if storage and storage not in self._storages:
            raise ConfigError(
                f"exporters.{exporter.id}.sending_queue.storage: {storage} is not listed in "
                "service.extensions"
            )
        directory = self._storages[storage].prepare() if storage else self._directory
        path = directory / _queue_name(exporter.id, exporter.signal)
        claim_file(path, self.queue_files)
        return path


def _queue_name(exporter: str, signal: str) -> str:
    prefix = "exporter" if signal == "traces" else f"{signal} exporter"
    return f"{quote(f'{prefix} {exporter}', safe=' ')}.db"


_Start: TypeAlias = tuple[PipelineAccount, Consumer[Any]]


@final
class PipelineInput:
    """Fan-out from a receiver to its pipelines; a `ProtobufWriter` or a `LogWriter`."""

    def __init__(
        self, starts: Iterable[_Start], signal: PipelineSignal = "traces"
    ) -> None:
        self._starts = list(starts)
        self._signal: Final = signal
        self._request_consumer: tuple[PipelineAccount, RequestConsumer] | None = None
        match self._starts:
            case [(account, RequestConsumer() as start)]:
                self._request_consumer = account, start
        self._deliveries = DeliveryTracker()

    async def write(self, batch: TraceBatch) -> None:
        await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        if self._request_consumer:
            account, consumer = self._request_consumer
            accepted, record = await consumer.consume_request(body)
            with account.request(accepted.span_count):
                record()
            return accepted
        if not self._starts:
            raise OtlpDecodeError("this receiver is not part of any traces pipeline")
        spans: Batch | None
        if self._signal != "traces":
            spans, accepted = await asyncio.to_thread(decode_batch, body, self._signal)
        else:
            spans, accepted = SpanBatch.decode(body)
        if spans is not None:
            with self._deliveries.track(body) as delivered:
                for index, (account, start) in enumerate(self._starts):
                    if index not in delivered:
                        with account.request(len(spans)):
                            await start.consume(spans)
                        delivered.add(index)
        return accepted


@final
class _StoreExporter:
    def __init__(
        self,
        store: LogWriter,
        account: ExporterStats,
        on_stored: Callable[[int], None] = lambda _count: None,
    ) -> None:
        self._on_stored = on_stored
        self._store = store
        self._account = account

    async def consume(self, spans: Batch) -> None:
        await self.write(spans.encode_with_columns(), len(spans))

    async def write(self, body: bytes, span_count: int = 0) -> Accepted:
        """Store a request. Pass `span_count` if known, to avoid recounting after a failure."""
        self._account.queue_size += 1
        try:
            accepted = await self._store.write_protobuf(body)
        except StoreUnavailableError:
            self._account.refused += span_count or _count(body, self._account.signal)
            raise
        finally:
            self._account.queue_size -= 1
        if not accepted.is_repeated:
            self._account.sent += accepted.span_count
            self._on_stored(accepted.span_count)
        return accepted


def _count(body: bytes, signal: PipelineSignal) -> int:
    if signal == "traces":
        return count_spans(body)
    if signal == "metrics":
        return len(decode_points(body))
    return sum(map(len, decode_logs([body])[0]))


@final
class _StoreOnlySink:
    """Final stage of a pipeline that exports only to the store, which decodes requests itself."""

    def __init__(self, store: _StoreExporter, account: PipelineAccount) -> None:
        self._store = store
        self._account = account

    async def consume(self, spans: Batch) -> None:
        await self._store.consume(spans)
        self._account.hand_over(len(spans))

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        accepted = await self._store.write(body)
        return accepted, partial(self._account.hand_over, accepted.span_count)


@final
class _FanOutSink:
    def __init__(
        self, exporters: Sequence[Consumer[Any]], account: PipelineAccount
    ) -> None:
        self._exporters = exporters
        self._account = account
        self._deliveries = DeliveryTracker()

    async def consume(self, spans: Batch) -> None:

        async def export(index: int, exporter: Consumer[Batch]) -> None:
            if index not in delivered:
                await exporter.consume(spans)
                delivered.add(index)

        with self._deliveries.track(spans.encode()) as delivered:
            # Export concurrently, because each exporter waits for disk I/O.
            exports = (export(*entry) for entry in enumerate(self._exporters))
            for outcome in await asyncio.gather(*exports, return_exceptions=True):
                if outcome is not None:
                    raise outcome
        self._account.hand_over(len(spans))
