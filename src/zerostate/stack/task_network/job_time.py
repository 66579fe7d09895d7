"""Attribution of a job's elapsed time to phases and executors."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from zerostate.stack.task_network.schemas import Phase
from zerostate.units import NS_PER_S, format_duration

MIN_SHARE: Final = 0.1
"""Share of the time below which the summary omits a phase."""

MAX_NAMED: Final = 3
"""Number of executors that the summary names for one phase."""

MIN_REPORTED_WAIT_NS: Final = NS_PER_S

_RANKS: Final[Mapping[Phase, int]] = {"paying": 1, "queued": 2, "idle": 3}
"""A phase counts only while none of a lower rank is in progress; the default is 0."""

_TEXTS: Final[Mapping[Phase, str]] = {
    "checking": "in spot checks",
    "compiling": "compiling on",
    "transferring": "in transfers to and from",
    "executing": "executing on",
    "paying": "paying",
    "queued": "in the queue, with no executor at work",
    "idle": "with no task submitted",
}

Activity = tuple[Phase, str]
"""A phase and the peer id of its executor, which is empty for the requester's phases."""


class Interval(NamedTuple):
    activity: Activity
    start_ns: int
    end_ns: int


def split(whole: Interval, parts: Sequence[Interval]) -> Iterator[Interval]:
    """Divide `whole` among the `parts` that overlap it; earlier ones take precedence."""
    bounds = {whole.start_ns, whole.end_ns}
    bounds.update(ns for part in parts for ns in (part.start_ns, part.end_ns))
    inside = sorted(ns for ns in bounds if whole.start_ns <= ns <= whole.end_ns)
    for start_ns, end_ns in pairwise(inside):
        covering = (part for part in parts if part.start_ns <= start_ns < part.end_ns)
        yield Interval(next(covering, whole).activity, start_ns, end_ns)


def attribute_time(intervals: Iterable[Interval]) -> Counter[Activity]:
    """Return the nanoseconds of each activity. Concurrent ones share the time equally."""
    changes = sorted(
        (at_ns, step, activity)
        for activity, start_ns, end_ns in intervals
        if end_ns > start_ns
        for at_ns, step in ((start_ns, 1), (end_ns, -1))
    )
    active: dict[int, Counter[Activity]] = {rank: Counter() for rank in range(4)}
    totals = Counter[Activity]()
    for (at_ns, step, changed), (until_ns, _, _) in pairwise(changes):
        counts = active[_RANKS.get(changed[0], 0)]
        counts[changed] += step
        if not counts[changed]:
            del counts[changed]
        counts = next(filter(None, active.values()), counts)
        total = counts.total()
        for activity, count in counts.items():
            totals[activity] += (until_ns - at_ns) * count // total
    return +totals


def summarise(times: Counter[Activity], names: Mapping[str, str], wait_ns: int) -> str:
    """Describe where the time went. `wait_ns` is the median wait of the tasks."""
    total_ns, phases = times.total(), Counter[Phase]()
    for (phase, _), time_ns in times.items():
        phases[phase] += time_ns
    clauses = []
    for phase, phase_ns in phases.most_common():
        if phase_ns < MIN_SHARE * total_ns:
            break
        peers = [
            (names.get(peer_id, peer_id), time_ns / total_ns)
            for (own, peer_id), time_ns in times.most_common()
            if own == phase and peer_id
        ]
        clauses.append(f"{phase_ns / total_ns:.0%} {_TEXTS[phase]}{_named(peers)}")
    summary = f"Job time: {'; '.join(clauses)}." if clauses else ""
    if wait_ns >= MIN_REPORTED_WAIT_NS:
        summary += f" The median task waited {format_duration(wait_ns)} in the queue."
    return summary.strip()


def _named(peers: Sequence[tuple[str, float]]) -> str:
    if len(peers) <= 1:
        return "".join(f" {name}" for name, _ in peers)
    named = ", ".join(f"{name} ({share:.0%})" for name, share in peers[:MAX_NAMED])
    more = len(peers) - MAX_NAMED
    return f" {named} and {more} more" if more > 0 else f" {named}"
