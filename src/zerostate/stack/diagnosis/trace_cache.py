"""A cache of the results of analysing single traces."""

from collections.abc import Awaitable, Callable, Container, Iterator, Mapping
from typing import Final, Generic, NamedTuple, TypeVar, final

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.stack.diagnosis.trace_sample import MAX_READ_SPANS
from zerostate.stack.store.capabilities.analysis import Analysis, TraceSize
from zerostate.stack.store.context.result_memory import attempt

MAX_CACHED_BYTES: Final = 8 * 10**6
"""Enough for the samples of eight views, at a few kilobytes per result."""

_Result = TypeVar("_Result")


class _Entry(NamedTuple, Generic[_Result]):
    version: tuple[TraceSize, bool]
    result: _Result
    expires_ns: float


@final
class TraceCache(Generic[_Result]):
    """An LRU cache whose entries are valid until their trace changes or data is deleted."""

    def __init__(self, analysis: Analysis, clock: Clock) -> None:
        self._analysis = analysis
        self._clock = clock
        self._generation = analysis.generation
        self._entries = LruCache[bytes, _Entry[_Result]](MAX_CACHED_BYTES)

    def trace_ids(self) -> list[bytes]:
        return [key for key, _ in self._entries.items()]

    async def results(
        self,
        sizes: Mapping[bytes, TraceSize],
        analyse: Callable[
            [dict[bytes, TraceSize]], Awaitable[Mapping[bytes, tuple[_Result, float]]]
        ],
        marked: Container[bytes] = (),
    ) -> dict[bytes, _Result]:
        """Return the results of the traces in `sizes`, in that order.

        `analyse` receives at most `MAX_READ_SPANS` spans at a time, or a single trace. It
        returns the result of each trace that is still stored, and when that expires. A
        result also expires when its trace enters or leaves `marked`.
        """
        if self._generation != self._analysis.generation:
            # Not cleared in place, because earlier requests may still add to it.
            self._generation = self._analysis.generation
            self._entries = LruCache(MAX_CACHED_BYTES)
        entries, now_ns = self._entries, self._clock.wall_ns()
        results, missing = {}, {}
        for key, size in sizes.items():
            entry = entries.get(key)
            if (
                entry
                and entry.version == (size, key in marked)
                and now_ns < entry.expires_ns
            ):
                results[key] = entry.result
            else:
                missing[key] = size
        for batch in _batches(missing):
            with attempt(keep=False):
                analysed = await analyse(batch)
            for key, (result, expires_ns) in analysed.items():
                results[key] = result
                entries.put(
                    key, _Entry((batch[key], key in marked), result, expires_ns)
                )
        return {key: results[key] for key in sizes if key in results}


def _batches(sizes: Mapping[bytes, TraceSize]) -> Iterator[dict[bytes, TraceSize]]:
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
