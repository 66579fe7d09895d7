"""The seeded order and durations of a recording's events."""

import random
from collections.abc import Sequence
from dataclasses import dataclass

BASELINE_S = 360
FAULT_RANGE_S = (90, 120)
GAP_S = 120
RECOVERY_RANGE_S = (50, 75)
"""The part of a gap before its harmless event."""
HARMLESS_DURATIONS_S = {"release": 0, "burst": 25, "pause": 35}
HARMLESS_KINDS = ("release", "release", "burst", "pause")


@dataclass(frozen=True)
class Step:
    kind: str
    offset_s: int
    """The time from the start of the recording."""
    duration_s: int


def plan(faults: Sequence[str], count: int, seed: int) -> list[Step]:
    """Return `count` faults, each after a harmless event.

    No fault is repeated until all have occurred.
    """
    rng = random.Random(seed)
    pairs = zip(
        _draw(HARMLESS_KINDS, count, rng), _draw(faults, count, rng), strict=True
    )
    steps, start_s = [], BASELINE_S
    for harmless, fault in pairs:
        harmless_start_s = start_s - GAP_S + rng.randint(*RECOVERY_RANGE_S)
        duration_s = rng.randint(*FAULT_RANGE_S)
        steps.append(Step(harmless, harmless_start_s, HARMLESS_DURATIONS_S[harmless]))
        steps.append(Step(fault, start_s, duration_s))
        start_s += duration_s + GAP_S
    return steps


def regular_plan(
    faults: Sequence[str], count: int, seed: int, pace_s: Sequence[int]
) -> list[Step]:
    """Return `count` faults without harmless events.

    `pace_s` has the durations of the baseline, of a fault and of the gap after it.
    """
    baseline_s, fault_s, gap_s = pace_s
    return [
        Step(fault, baseline_s + index * (fault_s + gap_s), fault_s)
        for index, fault in enumerate(_draw(faults, count, random.Random(seed)))
    ]


def _draw(kinds: Sequence[str], count: int, rng: random.Random) -> list[str]:
    drawn = []
    while len(drawn) < count:
        drawn += rng.sample(kinds, len(kinds))
    return drawn[:count]
