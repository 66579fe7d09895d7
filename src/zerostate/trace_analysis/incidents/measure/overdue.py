"""The waiting messages whose wait is certain enough to raise an alarm."""

from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    EXPORT_DELAY_S,
)
from zerostate.trace_analysis.reading.columns.arrays import GroupedTimes
from zerostate.trace_analysis.reading.columns.backlogs import (
    Places,
    Positions,
    Progress,
    are_passed,
)
from zerostate.trace_analysis.reading.columns.spans import Array

_USUAL_S: Final = 180
"""The messages of this time before a consumer's position show what is usual for it."""

_MIN_STALLED: Final = 5
"""A partition has stalled beside active ones once it should have taken this many messages."""

_BUSY_RATIO: Final = 4
"""A consumer is reported only when it has finished, after up to this many usual durations."""


class Sent(NamedTuple):
    """Messages with their first deliveries.

    Attributes:
        started_s: The start of the delivery, or NaN without one, and `busy_s` its duration.
        delays_s: The scheduled delay, or 0 if none is known.
    """

    places: Places
    started_s: Array
    busy_s: Array
    delays_s: Array


class Overdue(NamedTuple):
    """The indexes of messages, their waits, and the last message that each one's consumer took."""

    at: Array
    waits_s: Array
    lasts: Array


def overdue(
    sent: Sent, at_s: Array, ends_s: Array, memory_s: float = np.inf
) -> Overdue:
    """Find the messages without a delivery that their consumer usually would have taken.

    Each is judged by the `Progress` at a time in `at_s`, and has waited until one in `ends_s`.
    """
    is_taken = ~np.isnan(sent.started_s)
    at, jobs = np.flatnonzero(~is_taken), np.flatnonzero(is_taken)
    if not (len(at) and len(jobs)):
        return Overdue(at[:0], ends_s[:0], at[:0])
    pending, taken = sent.places.take(at), sent.places.take(jobs)
    progress = Progress(taken, sent.started_s[jobs])
    positions = progress.positions(pending, at_s[at], memory_s)
    is_waiting = ~are_passed(pending, positions)
    is_waiting &= _are_explained(sent, at, positions, is_waiting, ends_s[at])

    slowest_s = np.full(len(at), np.inf)
    np.minimum.at(slowest_s, positions.owners, positions.latest_s)
    at, slowest_s = at[is_waiting], slowest_s[positions.groups[is_waiting]]
    by_queue = GroupedTimes(taken.queues, taken.due_s)
    first, end = by_queue.between(
        sent.places.queues[at], slowest_s - _USUAL_S, slowest_s
    )
    jobs = jobs[by_queue.order]
    busy_s = np.append(0, np.cumsum(sent.busy_s[jobs], dtype=float))
    usual_s = (busy_s[end] - busy_s[first]) / (end - first)
    waits_s = ends_s[at] - sent.places.due_s[at]
    waits_s -= _longest(sent.delays_s[jobs], first, end) * (sent.delays_s[at] == 0)
    is_overdue = waits_s > EXPORT_DELAY_S + _BUSY_RATIO * usual_s
    return Overdue(at[is_overdue], waits_s[is_overdue], jobs[end[is_overdue] - 1])


def _are_explained(
    sent: Sent, at: Array, positions: Positions, is_waiting: Array, ends_s: Array
) -> Array:
    """Return whether the partitions that lag behind each message account for the missing deliveries.

    They do not if the consumer is mostly not recorded, or a quiet partition has yet to pass
    some lost ones. All arguments but `sent` describe the messages `at`.
    """
    places, groups, owners = sent.places, positions.groups, positions.owners
    pending, taken = places.take(at), places.take(~np.isnan(sent.started_s))
    offered = GroupedTimes(places.queues, places.due_s)
    examples = np.unique(groups, return_index=True)[1]
    own = pending.take(examples)

    first_s, last_s = np.full(len(examples), np.inf), np.full(len(examples), -np.inf)
    np.minimum.at(first_s, groups[is_waiting], pending.due_s[is_waiting])
    np.maximum.at(last_s, groups, ends_s - EXPORT_DELAY_S)
    missing = GroupedTimes(pending.keys, pending.due_s).count(own.keys, first_s, last_s)

    usual_s = positions.latest_s - _USUAL_S, positions.latest_s
    shares = GroupedTimes(taken.keys, taken.due_s).count(positions.keys, *usual_s)
    shares = shares / offered.count(own.queues[owners], *usual_s)
    is_behind = positions.latest_s <= first_s[owners]
    owed = shares * offered.count(own.queues, first_s, last_s)[owners]
    # While others go on, a few missing deliveries in a partition may just have been lost.
    later = GroupedTimes(taken.queues, taken.due_s).count(own.queues, first_s, last_s)
    is_behind &= (owed >= _MIN_STALLED) | (later == 0)[owners]
    expected = np.bincount(owners, owed * is_behind, len(examples))
    return np.asarray(((expected > 0) & (expected >= CERTAIN_SHARE * missing))[groups])


def _longest(delays_s: Array, firsts: Array, ends: Array) -> Array:
    """Return the longest delay in each non-empty range of consumed messages.

    Often only the consumer records a schedule, so an unconsumed message may have such a delay too.
    """
    if not (len(firsts) and delays_s.any()):
        return np.zeros(len(firsts))
    bounds, ranges = np.unique(
        np.column_stack([firsts, ends]), axis=0, return_inverse=True
    )
    longest_s = np.maximum.reduceat(np.append(delays_s, 0), bounds.reshape(-1))[::2]
    return np.asarray(longest_s[ranges.reshape(-1)])
