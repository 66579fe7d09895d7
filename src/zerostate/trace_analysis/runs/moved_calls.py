"""The calls that move between tests, because whichever runs first fills a cache, or refreshes it.

A statement that the base never ran is never a moved call, unless it reads Django's
cached content types or sites.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import Final

from zerostate.trace_analysis.runs.executions import Operation
from zerostate.trace_analysis.runs.subjects import Subject
from zerostate.trace_analysis.runs.summaries import Summary

MAX_WARM_UP_CALLS: Final = 2
"""Calls of one statement by which a test may warm a cache that another worker has filled."""

MAX_WARM_UP_TESTS: Final = 3
"""Tests of one worker that may run a statement which counts as a one-time query."""

MIN_REFRESH_LOSSES: Final = 2
"""Tests that must have lost a call, before it counts as the refresh of a cache by time."""

MAX_REFRESH_RATIO: Final = 3
"""Tests that may gain such a call for each that lost it. A slower run has more refreshes."""

_CACHED_TABLE: Final = re.compile(r"SELECT django_(?:content_type|site)\b")
"""Django caches these rows, and the code that loaded them may have run outside any test."""


def moved_calls(
    old: Mapping[Operation, Summary],
    new: Mapping[Operation, Summary],
    common: Sequence[Operation],
) -> set[Subject]:
    """Return the calls whose every increase is explained by the order of execution.

    A test fills a cache if the test that filled it before no longer precedes it in its
    process. The total then stays the same, except that each worker has its own cache.
    """
    gains: defaultdict[Subject, dict[Operation, int]] = defaultdict(dict)
    for operation in common:
        for subject, count in (new[operation].calls - old[operation].calls).items():
            gains[subject][operation] = count
    callers: defaultdict[Subject, list[Operation]] = defaultdict(list)
    totals: Counter[Subject] = Counter()
    of_removed: Counter[Subject] = Counter()
    for operation, summary in old.items():
        for execution in summary.executions:
            if execution.recording == 0:
                (totals if operation in new else of_removed).update(execution.all_calls)
        for subject in {s for each in summary.executions for s in each.all_calls}:
            callers[subject].append(operation)
    by_process: defaultdict[str, Counter[Subject]] = defaultdict(Counter)
    for operation in common:
        for execution in new[operation].executions:
            by_process[execution.process].update(execution.all_calls)

    def is_moved(subject: Subject) -> bool:
        counts = [calls[subject] for calls in by_process.values()]
        tests = Counter(old[op].executions[0].process for op in callers[subject])
        # A statement that many tests always run is not cached.
        is_per_worker = max(gains[subject].values()) <= MAX_WARM_UP_CALLS and (
            max(tests.values(), default=0) <= MAX_WARM_UP_TESTS
            or any(
                old[op].calls[subject] > new[op].calls[subject]
                for op in new.keys() & callers[subject]
            )
        )
        is_within_total = (
            max(counts) <= totals[subject] + of_removed[subject]
            if is_per_worker
            else sum(counts) <= totals[subject]
        )
        return is_within_total and all(
            _lost_predecessor(gainer, callers[subject], old, new)
            for gainer in gains[subject]
        )

    moved = set(filter(is_moved, gains))
    # One statement may fill a cache for another, such as a lookup by name for one by id.
    cached = {subject.family for subject in moved}
    # A statement that the base never ran has not moved, whatever its family has done.
    related = {s for s in gains if callers[s] and s.family in cached}
    is_reordered = cache(lambda test: _lost_predecessor(test, old, old, new))
    refreshed = {
        s for s, own in gains.items() if _is_refresh(s, own, callers[s], old, new)
    }
    return (
        moved
        | refreshed
        | {
            subject
            for subject, own in gains.items()
            if (subject in related or _CACHED_TABLE.search(subject.family))
            and _is_warm_up(own, new)
            and all(map(is_reordered, own))
        }
    )


def _is_refresh(
    subject: Subject,
    gains: Mapping[Operation, int],
    callers: Iterable[Operation],
    old: Mapping[Operation, Summary],
    new: Mapping[Operation, Summary],
) -> bool:
    """Return whether one endpoint or function makes a call in other tests than before.

    A cache that expires after some time is refreshed by whichever test is running then.
    """
    losers = [
        each
        for each in callers
        if each in new
        and new[each].calls[subject] < old[each].calls[subject]
        and not new[each].is_edited(old[each])
    ]
    return (
        len(losers) >= MIN_REFRESH_LOSSES
        and len(gains) <= MAX_REFRESH_RATIO * len(losers)
        and max(gains.values()) <= MAX_WARM_UP_CALLS
        and not _entries(subject, losers, old).isdisjoint(_entries(subject, gains, new))
    )


def _entries(
    subject: Subject, tests: Iterable[Operation], run: Mapping[Operation, Summary]
) -> set[str]:
    return {
        entry
        for test in tests
        for entry, calls in run[test].entries.items()
        if calls[subject]
    }


def _is_warm_up(
    gains: Mapping[Operation, int], new: Mapping[Operation, Summary]
) -> bool:
    """Return whether few tests gained few calls."""
    tests = Counter(new[gainer].executions[0].process for gainer in gains)
    return (
        max(gains.values()) <= MAX_WARM_UP_CALLS
        and max(tests.values()) <= MAX_WARM_UP_TESTS
    )


def _lost_predecessor(
    test: Operation,
    candidates: Iterable[Operation],
    old: Mapping[Operation, Summary],
    new: Mapping[Operation, Summary],
) -> bool:
    return any(
        _precedes(old, each, test) and not _precedes(new, each, test)
        for each in candidates
    )


def _precedes(run: Mapping[Operation, Summary], a: Operation, b: Operation) -> bool:
    if a not in run:
        return False
    first, second = run[a].executions[0], run[b].executions[0]
    return first.process == second.process and first.start_ns < second.start_ns
