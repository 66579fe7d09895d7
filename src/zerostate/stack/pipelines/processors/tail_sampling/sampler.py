"""Tail sampling state: pending traces, decisions and recovery from the spool."""

from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Final, final

import numpy as np

from zerostate.clock import Clock
from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.otlp import decode_protobuf
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Links, Spans
from zerostate.stack.otlp.decode_cache import pack_columns
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.pipelines.processors.tail_sampling.decision_cache import (
    DecisionIdCache,
)
from zerostate.stack.pipelines.processors.tail_sampling.link_graph import TraceLinkGraph
from zerostate.stack.pipelines.processors.tail_sampling.pending_traces import (
    NO_ROW,
    PendingTraces,
    SpoolLocations,
    ids_as_bytes,
)
from zerostate.stack.pipelines.processors.tail_sampling.policies import (
    PolicyEvaluator,
    TraceAggregates,
)
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    TailSamplingSettings,
)
from zerostate.stack.pipelines.processors.tail_sampling.span_predicates import (
    has_evidence,
    is_of_job,
)
from zerostate.stack.pipelines.processors.tail_sampling.spool import (
    Decision,
    Spool,
    SpoolEntry,
)
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.store import Accepted
from zerostate.stack.store.writing.request_dedup import RequestCache

MAX_OVERFLOW_TRACES: Final = 50_000
"""Number of traces allowed above `num_traces` until the next decision round: about 15 MB."""

_REPLAY_BATCH_SIZE: Final = 4

_IS_JOB: Final = -2
_HAS_EVIDENCE: Final = -1
"""The columns of the predicates that follow those of the policies."""


@dataclass(frozen=True, slots=True, eq=False)
class DecisionResult:
    """A persisted decision with the spool locations of its traces.

    Attributes:
        decision: The decision.
        kept: Locations of the sampled traces.
        dropped: Locations of the other traces.
        dropped_spans: Number of spans in `dropped`.
    """

    decision: Decision
    kept: SpoolLocations
    dropped: SpoolLocations
    dropped_spans: int


@final
class Sampler:
    """The state of ``tail_sampling``. Not thread-safe.

    Attributes:
        late_drops: For each accepted request, keyed by the `id` of its `Accepted`, the
            spans of already dropped traces, or None. The caller pops each entry.
    """

    def __init__(
        self, settings: TailSamplingSettings, spool: Spool, clock: Clock
    ) -> None:
        """Create an empty sampler. Call `restore` to recover the spool's content."""
        self._settings = settings
        self._spool = spool
        self._clock = clock
        self._policies = PolicyEvaluator(
            settings.policies, stops_at_first=settings.sample_on_first_match
        )
        self._predicates = (*self._policies.predicates, is_of_job, has_evidence)
        self._pending = PendingTraces(len(self._predicates))
        max_traces, cache = settings.num_traces, settings.decision_cache
        self._kept = DecisionIdCache(cache.sampled_cache_size or max_traces)
        self._kept_at_random: defaultdict[float, DecisionIdCache] = defaultdict(
            partial(DecisionIdCache, cache.sampled_cache_size or max_traces)
        )
        """Kept traces by probability, so that their late spans get the same weight."""
        self._dropped = DecisionIdCache(cache.non_sampled_cache_size or max_traces)
        self._cache_size = max(
            max_traces, cache.sampled_cache_size, cache.non_sampled_cache_size
        )
        self._links = TraceLinkGraph(max_traces)
        self._last_request = spool.last_request()
        self._decision_ids = count(1)
        self._decisions: deque[tuple[int, int]] = deque()
        """Id and trace count of each cached decision."""
        self.late_drops: dict[int, SpanBatch | None] = {}

    @property
    def is_over_capacity(self) -> bool:
        return len(self._pending) > self._settings.num_traces

    def restore(self, known: RequestCache) -> tuple[int, DecisionResult | None]:
        """Recover the pending traces from the spool and restart their ``decision_wait``.

        Args:
            known: Receives the recovered requests, so that retries are deduplicated.

        Returns:
            The number of pending spans, and the decision that was not fully applied, if
                any.
        """
        position, unfinished = 0, None
        for decision in self._spool.decisions():
            position = self._replay(position, decision.last_request, known)
            ids = ids_as_bytes(decision.traces)
            rows = np.fromiter(map(self._pending.row, ids), np.int64, len(ids))
            is_pending = rows != NO_ROW
            decided = self._apply(
                decision, rows[is_pending], decision.is_kept[is_pending]
            )
            if not decision.is_done:
                unfinished = decided
        self._replay(position, self._last_request, known)
        return self._pending.span_count, unfinished

    def take(self, bodies: Sequence[bytes]) -> list[Accepted | OtlpDecodeError]:
        """Spool the spans of `bodies` and return an outcome per request.

        Raises:
            StoreUnavailableError: The disk is full, or too many traces are pending.
        """
        overflow = 0 if self._settings.block_on_overflow else MAX_OVERFLOW_TRACES
        if len(self._pending) > self._settings.num_traces + overflow:
            raise StoreUnavailableError(
                f"tail_sampling has {len(self._pending)} pending traces, but num_traces is "
                f"{self._settings.num_traces}; retry later"
            )
        columns, outcomes = decode_requests(bodies)
        accepted = [
            outcome if isinstance(outcome, OtlpDecodeError) else Accepted(*outcome)
            for outcome in outcomes
        ]
        valid = [
            (_without_rejected(body, outcome), outcome)
            for body, outcome in zip(bodies, accepted, strict=True)
            if isinstance(outcome, Accepted) and outcome.span_count
        ]
        if valid:
            span_counts = [outcome.span_count for _, outcome in valid]
            spans = Columns.join(columns)
            spooled = _spool_entries([body for body, _ in valid], columns)
            request_ids = self._spool.append(spooled)
            self._last_request = request_ids[-1]
            counts = span_counts if len(spooled) > 1 else [len(spans)]
            is_late = self._hold(spans, np.repeat(request_ids, counts))
            ends = np.cumsum(span_counts)
            for (_, outcome), end in zip(valid, ends.tolist(), strict=True):
                rows = np.arange(end - outcome.span_count, end)
                late = rows[is_late[rows]]
                self.late_drops[id(outcome)] = (
                    SpanBatch(spans, late) if len(late) else None
                )
        return accepted

    def with_evidence(self) -> SpoolLocations:
        """Return the locations of the due traces whose task evidence can decide their fate."""
        rows = self._due(self._clock.monotonic_ns())
        matches = self._pending.traces(rows).matches
        return self._pending.spool_locations(
            rows[matches[:, _HAS_EVIDENCE] & ~matches[:, _IS_JOB]]
        )

    def to_examine(self) -> SpoolLocations | None:
        """Return the locations of the due traces, if a policy needs their spans."""
        if not self._policies.reads_work:
            return None
        return self._pending.spool_locations(self._due(self._clock.monotonic_ns()))

    def decide(
        self,
        failing: Collection[bytes],
        has_failed_work: Mapping[bytes, bool] | None = None,
    ) -> DecisionResult | None:
        """Decide the traces that are due, or return None if there are none.

        Args:
            failing: Ids of traces to keep regardless of the policies.
            has_failed_work: The result for each trace of `to_examine`. Others are decided later.

        Raises:
            StoreUnavailableError: The decision cannot be persisted. No trace was decided.
        """
        now_ns = self._clock.monotonic_ns()
        rows, traces = self._decidable(now_ns, has_failed_work)
        if not len(rows):
            return None
        ids = ids_as_bytes(traces.ids)
        is_kept = self._pending.is_kept[rows]
        late = {ids[index]: index for index in is_kept.nonzero()[0].tolist()}
        # A job's trace is the record of its cost and receipts, so peers never sample it either.
        jobs = traces.matches[:, _IS_JOB].nonzero()[0]
        is_kept[jobs] |= ~self._policies.drops(traces[jobs], now_ns)
        if failing:
            is_kept |= np.fromiter(
                (trace_id in failing for trace_id in ids), bool, len(ids)
            )
        candidates = (~is_kept).nonzero()[0]
        if max_bytes := self._settings.maximum_trace_size_bytes:
            candidates = candidates[traces.size_bytes[candidates] <= max_bytes]
        probabilities = is_kept.astype(np.float64)
        for probability, cache in self._kept_at_random.items():
            probabilities[[late[key] for key in cache.lookup(late)]] = probability
        probabilities[candidates] = self._policies.decide(traces[candidates], now_ns)
        is_kept = probabilities > 0
        linked = []
        if self._links:
            linked = self._keep_linked(ids, is_kept)
            sampled = dict(zip(ids, probabilities.tolist(), strict=True))
            sampled |= self._links.share_probabilities(sampled)
            probabilities = np.array(list(sampled.values()))
        decision = Decision(
            next(self._decision_ids),
            self._last_request,
            traces.ids,
            is_kept,
            probabilities,
        )
        self._spool.decide(decision)
        # Change state only after persisting, so that a failed write can be retried.
        self._pending.is_kept[linked] = True
        for trace_id in ids if self._links else ():
            self._links.forget(trace_id)
        return self._apply(decision, rows, is_kept)

    def finish(self) -> None:
        """Mark the last decision as fully forwarded and trim the spool."""
        first = self._pending.first_request()
        cached = sum(traces for _, traces in self._decisions)
        while cached - self._decisions[0][1] > self._cache_size:
            cached -= self._decisions.popleft()[1]
        self._spool.finish(
            self._last_request + 1 if first is None else first,
            self._decisions[0][0],
        )

    def _decidable(
        self, now_ns: int, has_failed_work: Mapping[bytes, bool] | None
    ) -> tuple[Numbers, TraceAggregates]:
        rows = self._due(now_ns)
        traces = self._pending.traces(rows)
        if has_failed_work is None:
            return rows, traces
        results = list(map(has_failed_work.get, ids_as_bytes(traces.ids)))
        traces.has_failed_work[:] = list(map(bool, results))
        examined = np.flatnonzero([each is not None for each in results])
        return rows[examined], traces[examined]

    def _due(self, now_ns: int) -> Numbers:
        """Return the rows that are due, postponing traces that link to pending ones."""
        max_pending = self._settings.num_traces
        if self.is_over_capacity:
            # Evict an extra 10%, or the next request would trigger another round.
            max_pending -= max_pending // 10
        rows = self._pending.due(now_ns, max_pending)
        if not self._links or self.is_over_capacity:
            return rows
        is_due = np.ones(len(rows), bool)
        for index, (row, trace) in enumerate(
            zip(rows.tolist(), ids_as_bytes(self._pending.ids[rows]), strict=True)
        ):
            others = [
                self._pending.row(linked_id) for linked_id in self._links.of(trace)
            ]
            due_ns = [
                int(self._pending.due_ns[other]) for other in others if other != NO_ROW
            ]
            # Cap the extension at one more decision_wait, since links can form chains.
            last_ns = (
                int(self._pending.arrival_ns[row]) + 2 * self._settings.decision_wait
            )
            later_ns = min(max(due_ns, default=0), last_ns)
            if later_ns > now_ns:
                self._pending.due_ns[row] = later_ns
                is_due[index] = False
        return rows[is_due]

    def _keep_linked(self, ids: list[bytes], is_kept: Numbers) -> list[int]:
        """Extend `is_kept` to all traces that are transitively linked to a kept one.

        Returns:
            The rows of linked traces that are not yet due and must be kept later.
        """
        indices = {
            trace_id: index
            for index, trace_id in enumerate(ids)
            if self._links.of(trace_id)
        }
        for trace_id, index in indices.items():
            is_kept[index] |= bool(self._kept.lookup(self._links.of(trace_id)))
        kept = [trace_id for trace_id, index in indices.items() if is_kept[index]]
        later: list[int] = []
        while kept:
            for other in self._links.of(kept.pop()):
                if other not in indices:
                    if (row := self._pending.row(other)) != NO_ROW:
                        later.append(row)
                elif not is_kept[indices[other]]:
                    is_kept[indices[other]] = True
                    kept.append(other)
        return later

    def _apply(
        self, decision: Decision, rows: Numbers, is_kept: Numbers
    ) -> DecisionResult:
        """Remove decided traces from the pending table and cache their decisions."""
        held = self._pending
        decided = DecisionResult(
            decision,
            held.spool_locations(rows[is_kept]),
            held.spool_locations(rows[~is_kept]),
            held.span_count_of(rows[~is_kept]),
        )
        held.remove(rows)
        self._kept.add(ids_as_bytes(decision.traces[decision.is_kept]))
        for probability in set(decision.probabilities[decision.is_kept].tolist()) - {
            1.0
        }:
            is_same = decision.is_kept & (decision.probabilities == probability)
            self._kept_at_random[probability].add(
                ids_as_bytes(decision.traces[is_same])
            )
        self._dropped.add(ids_as_bytes(decision.traces[~decision.is_kept]))
        self._decisions.append((decision.id, len(decision.traces)))
        self._decision_ids = count(decision.id + 1)
        return decided

    def _replay(self, after: int, last: int, known: RequestCache) -> int:
        """Reload the spooled requests in (`after`, `last`] and return the last request id."""
        while requests := self._spool.requests(after, last, _REPLAY_BATCH_SIZE):
            request_ids, bodies = zip(
                *(
                    (request_id, body)
                    for request_id, spooled in requests
                    for body in spooled.requests()
                ),
                strict=True,
            )
            columns, outcomes = decode_requests(bodies)
            counts = []
            for body, outcome in zip(bodies, outcomes, strict=True):
                counts.append(0 if isinstance(outcome, OtlpDecodeError) else outcome[0])
                if not isinstance(outcome, OtlpDecodeError):
                    known.add(body, Accepted(*outcome))
            if columns:
                self._hold(Columns.join(columns), np.repeat(request_ids, counts))
            after = request_ids[-1]
        return max(after, last)

    def _hold(self, columns: Columns, requests: Numbers) -> Numbers:
        """Add spans to their pending traces; return a mask of the spans of dropped traces."""
        now_ns = self._clock.monotonic_ns()
        due_ns = now_ns + self._settings.decision_wait

        def admit(new: list[bytes]) -> list[bytes]:
            if dropped := self._dropped.lookup(new):
                new = [trace_id for trace_id in new if trace_id not in dropped]
            late.extend(self._kept.lookup(new))
            return new

        late: list[bytes] = []
        spans = SpanBatch(columns, np.arange(len(columns)))
        matches = (predicate(spans) for predicate in self._predicates)
        rows = self._pending.add(
            columns, requests, matches, admit, now_ns=now_ns, due_ns=due_ns
        )
        late_rows = [self._pending.row(trace_id) for trace_id in late]
        self._pending.is_kept[late_rows] = True
        self._pending.due_ns[late_rows] = now_ns
        if wait_ns := self._settings.decision_wait_after_root_received:
            roots = rows[(spans.spans.parent_id == columns.zeros) & (rows != NO_ROW)]
            sooner = np.minimum(self._pending.due_ns[roots], now_ns + wait_ns)
            self._pending.due_ns[roots] = sooner
        if columns.links.size:
            self._links.add(_links(columns))
        is_late: Numbers = rows == NO_ROW
        return is_late


def _links(columns: Columns) -> Iterable[tuple[bytes, bytes]]:
    spans, links = Spans(*columns.spans), Links(*columns.links)
    sources = np.repeat(spans.trace_id, spans.links)
    return zip(
        *(
            columns.values(offsets, "V16").tolist()
            for offsets in (sources, links.trace_id)
        ),
        strict=True,
    )


def _spool_entries(bodies: list[bytes], columns: list[Columns]) -> list[SpoolEntry]:
    """Build spool entries; requests decoded on the fast path share one with cached columns."""
    sizes = tuple(map(len, bodies))
    if len(columns) > 1 or columns[0].zeros != sum(sizes):
        return list(map(SpoolEntry, bodies))
    body = columns[0].data[: sum(sizes)].tobytes()
    return [SpoolEntry(body, sizes, pack_columns(columns[0]))]


def _without_rejected(body: bytes, accepted: Accepted) -> bytes:
    return decode_protobuf(body).batch.payload if accepted.rejected_spans else body
