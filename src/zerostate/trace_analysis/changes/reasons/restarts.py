"""A crash loop: processes of one version that keep replacing each other after a gap."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.reasons.case import Case, of_service
from zerostate.trace_analysis.changes.records import Query, Reason
from zerostate.trace_analysis.changes.thresholds import AFTERMATH_S

_MIN_RESTARTS: Final = 2
"""One restart is how any outage ends."""


def crash_loop(case: Case) -> Iterator[Reason]:
    timeline, (start_s, end_s) = case.timeline, case.periods.during_s
    rows = timeline.served(
        {case.blame.server}, start_s - AFTERMATH_S, end_s + AFTERMATH_S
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
        for each in case.symptoms
        if each.series.signal is Signal.TRANSIT
    ]
    unanswered_s = np.concatenate([np.empty(0), *unanswered])
    # A process that was itself a replacement must have died: a rolling restart replaces each once.
    generations: dict[int, int] = {}
    replaced: set[int] = set()
    for new, (first_s, _, origin) in enumerate(lives):
        for old in reversed(range(new)):
            _, last_s, earlier = lives[old]
            is_down = ((unanswered_s > last_s) & (unanswered_s < first_s)).any()
            if is_down and earlier.version == origin.version and old not in replaced:
                generations[new] = generations.get(old, 0) + 1
                replaced.add(old)
                break
    if max(generations.values(), default=0) >= _MIN_RESTARTS:
        yield Reason(
            "restarts",
            f"{case.blame.server} went down and restarted {len(generations)} times",
            "calls failed between each process and the next",
            Query("traces", f"{{ {of_service(lives[0][2])} }}"),
        )
