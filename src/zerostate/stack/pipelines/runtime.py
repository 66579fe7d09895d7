"""Pipelines at work, standing where a store would: between receivers and the disk."""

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
from zerostate.stack.pipelines.components import Component, Pipeline
from zerostate.stack.pipelines.consumer import (
    Consumer,
    RequestConsumer,
    Running,
)
from zerostate.stack.pipelines.counting_consumer import Passage, passage_to
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.exporters.file import FileExporter
from zerostate.stack.pipelines.extensions.file_storage import FileStorageSettings
from zerostate.stack.pipelines.log_batch import Batch, LogBatch
from zerostate.stack.pipelines.orphaned_files import left_over
from zerostate.stack.pipelines.partial_delivery import PartlyTaken
from zerostate.stack.pipelines.secret_checks import name_redactor
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import (
    ExporterAccount,
    PipelineAccount,
)
from zerostate.stack.store import Accepted, LogWriter, ProtobufWriter

_log: Final = logging.getLogger(__name__)


@final
class Pipelines:
    """Runs spans and log records through their pipelines; a `ProtobufWriter` like the store behind it.

    A request counts as accepted when every pipeline has taken it. When one cannot, the
    sender tries again, and only those get it that had not taken it.

    Attributes:
        accounts: What became of the spans of each pipeline.
        processors: Each one's name, and the passages before and after it.
        exporters: What became of those that each exporter took, by its name.
        dropped_spans: The last spans that went no further.
        log_processors: Like `processors`, for logs pipelines.
        log_exporters: Like `exporters`, for logs pipelines.
        redact_name: Masks the blocked values of all redaction processors.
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
    ) -> None:
        """Build pipelines.

        Args:
            pipelines: What the configuration says.
            store: Where the exporter ``zerostate`` writes.
            directory: Where components keep what they hold.
            extensions: What serves exporters.
            log_pipelines: The pipelines for log records.
            log_store: Where their exporter ``zerostate`` writes.

        Raises:
            ConfigError: A component cannot work with its settings.
            StoreError: What one holds cannot be read.
        """
        self.accounts: Final[list[PipelineAccount]] = []
        self.processors: Final[list[tuple[str, Passage, Passage]]] = []
        self.exporters: Final[dict[str, ExporterAccount]] = {}
        self.log_processors: Final[list[tuple[str, Passage, Passage]]] = []
        self.log_exporters: Final[dict[str, ExporterAccount]] = {}
        self.redact_name: Final = name_redactor((*pipelines, *log_pipelines))
        self.dropped_spans: Final = DroppedSpans(redact=self.redact_name)
        self.on_logs_stored: Callable[[int], None] = lambda _count: None
        self._store = store
        self._log_store = log_store
        self._directory = directory
        self._files: set[Path] = set()
        self._storages = {
            one.id: one.settings
            for one in extensions
            if isinstance(one.settings, FileStorageSettings)
        }
        self._running: list[Consumer[Any]] = []
        self._exporters: dict[tuple[str, str], Consumer[Any]] = {}
        self._starts = [
            (pipeline, self._build(pipeline))
            for pipeline in (*pipelines, *log_pipelines)
        ]
        self._all = Entry(start for _, start in self._starts[: len(pipelines)])
        used = {directory / _queue_name(*key) for key in self._exporters} | self._files
        for problem in left_over(directory, used):
            _log.warning(problem)

    def entry(self, receiver: str) -> "Entry":
        """Return where a receiver writes: the start of each pipeline that names it."""
        return Entry(self._starts_of(receiver, "traces"))

    def log_entry(self, receiver: str) -> LogWriter | None:
        """Return where a receiver writes log records; None if no pipeline takes them."""
        starts = self._starts_of(receiver, "logs")
        return Entry(starts, "logs") if starts else None

    def _starts_of(self, receiver: str, signal: PipelineSignal) -> list["_Start"]:
        return [
            start
            for pipeline, start in self._starts
            if pipeline.signal == signal
            and any(component.id == receiver for component in pipeline.receivers)
        ]

    async def run(self) -> None:
        """Do the components' own work until cancelled, and let them finish in order."""
        components = dict.fromkeys((*self._running, *self._exporters.values()))
        tasks = [
            asyncio.create_task(one.run())
            for one in components
            if isinstance(one, Running)
        ]
        if not tasks:
            return
        try:
            ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for one in ended:
                one.result()
        finally:
            for one in tasks:
                one.cancel()
                await asyncio.wait([one])

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        await self._all.write(batch)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        return await self._all.write_protobuf(body)

    def _build(self, pipeline: Pipeline) -> "_Start":
        is_logs = pipeline.signal == "logs"
        passages = self.log_processors if is_logs else self.processors
        exporters = [self._exporter(one, pipeline.signal) for one in pipeline.exporters]
        is_storing = any(isinstance(one, _Store) for one in exporters)
        account = PipelineAccount(
            pipeline.id, self.dropped_spans, is_storing=is_storing
        )
        if not is_logs:
            self.accounts.append(account)
        following = passage_to(
            _StoreAlone(exporters[0], account)
            if len(exporters) == 1 and isinstance(exporters[0], _Store)
            else _Exporters(exporters, account)
        )
        processors = []
        for component in reversed(pipeline.processors):
            given = (component.id, component.settings, following, account)
            if hold := component.kind.holder:
                name = quote(f"{pipeline.id} {component.id}", safe=" ")
                path = self._directory / f"{name}.db"
                self._files.add(path)
                processor = hold(*given, path)
            else:
                make = component.kind.processor
                assert make is not None, component.id  # noqa: S101  # as the file was read
                processor = make(*given)
            processors.append(processor)
            before = passage_to(processor)
            passages.append((component.id, before, following))
            following = before
        # Each is done before those that it hands spans to.
        self._running += reversed(processors)
        return account, following

    def _exporter(self, component: Component, signal: PipelineSignal) -> Consumer[Any]:
        if (component.id, signal) not in self._exporters:
            account = ExporterAccount(component.id, self.dropped_spans, signal)
            accounts = self.log_exporters if signal == "logs" else self.exporters
            accounts[component.id] = account
            exporter = self._new_exporter(component, account)
            self._exporters[component.id, signal] = exporter
        return self._exporters[component.id, signal]

    def _new_exporter(
        self, component: Component, account: ExporterAccount
    ) -> Consumer[Any]:
        shared = self._exporters.get((component.id, "traces"))
        if isinstance(shared, FileExporter):
            shared.add_account(account)
            return shared
        if make := component.kind.exporter:
            return make(component.settings, account, partial(self._path_in, account))
        if account.signal == "traces":
            return _Store(self._store, account)
        if self._log_store is None:
            raise ConfigError(f"exporters.{component.id}: there is no store for logs")
        return _Store(self._log_store, account, self._count_stored_logs)

    def _count_stored_logs(self, count: int) -> None:
        self.on_logs_stored(count)

    def _path_in(self, exporter: ExporterAccount, storage: str) -> Path:
        """Return the path of an exporter's file in a storage, or in our own for none."""
        if storage and storage not in self._storages:
            raise ConfigError(
                f"exporters.{exporter.id}.sending_queue.storage: {storage} is not among "
                "service.extensions"
            )
        directory = self._storages[storage].prepare() if storage else self._directory
        return directory / _queue_name(exporter.id, exporter.signal)


def _queue_name(exporter: str, signal: str) -> str:
    prefix = "logs exporter" if signal == "logs" else "exporter"
    return f"{quote(f'{prefix} {exporter}', safe=' ')}.db"


_Start: TypeAlias = tuple[PipelineAccount, Consumer[Any]]


@final
class Entry:
    """Hands each request to some pipelines; a `ProtobufWriter`, or a `LogWriter`."""

    def __init__(
        self, starts: Iterable[_Start], signal: PipelineSignal = "traces"
    ) -> None:
        """Lead to the `starts` of the pipelines of `signal`, each with its account."""
        self._starts = list(starts)
        self._signal: Final = signal
        self._reading: tuple[PipelineAccount, RequestConsumer] | None = None
        match self._starts:
            case [(account, RequestConsumer() as start)]:
                self._reading = account, start
        self._partly_taken = PartlyTaken()

    async def write(self, batch: TraceBatch) -> None:
        """See `Writer.write`."""
        await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        """See `ProtobufWriter.write_protobuf`."""
        if self._reading:
            account, reading = self._reading
            accepted, enter = await reading.consume_request(body)
            with account.request(accepted.span_count):
                enter()
            return accepted
        if not self._starts:
            raise OtlpDecodeError("this receiver is not part of any traces pipeline")
        spans: Batch | None
        if self._signal == "logs":
            spans, accepted = await asyncio.to_thread(LogBatch.decode, body)
        else:
            spans, accepted = SpanBatch.decode(body)
        if spans is not None:
            with self._partly_taken.taking(body) as taken:
                for number, (account, start) in enumerate(self._starts):
                    if number not in taken:
                        with account.request(len(spans)):
                            await start.consume(spans)
                        taken.add(number)
        return accepted


@final
class _Store:
    """The exporter ``zerostate``."""

    def __init__(
        self,
        store: LogWriter,
        account: ExporterAccount,
        on_stored: Callable[[int], None] = lambda _count: None,
    ) -> None:
        self._on_stored = on_stored
        self._store = store
        self._account = account

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        await self.write(spans.encode_read(), len(spans))

    async def write(self, body: bytes, span_count: int = 0) -> Accepted:
        """Store a request of so many spans, if that is known."""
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
    return sum(map(len, decode_logs([body])[0]))


@final
class _StoreAlone:
    """The end of a pipeline that only leads here: the store reads requests by itself."""

    def __init__(self, store: _Store, account: PipelineAccount) -> None:
        self._store = store
        self._account = account

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        await self._store.consume(spans)
        self._account.hand_over(len(spans))

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        """See `RequestConsumer.consume_request`."""
        accepted = await self._store.write(body)
        return accepted, partial(self._account.hand_over, accepted.span_count)


@final
class _Exporters:
    """The end of a pipeline."""

    def __init__(
        self, exporters: Sequence[Consumer[Any]], account: PipelineAccount
    ) -> None:
        self._exporters = exporters
        self._account = account
        self._partly_taken = PartlyTaken()

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""

        async def give(number: int, exporter: Consumer[Batch]) -> None:
            if number not in taken:
                await exporter.consume(spans)
                taken.add(number)

        with self._partly_taken.taking(spans.encode()) as taken:
            # At the same time, for each waits for a disk.
            giving = (give(*one) for one in enumerate(self._exporters))
            for outcome in await asyncio.gather(*giving, return_exceptions=True):
                if outcome is not None:
                    raise outcome
        self._account.hand_over(len(spans))
