"""What is known about the consumers of queues: which messages each is owed, and how far it has come."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias, final

import numpy as np

from zerostate.trace_analysis.queues.events import BROKERS
from zerostate.trace_analysis.queues.jobs import Jobs
from zerostate.trace_analysis.queues.table import Lane
from zerostate.trace_analysis.reading.columns.arrays import (
    combine,
    largest_of,
    positions_in,
)
from zerostate.trace_analysis.reading.columns.backlogs import (
    RECENT_JOBS,
    Places,
    Progress,
)
from zerostate.trace_analysis.reading.columns.spans import Array

MAX_IDLE_S: Final = 3 * 86_400
"""A consumer or a partition without a delivery for this long is retired. It covers a weekend."""

EXPORT_DELAY_S: Final = 10
"""SDKs export every 5 s by default, so the spans of a newer delivery may be yet to arrive."""

_IDLE_S: Final = 600
_MAX_IDLE_CONSUMERS: Final = 10
"""A queue with more that have been idle beside an active one gives each process a consumer group of its own."""

_Taken: TypeAlias = Sequence[tuple[float, float]]
"""When each of the last jobs of a partition started, and when its message was due."""


class Subscription(NamedTuple):
    """A consumer of a queue.

    Attributes:
        last_s: The start of its latest job.
        since_s: When the first message that it took was sent, or 0 once no open one is older.
        has_own_copy: Whether other consumers get the same messages. If not, it competes with them.
        has_overflow: Whether a part of its present backlog is no longer followed.
        taken: The last jobs of each broker and partition.
    """

    lane: Lane
    last_s: float
    since_s: float
    has_own_copy: bool = False
    has_overflow: bool = False
    taken: Mapping[tuple[int, int], _Taken] = {}


@final
class Pool:
    """Consumers of which any one may take a message. The first of `members` was active last."""

    def __init__(self, members: Sequence[Subscription]) -> None:
        self.members: Final = members

    @property
    def since_s(self) -> float:
        """The time from which it is owed messages. A new subscriber gets no earlier ones."""
        return self.members[0].since_s if self.members[0].has_own_copy else 0


def updated(
    known: Iterable[Subscription], jobs: Jobs, fates: Array, until_s: float
) -> list[Subscription]:
    """Apply the `FATE` of each job to the subscriptions.

    `until_s` is the time up to which spans have arrived.
    """
    lanes, found = list(jobs.lanes), {each.lane: each for each in known}
    is_sent = jobs.sends >= 0
    examples, _ = combine(jobs.sends, jobs.codes)
    is_shared = is_sent & (np.bincount(jobs.sends[examples] + 1)[jobs.sends + 1] > 1)
    sent, shared = (np.bincount(jobs.codes, each) for each in (is_sent, is_shared))
    counts = np.bincount(jobs.codes, ~fates["is_send_omitted"])
    matched = Counter[Lane]()
    for code in np.flatnonzero(sent).tolist():
        queue = lanes[code].queue
        matched[queue] = max(matched[queue], int(sent[code]))
    lasts = largest_of(jobs.codes, fates["started_s"])
    firsts = largest_of(jobs.codes, -fates["sent_s"])
    for code, last_s, since_s in zip(
        jobs.codes[lasts].tolist(),
        fates["started_s"][lasts].tolist(),
        fates["sent_s"][firsts].tolist(),
        strict=True,
    ):
        # If it is far behind another consumer, its messages have been closed by now.
        usual = matched[lanes[code].queue]
        is_behind = bool(usual and counts[code] >= max(usual / 2, RECENT_JOBS))
        old = found.get(lanes[code]) or Subscription(lanes[code], last_s, since_s)
        has_own_copy = bool(2 * shared[code] >= sent[code])
        found[old.lane] = old._replace(
            last_s=max(old.last_s, last_s),
            has_own_copy=has_own_copy if sent[code] else old.has_own_copy or is_behind,
        )
    taken = {lane: dict(each.taken) for lane, each in found.items()}
    rows = fates[is_sent & (fates["started_s"] <= until_s - EXPORT_DELAY_S)]
    _, groups = combine(rows["lane"], rows["broker"], rows["partition"])
    rows = rows[positions_in(groups, -rows["started_s"], -rows["due_s"]) < RECENT_JOBS]
    fields = ["lane", "broker", "partition", "started_s", "due_s"]
    for code, broker, partition, started_s, due_s in rows[fields].tolist():
        own, key = taken[lanes[code]], (broker, partition)
        own[key] = [*own.get(key, ()), (started_s, due_s)]
    return [each._replace(taken=taken[lane]) for lane, each in found.items()]


def active(
    subscriptions: Iterable[Subscription], first_s: float, last_s: float
) -> list[Subscription]:
    """Drop what has been retired, and return the rest in a canonical form.

    The times are those of the first and the last event. Unlike the present, they retire no
    consumer of imported spans.
    """
    oldest_s, idle, kept = last_s - MAX_IDLE_S, Counter[Lane](), []
    newest_s: dict[Lane, float] = {}
    for each in sorted(subscriptions, key=lambda each: (-each.last_s, each.lane)):
        is_idle = (
            each.last_s < newest_s.setdefault(each.lane.queue, each.last_s) - _IDLE_S
        )
        if is_idle:
            idle[each.lane.queue] += 1
        if each.last_s < oldest_s or (
            is_idle and idle[each.lane.queue] > _MAX_IDLE_CONSUMERS
        ):
            continue
        jobs = ((n, _last(own)) for n, own in sorted(each.taken.items()))
        kept.append(
            each._replace(
                since_s=each.since_s if each.since_s > first_s else 0.0,
                taken={n: own for n, own in jobs if own[-1][0] >= oldest_s},
            )
        )
    return kept


def pools_of(subscriptions: Iterable[Subscription]) -> list[Pool]:
    """Group the `active` consumers that compete for the messages of a queue."""
    pools = defaultdict[Lane, list[Subscription]](list)
    for each in subscriptions:
        pools[each.lane if each.has_own_copy else each.lane.queue].append(each)
    return list(map(Pool, pools.values()))


def retired_pools(
    subscriptions: Iterable[Subscription], known: Sequence[Subscription]
) -> list[Pool]:
    """Group the consumers that are no longer `known`, unless another takes over their messages."""
    lanes = {each.lane for each in known}
    shared = {each.lane.queue for each in known if not each.has_own_copy}
    latest_first = sorted(subscriptions, key=lambda each: (-each.last_s, each.lane))
    return pools_of(
        each
        for each in latest_first
        if each.lane not in lanes
        and (each.has_own_copy or each.lane.queue not in shared)
    )


def places_of(pools: Array, brokers: Array, partitions: Array, due_s: Array) -> Places:
    """Describe messages, which are in order only within one broker."""
    return Places(pools.astype(np.int64) * BROKERS + brokers, partitions, due_s)


def progress_of(pools: Sequence[Pool]) -> Progress:
    jobs = [
        (number, *key, due_s, started_s)
        for number, pool in enumerate(pools)
        for member in pool.members
        for key, own in member.taken.items()
        for started_s, due_s in own
    ]
    *codes, due_s, started_s = np.reshape(jobs, (-1, 5)).T
    numbers, brokers, partitions = (each.astype(int) for each in codes)
    return Progress(places_of(numbers, brokers, partitions, due_s), started_s)


def _last(jobs: _Taken) -> _Taken:
    return sorted(set(jobs))[-RECENT_JOBS:]
