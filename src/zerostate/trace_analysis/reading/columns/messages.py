"""The model of a message: which spans send one, which deliver it, and which only wait.

A message is one successful send. A delivery is an attempt to process it, and is tied to the
send by a parent or a link. A batch has a delivery for each link. The deliveries of one
message to one consumer are one job, which has the outcome of the last.
"""

import re
from functools import cached_property
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.trace_analysis.reading.columns.arrays import combine, encode, largest_of
from zerostate.trace_analysis.reading.columns.spans import (
    MARGIN_S,
    Array,
    Spans,
    find,
    is_root,
)
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.tables.message_keys import (
    DEAD_LETTER_QUEUES,
    FAILURE_QUEUES,
)

_ROUNDING_S: Final = 0.002
"""Node.js records the starts of spans in whole milliseconds."""

_MAX_UNPROVEN_ATTEMPTS: Final = 10
"""More failed spans below one missing parent are the jobs of a process, not of one message."""

_MIN_BULK_DELIVERIES: Final = 3


class Deliveries(NamedTuple):
    """The deliveries among some spans. A batch has several.

    Attributes:
        at: The index of the delivering span.
        senders: The key of the span that may have sent the message, or 0.
        sends: The index of that span, or -1 if it is not among the spans.
        counts: The number of its messages, since a batch may have several of one send.
        is_link: Whether a link names the sender.
        is_certain: Whether it is a delivery even if its sender is never found.
    """

    at: Array
    senders: Array
    sends: Array
    counts: Array
    is_link: Array
    is_certain: Array


class Attempts(NamedTuple):
    """Deliveries, as `next_attempts` compares them.

    Attributes:
        consumers: A code for the consumer.
        senders: A number for the send, or 0.
        is_sent: Whether that number is known to stand for a send.
        has_failed: Whether it has failed, or says that it will be repeated.
    """

    consumers: Array
    senders: Array
    message_ids: Array
    is_sent: Array
    starts_s: Array
    ends_s: Array
    has_failed: Array


def are_shared(values: Array) -> Array:
    """Return a mask of the values other than 0 that occur more than once."""
    ordered = np.sort(values[values != 0])
    return np.asarray(find(ordered[1:][ordered[1:] == ordered[:-1]], values) >= 0)


def next_attempts(attempts: Attempts) -> Array:
    """Return the index of the delivery that repeats each one, or -1.

    Many consumers catch their errors, so a message with a sender and an id can be repeated
    without a failure. Without an id, one span may have sent many messages. Its deliveries
    are then attempts only if each follows a failure.
    """
    following = np.full(len(attempts.senders), -1)
    # Most messages are delivered once, and need not be sorted by all keys.
    at = np.flatnonzero(are_shared(attempts.senders + attempts.message_ids))
    keys = [each[at] for each in attempts[:3]]
    order = at[np.lexsort((attempts.starts_s[at], *keys))]
    earlier, later = order[:-1], order[1:]
    is_same = np.all([each[earlier] == each[later] for each in attempts[:3]], axis=0)
    runs = np.cumsum(~is_same)[is_same]
    earlier, later = earlier[is_same], later[is_same]
    has_failed = attempts.has_failed[earlier]
    lacks_id = attempts.message_ids[earlier] == 0
    is_after = attempts.starts_s[later] >= attempts.ends_s[earlier] - _ROUNDING_S
    # A consumer that often gets several messages from one span also gets some that all fail.
    consumers = attempts.consumers[earlier]
    is_bulk = (
        np.bincount(consumers, ~has_failed & lacks_id)[consumers]
        >= _MIN_BULK_DELIVERIES
    )
    is_series = ~is_bulk & ~np.isin(runs, runs[~(has_failed & is_after)])
    is_series &= attempts.is_sent[earlier] | (
        np.bincount(runs)[runs] < _MAX_UNPROVEN_ATTEMPTS
    )
    is_repeated = np.where(
        lacks_id, is_series, has_failed | (attempts.senders[earlier] != 0)
    )
    following[earlier[is_repeated]] = later[is_repeated]
    return following


@final
class MessageColumns:
    """The messages of some spans. Masks and counts have an element per span.

    Attributes:
        is_poll: Whether it waits for messages, and processes none itself.
        is_worker: Whether it is a consumer span that processes messages.
    """

    def __init__(self, spans: Spans, parents: Array, entries: Array) -> None:
        """`parents` and `entries` are those of `RequestColumns`."""
        self._spans, self._rows = spans, spans.rows
        self._parents, self._entries = parents, entries
        self._index = np.arange(len(parents))
        self._has_parent = parents != self._index
        self._kind = spans.column("kind")
        self._is_consumer: Array = self._kind == Kind.CONSUMER
        self._may_send = spans.column("is_send", bool)
        self.is_poll: Final = self._polls()
        self.is_worker: Final[Array] = self._is_consumer & ~self.is_poll

    @property
    def may_exist(self) -> bool:
        """Whether any span may send or deliver a message."""
        is_cut = ~self._has_parent & (self._kind <= Kind.INTERNAL)
        return bool(
            len(self._spans.links)
            or (self._may_send | self._is_consumer).any()
            or not is_root(self._rows[is_cut]).all()
        )

    def _with_child(self, is_child: Array) -> Array:
        has_child = np.zeros(len(self._index), bool)
        has_child[self._parents[is_child & self._has_parent]] = True
        return has_child

    def _polls(self) -> Array:
        if not self._is_consumer.any():
            return self._is_consumer
        may_poll = self._is_consumer & self._spans.column("may_poll", bool)
        is_blocking = self._spans.column("is_blocking", bool)
        is_waiting = self._is_consumer | (
            is_blocking & self._spans.column("may_poll", bool)
        )
        is_callback = self._may_send[self._parents] | self._with_child(self._has_parent)
        return np.asarray(may_poll & (self._with_child(is_waiting) | ~is_callback))

    def _codes(self, field: str) -> Array:
        """Return a number for a text of each span's shape, which is 0 for an empty one."""
        texts = (getattr(each, field) for each in self._spans.shapes)
        return np.asarray(encode(texts, {"": 0})[self._rows["shape"]])

    @cached_property
    def _queues(self) -> Array:
        return self._codes("queue")

    @cached_property
    def _services(self) -> Array:
        names = ((each.environment, each.service) for each in self._spans.origins)
        return np.asarray(encode(names, {})[self._rows["origin"]])

    @cached_property
    def _is_like_parent(self) -> Array:
        """A mask of the spans that have the service and the queue of their parent."""
        return np.asarray(
            self._has_parent
            & (self._services == self._services[self._parents])
            & (self._queues == self._queues[self._parents])
        )

    @cached_property
    def _links(self) -> tuple[Array, Array, Array, Array]:
        """For each distinct link: its span, the key that it names, the index of that or -1, and its count."""
        links, counts = np.unique(self._spans.links, axis=0, return_counts=True)
        owners, targets = (find(self._rows["key"], keys) for keys in links.T)
        is_kept = owners >= 0
        return owners[is_kept], links[is_kept, 1], targets[is_kept], counts[is_kept]

    @cached_property
    def sends(self) -> Array:
        """The indexes of the spans that have sent a message.

        Of nested spans, the innermost count. A span that links to others of its own process
        only passes on the messages that those have created.
        """
        is_send = self._may_send & ~self._rows["failed"]
        if is_send.any():
            is_send &= ~self._with_child(self._may_send & self._is_like_parent)
            owners, _, targets, _ = self._links
            origins, names = self._rows["origin"], self._codes("name")
            is_creation = (targets >= 0) & self._may_send[targets]
            is_creation &= origins[owners] == origins[targets]
            is_creation &= names[owners] != names[targets]
            is_creation &= self._queues[owners] == self._queues[targets]
            is_send[owners[is_creation]] = False
        return np.flatnonzero(is_send)

    @cached_property
    def wrappers(self) -> Array:
        """For each of `sends`, the index of the span around it that records the same send, or its own."""
        at, above = self.sends, self._parents[self.sends]
        is_only = np.bincount(above, minlength=len(self._index))[above] == 1
        return np.where(
            self._may_send[above] & self._is_like_parent[at] & is_only, above, at
        )

    @cached_property
    def _is_inner(self) -> Array:
        """A mask of the workers that a second instrumentation has recorded, or that are steps of a batch."""
        is_nested = self.is_worker & self.is_worker[self._parents]
        return np.asarray(is_nested & self._is_like_parent & (self._queues != 0))

    @cached_property
    def reporters(self) -> Array:
        """For each span, the index of the one that has the outcome of its delivery.

        A framework may catch an error before the span of its client library sees it.
        """
        at = np.flatnonzero(self._is_inner & (self.batch_sizes[self._parents] == 1))
        at = at[largest_of(self._parents[at], at)]
        at = at[self._rows["failed"][at]]
        reporters = self._index.copy()
        reporters[self._parents[at]] = at
        return reporters

    @cached_property
    def deliveries(self) -> Deliveries:
        """The deliveries. Those of other spans than workers count only if their send is found."""
        rows, is_worker = self._rows, self.is_worker
        lacks_parent = ~self._has_parent & ~is_root(rows)
        is_handed = self._has_parent & self._may_send[self._parents]
        may_deliver = (self._entries == self._index) & ~self._may_send
        is_orphan = lacks_parent & (self._is_consumer | (self._kind <= Kind.INTERNAL))
        has_sender = (is_handed & may_deliver) | is_orphan

        owners, keys, targets, _ = self._links
        is_link = (targets < 0) | self._may_send[targets]
        is_link &= ~self._may_send[owners] & (keys != rows["parent"][owners])
        owners, keys, targets, counts = (each[is_link] for each in self._links)
        has_links = np.bincount(owners, minlength=len(rows)) > 0
        is_inner = self._is_inner
        is_certain = is_worker & ~self._with_child(is_inner & has_links)
        is_single = is_certain & (is_handed | ~(has_links | is_inner))

        at = np.flatnonzero(has_sender | is_single)
        senders = np.where(has_sender[at], rows["parent"][at], np.uint64(0))
        return Deliveries(
            at=np.append(at, owners),
            senders=np.append(senders, keys),
            sends=np.append(np.where(is_handed[at], self._parents[at], -1), targets),
            counts=np.append(np.ones(len(at), int), counts),
            is_link=np.arange(len(at) + len(owners)) >= len(at),
            is_certain=np.append(is_single[at], (is_certain & ~is_handed)[owners]),
        )

    @cached_property
    def batch_sizes(self) -> Array:
        """The number of messages that each span processes, and at least 1."""
        if not (len(self._spans.links) and self.is_worker.any()):
            return np.ones(len(self._index), int)
        counts = self.deliveries.counts * self.deliveries.is_certain
        sizes = np.bincount(self.deliveries.at, counts, len(self._index))
        return np.asarray(np.maximum(sizes, 1), int)

    @cached_property
    def _has_failed(self) -> Array:
        is_marked = self._spans.column("is_retried", bool)
        return np.asarray(self.is_worker & (self._rows["failed"] | is_marked))

    @cached_property
    def resends(self) -> Array:
        """The indexes of the sends with which a failed job returns its own message to its queue."""
        if not self._has_failed.any():
            return self._index[:0]
        jobs, ids = self._entries[self.sends], self._rows["message_id"]
        at, jobs = self.sends[self._has_failed[jobs]], jobs[self._has_failed[jobs]]
        # Without ids, only the send of the job's own message tells a retry from another job.
        originals = self._index.copy()
        known = self.deliveries.sends >= 0
        originals[self.deliveries.at[known]] = self.deliveries.sends[known]
        originals, names, queues = originals[jobs], self._codes("name"), self._queues
        is_alike = (originals != jobs) & (names[at] == names[originals])
        is_alike &= (queues[at] == 0) | (queues[at] == queues[originals])
        is_alike |= self._spans.column("is_retried", bool)[jobs]
        has_ids = (ids[at] != 0) & (ids[jobs] != 0)
        is_same = np.where(has_ids, ids[at] == ids[jobs], is_alike)
        is_same &= (self.batch_sizes[jobs] == 1) & ~self._is_dead_letter[at]
        at, jobs = at[is_same], jobs[is_same]
        return np.asarray(at[largest_of(jobs, at)])

    @cached_property
    def awaits_retry(self) -> Array:
        """A mask of the workers that say that their job will run again, or send it anew."""
        is_marked = self._spans.column("is_retried", bool) & self.is_worker
        is_marked[self._entries[self.resends]] = True
        return np.asarray(is_marked)

    @cached_property
    def due_in_s(self) -> Array:
        """The `Schedule.due_in_s` of each of `sends`. A job may record that of its resend."""
        rows, at = self._rows, self.resends
        jobs, due_in_s = self._entries[at], rows["due_in_s"].copy()
        retry_in_s = rows["retry_in_s"][jobs] - (
            rows["start_s"][at] - rows["start_s"][jobs]
        )
        due_in_s[at] = np.where(np.isinf(due_in_s[at]), retry_in_s, due_in_s[at])
        return np.asarray(due_in_s[self.sends])

    @cached_property
    def _is_dead_letter(self) -> Array:
        is_certain, is_possible = (
            np.array(
                [bool(re.search(each, e.queue)) for e in self._spans.shapes], bool
            )[self._rows["shape"]]
            for each in (DEAD_LETTER_QUEUES, FAILURE_QUEUES)
        )
        is_named = is_certain | (is_possible & self._rows["failed"][self._entries])
        return np.asarray(is_named & (self._queues != self._queues[self._entries]))

    @cached_property
    def dead_letters(self) -> Array:
        """The indexes of the sends with which a job gives up a message."""
        at = self.sends
        if not (len(at) and self.is_worker.any()):
            return at[:0]
        return np.asarray(
            at[self._is_dead_letter[at] & self.is_worker[self._entries[at]]]
        )

    def retried(self, *, across_traces: bool) -> Array:
        """Return a mask of the workers that are not the last attempt of their job.

        With `across_traces`, a later attempt counts only within `MARGIN_S`, so that the result
        does not depend on the time range that was read. Without it, traces must be complete.
        """
        rows = self._rows
        if not self.is_worker.any():
            return self.is_worker
        at, senders, sends, counts = (
            e[self.deliveries.is_certain] for e in self.deliveries[:4]
        )
        owners = [self._services[at], self._queues[at], self._codes("group")[at]]
        if not across_traces:
            owners.append(np.unique(rows["trace_low"][at], return_inverse=True)[1])
        starts_s = rows["start_s"][at]
        ends_s = starts_s + rows["time_s"][at]
        following = next_attempts(
            Attempts(
                combine(*owners)[1],
                # The missing parent of a span without a queue may well be its process.
                np.where((sends >= 0) | (self._queues[at] != 0), senders, np.uint64(0)),
                rows["message_id"][at],
                sends >= 0,
                starts_s,
                ends_s,
                self._has_failed[at],
            )
        )
        is_repeated = following >= 0
        if across_traces:
            is_repeated &= starts_s[following] - ends_s <= MARGIN_S
        repeated = np.bincount(at, is_repeated * counts, len(rows))
        return np.asarray(self.awaits_retry | (repeated == self.batch_sizes))
