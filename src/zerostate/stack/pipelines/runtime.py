"""Pipelines at work, standing where a store would: between receivers and the disk."""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Final, final
from urllib.parse import quote

from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.otlp import TraceBatch, count_spans
from zerostate.stack.pipelines.configuration import Component, Pipeline
from zerostate.stack.pipelines.consumer import (
    Consumer,
    RequestConsumer,
    Running,
)
from zerostate.stack.pipelines.counting_consumer import Passage, passage_to
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.extensions.file_storage import FileStorageSettings
from zerostate.stack.pipelines.orphaned_files import left_over
from zerostate.stack.pipelines.partial_delivery import PartlyTaken
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.stats import (
    ExporterAccount,
    PipelineAccount,
)
from zerostate.stack.store import Accepted, ProtobufWriter

_log: Final = logging.getLogger(__name__)


@final
class Pipelines:
    """Hands spans through all pipelines; a `ProtobufWriter` like the store behind it.

    A request counts as accepted when every pipeline has taken it. When one cannot, the
    sender tries again, and only those get it that had not taken it.

    Attributes:
        accounts: What became of the spans of each pipeline.
        processors: Each one's name, and the passages before and after it.
        exporters: What became of those that each exporter took, by its name.
        dropped_spans: The last spans that went no further.
    """

    def __init__(
        self,
        pipelines: Sequence[Pipeline],
        store: ProtobufWriter,
        directory: Path = Path(),
        extensions: Sequence[Component] = (),
    ) -> None:
        """Build pipelines.

        Args:
            pipelines: What the configuration says.
            store: Where the exporter ``zerostate`` writes.
            directory: Where components keep what they hold.
            extensions: What serves exporters.

        Raises:
            ConfigError: A component cannot work with its settings.
            StoreError: What one holds cannot be read.
        """
        self.accounts: Final[list[PipelineAccount]] = []
        self.processors: Final[list[tuple[str, Passage, Passage]]] = []
        self.exporters: Final[dict[str, ExporterAccount]] = {}
        self.dropped_spans: Final = DroppedSpans()
        self._store = store
        self._directory = directory
        self._files: set[Path] = set()
        self._storages = {
            one.id: Path(one.settings.directory)
            for one in extensions
            if isinstance(one.settings, FileStorageSettings)
        }
        self._running: list[Consumer] = []
        self._exporters: dict[str, Consumer] = {}
        self._starts = [self._build(one) for one in pipelines]
        self._receivers = [{one.id for one in each.receivers} for each in pipelines]
        self._all = Entry(zip(self.accounts, self._starts, strict=True))
        used = {self._path_in(name, "") for name in self._exporters} | self._files
        for problem in left_over(directory, used):
            _log.warning(problem)

    def entry(self, receiver: str) -> "Entry":
        """Return where a receiver writes: the start of each pipeline that names it."""
        starts = zip(self._receivers, self.accounts, self._starts, strict=True)
        return Entry(
            (account, start) for names, account, start in starts if receiver in names
        )

    async def run(self) -> None:
        """Do the components' own work until cancelled, and let them finish in order."""
        components = (*self._running, *self._exporters.values())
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

    def _build(self, pipeline: Pipeline) -> Consumer:
        exporters = [self._exporter(one) for one in pipeline.exporters]
        is_storing = any(isinstance(one, _Store) for one in exporters)
        account = PipelineAccount(
            pipeline.id, self.dropped_spans, is_storing=is_storing
        )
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
            self.processors.append((component.id, before, following))
            following = before
        # Each is done before those that it hands spans to.
        self._running += reversed(processors)
        return following

    def _exporter(self, component: Component) -> Consumer:
        if component.id not in self._exporters:
            account = ExporterAccount(component.id, self.dropped_spans)
            self.exporters[component.id] = account
            make = component.kind.exporter
            self._exporters[component.id] = (
                make(component.settings, account, partial(self._path_in, component.id))
                if make
                else _Store(self._store, account)
            )
        return self._exporters[component.id]

    def _path_in(self, exporter: str, storage: str) -> Path:
        """Return the path of an exporter's file in a storage, or in our own for none."""
        directory = self._storages.get(storage) if storage else self._directory
        if directory is None:
            raise ConfigError(
                f"exporters.{exporter}.sending_queue.storage: {storage} is not among "
                "service.extensions"
            )
        return directory / f"{quote(f'exporter {exporter}', safe=' ')}.db"


@final
class Entry:
    """Hands each request to some pipelines; a `ProtobufWriter`."""

    def __init__(self, starts: Iterable[tuple[PipelineAccount, Consumer]]) -> None:
        """Lead to the `starts` of at least one pipeline, each with its account."""
        self._starts = list(starts)
        account, start = self._starts[0]
        self._reading = (
            (account, start)
            if len(self._starts) == 1 and isinstance(start, RequestConsumer)
            else None
        )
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

    def __init__(self, store: ProtobufWriter, account: ExporterAccount) -> None:
        self._store = store
        self._account = account

    async def consume(self, spans: SpanBatch) -> None:
        """See `Consumer.consume`."""
        await self.write(spans.encode_read(), len(spans))

    async def write(self, body: bytes, span_count: int = 0) -> Accepted:
        """Store a request of so many spans, if that is known."""
        self._account.queue_size += 1
        try:
            accepted = await self._store.write_protobuf(body)
        except StoreUnavailableError:
            self._account.refused += span_count or count_spans(body)
            raise
        finally:
            self._account.queue_size -= 1
        if not accepted.is_repeated:
            self._account.sent += accepted.span_count
        return accepted


@final
class _StoreAlone:
    """The end of a pipeline that only leads here: the store reads requests by itself."""

    def __init__(self, store: _Store, account: PipelineAccount) -> None:
        self._store = store
        self._account = account

    async def consume(self, spans: SpanBatch) -> None:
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

    def __init__(self, exporters: Sequence[Consumer], account: PipelineAccount) -> None:
        self._exporters = exporters
        self._account = account
        self._partly_taken = PartlyTaken()

    async def consume(self, spans: SpanBatch) -> None:
        """See `Consumer.consume`."""

        async def give(number: int, exporter: Consumer) -> None:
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
