"""What has become of each message, for each consumer that is owed it.

Work is conserved: a message that was sent is done, has failed, is scheduled or waits, unless
its delivery was not recorded. So a backlog follows from spans alone.
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.queues.events import distinct
from zerostate.trace_analysis.queues.jobs import Jobs
from zerostate.trace_analysis.queues.long_jobs import with_long_jobs
from zerostate.trace_analysis.queues.subscriptions import (
    EXPORT_DELAY_S,
    Subscription,
    active,
    places_of,
    pools_of,
    progress_of,
    retired_pools,
    updated,
)
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.arrays import (
    combine,
    concatenate,
    encode,
    positions_in,
)
from zerostate.trace_analysis.reading.columns.backlogs import are_passed
from zerostate.trace_analysis.reading.columns.spans import Array, find

MAX_OPEN_EVENTS: Final = 500_000
"""The events that are kept for later matches, at 90 bytes each. A send counts for each consumer."""


class State(IntEnum):
    DONE = 0
    FAILED = 1
    DEAD_LETTERED = 2
    WAITING = 3
    SCHEDULED = 4
    """It, or its retry, is not due yet."""
    UNKNOWN = 5
    """It has no delivery, although its consumer has taken later messages."""
    UNCLAIMED = 6
    """Its queue has no known consumer."""
    OVERFLOW = 7
    """It was waiting, but is no longer followed because of `MAX_OPEN_EVENTS`."""
    ABANDONED = 8
    """It waited until its consumer was retired."""
    UNSAMPLED = 9
    """It has no final delivery in a partial trace, which would omit a healthy one."""


_OPEN_S: Final = {
    State.DONE: 120,
    State.FAILED: 3_600,
    State.DEAD_LETTERED: 120,
    State.WAITING: np.inf,
    State.SCHEDULED: np.inf,
    State.UNKNOWN: 3_600,
    State.UNCLAIMED: 600,
    State.OVERFLOW: 0,
    State.ABANDONED: 0,
    State.UNSAMPLED: 3_600,
}
"""How long after its last event a message may get another delivery."""

_MAX_BACKOFF_RATIO: Final = 4

FATE: Final = np.dtype(
    [
        *((name, "f8") for name in ("sent_s", "due_s", "started_s", "ended_s")),
        *((name, "f8") for name in ("queued_s", "left_s")),
        *((name, "f4") for name in ("weight", "send_weight")),
        *((name, "i4") for name in ("lane", "send", "last", "message")),
        *((name, "i4") for name in ("attempts", "count")),
        *(("partition", "i2"), ("broker", "i2"), ("state", "u1")),
        *((name, "?") for name in ("is_unmarked", "has_overflow", "is_send_omitted")),
        ("is_end_omitted", "?"),
    ],
    align=True,
)
"""``count`` messages of one send, as one consumer has treated them.

``send`` and ``last`` are the indexes of the send and of the last delivery among the events, or
-1, and ``message`` is that of the first of all its events. ``due_s`` is NaN if it is not known,
as are ``started_s`` and ``ended_s`` without a delivery. It is part of the backlog from
``queued_s`` to ``left_s``. ``is_unmarked`` is set if an attempt has failed without saying so,
and ``has_overflow`` if it belongs to a backlog that is not followed entirely.
``is_send_omitted`` is set if its send is missing only because the trace is partial, and
``is_end_omitted`` if its final delivery may be.
"""


@final
class Settlement:
    """The fates of the messages of some events. Its constructor blocks.

    A later settlement continues this one, given its `subscriptions`, and its `open_events`
    beside the new ones.

    Attributes:
        events: The distinct events, in time order.
        fates: A table of `FATE`.
        is_open: A mask of the fates that later events may change.
    """

    def __init__(
        self, events: Table, subscriptions: Sequence[Subscription], until_s: float
    ) -> None:
        """`until_s` is the time up to which spans have arrived."""
        self.events: Final = distinct(events)
        tied = with_long_jobs(self.events)
        self._rows, self._until_s = tied.rows, until_s
        self._jobs = jobs = Jobs(tied, {each.lane for each in subscriptions})
        delivered = self._delivered()
        starts_s = self._rows["start_s"]
        last_s = min(starts_s.max(initial=0), until_s)
        consumers = updated(subscriptions, jobs, delivered, until_s)
        known = active(consumers, starts_s.min(initial=until_s), last_s)
        self._pools = pools_of(known)
        current = len(self._pools)
        self._pools += retired_pools(consumers, known)
        self._pool_of = self._pool_codes()
        fates = concatenate([delivered, self._undelivered()])
        self._judge_pending(fates)
        predecessors = self._follow_predecessors(fates)
        is_abandoned = fates["state"] == State.WAITING
        is_abandoned &= self._pool_of[fates["lane"]] >= current
        fates["state"][is_abandoned] = State.ABANDONED
        fates["left_s"][is_abandoned] = np.maximum(fates["queued_s"], last_s)[
            is_abandoned
        ]
        self._is_open = self._open_messages(fates, predecessors)
        self.is_open: Final = self._is_open[fates["message"]]
        is_pending = np.isin(fates["state"], (State.WAITING, State.SCHEDULED))
        fates["state"][is_pending & ~self.is_open] = State.OVERFLOW
        is_waiting = fates["state"] == State.WAITING
        fates["left_s"] = np.where(is_waiting, np.inf, fates["left_s"])
        self.fates: Final = Table(list(jobs.lanes), fates)
        self.subscriptions: Final = self._with_overflow(known)

    @property
    def open_events(self) -> Table:
        return self.events.where(self._is_open[self._messages()])

    def closed(self) -> Table:
        return self.fates.where(~self.is_open)

    def current(self) -> Table:
        """Return all fates, except for messages so new that a send or a delivery may be on its way.

        Behind an older waiting message, those without a delivery count too.
        """
        fates = self.fates.rows
        is_waiting = fates["state"] == State.WAITING
        arrived_s = self._until_s - EXPORT_DELAY_S
        is_new = fates["queued_s"] > arrived_s
        has_backlog = np.isin(fates["lane"], fates["lane"][is_waiting & ~is_new])
        is_counted = ~(is_waiting & is_new) | has_backlog
        is_counted &= (fates["send"] >= 0) | (fates["sent_s"] <= arrived_s)
        return self.fates.where(is_counted)

    def _with_overflow(self, known: Sequence[Subscription]) -> list[Subscription]:
        """Mark the consumers and the messages of the backlogs that have lost a part."""
        lanes, fates = self._jobs.lanes, self.fates.rows
        is_waiting = fates["state"] == State.WAITING
        marked = [lanes[each.lane] for each in known if each.has_overflow]
        is_marked = np.isin(fates["lane"], marked) & is_waiting
        fates["has_overflow"] = is_marked | (fates["state"] == State.OVERFLOW)
        codes = set(np.unique(fates["lane"][fates["has_overflow"]]).tolist())
        return [each._replace(has_overflow=lanes[each.lane] in codes) for each in known]

    def _due_s(self, at: Array) -> Array:
        """Return when the messages of some sends were due."""
        rows = self._rows
        due_in_s = np.nan_to_num(rows["due_in_s"][at], posinf=0)
        return np.asarray(
            rows["start_s"][at] + np.maximum(rows["time_s"][at], due_in_s)
        )

    def _delivered(self) -> Array:
        jobs, rows = self._jobs, self._rows
        first, last = rows.take(jobs.firsts), rows.take(jobs.lasts)
        send, is_sent = rows.take(jobs.sends), jobs.sends >= 0
        fates = np.zeros(len(first), FATE)
        fates["lane"], fates["send"], fates["last"] = jobs.codes, jobs.sends, jobs.lasts
        fates["message"] = np.where(is_sent, jobs.sends, jobs.firsts)
        fates["count"], fates["weight"] = first["batch_size"], last["weight"]
        fates["send_weight"] = send["weight"] * is_sent
        fates["is_send_omitted"] = (
            first["is_partial"] & ~is_sent & (first["other"] != 0)
        )
        is_recorded = is_sent & (send["partition"] >= 0)
        fates["partition"] = np.where(
            is_recorded, send["partition"], first["partition"]
        )

        fates["broker"] = send["broker"] * is_sent

        started_s = fates["started_s"] = first["start_s"]
        fates["ended_s"] = last["start_s"] + last["time_s"]
        # Clocks differ, but no message is taken before it is sent.
        fates["sent_s"] = np.minimum(
            np.where(is_sent, send["start_s"], np.inf), started_s
        )
        recorded_s = np.nan_to_num(started_s + first["due_in_s"], posinf=np.nan)
        due_s = np.fmax(np.where(is_sent, self._due_s(jobs.sends), np.nan), recorded_s)
        fates["due_s"] = np.minimum(due_s, started_s)
        fates["queued_s"] = np.fmin(due_s, started_s)
        fates["left_s"] = started_s

        attempts = np.where(jobs.are_broadcast(), 1, jobs.count(~rows["is_send"]))
        fates["attempts"] = attempts
        failures = jobs.count(rows["has_failed"] | rows["is_retry"])
        fates["is_unmarked"] = failures < attempts - ~last["is_dead_lettered"]
        fates["state"] = np.select(
            [last["is_dead_lettered"], last["is_retry"], last["has_failed"]],
            [State.DEAD_LETTERED, State.WAITING, State.FAILED],
            State.DONE,
        )
        is_open_ended = (fates["state"] == State.WAITING) & last["is_partial"]
        fates["state"][is_open_ended] = State.UNSAMPLED
        fates["is_end_omitted"] = is_open_ended
        resent_s = fates["ended_s"].copy()
        is_resend = rows["is_send"][jobs.members]
        np.maximum.at(
            resent_s, jobs.owners[is_resend], self._due_s(jobs.members[is_resend])
        )
        is_pending = fates["state"] == State.WAITING
        fates["queued_s"][is_pending] = resent_s[is_pending]
        fates["left_s"][is_pending] = resent_s[is_pending]
        return fates

    def _pool_codes(self) -> Array:
        """Return the pool of each lane, or -1."""
        lanes = self._jobs.lanes
        members = [
            (lanes.setdefault(each.lane, len(lanes)), number)
            for number, pool in enumerate(self._pools)
            for each in pool.members
        ]
        codes = np.full(len(lanes), -1)
        for lane, number in members:
            codes[lane] = number
        return codes

    def _debts(self) -> tuple[Array, Array]:
        """Return each send with the lane of each pool that is owed it, or else with its queue."""
        jobs = self._jobs
        is_original = self._rows["is_send"].copy()
        is_original[jobs.members] = False
        sends = np.flatnonzero(is_original)
        sends = sends[np.argsort(jobs.queues[sends], kind="stable")]
        queues = jobs.queues[sends]
        leaders = [pool.members[0].lane for pool in self._pools]
        owed = np.array([jobs.lanes.get(each.queue, -1) for each in leaders], int)
        firsts, ends = (
            np.searchsorted(queues, owed, side) for side in ("left", "right")
        )
        is_unclaimed = ~np.isin(queues, owed)
        parts = (sends[first:end] for first, end in zip(firsts, ends, strict=True))
        lanes = np.repeat(encode(leaders, jobs.lanes), ends - firsts)
        return (
            np.concatenate([*parts, sends[is_unclaimed]]),
            np.append(lanes, queues[is_unclaimed]),
        )

    def _undelivered(self) -> Array:
        jobs, rows = self._jobs, self._rows
        sends, lanes = self._debts()
        size = len(self._pools) + 1
        paid, groups = np.unique(
            jobs.sends * size + self._pool_of[jobs.codes] + 1, return_inverse=True
        )
        counts = np.bincount(groups, rows["batch_size"][jobs.firsts])
        found = find(paid, sends * size + self._pool_of[lanes] + 1)
        counts = rows["batch_size"][sends] - np.append(counts, 0)[found]
        since_s = np.array([*(pool.since_s for pool in self._pools), 0])[
            self._pool_of[lanes]
        ]
        is_owed = (counts > 0) & (rows["start_s"][sends] >= since_s)
        sends, lanes, counts = (each[is_owed] for each in (sends, lanes, counts))
        fates = np.zeros(len(sends), FATE)
        fates["lane"], fates["count"] = lanes, counts
        fates["send"], fates["message"], fates["last"] = sends, sends, -1
        fates["weight"] = fates["send_weight"] = rows["weight"][sends]
        fates["partition"] = rows["partition"][sends]
        fates["broker"] = rows["broker"][sends]
        fates["sent_s"] = rows["start_s"][sends]
        fates["due_s"] = fates["queued_s"] = fates["left_s"] = self._due_s(sends)
        fates["started_s"] = fates["ended_s"] = np.nan
        is_claimed = self._pool_of[lanes] >= 0
        fates["is_end_omitted"] = is_claimed & rows["is_partial"][sends]
        fates["state"] = np.select(
            [~is_claimed, fates["is_end_omitted"]],
            [State.UNCLAIMED, State.UNSAMPLED],
            State.WAITING,
        )
        return fates

    def _judge_pending(self, fates: Array) -> None:
        """Give another state to the waiting messages that are not due, or have been passed."""
        at = np.flatnonzero(fates["state"] == State.WAITING)
        own = fates.take(at)
        queued_s, pools = own["queued_s"], self._pool_of[own["lane"]]
        pending = places_of(pools, own["broker"], own["partition"], queued_s)
        now_s = np.full(len(at), self._until_s)
        positions = progress_of(self._pools).positions(pending, now_s)
        fates["state"][at[are_passed(pending, positions)]] = State.UNKNOWN
        fates["state"][at[queued_s > self._until_s + EXPORT_DELAY_S]] = State.SCHEDULED

    def _follow_predecessors(self, fates: Array) -> Array:
        """Let each undelivered send of a partial trace wait as long as the known message before it.

        The sampled sends of kept work have the weight 1, so they do not stand for these.
        Return the indexes of the known messages behind which any has waited.
        """
        is_omitted = fates["is_end_omitted"] & (fates["last"] < 0)
        if not is_omitted.any():
            return np.empty(0, int)
        partitions = self._rows["partition"][fates["send"]]
        _, places = combine(self._pool_of[fates["lane"]], fates["broker"], partitions)
        queued_s = fates["queued_s"]
        order = np.lexsort((is_omitted, queued_s, places))
        is_known = ~fates["is_end_omitted"] & (fates["send"] >= 0)
        before = order[np.maximum.accumulate(np.arange(len(order)) * is_known[order])]
        is_behind = is_omitted[order] & is_known[before]
        is_behind &= places[before] == places[order]
        is_behind &= queued_s[order] <= self._until_s + EXPORT_DELAY_S
        at, before = order[is_behind], before[is_behind]
        fates["left_s"][at] = np.maximum(queued_s[at], fates["left_s"][before])
        fates["state"][at[fates["state"][before] == State.WAITING]] = State.WAITING
        return np.asarray(before[fates["left_s"][at] > queued_s[at]])

    def _messages(self) -> Array:
        """Return the ``message`` of each event. One that belongs to none has its own index."""
        jobs, messages = self._jobs, np.arange(len(self._rows))
        of_jobs = np.where(jobs.sends >= 0, jobs.sends, jobs.firsts)
        messages[jobs.members] = of_jobs[jobs.owners]
        return messages

    def _open_messages(self, fates: Array, predecessors: Array) -> Array:
        """Return a mask of the events that stand for an open message.

        If they have too many events, the waiting ones remain, and of those the oldest of each queue.
        """
        limits_s = np.array(list(_OPEN_S.values()))[fates["state"]]
        # With an exponential backoff, a pause may be longer than all before it.
        is_failed = fates["state"] == State.FAILED
        backoffs_s = _MAX_BACKOFF_RATIO * (fates["ended_s"] - fates["started_s"])
        limits_s[is_failed] = np.maximum(limits_s, backoffs_s)[is_failed]
        last_s = np.fmax(fates["ended_s"], fates["queued_s"])
        # A message stays open as long as those whose wait follows from it.
        limits_s[predecessors] = limits_s[predecessors].clip(_OPEN_S[State.UNSAMPLED])
        is_open = np.zeros(len(self._rows), bool)
        is_open[fates["message"][last_s + limits_s > self._until_s]] = True
        events = np.bincount(self._messages(), minlength=len(is_open))
        debts = np.bincount(fates["message"], minlength=len(is_open))
        sizes = np.maximum(events, debts) * is_open
        if sizes.sum() > MAX_OPEN_EVENTS:
            is_spare = np.ones(len(is_open), bool)
            is_spare[fates["message"][np.isinf(limits_s)]] = False
            ranks = positions_in(self._jobs.queues * 2 + (is_spare | ~is_open))
            order = np.lexsort((ranks, is_spare))
            is_open[order[sizes[order].cumsum() > MAX_OPEN_EVENTS]] = False
        return is_open
