"""Whether a message without a delivery waits, or its delivery was not recorded.

A partition is roughly in order, so a message waits until its consumer has taken later ones.
If its partition is not known, that must have happened in every partition.
"""

from typing import Final, NamedTuple, final

import numpy as np

from zerostate.trace_analysis.reading.columns.arrays import GroupedTimes, combine
from zerostate.trace_analysis.reading.columns.spans import Array

RECENT_JOBS: Final = 5
"""Enough to see where the slowest worker is, and that an urgent message is an exception."""

_PARTITIONS: Final = 2**16

_MAX_LOST_MESSAGES: Final = 10
"""More of them between a consumer's last jobs are a backlog that some of those have jumped."""


class Places(NamedTuple):
    """Where messages stand. `queues` are codes, and a partition that is not known is -1."""

    queues: Array
    partitions: Array
    due_s: Array

    def take(self, at: Array) -> "Places":
        return Places(*(each[at] for each in self))

    @property
    def keys(self) -> Array:
        """A number for each partition of each queue, which sorts by queue."""
        return np.asarray(
            self.queues.astype(np.int64) * _PARTITIONS + self.partitions + 1
        )


def known_partitions(sends: Array, jobs: Array, is_taken: Array) -> Array:
    """Return the ``partition`` of each send, or else that of its job, if it has one."""
    is_learnt = is_taken & (sends["partition"] < 0)
    return np.where(is_learnt, jobs["partition"], sends["partition"])


class Positions(NamedTuple):
    """How far a consumer has come in each partition that some messages may be in.

    Attributes:
        groups: The group of each message. A group shares its partition and its time.
        owners: The group of each position.
        keys: The partition of each position, as in `Places.keys`.
        earliest_s: The earliest due time of its recent jobs, as `latest_s` has the latest.
    """

    groups: Array
    owners: Array
    keys: Array
    earliest_s: Array
    latest_s: Array


@final
class Progress:
    """The progress of consumers, given the messages that they have taken, and when."""

    def __init__(self, taken: Places, started_s: Array) -> None:
        self._keys = np.unique(taken.keys)
        by_due = np.argsort(taken.due_s, kind="stable")
        self._starts = GroupedTimes(taken.keys[by_due], started_s[by_due])
        self._due_s = taken.due_s[by_due][self._starts.order]

    def positions(
        self, pending: Places, at_s: Array, memory_s: float = np.inf
    ) -> Positions:
        """Return the positions at a time for each message, from the jobs due within `memory_s`."""
        moments = np.unique(at_s, return_inverse=True)[1]
        examples, groups = combine(pending.keys, moments)
        own = pending.take(examples)
        # If the consumer has no known partitions, its progress stands for all.
        unknown = own.keys - own.partitions - 1
        starts, ends = np.searchsorted(self._keys, [unknown, unknown + _PARTITIONS])
        is_whole = (own.partitions < 0) | (
            (ends - starts == 1) & np.isin(unknown, self._keys)
        )
        bounds = np.searchsorted(self._keys, [own.keys, own.keys + 1])
        firsts, ends = np.where(is_whole, [starts, ends], bounds)
        counts = ends - firsts
        owners = np.repeat(np.arange(len(examples)), counts)
        offsets = np.arange(len(owners)) - (counts.cumsum() - counts)[owners]
        keys, times_s = self._keys[firsts[owners] + offsets], at_s[examples][owners]

        first, end = self._starts.between(keys, -np.inf, times_s)
        recent = end[:, None] - np.arange(1, RECENT_JOBS + 1)
        due_s = self._due_s[np.maximum(recent, 0)]
        is_known = (recent >= first[:, None]) & (due_s >= times_s[:, None] - memory_s)
        at = is_known.any(axis=1)
        earliest_s = due_s.min(axis=1, where=is_known, initial=np.inf)
        latest_s = due_s.max(axis=1, where=is_known, initial=-np.inf)
        return Positions(groups, owners[at], keys[at], earliest_s[at], latest_s[at])


def are_passed(pending: Places, positions: Positions) -> Array:
    """Return a mask of the messages that no longer wait, although they have no delivery."""
    slowest_s = np.full((2, positions.groups.max(initial=-1) + 1), np.inf)
    np.minimum.at(slowest_s[0], positions.owners, positions.earliest_s)
    np.minimum.at(slowest_s[1], positions.owners, positions.latest_s)
    slowest_s[np.isinf(slowest_s)] = -np.inf
    earliest_s, latest_s = slowest_s[:, positions.groups]
    first, end = GroupedTimes(pending.keys, pending.due_s).between(
        pending.keys, earliest_s, np.nextafter(latest_s, -np.inf)
    )
    limits_s = np.where(end - first <= _MAX_LOST_MESSAGES, latest_s, earliest_s)
    return np.asarray(pending.due_s < limits_s)
