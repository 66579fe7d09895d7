"""The wording of the incidents of the task network."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.network import faults, tasks
from zerostate.trace_analysis.changes.sentences import seconds, shorten
from zerostate.trace_analysis.changes.statistics import median
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.timeline import Timeline
from zerostate.trace_analysis.changes.tracks import Effect

_MAX_MESSAGE_CHARS: Final = 200


def failure_behind(timeline: Timeline, own: Sequence[Symptom]) -> faults.Failure | None:
    """Return the error that explains the symptoms of one party. A check's is the clearest."""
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
    return faults.failure_of(timeline, rows[is_check] if is_check.any() else rows)


def describe_fault(
    timeline: Timeline, server: str, main: Symptom, own: Sequence[Symptom]
) -> tuple[str, str, str]:
    """Return the subject, the state and the circumstance of an incident's summary."""
    series = main.series
    is_relay = any(each.relay == server for each in timeline.series)
    is_relayed = is_relay and series.server != server
    subject = server
    if is_relayed:
        subject = "The relay" if server == "relay" else f"The relay {server}"
    behind = shorten(", ".join(sorted({each.series.server for each in own} - {server})))
    if main.effect in (Effect.FAILING, Effect.SILENT):
        failure = failure_behind(timeline, own)
        if is_relayed or failure is None:
            return (
                subject,
                "disconnected",
                f", which cut off {behind}" if behind else "",
            )
        state = faults.STATES.get(failure.code, "failing")
        return subject, state, f": {shorten(failure.message, _MAX_MESSAGE_CHARS)}"
    times = f"{seconds(median(main.rows['time_s']))} instead of {seconds(main.usual_s)}"
    if series.signal is Signal.OWN:
        program = series.operation.removeprefix(f"{tasks.EXECUTION} ")
        unit = tasks.PER_GIGAFUEL if program.endswith(tasks.PER_GIGAFUEL) else ""
        program = shorten(program.removesuffix(unit))
        return subject, "slow", f": by its own account, {program} ran for {times}{unit}"
    clause = f": the calls of {series.service} to {series.server} took {times}"
    if not is_relayed and faults.executes_normally(timeline, main):
        subject = f"The connection to {server}"
        clause += ", while programs ran there as fast as before"
    return subject, "slow", clause
