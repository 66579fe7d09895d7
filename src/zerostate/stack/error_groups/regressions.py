"""The decision whether an occurrence of a resolved error group is a regression."""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from zerostate.stack.derived.presence import Presence
from zerostate.stack.error_groups.table import Occurrences
from zerostate.trace_analysis.incidents.shared.thresholds import DAY_S
from zerostate.units import NS_PER_S

_RUNNING_S: Final = 1_800
"""A version without requests for this long has been rolled back."""

_SIMULTANEOUS_S: Final = 60
"""Versions that appear within this time have no known order."""

_NUMBERED: Final = re.compile(r"v?(\d{1,18}(?:\.\d{1,18})+)")


def is_outdated(
    recurrence: Occurrences,
    history: Iterable[Occurrences],
    resolved_ns: int,
    presence: Presence,
) -> bool:
    """Return whether a recurrence comes from an instance that has yet to get the fix. Blocks.

    Its version must be no newer than one that had the error before it was resolved, and a
    newer version must be running in the same environment.
    """
    version, at_s = recurrence.version, recurrence.last_ns / NS_PER_S
    if not version:
        return False
    seen = presence.versions(
        recurrence.environment, recurrence.service, at_s - DAY_S, at_s
    )
    is_unfixed = any(
        each.version == version or _is_newer(each.version, version, seen)
        for each in history
        if each.first_ns <= resolved_ns
    )
    return is_unfixed and any(
        last_s > at_s - _RUNNING_S and _is_newer(other, version, seen)
        for other, (_, last_s) in seen.items()
    )


def _is_newer(one: str, other: str, seen: Mapping[str, tuple[float, float]]) -> bool:
    """Compare versions by their numbers, or else by their first requests."""
    numbers = [
        tuple(map(int, match[1].split(".")))
        for each in (one, other)
        if (match := _NUMBERED.match(each))
    ]
    if len(set(numbers)) > 1:
        return numbers[0] > numbers[1]
    if one not in seen or other not in seen:
        return False
    return seen[one][0] > seen[other][0] + _SIMULTANEOUS_S
