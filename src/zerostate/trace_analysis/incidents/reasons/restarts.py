"""A crash loop: processes of one version that keep replacing each other after a gap."""

import re
from collections import defaultdict, deque
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    any_of,
    literal,
    of_service,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    MIN_AFFECTED,
)
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS, Origin

_MIN_RESTARTS: Final = 2
"""One restart is how any outage ends."""


@rule
def crash_loop(context: ReasonContext) -> Reasons:
    timeline, (start_s, end_s) = context.timeline, context.ranges.during_s
    rows = timeline.served(
        {context.suspect.server}, start_s - AFTERMATH_S, end_s + AFTERMATH_S
    )
    codes, firsts = np.unique(rows["origin"], return_index=True)
    lasts = len(rows) - 1 - np.unique(rows["origin"][::-1], return_index=True)[1]
    lives = sorted(
        (rows["start_s"][first], rows["start_s"][last], timeline.origins[code])
        for code, first, last in zip(codes.tolist(), firsts, lasts, strict=True)
        if timeline.origins[code].process
    )
    unanswered = [
        each.rows["start_s"][each.rows["failed"] & (each.rows["callee"] < 0)]
        for each in context.distinct
        if each.series.signal is Signal.TRANSIT
    ]
    unanswered_s = np.sort(np.concatenate([np.empty(0), *unanswered]))
    # A process that was itself a replacement must have died: a rolling restart replaces each once.
    generations: dict[int, int] = {}
    processes: list[Origin] = []
    running = deque(sorted(range(len(lives)), key=lambda each: lives[each][1]))
    ended = defaultdict[str, list[int]](list)
    for new, (first_s, _, origin) in enumerate(lives):
        while lives[running[0]][1] < first_s:
            old = running.popleft()
            ended[lives[old][2].version].append(old)
        if ended[origin.version]:
            old = ended[origin.version].pop()
            first, last = np.searchsorted(unanswered_s, (lives[old][1], first_s))
            if last - first >= MIN_AFFECTED:
                generations[new] = generations.get(old, 0) + 1
                processes += lives[old][2], origin
    restarts = max(generations.values(), default=0)
    if restarts < _MIN_RESTARTS:
        return unmet(
            "too few processes in a row were replaced amid unanswered calls",
            restarts=restarts,
            processes=len(lives),
        )
    served = f"{of_service(processes[0])} && {any_of(map(_of_process, processes))}"
    yield Reason(
        "restarts",
        fact("restarts", service=context.suspect.server, count=len(generations)),
        fact("gaps"),
        EvidenceQuery("traces", f"{{ {served} }} || {context.query().text}"),
    )
    return None


def _of_process(origin: Origin) -> str:
    """Return the condition for the spans of a process, or of its pod if it has one."""
    keys = ORIGIN_KEYS["instance" if origin.instance else "process"]
    value = origin.instance or origin.process
    tests = [f"resource.{key} = {literal(value)}" for key in keys]
    if not origin.instance and re.fullmatch(r"[0-9]{1,10}", value):
        tests.append(f"resource.process.pid = {value}")
    return any_of(tests)
