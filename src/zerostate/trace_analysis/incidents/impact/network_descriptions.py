"""The wording of incidents in the task network, such as a disconnected or slow executor."""

from collections.abc import Sequence
from functools import partial
from itertools import groupby
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.impact import network_faults
from zerostate.trace_analysis.incidents.impact.sentences import typical
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure import network_tasks
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact, shorten
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_FAILED_CHECKS
from zerostate.trace_analysis.reading.columns.spans import Array

_MAX_MESSAGE_CHARS: Final = 200


def failure_behind(
    timeline: Timeline, party: str, own: Sequence[Symptom]
) -> network_faults.PeerFailure | None:
    """Return the error that explains the failures of one peer, preferring that of a health check.

    If one fault has followed another, this is the later one, which is the one to repair.
    """
    rows, checks = _failed_calls(timeline, party, own)
    code = _lasting_code(timeline, checks[::-1])
    failure = network_faults.failure_of(timeline, checks if len(checks) else rows, code)
    return failure and failure._replace(are_checks=bool(len(checks)))


def _failed_calls(
    timeline: Timeline, party: str, own: Sequence[Symptom]
) -> tuple[Array, Array]:
    """Return the failed calls of a fault, and the peer's health checks among them in time order."""
    parts = [
        network_faults.last_failures(timeline, each)
        if each.effect is Effect.SILENT
        else each.rows
        for each in own
        if each.effect in (Effect.FAILING, Effect.SILENT)
    ]
    rows = np.concatenate([timeline.rows[:0], *parts])
    rows = rows.take(np.unique(rows["span"], return_index=True)[1])
    is_check = np.array(
        [
            (e.operation, e.server) == (network_tasks.CHECK, party)
            for e in timeline.series
        ]
    )[rows["series"]]
    checks = rows[is_check]
    return rows, checks[np.argsort(checks["start_s"], kind="stable")]


def _lasting_code(timeline: Timeline, checks: Array) -> str:
    """Return the first error code that enough consecutive checks share, or else ""."""
    errors: list[str] = [timeline.labels[e].error for e in checks["label"].tolist()]
    for code, run in groupby(each.partition(": ")[0] for each in errors):
        if len(list(run)) >= MIN_FAILED_CHECKS:
            return code
    return ""


def describe_fault(
    timeline: Timeline,
    party: str,
    main: Symptom,
    own: Sequence[Symptom],
    effects: Sequence[Symptom],
    *,
    start_s: float,
) -> tuple[Fact, str, Fact]:
    """Return three parts of a peer incident's summary: who is affected, its state, and the details."""
    checks = _failed_calls(timeline, party, own)[1]
    first_code = _lasting_code(timeline, checks)
    if main.effect in DELAYS and not first_code:
        return _describe_delay(timeline, party, main)
    failure = failure_behind(timeline, party, own)
    behind: tuple[str, ...] = ()
    if failure is None or failure.code in network_faults.DISCONNECTS:
        behind = tuple(sorted(network_faults.behind_relay(timeline, party, start_s)))
    subject = _relay(party) if behind else fact("resource", name=party)
    # Without checks of a relay, the errors are those of the executors behind it.
    if failure is None or (behind and not len(checks)):
        return subject, "disconnected", fact("cut_off", names=behind)
    state = network_faults.STATES.get(failure.code, "failing")
    first_state = network_faults.STATES.get(first_code or failure.code, "failing")
    symptom = fact(
        "peer_failure",
        message=shorten(failure.message, _MAX_MESSAGE_CHARS),
        first_state="" if first_state == state else first_state,
        cut_off=behind,
        is_stalled=any(map(network_faults.is_stall, effects)),
    )
    return subject, state, fact("detail", symptom=symptom)


def _relay(name: str) -> Fact:
    return fact("relay", name="" if name == "relay" else name)


def _describe_delay(
    timeline: Timeline, party: str, main: Symptom
) -> tuple[Fact, str, Fact]:
    series = main.series
    subject = _relay(party) if party == series.relay else fact("resource", name=party)
    timed = partial(
        fact,
        time_s=typical(main.rows, "time_s"),
        usual_s=typical(main.baseline, "time_s"),
        has_usual=True,
    )
    if series.signal is Signal.OWN:
        program = series.operation.removeprefix(f"{network_tasks.EXECUTION} ")
        unit = (
            network_tasks.PER_GIGAFUEL
            if program.endswith(network_tasks.PER_GIGAFUEL)
            else ""
        )
        symptom = timed("slow_program", program=program.removesuffix(unit), unit=unit)
    else:
        is_link = party == series.server and network_faults.executes_normally(
            timeline, main
        )
        subject = fact("connection", name=party) if is_link else subject
        symptom = timed(
            "slow_peer",
            service=series.service,
            server=series.server,
            is_link=is_link,
            is_own_link=party == series.service,
        )
    return subject, "slow", fact("detail", symptom=symptom)
