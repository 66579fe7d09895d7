"""Holds traces until their time has come, and decides which are kept."""

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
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
    RememberedIds,
)
from zerostate.stack.pipelines.processors.tail_sampling.held_traces import (
    NOWHERE,
    HeldTraces,
    Pieces,
    id_texts,
)
from zerostate.stack.pipelines.processors.tail_sampling.linked import LinkedTraces
from zerostate.stack.pipelines.processors.tail_sampling.policies import Policies
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    TailSamplingSettings,
)
from zerostate.stack.pipelines.processors.tail_sampling.span_predicates import (
    has_evidence,
)
from zerostate.stack.pipelines.processors.tail_sampling.spool import (
    Decision,
    Held,
    Spool,
)
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.store import Accepted
from zerostate.stack.store.request_dedup import KnownRequests

MAX_MORE_TRACES: Final = 50_000
"""Traces above `num_traces` that may wait until there was time to decide: some 15 MB."""

_REPLAYED_AT_ONCE: Final = 4


@dataclass(frozen=True, slots=True, eq=False)
class Decided:
    """What shall become of some traces.

    Attributes:
        decision: The decision, which is on disk.
        kept: Where the spans of the kept ones are.
        dropped: Where those of the others are.
        dropped_spans: How many spans the latter have.
    """

    decision: Decision
    kept: Pieces
    dropped: Pieces
    dropped_spans: int


@final
class Sampler:
    """The state of ``tail_sampling``. For one thread at a time.

    Attributes:
        new: For each request that was taken and not asked about yet, by the identity of
            its `Accepted`, the spans of traces that had been dropped before; None if
            there are none.
    """

    def __init__(
        self, settings: TailSamplingSettings, spool: Spool, clock: Clock
    ) -> None:
        """Hold nothing yet; `restore` takes up what the spool has."""
        self._settings = settings
        self._spool = spool
        self._clock = clock
        self._policies = Policies(
            settings.policies, stops_at_first=settings.sample_on_first_match
        )
        self._tests = (*self._policies.tests, has_evidence)
        self._held = HeldTraces(len(self._tests))
        most, cache = settings.num_traces, settings.decision_cache
        self._kept = RememberedIds(cache.sampled_cache_size or most)
        self._dropped = RememberedIds(cache.non_sampled_cache_size or most)
        self._remembered = max(
            most, cache.sampled_cache_size, cache.non_sampled_cache_size
        )
        self._links = LinkedTraces(most)
        self._last_request = spool.last_request()
        self._decision_numbers = count(1)
        self._decisions: deque[tuple[int, int]] = deque()
        """Numbers of remembered decisions, and how many traces each is about."""
        self.new: dict[int, SpanBatch | None] = {}

    @property
    def is_crowded(self) -> bool:
        """Whether there are more traces than shall wait."""
        return len(self._held) > self._settings.num_traces

    def restore(self, known: KnownRequests) -> tuple[int, Decided | None]:
        """Take up what the spool has; what is in it waits for as long again.

        Args:
            known: Hears of the requests.

        Returns:
            How many spans are held, and what was decided and not carried out.
        """
        at, unfinished = 0, None
        for decision in self._spool.decisions():
            at = self._replay(at, decision.last_request, known)
            ids = id_texts(decision.traces)
            rows = np.fromiter(map(self._held.row, ids), np.int64, len(ids))
            is_here = rows != NOWHERE
            decided = self._carry_out(
                decision, rows[is_here], decision.is_kept[is_here]
            )
            if not decision.is_done:
                unfinished = decided
        self._replay(at, self._last_request, known)
        return self._held.span_count, unfinished

    def take(self, bodies: Sequence[bytes]) -> list[Accepted | OtlpDecodeError]:
        """Hold the spans of requests, and say what became of each.

        Raises:
            StoreUnavailableError: There is no room on the disk, or too many traces wait.
        """
        more = 0 if self._settings.block_on_overflow else MAX_MORE_TRACES
        if len(self._held) > self._settings.num_traces + more:
            raise StoreUnavailableError(
                f"{len(self._held)} traces wait for tail_sampling, whose num_traces is "
                f"{self._settings.num_traces}; try again later"
            )
        columns, outcomes = decode_requests(bodies)
        accepted = [
            one if isinstance(one, OtlpDecodeError) else Accepted(*one)
            for one in outcomes
        ]
        taken = [
            (_without_rejected(body, one), one)
            for body, one in zip(bodies, accepted, strict=True)
            if isinstance(one, Accepted) and one.span_count
        ]
        if taken:
            of_each = [one.span_count for _, one in taken]
            spans = Columns.join(columns)
            held = _as_held([one for one, _ in taken], columns)
            numbers = self._spool.append(held)
            self._last_request = numbers[-1]
            counts = of_each if len(held) > 1 else [len(spans)]
            is_late = self._hold(spans, np.repeat(numbers, counts))
            ends = np.cumsum(of_each)
            for (_, one), end in zip(taken, ends.tolist(), strict=True):
                rows = np.arange(end - one.span_count, end)
                late = rows[is_late[rows]]
                self.new[id(one)] = SpanBatch(spans, late) if len(late) else None
        return accepted

    def with_evidence(self) -> Pieces:
        """Return where the spans of those tasks are that are decided about next."""
        rows = self._due(self._clock.monotonic_ns())
        return self._held.pieces(rows[self._held.traces(rows).is_met[:, -1]])

    def decide(self, failing: Collection[bytes]) -> Decided | None:
        """Decide about the traces whose time has come; None if there is none.

        Args:
            failing: Traces that are kept in any case.

        Raises:
            StoreUnavailableError: It cannot be written down; nothing was decided.
        """
        now_ns = self._clock.monotonic_ns()
        rows = self._due(now_ns)
        if not len(rows):
            return None
        traces = self._held.traces(rows)
        ids = id_texts(traces.ids)
        is_kept = self._held.is_kept[rows]
        if failing:
            is_kept |= np.fromiter((one in failing for one in ids), bool, len(ids))
        asked = (~is_kept).nonzero()[0]
        if most := self._settings.maximum_trace_size_bytes:
            asked = asked[traces.size_bytes[asked] <= most]
        of_tests = traces[asked]
        is_kept[asked] = self._policies.decide(of_tests, now_ns)
        linked = self._keep_linked(ids, is_kept) if self._links else []
        decision = Decision(
            next(self._decision_numbers), self._last_request, traces.ids, is_kept
        )
        self._spool.decide(decision)
        # Only now: without room on the disk, all of this is decided anew.
        self._held.is_kept[linked] = True
        for one in ids if self._links else ():
            self._links.forget(one)
        return self._carry_out(decision, rows, is_kept)

    def finish(self) -> None:
        """Note that all kept spans of the last decision have been handed on."""
        first = self._held.first_request()
        remembered = sum(traces for _, traces in self._decisions)
        while remembered - self._decisions[0][1] > self._remembered:
            remembered -= self._decisions.popleft()[1]
        self._spool.finish(
            self._last_request + 1 if first is None else first,
            self._decisions[0][0],
        )

    def _due(self, now_ns: int) -> Numbers:
        """Return the rows to decide about now."""
        most = self._settings.num_traces
        if self.is_crowded:
            # A tenth more, or the next request would make another round necessary.
            most -= most // 10
        rows = self._held.due(now_ns, most)
        if not self._links or self.is_crowded:
            return rows
        is_due = np.ones(len(rows), bool)
        for place, (row, trace) in enumerate(
            zip(rows.tolist(), id_texts(self._held.ids[rows]), strict=True)
        ):
            others = [self._held.row(one) for one in self._links.of(trace)]
            due_ns = [int(self._held.due_ns[one]) for one in others if one != NOWHERE]
            # For as long again at most: each may be linked with another, and so on.
            last_ns = int(self._held.arrival_ns[row]) + 2 * self._settings.decision_wait
            later_ns = min(max(due_ns, default=0), last_ns)
            if later_ns > now_ns:
                self._held.due_ns[row] = later_ns
                is_due[place] = False
        return rows[is_due]

    def _keep_linked(self, ids: list[bytes], is_kept: Numbers) -> list[int]:
        """Keep all that is linked with what is kept.

        Returns:
            The rows of those that are to be kept when their time comes.
        """
        places = {one: place for place, one in enumerate(ids) if self._links.of(one)}
        for one, place in places.items():
            is_kept[place] |= bool(self._kept.among(self._links.of(one)))
        kept = [one for one, place in places.items() if is_kept[place]]
        later: list[int] = []
        while kept:
            for other in self._links.of(kept.pop()):
                if other not in places:
                    if (row := self._held.row(other)) != NOWHERE:
                        later.append(row)
                elif not is_kept[places[other]]:
                    is_kept[places[other]] = True
                    kept.append(other)
        return later

    def _carry_out(
        self, decision: Decision, rows: Numbers, is_kept: Numbers
    ) -> Decided:
        """Hold traces no longer that were decided about, and remember it."""
        held = self._held
        decided = Decided(
            decision,
            held.pieces(rows[is_kept]),
            held.pieces(rows[~is_kept]),
            held.span_count_of(rows[~is_kept]),
        )
        held.remove(rows)
        self._kept.add(id_texts(decision.traces[decision.is_kept]))
        self._dropped.add(id_texts(decision.traces[~decision.is_kept]))
        self._decisions.append((decision.id, len(decision.traces)))
        self._decision_numbers = count(decision.id + 1)
        return decided

    def _replay(self, after: int, last: int, known: KnownRequests) -> int:
        """Hold the spans of requests in the spool; return the number of the last."""
        while requests := self._spool.requests(after, last, _REPLAYED_AT_ONCE):
            numbers, bodies = zip(
                *(
                    (number, one)
                    for number, held in requests
                    for one in held.requests()
                ),
                strict=True,
            )
            columns, outcomes = decode_requests(bodies)
            counts = []
            for body, one in zip(bodies, outcomes, strict=True):
                counts.append(0 if isinstance(one, OtlpDecodeError) else one[0])
                if not isinstance(one, OtlpDecodeError):
                    known.add(body, Accepted(*one))
            if columns:
                self._hold(Columns.join(columns), np.repeat(numbers, counts))
            after = numbers[-1]
        return max(after, last)

    def _hold(self, columns: Columns, requests: Numbers) -> Numbers:
        """Add spans to their traces; return which belong to traces that were dropped."""
        now_ns = self._clock.monotonic_ns()
        due_ns = now_ns + self._settings.decision_wait

        def wanted(new: list[bytes]) -> list[bytes]:
            if dropped := self._dropped.among(new):
                new = [one for one in new if one not in dropped]
            late.extend(self._kept.among(new))
            return new

        late: list[bytes] = []
        spans = SpanBatch(columns, np.arange(len(columns)))
        is_met = (test(spans) for test in self._tests)
        rows = self._held.add(
            columns, requests, is_met, wanted, now_ns=now_ns, due_ns=due_ns
        )
        late_rows = [self._held.row(one) for one in late]
        self._held.is_kept[late_rows] = True
        self._held.due_ns[late_rows] = now_ns
        if wait_ns := self._settings.decision_wait_after_root_received:
            roots = rows[(spans.spans.parent_id == columns.zeros) & (rows != NOWHERE)]
            sooner = np.minimum(self._held.due_ns[roots], now_ns + wait_ns)
            self._held.due_ns[roots] = sooner
        if columns.links.size:
            self._links.add(_links(columns))
        is_late: Numbers = rows == NOWHERE
        return is_late


def _links(columns: Columns) -> Iterable[tuple[bytes, bytes]]:
    spans, links = Spans(*columns.spans), Links(*columns.links)
    own = np.repeat(spans.trace_id, spans.links)
    return zip(
        *(columns.values(one, "V16").tolist() for one in (own, links.trace_id)),
        strict=True,
    )


def _as_held(bodies: list[bytes], columns: list[Columns]) -> list[Held]:
    """Return requests as one, with what was read of them, if they can be read as they are."""
    sizes = tuple(map(len, bodies))
    if len(columns) > 1 or columns[0].zeros != sum(sizes):
        return list(map(Held, bodies))
    body = columns[0].data[: sum(sizes)].tobytes()
    return [Held(body, sizes, pack_columns(columns[0]))]


def _without_rejected(body: bytes, accepted: Accepted) -> bytes:
    return decode_protobuf(body).batch.payload if accepted.rejected_spans else body
