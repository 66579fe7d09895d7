"""The `SpanSamples` of SQL backends. Python reads each distinct combination of attributes once."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from time import monotonic
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate._base.caches import memoise
from zerostate.errors import QueryDeadlineError
from zerostate.stack.otlp import StatusCode
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store.aggregates.failure_shapes import (
    FailedTraces,
    merge_failed_traces,
)
from zerostate.stack.store.capabilities.window_sample import (
    id_columns,
)
from zerostate.stack.store.context.urgent_reads import URGENT_TIMEOUT_S, is_urgent
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S
from zerostate.stack.store.model.sampling_weight import FINAL_WEIGHT_PATTERN
from zerostate.stack.store.queries.backend import (
    BackendSnapshot,
    TooManySpansError,
)
from zerostate.stack.store.queries.span_facts import (
    Readers,
    distinct_facts,
)
from zerostate.trace_analysis.reading.columns.spans import (
    SPAN,
    Array,
    Spans,
    keys_of,
    seconds_of,
    span_keys,
)
from zerostate.trace_analysis.reading.message_ids import NO_PARTITION, message_id_of
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.schedules import UNSCHEDULED, schedule_of
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.signs import Sign
from zerostate.trace_analysis.reading.standard_form import SpanFacts
from zerostate.trace_analysis.reading.tables.message_keys import (
    MESSAGE_ID,
    OFFSET,
    PARTITION,
)
from zerostate.trace_analysis.reading.tables.schedule_keys import SCHEDULE_KEYS
from zerostate.units import NS_PER_S

MAX_SAMPLED_SPANS: Final = 1_000_000
"""Callers size their samples far below this, unless many spans share a trace id."""


_SHAPE_CACHE_BYTES: Final = 4 * 10**6
"""Successive segments mostly have the same shapes."""

_MAX_CACHED_SHAPES: Final = 2_000
"""About as many as fit. More would only evict each other, at twice the cost of reading them."""

_Result = TypeVar("_Result")

Run: TypeAlias = Callable[[Callable[[BackendSnapshot], Any]], Awaitable[Any]]


class Converted(NamedTuple):
    """The arguments of `Spans.of_rows`, with the rows in the order of their table."""

    rows: Array
    shapes: Sequence[Shape]
    origins: Sequence[Origin]
    links: Array


class SqlSamples(ABC):
    """The ``read`` methods run in a query thread."""

    def __init__(self, run: Run) -> None:
        self._run = run

    @abstractmethod
    async def minute_counts(self) -> Mapping[int, int]: ...

    @abstractmethod
    def read_window(
        self, first_ns: int, last_ns: int, snapshot: BackendSnapshot
    ) -> Spans: ...

    async def of_window(self, first_ns: int, last_ns: int) -> Spans:
        return await self._query(partial(self.read_window, first_ns, last_ns))

    async def of_range(self, first_ns: int, last_ns: int, buckets: int) -> Spans:
        return await self._query(partial(self.read_range, first_ns, last_ns, buckets))

    @abstractmethod
    def read_range(
        self, first_ns: int, last_ns: int, buckets: int, snapshot: BackendSnapshot
    ) -> Spans: ...

    async def of_messages(
        self, first_ns: int, last_ns: int, names: Sequence[str]
    ) -> Spans:
        return await self._query(partial(self.read_messages, first_ns, last_ns, names))

    @abstractmethod
    def read_messages(
        self,
        first_ns: int,
        last_ns: int,
        names: Sequence[str],
        snapshot: BackendSnapshot,
    ) -> Spans: ...

    async def of_traces(self, trace_ids: Sequence[bytes]) -> Spans:
        if not trace_ids:
            return Spans.of(())
        return await self._query(partial(self.read_traces, trace_ids))

    async def failed_traces(
        self, sign: Sign, starts_ns: range, limit: int, timeout_s: float
    ) -> FailedTraces:
        def collect(snapshot: BackendSnapshot) -> FailedTraces:
            snapshot = snapshot.from_memory().with_deadline(monotonic() + timeout_s)
            parts, is_truncated = [], False
            try:
                for part in self.read_failures(sign, starts_ns, snapshot):
                    parts.append(part)
                    if is_truncated := sum(map(len, parts)) > limit:
                        break
            except (QueryDeadlineError, TooManySpansError):
                is_truncated = True
            return merge_failed_traces(parts)[:limit], is_truncated

        result: FailedTraces = await self._run(collect)
        return result

    @abstractmethod
    def read_failures(
        self, sign: Sign, starts_ns: range, snapshot: BackendSnapshot
    ) -> Iterator[pa.Table]:
        """Yield tables of `failure_shapes.SCHEMA` for disjoint parts of the spans, newest first."""

    @abstractmethod
    def read_traces(
        self, trace_ids: Sequence[bytes], snapshot: BackendSnapshot
    ) -> Spans: ...

    async def _query(self, query: Callable[[BackendSnapshot], _Result]) -> _Result:
        timeout_s = URGENT_TIMEOUT_S if is_urgent() else DEFAULT_TIMEOUT_S
        result: _Result = await self._run(
            lambda each: query(each.with_deadline(monotonic() + timeout_s))
        )
        return result


def check_sample_size(span_count: int) -> None:
    if span_count > MAX_SAMPLED_SPANS:
        raise TooManySpansError(
            f"a sample of traces has more than {MAX_SAMPLED_SPANS:,} spans"
        )


def convert(
    table: pa.Table,
    weights: Array | float,
    facts: dict[str, pa.ChunkedArray],
    readers: Readers,
    origins: tuple[Array, list[Origin]],
) -> Converted:
    """Convert the ids, times, kinds, statuses, tracestates and links in a table of `SPANS`.

    Args:
        table: At least one span.
        weights: The sampling weights.
        facts: The ``operation``, the ``scope``, the ``status_message`` of failed spans, and
            the attributes `SPAN_KEYS`. Server spans have only the `SERVER_KEYS`.
        readers: The masks of `table`.
        origins: The index of each span's origin, and the origins.
    """
    with CPU_LIMITER:
        rows = np.zeros(len(table), SPAN)
        high, low = id_columns(table["trace_id"], 16)
        rows["trace_high"], rows["trace_low"] = high, low
        rows["key"] = span_keys(high, low, *id_columns(table["span_id"], 8))
        rows["parent"] = span_keys(high, low, *id_columns(table["parent_id"], 8))
        rows["start_s"] = seconds_of(table["start_ns"].to_numpy())
        rows["time_s"] = table["duration_ns"].to_numpy() / NS_PER_S
        rows["failed"] = table["status"].to_numpy() == StatusCode.ERROR
        rows["weight"], rows["origin"] = weights, origins[0]
        rows["has_final_weight"] = _have_final_weights(table["trace_state"])
        rows["due_in_s"], rows["retry_in_s"] = _schedules(table, facts)
        rows["partition"], rows["message_id"] = _message_ids(len(table), facts)
        rows["shape"], distinct = distinct_facts(table, facts, readers)
        fits_cache = rows["shape"].max() < _MAX_CACHED_SHAPES
        shape_of = _cached_shape if fits_cache else _shape
        shapes = [shape_of(tuple(each.items())) for each in distinct]
        links = table["links"].combine_chunks()
        owners = rows["key"][links.value_parent_indices().to_numpy()]
        ids = (each.to_pylist() for each in links.flatten().flatten()[:2])
        linked = keys_of(list(zip(*ids, strict=True)))
        return Converted(rows, shapes, origins[1], np.column_stack([owners, linked]))


def _have_final_weights(states: pa.ChunkedArray) -> Array | bool:
    if states.null_count == len(states):
        return False
    encoded = (
        states.cast(pa.string()).fill_null("").combine_chunks().dictionary_encode()
    )
    distinct = pc.match_substring_regex(encoded.dictionary, FINAL_WEIGHT_PATTERN)
    return np.asarray(distinct.take(encoded.indices))


def _schedules(table: pa.Table, facts: Mapping[str, pa.ChunkedArray]) -> Array:
    """Return a row for each field of `Schedule`. Unlike shapes, no two spans share one."""
    found = np.tile(UNSCHEDULED, (len(table), 1))
    present = {
        key: column
        for key in SCHEDULE_KEYS
        if (column := facts.get(key)) is not None and column.null_count < len(column)
    }
    if present:
        has_value = [each.is_valid().to_numpy() for each in present.values()]
        at = np.flatnonzero(np.any(has_value, axis=0))
        kinds, starts_ns, durations_ns = (
            table[name].to_numpy()[at].tolist()
            for name in ("kind", "start_ns", "duration_ns")
        )
        texts = (e.take(at).cast(pa.string()).to_pylist() for e in present.values())
        values = (dict(zip(present, e, strict=True)) for e in zip(*texts, strict=True))
        found[at] = list(map(schedule_of, kinds, values, starts_ns, durations_ns))
    return found.T


def _message_ids(
    count: int, facts: Mapping[str, pa.ChunkedArray]
) -> tuple[Array, Array]:
    """Return a column for each field of `MessageId`."""
    partitions, ids = np.full(count, NO_PARTITION), np.zeros(count, np.uint64)
    fields = [
        [facts[key] for key in keys if key in facts and facts[key].null_count < count]
        for keys in (PARTITION, OFFSET, MESSAGE_ID)
    ]
    has_value = [each.is_valid().to_numpy() for own in fields for each in own]
    if has_value:
        at = np.flatnonzero(np.any(has_value, axis=0))
        texts = (_first_texts(own, at) for own in fields)
        partitions[at], ids[at] = zip(*map(message_id_of, *texts), strict=True)
    return partitions, ids


def _first_texts(columns: Sequence[pa.ChunkedArray], at: Array) -> list[str]:
    """Return the first value that each of some rows has in the columns, or an empty string."""
    if not columns:
        return [""] * len(at)
    own = (each.take(at).cast(pa.string()) for each in columns)
    texts: list[str] = pc.coalesce(*own, "").to_numpy(zero_copy_only=False).tolist()
    return texts


def joined(parts: Sequence[Converted]) -> Spans:
    """Combine at least one part, whose rows are modified."""
    shapes: dict[Shape, int] = {}
    origins: dict[Origin, int] = {}
    with CPU_LIMITER:
        for part in parts:
            codes = [shapes.setdefault(each, len(shapes)) for each in part.shapes]
            part.rows["shape"] = np.take(codes, part.rows["shape"])
            codes = [origins.setdefault(each, len(origins)) for each in part.origins]
            part.rows["origin"] = np.take(codes, part.rows["origin"])
        rows = np.concatenate([part.rows for part in parts], dtype=SPAN)
        links = np.concatenate([part.links for part in parts])
        return Spans.of_rows(rows, list(shapes), list(origins), links)


def _shape(items: tuple[tuple[str, Any], ...]) -> Shape:
    facts = dict(items)
    sent = SpanFacts(
        facts["operation"],
        facts["kind"],
        facts,
        facts.get("status_message"),
        facts.get("scope", ""),
        is_root="is_root" in facts,
        duration_ns=facts.get("duration_ns", 0),
        is_ok="is_ok" in facts,
    )
    return Shape.of_facts(sent)


_cached_shape: Final = memoise(_SHAPE_CACHE_BYTES)(_shape)
