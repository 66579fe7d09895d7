"""The causes of a difference: each statement and place once, however many tests reach it."""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from zerostate.trace_analysis.runs.differences import Change, ChangeKind, Difference
from zerostate.trace_analysis.runs.executions import THE_TEST, Operation
from zerostate.units import NS_PER_S

MIN_TEST_FACTOR: Final = 10
"""A test runs only once, so a busy machine or a first import easily triples its time."""

TIMES: Final = {ChangeKind.SLOWER, ChangeKind.FASTER}
NOISE: Final = {ChangeKind.MOVED_CALL, ChangeKind.VARYING_CALL}

_FINDINGS: Final = {ChangeKind.NEW_FINDING, ChangeKind.FIXED_FINDING}
_ERRORS: Final = {ChangeKind.NEW_ERROR, ChangeKind.FIXED_ERROR}
_ORDER: Final = {kind: rank for rank, kind in enumerate(ChangeKind)}


class RunCause(NamedTuple):
    """The worst change with one subject and location, and all operations that have one.

    The first operation is that of `change`.
    """

    change: Change
    operations: list[Operation]


def causes_of(result: Difference) -> list[RunCause]:
    """Return the causes, with the worst regression first. Timing noise is omitted."""
    groups: dict[Hashable, list[tuple[Change, Operation]]] = {}
    changes = [
        (change, operation)
        for operation, own in result.changes.items()
        for change in _with_counts(_without_timing_noise(operation, own))
    ]
    changes.sort(key=lambda item: (_ORDER[item[0].kind], -_size(item[0]), item[1]))
    for change, operation in changes:
        # A call that is new to one test may be an N+1 query in another.
        is_call = change.is_regression and change.kind not in _ERRORS
        kind = () if is_call else (change.kind, change.title, change.is_regression)
        # With too little data for a loop, the location is further inside.
        keys = [(kind, change.subject, each) for each in change.frames]
        key = (
            kind,
            change.subject,
            "" if change.subject == THE_TEST else change.location,
        )
        key = next(filter(groups.__contains__, [key, *keys]), key)
        groups.setdefault(key, []).append((change, operation))
    causes = (
        RunCause(group[0][0], list(dict.fromkeys(operation for _, operation in group)))
        for group in groups.values()
    )
    return sorted(causes, key=_rank)


def _without_timing_noise(
    operation: Operation, changes: Sequence[Change]
) -> list[Change]:
    times = [
        change
        for change in changes
        if change.kind in TIMES and (operation.service or _is_beyond_noise(change))
    ]
    is_slower = any(change.kind is ChangeKind.SLOWER for change in times)
    return times + [
        change
        for change in changes
        if change.kind not in TIMES and (is_slower or not change.is_timed)
    ]


def _is_beyond_noise(change: Change) -> bool:
    low_ns, high_ns = sorted((change.before or 0, change.after or 0))
    has_cause = bool(change.location) or change.subject != "own work"
    return has_cause and high_ns >= max(low_ns * MIN_TEST_FACTOR, NS_PER_S)


def _with_counts(changes: Sequence[Change]) -> list[Change]:
    """Merge each finding with the change in the number of its calls."""
    counted = {each.subject: each for each in changes if each.before is not None}
    merged, replaced = [], set()
    for change in changes:
        calls = counted.get(change.subject) if change.kind in _FINDINGS else None
        if calls and change.is_regression >= calls.is_regression:
            replaced.add(calls)
            merged.append(
                replace(
                    calls,
                    kind=change.kind,
                    title=change.title,
                    finding=change.finding,
                    is_regression=change.is_regression,
                )
            )
        else:
            merged.append(change)
    return [each for each in merged if each not in replaced]


def _size(change: Change) -> int:
    return abs((change.after or 0) - (change.before or 0))


def _rank(cause: RunCause) -> tuple[object, ...]:
    change = cause.change
    # Among regressions, a new call may be worse than a multiplied one.
    order = _ORDER[change.kind]
    if change.is_regression:
        order = min(order, _ORDER[ChangeKind.MULTIPLIED_CALL])
    return not change.is_regression, order, -_size(change), -len(cause.operations)
