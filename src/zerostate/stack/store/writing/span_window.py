"""Detection of spans that a client sends again, in the same batch or in another."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import repeat
from operator import getitem
from threading import Condition
from typing import Final, Protocol, final

import numpy as np

from zerostate.semconv.attributes import PEER_ID, REPORTED_UNFINISHED
from zerostate.stack.otlp.column_decoder import ValidRequests, decode_requests
from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_selection import request_of
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.writing.merge_copies import identities
from zerostate.units import NS_PER_S

WINDOW_SPANS: Final = 500_000
"""The number of later spans within which a copy is reliably detected, with the default memory."""

_BUCKETS: Final = 2**15
_SLOTS: Final = 38
"""Hashes per bucket. The table takes 10 MB; smaller buckets would fill less evenly.

A hash is evicted by the 38th later one in its bucket. That happens within 500,000 spans
to one hash in a million, and within a million spans to one in ten.
"""

_MAX_RECENT: Final = 4096
"""Hashes that `add` collects before it inserts them, which has a high fixed cost."""

_PEER_KEY: Final = b"\x0a%c%b" % (len(PEER_ID), PEER_ID.encode())
"""The encoded key of the resource attribute that identifies a peer of the task network."""

_UNFINISHED_KEY: Final = REPORTED_UNFINISHED.encode()
"""Marks the resource of a snapshot, which must not displace the peer's finished span."""

_MINUTE_NS: Final = 60 * NS_PER_S


class StoredSpans(Protocol):
    """The spans that an earlier process has stored, whose hashes are unknown."""

    def may_contain(self, requests: ValidRequests) -> bool: ...

    def contains(self, columns: Columns) -> Numbers: ...


@final
class SpanWindow:
    """A bounded set of the 64-bit hashes of recently stored spans. Thread-safe.

    A hash covers the entire ``Span`` message, so a copy with any new information is
    stored. It is Python's built-in hash, with a per-process secret; a new span collides
    with a probability of about 10**-13.

    A peer's span may arrive twice with different contents: from the peer, and redacted or
    clock-corrected from its requester. A store merges copies only within one partition, so
    the later copy is dropped if it belongs to another. Such a span takes three slots.
    """

    def __init__(self, earlier: StoredSpans | None = None) -> None:
        self._earlier = earlier
        self._buckets = 1 << (MEMORY.scaled(_BUCKETS) - 1).bit_length()
        self._changed = Condition()
        self._in_flight: dict[int, Numbers] = {}
        self.reset(())

    def reset(self, stored: Sequence[Columns]) -> None:
        """Forget all spans except `stored`."""
        with self._changed:
            self._table = np.zeros((self._buckets, _SLOTS), np.int64)
            self._next_slot = np.zeros(self._buckets, np.uint8)
            self._recent: set[int] = set()
            self.added_spans = 0
            """Spans added since the last reset, including those evicted."""
            self._add(message_hashes(stored))

    def hashes_if_new(self, requests: ValidRequests) -> set[int] | None:
        """Return the spans' hashes for `add`, or None if the requests need `storing`.

        This is cheaper for small requests, but requires that the window has one user.
        """
        data, extents, _ = requests
        if _PEER_KEY in b"".join(extents.resources):
            return None
        if self._earlier and self._earlier.may_contain(requests):
            return None
        ranges = map(slice, extents.starts, extents.ends)
        hashes = set(map(hash, map(getitem, repeat(data), ranges)))
        if len(hashes) < len(extents.starts) or not hashes.isdisjoint(self._recent):
            return None
        keys = np.fromiter(hashes, np.int64, len(hashes))
        slots = self._table.take(keys & (self._buckets - 1), axis=0)
        return None if np.count_nonzero(slots == keys[:, None]) else hashes

    def add(self, hashes: set[int]) -> None:
        """Record that the spans which `hashes_if_new` approved are stored durably."""
        self.added_spans += len(hashes)
        self._recent |= hashes
        if len(self._recent) >= _MAX_RECENT:
            self._insert_recent()

    def _insert_recent(self) -> None:
        if self._recent:
            self._insert(np.fromiter(self._recent, np.int64, len(self._recent)))
            self._recent.clear()

    @contextmanager
    def storing(
        self, bodies: list[bytes], decoded: list[Columns], partition: int | None = None
    ) -> Iterator[tuple[list[bytes], list[Columns]]]:
        """Yield requests and their columns without the spans that are already stored.

        The block must store them durably or raise. Only then do they enter the window;
        until then, a concurrent write of one of them waits. `partition` identifies the
        unit in which the store merges copies; by default it is each span's start minute.
        """
        hashes = message_hashes(decoded)
        rows, anywhere, here = _peer_keys(decoded, partition)
        keys = np.concatenate((hashes, anywhere))
        with self._changed:
            self._changed.wait_for(lambda: not self._is_in_flight(keys))
            self._insert_recent()
            is_new = self._is_new(hashes)
            is_known = np.zeros(0, np.bool_)
            if len(rows):
                is_known = self._contains(anywhere)
                is_new[rows[is_known & ~self._contains(here)]] = False
            self._in_flight[id(hashes)] = keys
        try:
            if decoded and (earlier := self._earlier):
                is_new &= ~np.concatenate([earlier.contains(each) for each in decoded])
            yield (bodies, decoded) if is_new.all() else _select(decoded, is_new)
            with self._changed:
                self._add(hashes[is_new])
                if len(rows):
                    first = is_new[rows] & ~is_known
                    new_keys = np.concatenate((anywhere[first], here[first]))
                    self._insert(np.unique(new_keys))
        finally:
            with self._changed:
                del self._in_flight[id(hashes)]
                self._changed.notify_all()

    def _is_in_flight(self, hashes: Numbers) -> bool:
        return any(np.isin(hashes, other).any() for other in self._in_flight.values())

    def _is_new(self, hashes: Numbers) -> Numbers:
        is_new = np.ones(len(hashes), np.bool_)
        ordered = np.sort(hashes)
        if (ordered[1:] == ordered[:-1]).any():
            is_new[:] = False
            is_new[np.unique(hashes, return_index=True)[1]] = True
        is_new[self._contains(hashes)] = False
        return is_new

    def _contains(self, hashes: Numbers) -> Numbers:
        is_known = np.zeros(len(hashes), np.bool_)
        slots = self._table.take(hashes & (self._buckets - 1), axis=0)
        is_known[np.flatnonzero(slots == hashes[:, None]) // _SLOTS] = True
        return is_known

    def _add(self, hashes: Numbers) -> None:
        self.added_spans += len(hashes)
        self._insert(hashes)

    def _insert(self, hashes: Numbers) -> None:
        if self.added_spans > WINDOW_SPANS:
            self._earlier = None
        while len(hashes):
            buckets = hashes & (self._buckets - 1)
            slots = self._next_slot[buckets]
            self._table[buckets, slots] = hashes
            self._next_slot[buckets] = (slots + 1) % _SLOTS
            # Of several hashes in one bucket, only one got the slot.
            hashes = hashes[self._table[buckets, slots] != hashes]


def message_hashes(decoded: Sequence[Columns]) -> Numbers:
    """Return a hash of each span that is equal only for its identical copies."""
    hashes = [np.empty(0, np.int64)]
    for columns in decoded:
        spans = Spans(*columns.spans)
        base: object = columns.data.base
        data = base if isinstance(base, bytes) else columns.data.tobytes()
        # Lazily, so that each copy is hashed and freed while it is in the CPU cache.
        ranges = map(slice, spans.begin.tolist(), spans.stop.tolist())
        messages = map(getitem, repeat(data), ranges)
        hashes.append(np.fromiter(map(hash, messages), np.int64, len(columns)))
    return np.concatenate(hashes)


def _peer_keys(
    decoded: Sequence[Columns], partition: int | None
) -> tuple[Numbers, Numbers, Numbers]:
    """Return the rows of the spans from peers, and two identities for each of them.

    The first identity is the same in all partitions; the second includes the partition.
    """
    if not any(_PEER_KEY in r for columns in decoded for r in set(columns.resources)):
        return (np.empty(0, np.int64),) * 3
    columns = Columns.join(decoded)
    is_peer = np.array(
        [_PEER_KEY in r and _UNFINISHED_KEY not in r for r in columns.resources]
    )
    rows = np.flatnonzero(is_peer[Spans(*columns.spans).resource])
    anywhere = identities(columns)[rows].view(np.int64)
    minutes = (columns.starts()[rows] // np.uint64(_MINUTE_NS)).view(np.int64)
    return rows, anywhere, anywhere + 1 + (minutes if partition is None else partition)


def _select(
    decoded: list[Columns], is_selected: Numbers
) -> tuple[list[bytes], list[Columns]]:
    if not is_selected.any():
        return [], []
    bodies = [request_of(Columns.join(decoded), np.flatnonzero(is_selected))]
    return bodies, decode_requests(bodies)[0]
