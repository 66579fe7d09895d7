"""The matching of deliveries with their sends and with each other, however far apart they are."""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.queues.table import Lane, Table
from zerostate.trace_analysis.reading.columns.arrays import (
    combine,
    encode,
    largest_of,
    positions_in,
)
from zerostate.trace_analysis.reading.columns.messages import Attempts, next_attempts
from zerostate.trace_analysis.reading.columns.spans import (
    Array,
    find,
    roots,
)

_MIN_REGULAR_DELIVERIES: Final = 5
_MIN_REGULAR_SHARE: Final = 0.1
"""A service that does not say that it consumes a queue must get this much of it."""

_MIN_WORKER_SHARE: Final = 0.5
"""With this share, fewer consumer spans suffice for a queue that has no other consumer."""

_MAX_COPY_DELAY_S: Final = 10
"""The replicas of a service get their copies of a message within this time."""


@final
class Jobs:
    """The jobs among events in time order. Indexes refer to those events.

    Attributes:
        lanes: The queues, with and without their consumers, and their codes.
        queues: For each event, the code of the queue that it names.
        members: The deliveries of all jobs, and the sends of their retries.
        owners: The job of each of these, as an index in the following arrays.
        firsts: The first delivery of each job, as `lasts` has the last.
        sends: The send of each job's message, or -1.
        codes: The lane of each job.
    """

    def __init__(self, events: Table, consumers: Collection[Lane] | None) -> None:
        """`consumers` are the lanes that are known from earlier events.

        With None, every receiver is a consumer, since a few traces cannot show which are regular.
        """
        lanes = _with_needed_clusters(events.lanes, consumers or ())
        events = events._replace(lanes=lanes)
        self._events, rows = events, events.rows
        self._rows = rows
        self.lanes: Final[dict[Lane, int]] = {}
        self.queues: Final = encode((e.queue for e in events.lanes), self.lanes)[
            rows["lane"]
        ]
        at = np.flatnonzero(~rows["is_send"])
        sends = self._sends_of(at)
        # A span whose parent has sent its message is no batch, whatever it links to.
        handed = rows["key"][at[(sends >= 0) & ~rows["is_link"][at]]]
        self._is_certain: Array = rows["is_certain"].copy()
        self._is_certain[rows["is_link"] & np.isin(rows["key"], handed)] = False
        is_kept = self._is_certain[at] | (sends >= 0)
        at, sends = at[is_kept], sends[is_kept]
        is_kept = ~self._are_redundant(at, sends)
        at, sends = at[is_kept], sends[is_kept]
        codes = self._lanes_of(at, sends)
        if consumers is not None:
            is_kept = self._are_regular(at, sends, codes, consumers)
            at, sends, codes = at[is_kept], sends[is_kept], codes[is_kept]

        above = self._earlier_attempts(at, sends, codes)
        resends, senders = self._resends(at)
        above[resends] = senders
        is_resent = np.isin(sends, resends)
        above[at[is_resent]] = sends[is_resent]
        self.members: Final = np.append(at, resends)
        _, self.owners = combine(roots(above)[self.members])
        own = self.owners[: len(at)]
        firsts, lasts = largest_of(own, -at), largest_of(own, at)
        self.firsts: Final = at[firsts]
        self.lasts: Final = at[lasts]
        self.sends: Final = np.where(is_resent, -1, sends)[firsts]
        self.codes: Final = codes[lasts]

    def count(self, is_counted: Array) -> Array:
        """Return how many deliveries of each job are in a mask of the events."""
        is_counted = is_counted & ~self._rows["is_send"]
        return np.bincount(self.owners, is_counted[self.members], len(self.firsts))

    def are_broadcast(self) -> Array:
        """Return a mask of the jobs whose deliveries are copies for the replicas of a service.

        Without a consumer group, only their regularity tells them from unmarked retries.
        """
        rows, is_delivery = self._rows, ~self._rows["is_send"]
        counts = self.count(is_delivery)
        times_s = rows["start_s"][self.lasts] - rows["start_s"][self.firsts]
        is_copied = (counts > 1) & (times_s < _MAX_COPY_DELAY_S)
        if not is_copied.any():
            return np.asarray(is_copied)
        examples, _ = combine(self.owners, rows["process"][self.members])
        is_copied &= np.bincount(self.owners[examples]) == counts
        is_copied &= self.count(rows["has_failed"] | rows["is_retry"]) == 0
        shares = np.bincount(self.codes, is_copied)[self.codes]
        return np.asarray(
            is_copied & (2 * shares > np.bincount(self.codes)[self.codes])
        )

    def _resends(self, at: Array) -> tuple[Array, Array]:
        """Return the sends of retries, and the deliveries among `at` that have made them."""
        rows = self._rows
        sends = np.flatnonzero(rows["is_send"] & rows["is_retry"])
        senders = _lookup(rows["key"], at, rows["other"][sends])
        return sends[senders >= 0], senders[senders >= 0]

    def _sends_of(self, at: Array) -> Array:
        """Return the send that each delivery names, or else the only one with its id, or -1."""
        rows = self._rows
        sends = np.flatnonzero(rows["is_send"])
        found = _lookup(rows["key"], sends, rows["other"][at])
        sends = sends[~rows["is_retry"][sends]]
        lost = np.flatnonzero(found < 0)
        found[lost] = _lookup(rows["other"], sends, rows["other"][at[lost]])
        has_id = rows["message_id"] != 0
        lost = np.flatnonzero((found < 0) & (has_id & rows["is_certain"])[at])
        if len(lost):
            ids, sends = (
                rows["message_id"] + self.queues.astype("u8"),
                sends[has_id[sends]],
            )
            _, firsts, counts = np.unique(
                ids[sends], return_index=True, return_counts=True
            )
            found[lost] = _lookup(ids, sends[firsts[counts == 1]], ids[at[lost]])
        return found

    def _are_redundant(self, at: Array, sends: Array) -> Array:
        """Return a mask of the polls and links that name a message beside its worker."""
        is_certain = self._is_certain[at]
        if is_certain.all():
            return ~is_certain
        services = encode(((e.service, e.namespace) for e in self._events.lanes), {})
        _, groups = combine(sends, services[self._rows["lane"][at]])
        return np.asarray(~is_certain & (np.bincount(groups, is_certain) > 0)[groups])

    def _lanes_of(self, at: Array, sends: Array) -> Array:
        """Return the lane of each delivery. Its send names the queue, if that is known."""
        codes, names = self._rows["lane"], self._events.lanes
        consumers, queues = codes[at], codes[np.where(sends < 0, at, sends)]
        has_queue = self._rows["has_queue"][at] & self._rows["has_queue"][sends]
        examples, groups = combine(consumers, queues, has_queue)
        lanes = (
            _lane(
                names[queues[each]], names[consumers[each]], has_queue=has_queue[each]
            )
            for each in examples.tolist()
        )
        return np.asarray(encode(lanes, self.lanes)[groups])

    def _are_regular(
        self, at: Array, sends: Array, codes: Array, consumers: Collection[Lane]
    ) -> Array:
        """Return a mask of the deliveries to consumers, which omits stray links."""
        rows, queues = self._rows, self.queues[np.where(sends < 0, at, sends)]
        is_certain = self._is_certain[at]
        is_declared = is_certain & (~rows["is_link"][at] | (self.queues[at] == queues))
        is_known = np.array([each in consumers for each in self.lanes], bool)
        is_consumer = is_known[codes] | (np.bincount(codes, is_declared)[codes] > 0)
        claimed = {each.queue for each in consumers}
        is_claimed = np.array([each in claimed for each in self.lanes], bool)[queues]
        is_claimed |= np.isin(queues, queues[is_consumer])
        sent = np.bincount(self.queues, rows["is_send"])[queues]
        is_first = ~is_claimed & (
            np.bincount(codes, is_certain)[codes] >= _MIN_WORKER_SHARE * sent
        )
        needed = np.maximum(_MIN_REGULAR_DELIVERIES, _MIN_REGULAR_SHARE * sent)
        return np.asarray(
            is_consumer | is_first | (np.bincount(codes)[codes] >= needed)
        )

    def _earlier_attempts(self, at: Array, sends: Array, codes: Array) -> Array:
        """Return for each event an earlier delivery of the same job, or else itself."""
        rows = self._rows.take(at)
        is_sent = sends >= 0
        _, groups = combine(sends, codes)
        # A batch has no ids, but its messages may have them when they are retried one by one.
        known_ids = np.zeros(len(at), np.uint64)
        np.maximum.at(known_ids, groups, rows["message_id"] * is_sent)
        ids = np.where(rows["message_id"] == 0, known_ids[groups], rows["message_id"])
        has_failed = rows["has_failed"] | rows["is_retry"]
        is_counted = is_sent & (ids == 0)
        senders = (
            np.where(is_sent, self._rows["key"][sends], rows["other"]) * ~is_counted
        )
        ends_s = rows["start_s"] + rows["time_s"]
        following = next_attempts(
            Attempts(codes, senders, ids, is_sent, rows["start_s"], ends_s, has_failed)
        )
        above = np.arange(len(self._rows))
        above[at[following[following >= 0]]] = at[following >= 0]
        at, sends, groups = at[is_counted], sends[is_counted], groups[is_counted]
        sizes = self._rows["batch_size"]
        above[at] = at[
            _repeated(groups, sizes[at], sizes[sends], has_failed[is_counted])
        ]
        return above


def _with_needed_clusters(lanes: Sequence[Lane], known: Collection[Lane]) -> list[Lane]:
    """Drop the cluster of a queue that has only one, because some of its spans may lack it."""
    queues = {each.queue for each in (*lanes, *known) if each.cluster}
    counts = Counter(each[:2] for each in queues)
    return [
        each if counts[each[:2]] > 1 else each._replace(cluster="") for each in lanes
    ]


def _lane(queue: Lane, consumer: Lane, *, has_queue: bool) -> Lane:
    """A consumer's own queue, as behind an exchange, stands in for its group."""
    is_forwarded = has_queue and consumer.name != queue.name
    group = consumer.group or (consumer.name if is_forwarded else "")
    return queue._replace(
        service=consumer.service, namespace=consumer.namespace, group=group
    )


def _repeated(groups: Array, counts: Array, sent: Array, has_failed: Array) -> Array:
    """Return the delivery that each one repeats, or else itself, if their messages have no ids.

    Those beyond the number of messages that were `sent` repeat the failed ones in turn, or else
    the first. A group is the deliveries of one send to one consumer, in time order.
    """
    index, order = np.arange(len(groups)), np.argsort(groups, kind="stable")
    before = np.empty(len(groups), int)
    before[order] = counts[order].cumsum() - counts[order]
    firsts = order[np.searchsorted(groups[order], groups)]
    is_repeat = before - before[firsts] >= sent
    size = len(groups) + 1
    failures = groups * size + positions_in(groups * 2 + has_failed)
    repeats = groups * size + positions_in(groups * 2 + is_repeat)
    failed = _lookup(failures, index[has_failed], repeats)
    earlier = np.where((failed >= 0) & (failed < index), failed, firsts)
    return np.where(is_repeat, earlier, index)


def _lookup(values: Array, among: Array, wanted: Array) -> Array:
    """Return one of the indexes `among` at which `values` has each wanted value, or -1."""
    return np.asarray(np.append(among, -1)[find(values[among], wanted)])
