"""The pattern of a fault, such as a lock or a full pool, and the statements that describe it."""

from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.grouping.backlogs import (
    delayed_messages,
    longest_pause,
    queues_of,
    workers_of,
)
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.grouping.waiting import (
    concurrency_limit,
    higher_load,
    reasons_for_waits,
    rows_in_flight,
    rows_of,
)
from zerostate.trace_analysis.incidents.impact.network_descriptions import (
    describe_fault,
)
from zerostate.trace_analysis.incidents.impact.network_faults import is_of_network
from zerostate.trace_analysis.incidents.impact.sentences import describe, typical
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import (
    Signal,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search.infrastructure import BROKER
from zerostate.trace_analysis.incidents.search.suspect import PLACES, Mechanism
from zerostate.trace_analysis.incidents.shared.facts import (
    Fact,
    Statement,
    fact,
    listed,
    shorten,
)
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    IMMEDIATE_S,
    MIN_AFFECTED,
    MIN_BASELINE,
    NEARLY_ALL_SHARE,
    QUIET_S,
    STALL_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array, by_start
from zerostate.trace_analysis.reading.roles import is_health_check

_HELD_RATIO: Final = 0.9
_EVIDENCE: Final = {
    **dict.fromkeys(PLACES, "by_place"),
    Mechanism.STALLED_CALLER: "by_general_slowdown",
}
"""The kinds of facts that are not named after their mechanism."""
STATES: Final = {
    Effect.SLOW: "slow",
    Effect.MORE_CALLS: "slow",
    Effect.FAILING: "failing",
    Effect.REJECTING: "rejecting requests",
    Effect.HANGING: "hanging",
    Effect.LOGGING: "logging errors",
    Effect.SILENT: "silent",
}


class Explanation(NamedTuple):
    """The parts from which an incident's summary is written: what was affected, how and why.

    Attributes:
        main: The symptom that stands for the incident.
        state: The predicate after "was" or "is", such as ``slow``.
        circumstance: The words that follow the duration.
        evidence: A sentence about the mechanism.
    """

    main: Symptom
    subject: Fact
    state: Statement
    circumstance: Fact
    mechanism: Mechanism | None = None
    evidence: Statement = ""


def explain(timeline: Timeline, fault: Fault) -> Explanation:
    main = fault.main.symptom
    if is_of_network(timeline, main):
        effects = [each for member in fault.explained for each in member.symptoms]
        parts = describe_fault(
            timeline, fault.server, main, fault.symptoms, effects, start_s=fault.start_s
        )
        return Explanation(main, *parts)
    return _explain_service(timeline, fault)


def _explain_service(timeline: Timeline, fault: Fault) -> Explanation:
    main, server, mechanism, *_ = fault.main
    if main.series.signal is Signal.QUEUE:
        describe_queue = (
            _stopped_workers if mechanism is Mechanism.STOPPED else _backlog
        )
        return describe_queue(timeline, fault, main)
    if main.effect is Effect.SILENT:
        return _silence(timeline, fault, main)
    if mechanism is Mechanism.POOL:
        return _pool(timeline, fault, main)
    if mechanism:
        return _of_mechanism(timeline, fault, mechanism)
    if (
        main.effect is Effect.FAILING
        and main.is_unanswered
        and server == main.series.server
    ):
        return _unanswered(timeline, main, fault.name)
    proven = (
        dict(reasons_for_waits(timeline, fault, main))
        if main.effect is Effect.SLOW
        else {}
    )
    mechanism = next(iter(proven), None)
    state = "blocked" if mechanism is Mechanism.BLOCKED else STATES[main.effect]
    pressures = tuple(fact(each) for each in proven if each is not Mechanism.BLOCKED)
    return Explanation(
        main,
        fact("broker") if server == BROKER else fact("resource", name=fault.name),
        fact("state", state=state, pressures=pressures),
        fact("detail", symptom=describe(timeline.labels, main)),
        mechanism,
        fact("sentences", facts=tuple(proven.values())),
    )


def _of_mechanism(
    timeline: Timeline, fault: Fault, mechanism: Mechanism
) -> Explanation:
    """Return the summary's parts for a fault whose mechanism, such as a deployment, is known."""
    main, server, _, values, *_ = fault.main
    symptom, place = (
        describe(timeline.labels, main),
        fault.main.place if values else None,
    )
    subject = {
        Mechanism.DEPLOYMENT: fact("release", name=fault.name, versions=values),
        Mechanism.DELAYED_CALLER: fact("network", name=server),
        Mechanism.CACHE_MISSES: fact("resource", name=main.series.subsystem),
        Mechanism.NAME_RESOLUTION: fact("name_resolution"),
    }.get(mechanism, fact("resource", name=fault.name, part=place))
    if fault.main.value == server:
        subject = fact(
            "shared_place", kind=str(mechanism), count=len(values), name=server
        )
        services = sorted({each.series.server for each in fault.symptoms})
        symptom = fact("affected_services", names=tuple(services))
    detail = fact(
        "detail", symptom=symptom, is_release=mechanism is Mechanism.DEPLOYMENT
    )
    evidence = fact(_EVIDENCE.get(mechanism, f"by_{mechanism}"), place=place)
    return Explanation(main, subject, STATES[main.effect], detail, mechanism, evidence)


def _unanswered(timeline: Timeline, main: Symptom, name: str) -> Explanation:
    """Describe a callee that recorded no spans for failed calls: unreachable, unresponsive or hanging."""
    first_s, last_s = main.rows["start_s"][[0, -1]].tolist()
    served = timeline.served({main.series.server}, first_s - BASELINE_S, last_s)
    count = int(np.count_nonzero(served["start_s"] > first_s + IMMEDIATE_S))
    state, mechanism = "unreachable", Mechanism.STOPPED
    symptom = describe(timeline.labels, main)
    waited_s = typical(main.rows, "step_s")
    if waited_s >= STALL_S:
        # A deadlock and a host that drops packets look the same to a caller.
        attempts = round(typical(main.rows, "calls"))
        state, symptom = (
            "unresponsive",
            fact(
                "timeout",
                time_s=waited_s,
                calls=attempts if attempts > 1 else 0,
                failure=symptom,
            ),
        )
        if count >= MIN_BASELINE:
            state, mechanism = "hanging", Mechanism.HANGING
    operations = np.array([each.operation for each in timeline.series])[
        served["series"]
    ]
    instance, operation = (
        _only_stopped(names, served["start_s"] - first_s)
        for names in (field_of(timeline, "instance", served["origin"]), operations)
    )
    part = (
        fact("place", kind="instance", count=1, names=(instance,))
        if instance
        else shorten(operation)
    )
    calls = timeline.during(main.code, first_s, last_s)
    has_responses = len(main.rows) < NEARLY_ALL_SHARE * len(calls)
    is_partial = mechanism is Mechanism.STOPPED and has_responses
    return Explanation(
        main,
        fact("resource", name=name, part=part),
        fact("state", state=state, is_partial=is_partial and not part),
        fact("detail", symptom=symptom),
        mechanism,
        fact("by_stopped_part", name=instance or operation, count=count)
        if part
        else fact(f"by_{mechanism}"),
    )


def _only_stopped(names: Array, offsets_s: Array) -> str:
    """Return the only instance or operation whose requests stopped while others continued, or ''.

    `names` and `offsets_s` have each request's instance or operation, and its time since the fault
    began.
    """
    is_during = offsets_s > IMMEDIATE_S
    during, count = set(names[is_during]), np.count_nonzero(is_during)
    stopped = [
        name
        for name in set(names[~is_during & (offsets_s > -QUIET_S)]) - during
        if np.mean(names[~is_during] == name) * count >= MIN_BASELINE
    ]
    # The instances of a rollout also stop, but others take their place.
    is_replaced = not during <= set(names[offsets_s < 0])
    return str(stopped[0]) if len(stopped) == 1 and not is_replaced else ""


def describe_silence(main: Symptom, *, has_strays: bool = False) -> Fact:
    """State what has stopped: the requests of a service, or the polls of a worker."""
    is_worker = main.baseline["is_background"].all()
    return fact("no_work" if is_worker else "no_requests", has_strays=has_strays)


def _silence(timeline: Timeline, fault: Fault, main: Symptom) -> Explanation:
    changes = [each.change for each in fault.symptoms if each.change]
    strays = timeline.served({main.series.service}, main.start_s + 1, main.last_s - 1)
    strays = strays[~strays["is_background"]]
    if all(each.track.series.operation for each in changes):
        name, period_s = (
            changes[0].track.series.operation,
            round(changes[0].usual_gap_s),
        )
        symptom = fact("no_runs", operation=name, period_s=period_s)
        state = "missing a periodic job" if len(strays) else "silent"
    else:
        is_stray = [
            not is_health_check(timeline.series[code].operation)
            for code in strays["series"].tolist()
        ]
        symptom, state = describe_silence(main, has_strays=any(is_stray)), "silent"
        if any(is_stray):
            state = "almost without traffic"
        elif len(strays) >= MIN_AFFECTED:
            symptom, state = fact("only_probes"), "without traffic"
    others = sorted(
        e.server for e in fault.with_explained()[1:] if e.loss.effect is Effect.SILENT
    )
    subject, detail = (
        fact("resource", name=fault.name),
        fact("detail", symptom=symptom, stopped=tuple(others)),
    )
    return Explanation(
        main, subject, state, detail, Mechanism.STOPPED, fact("by_silence")
    )


def _whole(rows: Array) -> Array:
    """Convert waits for a connection into the estimated periods in which the connection was held.

    Each lasts from the end of the wait until shortly before the end of its request.
    """
    rows = rows.copy()
    rows["start_s"] += rows["time_s"]
    rows["time_s"] = rows["request_start_s"] + rows["request_time_s"] - rows["start_s"]
    # A connection is released shortly before the response ends.
    rows["time_s"] *= _HELD_RATIO
    return by_start(rows)


def _stopped_workers(timeline: Timeline, fault: Fault, main: Symptom) -> Explanation:
    *others, last = queues_of(fault.loss)
    symptom = fact("nothing_consumed", name=last, others=tuple(others))
    return Explanation(
        main,
        fact("resource", name=listed(workers_of(timeline, fault.loss) or [last])),
        "stopped",
        fact("detail", symptom=symptom),
        Mechanism.STOPPED,
        fact("by_no_consumer", resumed_s=longest_pause(timeline, fault.loss).resumed_s),
    )


def _backlog(timeline: Timeline, fault: Fault, main: Symptom) -> Explanation:
    """Describe messages that waited although workers were running."""
    series, backlog = main.series, fault.loss
    start_s, end_s = fault.start_s, fault.end_s
    late = delayed_messages(timeline, fault)
    time_s = max(late["time_s"].max(initial=0), backlog.rows["time_s"].max())
    if fault.main.mechanism is Mechanism.INSTANCE:
        place = fault.main.place
        return Explanation(
            main,
            fact("resource", name=fault.name, part=place),
            "stuck",
            fact("detail", symptom=fact("kept_messages", time_s=time_s)),
            Mechanism.INSTANCE,
            fact("by_place", place=place),
        )
    queue = {"server": series.server, "signal": Signal.QUEUE}
    sent = rows_of(timeline, series, start_s - BASELINE_S, end_s, **queue)
    waits_s = np.nan_to_num(sent["time_s"]) * (sent["start_s"] >= start_s)
    peak_s = float(sent["start_s"][waits_s.argmax()])
    names, pause = workers_of(timeline, backlog), longest_pause(timeline, backlog)
    stop = Mechanism.STOPPED, fact("by_idle_consumer", idle_s=pause.idle_s)
    proven = [
        *([stop] if pause.is_proven else []),
        *higher_load(sent, start_s, peak_s, "messages"),
        *(
            e
            for name in names
            for e in concurrency_limit(timeline, series, name, start_s, end_s)
        ),
    ]
    subject = fact("queue", name=series.subsystem)
    symptom = fact("backlog", time_s=time_s, consumers=tuple(names))
    if fault.server in names:
        queues = tuple(queues_of(backlog))
        subject = fact("resource", name=fault.server)
        symptom = fact(
            "workers_backlog", time_s=time_s, queues=queues, count=len(queues)
        )
    return Explanation(
        main,
        subject,
        "backed up",
        fact("detail", symptom=symptom),
        proven[0][0] if proven else None,
        fact("sentences", facts=tuple(each for _, each in proven)),
    )


def _pool(timeline: Timeline, fault: Fault, main: Symptom) -> Explanation:
    """Describe an exhausted connection pool, and name the operation that held the connections."""
    series, start_s, end_s = main.series, fault.start_s, fault.end_s
    rows = rows_of(
        timeline,
        series,
        start_s - BASELINE_S,
        end_s,
        service=series.service,
        server=series.server,
        signal=Signal.CONNECTION,
    )
    rows = rows[~rows["failed"]]
    acquired_s = rows["start_s"] + rows["time_s"]
    released_s = rows["request_start_s"] + rows["request_time_s"]
    held_s = np.maximum(
        np.minimum(released_s, end_s) - np.maximum(acquired_s, start_s), 0
    )
    totals_s = np.bincount(rows["series"], held_s, minlength=1)
    circumstance = fact("detail", symptom=describe(timeline.labels, main))
    if totals_s.max() >= max(end_s - start_s, totals_s.sum()) / 2:
        holders = rows[(rows["series"] == totals_s.argmax()) & (held_s > 0)]
        name = timeline.series[int(totals_s.argmax())].operation
        peak = int(rows_in_flight(_whole(holders)).max()) + 1
        count = peak if holders["weight"].max() == 1 else None
        circumstance = fact(
            "pool_holders",
            count=count,
            is_single=count == 1,
            operation=name,
            is_peak=len(holders) > peak > 1,
        )
    return Explanation(
        main,
        fact("pool", name=series.service),
        "exhausted",
        circumstance,
        Mechanism.POOL,
        fact("by_pool", resource=series.subsystem),
    )
