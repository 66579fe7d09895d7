"""A cache of the diagnoses of failed traces."""

import asyncio
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, final

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.stack.diagnosis.error_origin import ErrorDiagnoser, TraceError
from zerostate.stack.diagnosis.error_signature import Failure
from zerostate.stack.diagnosis.fitting import fitting_traces
from zerostate.stack.diagnosis.trace_sample import MAX_READ_SPANS
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import LogReader, Reader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import TraceSize
from zerostate.stack.store.context.result_memory import TooManySpansError, attempt
from zerostate.stack.store.reader_adapter import adapt_reader

MAX_CACHED_BYTES: Final = 8 * 10**6
"""Enough for the samples of eight views, at a few kilobytes per result."""

_REUSE_NS: Final = 10 * MINUTE_NS
"""Maximum age of a diagnosis, which also depends on log records and on other traces."""


class _Entry(NamedTuple):
    version: tuple[TraceSize, bool]
    failure: Failure | None
    expires_ns: float


@final
class TraceCache:
    """An LRU cache whose entries are valid until their trace changes or data is deleted."""

    def __init__(self, reader: Reader, logs: LogReader | None, clock: Clock) -> None:
        self._analysis = adapt_reader(reader).analysis
        self._clock = clock
        self._generation = self._analysis.generation
        self._entries = LruCache[bytes, _Entry](MAX_CACHED_BYTES)
        self._new_diagnoser = partial(ErrorDiagnoser, logs, reader)
        self._epoch: tuple[int, ...] = ()
        self.diagnoser = self._new_diagnoser()

    def trace_ids(self) -> list[bytes]:
        return [key for key, _ in self._entries.items()]

    async def failures(
        self, sizes: Mapping[bytes, TraceSize], with_logs: Container[bytes], end_ns: int
    ) -> dict[bytes, Failure | None]:
        """Diagnose the traces in `sizes` that are still stored, for a window until `end_ns`.

        A diagnosis also expires when its trace enters or leaves `with_logs`.
        """
        if self._generation != self._analysis.generation:
            # Not cleared in place, because earlier requests may still add to it.
            self._generation = self._analysis.generation
            self._entries = LruCache(MAX_CACHED_BYTES)
        entries, now_ns = self._entries, self._clock.wall_ns()
        # It remembers the service at each address, whose lookup is a structural query.
        epoch = self._generation, end_ns // _REUSE_NS, now_ns // _REUSE_NS
        if self._epoch != epoch:
            self._epoch, self.diagnoser = epoch, self._new_diagnoser()
        diagnoser, failures, missing = self.diagnoser, {}, {}
        for key, size in sizes.items():
            entry, version = entries.get(key), (size, key in with_logs)
            if entry and entry.version == version and now_ns < entry.expires_ns:
                failures[key] = entry.failure
            else:
                missing[key] = size

        def add(causes: Mapping[bytes, TraceError | None]) -> None:
            now_ns = self._clock.wall_ns()
            for key, cause in causes.items():
                # The id spreads the expiry of the traces that were diagnosed together.
                reuse_ns = _REUSE_NS * (0.5 + key[-1] / 512)
                has_logs = key in with_logs
                if cause and (has_logs or cause.row.span.kind == SpanKind.CLIENT):
                    # The older a trace, the less likely are further log records, and
                    # late spans that identify the server of a call.
                    reuse_ns = min(reuse_ns, abs(now_ns - cause.row.span.end_ns))
                failure = failures[key] = cause and Failure.of(cause)
                version = sizes[key], has_logs
                entries.put(key, _Entry(version, failure, now_ns + reuse_ns))

        for batch in _batches(missing):
            with attempt(keep=False):
                await asyncio.to_thread(add, await self._causes(diagnoser, batch))
        return failures

    async def _causes(
        self, diagnoser: ErrorDiagnoser, sizes: Mapping[bytes, TraceSize]
    ) -> dict[bytes, TraceError | None]:
        small = [key for key in sizes if sizes[key].span_count <= MAX_READ_SPANS]
        traces = await fitting_traces(self._analysis, small)
        await asyncio.to_thread(diagnoser.addresses.observe, traces.values())
        causes = {}
        for key in sizes:
            # A trace that has too many spans leaves the search incomplete.
            with suppress(TraceNotFoundError, TooManySpansError), attempt(keep=False):
                causes[key] = await (
                    diagnoser.diagnose_loaded(traces[key])
                    if key in traces
                    else diagnoser.diagnose(key)
                )
        return causes


def _batches(sizes: Mapping[bytes, TraceSize]) -> Iterator[dict[bytes, TraceSize]]:
    """Yield at most `MAX_READ_SPANS` spans at a time, or a single trace."""
    batch: dict[bytes, TraceSize] = {}
    span_count = 0
    for key, size in sizes.items():
        if batch and span_count + size.span_count > MAX_READ_SPANS:
            yield batch
            batch, span_count = {}, 0
        batch[key] = size
        span_count += size.span_count
    if batch:
        yield batch
