"""The facts that describe the incidents of the task network."""

from collections.abc import Sequence
from functools import partial
from itertools import groupby
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.facts import Fact, fact, shorten
from zerostate.trace_analysis.changes.measure.charges import Signal
from zerostate.trace_analysis.changes.measure.spans import Array
from zerostate.trace_analysis.changes.measure.timeline import Timeline
from zerostate.trace_analysis.changes.network import faults, tasks
from zerostate.trace_analysis.changes.sentences import typical
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.tracks import Effect

_MAX_MESSAGE_CHARS: Final = 200

_MIN_LASTING_CHECKS: Final = 5
"""So many checks in a row take about 10 s, which the errors of a reconnection do not."""


def failure_behind(timeline: Timeline, own: Sequence[Symptom]) -> faults.Failure | None:
    """Return the error that explains the symptoms of one party. A check's is the clearest.

    If one fault has followed another, this is the later one, which is the one to repair.
    """
    rows, checks = _failed_calls(timeline, own)
    code = _lasting_code(timeline, checks[::-1])
    return faults.failure_of(timeline, checks if len(checks) else rows, code)


def _failed_calls(timeline: Timeline, own: Sequence[Symptom]) -> tuple[Array, Array]:
    """Return the failed calls of symptoms, and the checks among them in order of time."""
    parts = [
        faults.last_failures(timeline, each)
        if each.effect is Effect.SILENT
        else each.rows
        for each in own
        if each.effect in (Effect.FAILING, Effect.SILENT)
    ]
    rows = np.concatenate([timeline.rows[:0], *parts])
    rows = rows.take(np.unique(rows["span"], return_index=True)[1])
    is_check = np.array([e.operation == tasks.CHECK for e in timeline.series])[
        rows["series"]
    ]
    checks = rows[is_check]
    return rows, checks[np.argsort(checks["start_s"], kind="stable")]


def _lasting_code(timeline: Timeline, checks: Array) -> str:
    """Return the first error code that enough consecutive checks share, or else ""."""
    errors: list[str] = [timeline.labels[e].error for e in checks["label"].tolist()]
    for code, run in groupby(each.partition(": ")[0] for each in errors):
        if len(list(run)) >= _MIN_LASTING_CHECKS:
            return code
    return ""


def _earlier_state(timeline: Timeline, own: Sequence[Symptom], state: str) -> str:
    """Return the state in which an incident began, unless that is `state`."""
    code = _lasting_code(timeline, _failed_calls(timeline, own)[1])
    first = faults.STATES.get(code, "failing")
    return first if code and first != state else ""


def describe_fault(
    timeline: Timeline, server: str, main: Symptom, own: Sequence[Symptom]
) -> tuple[Fact, str, Fact]:
    """Return the subject, the state and the circumstance of an incident's summary."""
    series = main.series
    is_relay = any(each.relay == server for each in timeline.series)
    is_relayed = is_relay and series.server != server
    subject = fact("resource", name=server)
    if is_relayed:
        subject = fact("relay", name="" if server == "relay" else server)
    if main.effect in (Effect.FAILING, Effect.SILENT):
        failure = failure_behind(timeline, own)
        if is_relayed or failure is None:
            behind = sorted({each.series.server for each in own} - {server})
            return subject, "disconnected", fact("cut_off", names=tuple(behind))
        state = faults.STATES.get(failure.code, "failing")
        message = shorten(failure.message, _MAX_MESSAGE_CHARS)
        symptom = fact(
            "peer_failure",
            message=message,
            first_state=_earlier_state(timeline, own, state),
        )
        return subject, state, fact("detail", symptom=symptom)
    timed = partial(
        fact,
        time_s=typical(main.rows, "time_s"),
        usual_s=typical(main.baseline, "time_s"),
        has_usual=True,
    )
    if series.signal is Signal.OWN:
        program = series.operation.removeprefix(f"{tasks.EXECUTION} ")
        unit = tasks.PER_GIGAFUEL if program.endswith(tasks.PER_GIGAFUEL) else ""
        symptom = timed("slow_program", program=program.removesuffix(unit), unit=unit)
    else:
        is_link = not is_relayed and faults.executes_normally(timeline, main)
        subject = fact("connection", name=server) if is_link else subject
        symptom = timed(
            "slow_peer", service=series.service, server=series.server, is_link=is_link
        )
    return subject, "slow", fact("detail", symptom=symptom)
