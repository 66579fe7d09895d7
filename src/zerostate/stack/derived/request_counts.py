"""Mergeable histograms of requests, for each step, operation and outcome."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from enum import IntFlag
from typing import Final, NamedTuple, Self

import numpy as np

from zerostate.stack.store.aggregates.span_metrics import (
    BUCKETS_PER_OCTAVE,
    OTHER_OPERATIONS,
    Durations,
    Exemplar,
)
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.columns.arrays import combine, concatenate, encode
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import MAX_TIME_S, Array, Spans
from zerostate.trace_analysis.reading.requests import Outcome, Work
from zerostate.trace_analysis.reading.service_names import qualified_name
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.units import NS_PER_S

UNKNOWN_CALLER: Final = ""
"""The name in `View.CALL` of the requests whose client span is missing."""

_MAX_OPERATIONS: Final = 1_000
"""A service with more operations has values in their names, so the rare ones are merged."""

_MIN_FREQUENT_REQUESTS: Final = 10

_CELL: Final = np.dtype(
    [
        *((name, "<i8") for name in ("at_s", "slowest_ns")),
        ("total_ns", "<f8"),
        *((name, "<u8") for name in ("trace_high", "trace_low", "span_id")),
        *((name, "<i4") for name in ("key", "bins")),
    ]
)
"""The spans of one key and step, with the ids of the slowest and the number of their buckets."""


class View(IntFlag):
    """The figures in which a span stands for its request."""

    NONE = 0
    """It only resembles a request by its name or kind. Estimates need the share of these."""
    SERVICE = 1
    """It is the entry span."""
    ENDPOINT = 2
    """It names the request."""
    CALL = 4
    """It serves another service, whose qualified name takes the place of the span's.

    Or it is a call that no span serves, or a consumer span, and its peer or queue takes that place.
    """


class Inference(IntFlag):
    """How a request differs from its stored span. Earlier releases also stored the bits 1 and 4."""

    NONE = 0
    IMPLIED_FAILURE = 2
    BORROWED_NAME = 8
    """Its name is the route of another span."""
    FORWARDED = 16
    """A proxy in the same environment counts it too."""
    IMPLIED_CONSUMER = 32
    """It processes messages, but was recorded as a client or server span."""
    OMITTED_CALLER = 64
    """Its trace is partial and lacks its parent, so a proxy may have forwarded it."""


class Key(NamedTuple):
    """What the spans of a histogram have in common.

    Attributes:
        views: A combination of `View`.
        recorded_name: The name of the stored spans, if `name` is another.
        inferences: A combination of `Inference`.
        inferred_weight: The factor for unrecorded sampling. Histograms omit it, like span metrics.
        batch_size: The messages that each span processed. Histograms omit this factor too.
    """

    service: str
    namespace: str
    environment: str
    version: str
    name: str
    kind: int
    has_error_status: bool
    views: int
    work: Work
    outcome: Outcome
    is_estimate: bool
    recorded_name: str = ""
    inferences: int = 0
    inferred_weight: float = 1
    batch_size: int = 1

    @property
    def identity(self) -> Service:
        return Service(self.service, self.namespace, self.environment)


class Histogram(NamedTuple):
    at_s: int
    key: Key
    durations: Durations
    slowest: Exemplar

    def with_factors(self) -> "Histogram":
        """Multiply the counts by the inferred weight and the batch size. Do so only once."""
        key = self.key
        if key.inferred_weight == key.batch_size == 1:
            return self
        is_estimate = key.is_estimate or key.inferred_weight != 1
        durations = self.durations.scaled(key.inferred_weight * key.batch_size)
        return self._replace(
            key=key._replace(is_estimate=is_estimate, inferred_weight=1),
            durations=replace(durations, is_estimate=is_estimate),
        )


class Packed(NamedTuple):
    """The stored form of `RequestCounts`, with the narrowest type that holds the weights."""

    keys: Sequence[Key]
    cells: bytes
    bucket_steps: bytes
    weights: bytes
    weight_type: str
    missing_s: frozenset[int]


@dataclass(frozen=True, slots=True)
class RequestCounts:
    """Histograms as arrays.

    Attributes:
        buckets: The occupied buckets of each cell in turn, as in `Durations`.
        weights: The sampling weight in each of those.
        missing_s: The steps whose traces could not be read.
    """

    keys: Sequence[Key] = ()
    cells: Array = field(default_factory=lambda: np.empty(0, _CELL))
    buckets: Array = field(default_factory=lambda: np.empty(0, np.int16))
    weights: Array = field(default_factory=lambda: np.empty(0))
    missing_s: frozenset[int] = frozenset()

    @classmethod
    def of(
        cls,
        requests: RequestColumns,
        step_s: int,
        is_counted: Array,
        inferred_weights: Array | None = None,
    ) -> Self:
        """Count the spans of a mask. The others only complete their traces."""
        spans = requests.named
        names: dict[str, int] = {}
        sources = _of_requests, _of_calls, _of_unserved_calls, _of_deliveries
        parts = [source(spans, requests, names) for source in sources]
        table = np.concatenate(parts, axis=1)
        at, *columns = table.compress(is_counted[table[0]], axis=1)
        _, _, _, views, _, _ = columns
        rows = spans.rows.take(at)
        # The outcome of a call is known only if the spans at both ends were kept.
        is_served = (views == View.CALL) & (spans.column("kind")[at] == Kind.SERVER)
        callers = spans.rows["weight"][requests.parents[at]] * is_served
        rows["weight"] = np.maximum(rows["weight"], callers)
        # Nobody waits for the rest of an abandoned operation.
        timed = np.where(requests.is_abandoned[at], requests.entries[at], at)
        times_ns = np.round(_times_s(spans, requests)[timed] * NS_PER_S)
        is_estimate = (rows["weight"] != 1) | (rows["time_s"] >= MAX_TIME_S)
        recorded = encode((each.recorded_name for each in spans.shapes), names)
        columns += rows["origin"], is_estimate, recorded[rows["shape"]]
        columns.append(_inferences(requests, at, views))
        columns.append(requests.messages.batch_sizes[at])
        factors = np.ones(len(at)) if inferred_weights is None else inferred_weights[at]
        examples, groups = combine(*columns, np.unique(factors, return_inverse=True)[1])
        fields = zip(*(e[examples].tolist() for e in (*columns, factors)), strict=True)
        keys: dict[Key, int] = {}
        cells = np.empty(len(at), _CELL)
        cells["key"] = encode(_keys(fields, list(names), spans), keys)[groups]
        cells["at_s"] = rows["start_s"]
        cells["slowest_ns"] = times_ns
        cells["total_ns"] = times_ns * rows["weight"]
        cells["trace_high"] = rows["trace_high"]
        cells["trace_low"] = rows["trace_low"]
        cells["span_id"] = spans.span_ids(at)
        cells["bins"] = 1
        single = cls(list(keys), cells, _buckets_of(times_ns), rows["weight"])
        return single.in_steps(0, step_s)

    @classmethod
    def of_histograms(cls, histograms: Iterable[Histogram]) -> Self:
        keys: dict[Key, int] = {}
        cells = []
        buckets: list[int] = []
        weights: list[float] = []
        for at_s, key, durations, slowest in histograms:
            ids = slowest.trace_id[:8], slowest.trace_id[8:], slowest.span_id
            times = at_s, slowest.duration_ns, durations.total_ns
            code = keys.setdefault(key, len(keys))
            cells.append(
                (*times, *map(int.from_bytes, ids), code, len(durations.buckets))
            )
            buckets += durations.buckets
            weights += durations.counts
        return cls(
            list(keys),
            np.array(cells, _CELL),
            np.array(buckets, np.int16),
            np.array(weights, float),
        )

    def histograms(self) -> Iterator[Histogram]:
        end = 0
        for (
            at_s,
            slowest_ns,
            total_ns,
            high,
            low,
            span_id,
            code,
            bins,
        ) in self.cells.tolist():
            own = slice(end, end + bins)
            end += bins
            key = self.keys[code]
            durations = Durations(
                round(total_ns),
                tuple(self.buckets[own].tolist()),
                tuple(self.weights[own].tolist()),
                key.is_estimate,
            )
            trace_id = high.to_bytes(8) + low.to_bytes(8)
            yield Histogram(
                at_s,
                key,
                durations,
                Exemplar(slowest_ns, trace_id, span_id.to_bytes(8)),
            )

    @property
    def is_exact(self) -> bool:
        return not (self.missing_s or any(each.is_estimate for each in self.keys))

    @property
    def size_bytes(self) -> int:
        """The size of its arrays."""
        return self.cells.nbytes + self.buckets.nbytes + self.weights.nbytes

    @classmethod
    def join(cls, parts: Sequence[Self]) -> Self:
        parts = parts or [cls()]
        keys: dict[Key, int] = {}
        cells = concatenate([each.cells for each in parts])
        cells["key"] = np.concatenate(
            [encode(each.keys, keys)[each.cells["key"]] for each in parts]
        )
        return cls(
            list(keys),
            cells,
            np.concatenate([each.buckets for each in parts]),
            np.concatenate([each.weights for each in parts]),
            frozenset(at_s for each in parts for at_s in each.missing_s),
        )

    def in_steps(self, first_s: int, step_s: int) -> Self:
        """Add up the cells of each key and step."""
        old = self.cells
        if not len(old):
            return self
        steps = (old["at_s"] - first_s) // step_s
        slowest, groups = combine(old["key"], steps - steps.min())
        longest_ns = np.zeros(len(slowest), np.int64)
        np.maximum.at(longest_ns, groups, old["slowest_ns"])
        at = np.flatnonzero(old["slowest_ns"] == longest_ns[groups])
        slowest[groups[at]] = at
        cells = old.take(slowest)
        cells["at_s"] = first_s + steps[slowest] * step_s
        cells["total_ns"] = np.bincount(groups, old["total_ns"])
        owners = np.repeat(groups, old["bins"])
        examples, bins = combine(owners, self.buckets - self.buckets.min())
        cells["bins"] = np.bincount(owners[examples], minlength=len(cells))
        weights = np.bincount(bins, self.weights)
        return replace(
            self, cells=cells, buckets=self.buckets[examples], weights=weights
        )

    def during(self, times_s: range) -> Self:
        at_s = self.cells["at_s"]
        own = self._where((at_s >= times_s.start) & (at_s < times_s.stop))
        return replace(
            own, missing_s=frozenset(e for e in self.missing_s if e in times_s)
        )

    def without_minutes(self, minutes: Collection[int]) -> Self:
        own = self._where(~np.isin(self.cells["at_s"] // 60, list(minutes)))
        missing_s = frozenset(e for e in self.missing_s if e // 60 not in minutes)
        return replace(own, missing_s=missing_s)

    def with_keys(self, convert: Callable[[Key], Key | None]) -> Self:
        """Replace each key, or drop its cells. `in_steps` merges those that become equal."""
        keys: dict[Key, int] = {}
        codes = [
            -1 if new is None else keys.setdefault(new, len(keys))
            for new in map(convert, self.keys)
        ]
        cells = concatenate([self.cells])
        cells["key"] = np.array(codes, np.int32)[cells["key"]]
        return replace(self, keys=list(keys), cells=cells)._where(cells["key"] >= 0)  # noqa: SLF001  # the same class

    def with_bounded_names(self) -> Self:
        """Rename the rare operations of the services that have too many."""
        if len(self.keys) <= _MAX_OPERATIONS:
            return self
        codes = np.repeat(self.cells["key"], self.cells["bins"])
        totals = Counter[tuple[Service, str]]()
        weights = np.bincount(codes, self.weights, len(self.keys)).tolist()
        for key, weight in zip(self.keys, weights, strict=True):
            totals[key.identity, key.name] += weight
        operations = Counter(service for service, _ in totals)

        def renamed(key: Key) -> Key:
            is_merged = (
                key.views != View.CALL
                and operations[key.identity] > _MAX_OPERATIONS
                and totals[key.identity, key.name] < _MIN_FREQUENT_REQUESTS
            )
            return key._replace(name=OTHER_OPERATIONS) if is_merged else key

        return self.with_keys(renamed)

    def pack(self) -> Packed:
        weights = self.weights
        if np.array_equal(weights, weights.round()) and weights.max(initial=0) < 2**32:
            weights = weights.astype(np.min_scalar_type(int(weights.max(initial=0))))
        steps = np.diff(self.buckets, prepend=0).astype("<i2")
        return Packed(
            self.keys,
            _transposed(self.cells),
            steps.tobytes(),
            weights.tobytes(),
            weights.dtype.str,
            self.missing_s,
        )

    @classmethod
    def unpack(cls, packed: Packed) -> Self:
        columns = np.frombuffer(packed.cells, np.uint8).reshape(_CELL.itemsize, -1)
        return cls(
            packed.keys,
            columns.T.ravel().view(_CELL),
            np.frombuffer(packed.bucket_steps, "<i2").cumsum(dtype=np.int16),
            np.frombuffer(packed.weights, packed.weight_type),
            packed.missing_s,
        )

    def _where(self, is_kept: Array) -> Self:
        """Select cells, and drop the other keys, which may have deleted text."""
        if is_kept.all():
            return self
        cells = self.cells.compress(is_kept)
        is_used = np.bincount(cells["key"], minlength=len(self.keys)) > 0
        cells["key"] = (is_used.cumsum() - 1)[cells["key"]]
        keys = [self.keys[code] for code in np.flatnonzero(is_used).tolist()]
        bins = np.repeat(is_kept, self.cells["bins"])
        return replace(
            self,
            keys=keys,
            cells=cells,
            buckets=self.buckets[bins],
            weights=self.weights[bins],
        )


def _transposed(cells: Array) -> bytes:
    """Return the first byte of each cell, then the second and so on, which compresses better."""
    return cells.view(np.uint8).reshape(-1, _CELL.itemsize).T.tobytes()


def _buckets_of(times_ns: Array) -> Array:
    """Apply `span_metrics.bucket_of` to an array."""
    mantissas, exponents = np.frexp(np.maximum(times_ns, 1))
    offsets = np.floor(mantissas * 2 * BUCKETS_PER_OCTAVE)
    return np.asarray((exponents - 2) * BUCKETS_PER_OCTAVE + offsets, np.int16)


def _keys(
    fields: Iterable[Sequence[int]], names: Sequence[str], spans: Spans
) -> Iterator[Key]:
    for name, kind, has_error_status, views, work, outcome, *rest in fields:
        code, is_estimate, recorded_name, inferences, batch_size, inferred_weight = rest
        origin = spans.origins[code]
        yield Key(
            origin.name,
            origin.namespace,
            origin.environment,
            origin.version,
            names[name],
            kind,
            bool(has_error_status),
            views,
            Work(work),
            Outcome(outcome),
            bool(is_estimate),
            names[recorded_name],
            inferences,
            inferred_weight,
            batch_size,
        )


def _inferences(requests: RequestColumns, at: Array, views: Array) -> Array:
    """Return the combination of `Inference` for each of the spans `at`."""
    spans, parents = requests.named, requests.parents[at]
    is_call = views == View.CALL
    is_implied = spans.column("is_implied_failure", bool)
    environments = encode((each.environment for each in spans.origins), {})
    own, callers = environments[spans.rows["origin"][np.stack([at, parents])]]
    masks = {
        Inference.IMPLIED_FAILURE: is_implied[at] | (is_call & is_implied[parents]),
        Inference.BORROWED_NAME: spans.column("has_borrowed_name", bool)[at] & ~is_call,
        Inference.FORWARDED: requests.is_forwarded[at] & (own == callers) & ~is_call,
        Inference.OMITTED_CALLER: (requests.lacks_parent & spans.rows["is_partial"])[at]
        & (spans.column("kind")[at] == Kind.SERVER)
        & ~is_call,
        Inference.IMPLIED_CONSUMER: requests.messages.is_worker[at]
        & (spans.column("recorded_kind")[at] != Kind.CONSUMER),
    }
    return np.asarray(sum(mask * int(flag) for flag, mask in masks.items()))


def _times_s(spans: Spans, requests: RequestColumns) -> Array:
    """Return the durations. A request without an end time lasted at least as long as its spans."""
    starts_s, times_s = spans.rows["start_s"], np.array(spans.rows["time_s"])
    inner = np.flatnonzero(times_s[requests.entries] == 0)
    entries = requests.entries[inner]
    elapsed_s = starts_s[inner] + times_s[inner] - starts_s[entries]
    np.maximum.at(times_s, entries, np.minimum(elapsed_s, MAX_TIME_S))
    return times_s


def _of_requests(
    spans: Spans, requests: RequestColumns, names: dict[str, int]
) -> Array:
    """Return the index, name, kind, status, views, work and outcome of possible requests."""
    entries = np.flatnonzero(requests.is_entry & (requests.work != Work.BACKGROUND))
    views = np.zeros(len(spans.rows), int)
    views[entries] = View.SERVICE
    views[requests.naming[entries]] |= View.ENDPOINT
    work = np.where(views, requests.work[requests.entries], Work.BACKGROUND)
    outcome = np.where(views, requests.outcome[requests.entries], Outcome.SUCCEEDED)
    name = encode((each.name for each in spans.shapes), names)[spans.rows["shape"]]
    kind = spans.column("recorded_kind")
    recorded = encode((each.recorded_name or each.name for each in spans.shapes), {})
    _, classes = combine(recorded[spans.rows["shape"]], kind)
    is_alike = np.bincount(classes, views)[classes] > 0
    at = np.flatnonzero(is_alike | (kind == Kind.SERVER) | (kind == Kind.CONSUMER))
    columns = name, kind, spans.rows["has_error_status"], views, work, outcome
    return np.array([at, *(each[at] for each in columns)], int)


def _lack_their_call(spans: Spans, requests: RequestColumns) -> Array:
    """Return a mask of the server spans without a parent whose trace began in another service."""
    is_cut = np.asarray(requests.lacks_parent & (spans.column("kind") == Kind.SERVER))
    if is_cut.any():
        # Rows are in time order.
        _, firsts, traces = np.unique(
            spans.rows["trace_low"], return_index=True, return_inverse=True
        )
        services = encode((each.service for each in spans.origins), {})[
            spans.rows["origin"]
        ]
        is_cut &= services != services[firsts[traces]]
    return is_cut


def _of_calls(spans: Spans, requests: RequestColumns, names: dict[str, int]) -> Array:
    """Like `_of_requests`, for the calls whose status may not show their outcome."""
    kind = spans.column("recorded_kind")
    is_server = spans.column("kind") == Kind.SERVER
    is_called = requests.is_entry & requests.has_parent & is_server
    is_marked = spans.rows["has_error_status"]
    has_error_status = is_marked | (is_marked & (kind == Kind.CLIENT))[requests.parents]
    # A callee may succeed after its caller has given up.
    is_too_late = (spans.rows["failed"] & (kind == Kind.CLIENT))[requests.parents]
    is_too_late &= requests.outcome == Outcome.SUCCEEDED
    outcome = np.where(is_too_late, Outcome.FAILED, requests.outcome)
    outcome[is_too_late & requests.is_excused[requests.parents]] = Outcome.REJECTED
    is_unclear = np.where(
        has_error_status,
        outcome == Outcome.REJECTED,
        (outcome != Outcome.SUCCEEDED) | (spans.rows["weight"] != 1),
    )
    is_cut = _lack_their_call(spans, requests)
    is_counted = (is_called & is_unclear) | is_cut
    at = np.flatnonzero(is_counted & (requests.work != Work.BACKGROUND))
    callers = encode(
        (qualified_name(e.name, e.namespace) for e in spans.origins), names
    )
    name = callers[spans.rows["origin"][requests.parents]]
    name[is_cut] = names.setdefault(UNKNOWN_CALLER, len(names))
    views = np.full(len(kind), View.CALL)
    columns = name, kind, has_error_status, views, requests.work, outcome
    return np.array([at, *(each[at] for each in columns)], int)


def _of_unserved_calls(
    spans: Spans, requests: RequestColumns, names: dict[str, int]
) -> Array:
    """Like `_of_calls`, for the client spans that have no child."""
    is_marked = spans.rows["has_error_status"]
    is_failed = spans.rows["failed"] & ~requests.is_excused
    is_unclear = (is_failed != is_marked) & (
        spans.column("recorded_kind") == Kind.CLIENT
    )
    is_unclear[requests.parents[requests.has_parent]] = False
    at = np.flatnonzero(is_unclear)
    peers = (spans.shapes[each].peer for each in spans.rows["shape"][at].tolist())
    outcome = np.where(is_failed[at], Outcome.FAILED, Outcome.SUCCEEDED)
    columns = encode(peers, names), Kind.CLIENT, is_marked[at], View.CALL, Work.SERVED
    return np.array(np.broadcast_arrays(at, *columns, outcome), int)


def _of_deliveries(
    spans: Spans, requests: RequestColumns, names: dict[str, int]
) -> Array:
    """Like `_of_calls`, for the consumer spans that are not one message with their own status."""
    is_marked = spans.rows["has_error_status"]
    at = np.flatnonzero(spans.column("recorded_kind") == Kind.CONSUMER)
    at = at[
        (requests.work[at] != Work.SERVED)
        | (requests.messages.batch_sizes[at] > 1)
        | ((requests.outcome[at] == Outcome.FAILED) != is_marked[at])
    ]
    queues = (spans.shapes[each].queue for each in spans.rows["shape"][at].tolist())
    columns = encode(queues, names), Kind.CONSUMER, is_marked[at], View.CALL
    work, outcome = requests.work[at], requests.outcome[at]
    return np.array(np.broadcast_arrays(at, *columns, work, outcome), int)
