"""The faults of workers: backlogs in their queues, and what the workers did meanwhile.

The blame depends on what the workers did:

- If they ran no job for half of the backlog, the service has `stopped`.
- If they continued, except the instances that later consumed the late messages, those
  instances are blamed.
- If they newly spent most of their time on one operation, the service is blamed, with
  the reason `job`.
- If they fell behind in several queues, the service is blamed, and if in one, the
  queue, provided that it has a name.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.grouping.waiting import rows_of
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import consumers, lacks_callee
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.confinement import (
    MAX_VALUES,
    Confinement,
)
from zerostate.trace_analysis.incidents.measure.scales import WAIT
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    CERTAIN_SHARE,
    IMMEDIATE_S,
    MIN_AFFECTED,
    ONSET_S,
    STEP_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

_MIN_STOP_S: Final = 15


class Pause(NamedTuple):
    """The longest time of a backlog in which its workers ran no job.

    Attributes:
        idle_s: The part of it that an unrecorded job cannot explain.
        resumed_s: The start of the next job, or 0.
        is_proven: Whether it is too long to be a gap in a sample.
    """

    start_s: float
    idle_s: float
    resumed_s: float
    is_proven: bool


class Occupation(NamedTuple):
    """The operation `code`, whose `jobs` took `share` of their workers' time."""

    code: int
    jobs: int
    share: float
    usual_share: float
    is_sampled: bool


@dataclass
class _Backlog:
    faults: list[Fault] = field(default_factory=list)
    workers: set[str] = field(default_factory=set)
    end_s: float = 0


def workers_of(timeline: Timeline, backlog: Loss) -> list[str]:
    return sorted({name for e in backlog.symptoms for name in consumers(timeline, e)})


def queues_of(backlog: Loss) -> list[str]:
    return sorted({each.series.subsystem for each in backlog.symptoms})


def _jobs(timeline: Timeline, backlog: Loss) -> Array:
    """Return a row for each job that the workers began during a backlog or before it."""
    times_s = backlog.start_s - BASELINE_S, backlog.end_s
    parts = [
        rows_of(timeline, backlog.series, *times_s, service=name, signal=Signal.RECEIPT)
        for name in workers_of(timeline, backlog)
    ]
    rows = np.concatenate([timeline.rows[:0], *parts])
    return by_start(rows[np.unique(rows["request"], return_index=True)[1]])


def join_backlogs(timeline: Timeline, faults: Sequence[Fault]) -> list[Fault]:
    """Merge the backlogs that the same workers have in several queues at once."""
    backlogs: list[_Backlog] = []
    for new in sorted((e for e in faults if e.is_backlog), key=lambda e: e.start_s):
        workers = set(workers_of(timeline, new.loss))
        for known in backlogs:
            if _share_workers(new, workers, known.workers, known.end_s):
                break
        else:
            backlogs.append(known := _Backlog())
        known.faults.append(new)
        known.workers |= workers
        known.end_s = max(known.end_s, new.end_s)
    joined = (Fault.join(each.faults) for each in backlogs)
    return [*(each for each in faults if not each.is_backlog), *joined]


@rule
def _share_workers(
    new: Fault, workers: set[str], others: set[str], end_s: float
) -> bool:
    """Return whether a backlog begins before that of `others` ends, and waits for one of them."""
    return new.start_s <= end_s and not workers.isdisjoint(others)


def with_blamed_workers(timeline: Timeline, fault: Fault) -> Fault:
    """Blame a backlog on its workers, unless it is an ordinary one of a single queue."""
    if not fault.is_backlog:
        return fault
    backlog, mechanism, proof = fault.loss, None, None
    if _has_stopped(timeline, backlog):
        mechanism = Mechanism.STOPPED
    elif proof := _stuck_instances(timeline, backlog):
        mechanism = Mechanism.INSTANCE
    workers, server = workers_of(timeline, backlog), backlog.series.server
    is_one_queue = len(queues_of(backlog)) == 1 and not lacks_callee(
        timeline, backlog.main
    )
    if len(workers) == 1 and (
        mechanism or not is_one_queue or occupation(timeline, backlog)
    ):
        [server] = workers
    values = proof.values if proof else ()
    suspects = [
        each._replace(server=server, mechanism=mechanism, values=values, proof=proof)
        for each in fault.suspects
    ]
    return replace(fault, suspects=suspects)


def longest_pause(timeline: Timeline, backlog: Loss) -> Pause:
    jobs = _jobs(timeline, backlog)
    ends_s = np.append(backlog.start_s, jobs["start_s"] + jobs["request_time_s"])
    free_s = np.maximum.accumulate(ends_s)
    gaps_s = np.append(jobs["start_s"], backlog.end_s) - free_s
    at = int(gaps_s.argmax())
    # A job is recorded only when it ends, and in a sample perhaps not at all.
    is_during = ends_s[1:] >= backlog.start_s
    unseen_s = jobs["request_time_s"][is_during].max(initial=0)
    # A consumer is also idle while its queue is empty.
    idle_s = float(min(gaps_s[at] - unseen_s, backlog.rows["time_s"].max()))
    return Pause(
        start_s=float(free_s[at]),
        idle_s=idle_s,
        resumed_s=float(jobs["start_s"][at]) if at < len(jobs) else 0,
        is_proven=bool(idle_s >= _MIN_STOP_S * backlog.rows["weight"].max()),
    )


@rule
def _has_stopped(timeline: Timeline, backlog: Loss) -> bool:
    """Return whether a backlog arose because its workers ran no jobs, however long it drains."""
    pause = longest_pause(timeline, backlog)
    is_onset = pause.is_proven and pause.start_s <= backlog.start_s + ONSET_S
    explained_s = (
        backlog.rows["time_s"].max() if is_onset else backlog.end_s - backlog.start_s
    )
    return bool(pause.idle_s >= explained_s / 2)


@rule
def _stuck_instances(timeline: Timeline, backlog: Loss) -> Confinement | None:
    """Return the instances that kept messages without starting a job, while others worked.

    Workers fetch messages in advance, or own partitions, so no other takes these.
    """
    late = backlog.core.rows[backlog.core.rows["callee"] >= 0]
    if len(late) < MIN_AFFECTED:
        return None
    names = np.unique(field_of(timeline, "instance", late["callee"]))
    first_s = float(late["start_s"][0])
    resumed_s = float((late["start_s"] + late["time_s"]).min())
    jobs = _jobs(timeline, backlog)
    instances = field_of(timeline, "instance", jobs["origin"])
    # The successor of a dead instance also gets its messages late.
    are_known = np.isin(names, instances[jobs["start_s"] <= first_s]).all()
    is_meanwhile = (jobs["start_s"] > first_s + IMMEDIATE_S) & (
        jobs["start_s"] < resumed_s - IMMEDIATE_S
    )
    others = int(is_meanwhile.sum())
    if (
        not are_known
        or "" in names
        or len(names) > MAX_VALUES
        or resumed_s - first_s < _MIN_STOP_S
        or others < MIN_AFFECTED
        or np.isin(instances[is_meanwhile], names).any()
    ):
        return None
    return Confinement(len(late), len(late), 0, others, values=tuple(names.tolist()))


def occupation(timeline: Timeline, backlog: Loss) -> Occupation | None:
    """Return the operation that newly took most of the workers' time while a backlog grew."""
    jobs, rows = _jobs(timeline, backlog), backlog.rows
    start_s = backlog.start_s
    # Once the longest wait has ended, the workers are catching up.
    end_s = float((rows["start_s"] + rows["time_s"])[rows["time_s"].argmax()])
    ends_s = jobs["start_s"] + jobs["request_time_s"]
    busy_s = np.minimum(ends_s, end_s) - np.maximum(jobs["start_s"], start_s)
    busy_s = np.maximum(busy_s, 0) * jobs["weight"]
    usual_s = jobs["request_time_s"] * jobs["weight"] * (ends_s < start_s)
    if not usual_s.any() or busy_s.sum() <= CERTAIN_SHARE * (end_s - start_s):
        return None
    operations = np.array([timeline.own(code) for code in range(len(timeline.series))])
    codes = operations[jobs["series"]]
    is_own = codes == (code := int(np.bincount(codes, busy_s).argmax()))
    share, usual = (float(e[is_own].sum() / e.sum()) for e in (busy_s, usual_s))
    if share < CERTAIN_SHARE or share < 2 * usual:
        return None
    count = int(np.count_nonzero(busy_s[is_own]))
    return Occupation(code, count, share, usual, bool(jobs["weight"].max() > 1))


def delayed_messages(timeline: Timeline, fault: Fault) -> Array:
    """Return the messages that waited during a backlog, also in its workers' rarely used queues."""
    backlog, parts = fault.loss, [timeline.rows[:0]]
    queues = {each.series.server for each in fault.symptoms}
    is_blamed = np.array(
        [*(e.service == fault.server for e in timeline.origins), False]
    )
    for code, series in enumerate(timeline.series):
        if series.signal is not Signal.QUEUE:
            continue
        earlier = timeline.during(code, -np.inf, backlog.start_s - STEP_S)
        if series.server in queues or is_blamed[timeline.of(code)["callee"]].any():
            rows = timeline.during(code, backlog.start_s - STEP_S, backlog.end_s)
            usual_s = median(earlier["time_s"]) or backlog.main.usual_s
            parts.append(rows[rows["time_s"] >= WAIT.limit(usual_s)])
    return np.concatenate(parts)
