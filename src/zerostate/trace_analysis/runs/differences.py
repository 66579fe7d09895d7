"""The differences between two runs, and which of them are regressions."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final, final

from zerostate.trace_analysis.runs.executions import (
    Execution,
    Operation,
    Problem,
    Run,
    Subject,
)

MAX_WARM_UP_CALLS: Final = 2
"""Calls of one statement by which a test may warm a cache that another worker has filled."""

MAX_WARM_UP_TESTS: Final = 3
"""Tests of one worker that may run a statement which counts as a one-time query."""


class ChangeKind(StrEnum):
    NEW_ERROR = "new_error"
    NEW_FINDING = "new_finding"
    MULTIPLIED_CALL = "multiplied_call"
    NEW_CALL = "new_call"
    CHANGED_CALL = "changed_call"
    """A call that replaces at least as many of its family."""
    MOVED_CALL = "moved_call"
    """A call that another test made before, because a cache is filled only once."""
    FEWER_CALLS = "fewer_calls"
    REMOVED_CALL = "removed_call"
    FIXED_ERROR = "fixed_error"
    FIXED_FINDING = "fixed_finding"
    SLOWER = "slower"
    FASTER = "faster"


@dataclass(frozen=True, slots=True)
class Change:
    """A difference in one test or endpoint.

    Attributes:
        subject: The statement, request, failed span or resource.
        before: The most calls in one execution, or the median nanoseconds; like `after`.
        title: The kind of a finding, or the type of an error.
    """

    kind: ChangeKind
    subject: str
    is_regression: bool = False
    before: int | None = None
    after: int | None = None
    title: str = ""
    detail: str = ""
    location: str = ""


@dataclass(slots=True)
class Difference:
    """The changes of each operation, and the operations that only one run has."""

    compared: int
    added: list[Operation]
    removed: list[Operation]
    changes: dict[Operation, list[Change]]
    notes: list[str] = field(default_factory=list)

    @property
    def regressions(self) -> int:
        return sum(c.is_regression for each in self.changes.values() for c in each)


@final
class Summary:
    """The executions of one operation."""

    def __init__(self, executions: Sequence[Execution]) -> None:
        self.executions = executions
        self.calls: Counter[Subject] = Counter()
        self.locations: defaultdict[Subject, Counter[str]] = defaultdict(Counter)
        self.findings: dict[Hashable, Problem] = {}
        self.errors: dict[Hashable, Problem] = {}
        for execution in executions:
            for subject, count in execution.calls.items():
                self.calls[subject] = max(self.calls[subject], count)
                self.locations[subject].update(execution.locations.get(subject))
            self.errors.update(execution.errors)
            for key, finding in execution.findings.items():
                if key not in self.findings or not finding.is_timed:
                    self.findings[key] = finding

    def location(self, subject: Subject, other: "Summary") -> str:
        """Return the line that makes the most calls beyond those of `other`."""
        own = self.locations[subject]
        lines = (own - other.locations[subject] or own).most_common(1)
        return lines[0][0] if lines else ""


def matched_summaries(
    before: Run, after: Run
) -> tuple[dict[Operation, Summary], dict[Operation, Summary]]:
    """Summarise both runs, naming the earlier operations as the later run does."""
    old, new = ({each.operation for each in run.executions} for run in (before, after))
    services = {operation.service for operation in old & new}

    def unique(operations: Iterable[Operation]) -> dict[str, Operation]:
        groups = defaultdict(list)
        for operation in operations:
            if not operation.service:  # a test that moved to another file or class
                name, _, parameters = operation.name.partition("[")
                groups[f"{name.rpartition('::')[2]}[{parameters}"].append(operation)
            elif operation.service not in services:  # named after its directory
                groups[operation.name].append(operation)
        return {key: group[0] for key, group in groups.items() if len(group) == 1}

    successors = unique(new - old)
    names = {op: successors.get(key, op) for key, op in unique(old - new).items()}

    def summaries(run: Run) -> dict[Operation, Summary]:
        groups = defaultdict(list)
        for each in run.executions:
            groups[names.get(each.operation, each.operation)].append(each)
        return {operation: Summary(group) for operation, group in groups.items()}

    return summaries(before), summaries(after)


def difference(
    old: Mapping[Operation, Summary], new: Mapping[Operation, Summary]
) -> Difference:
    """Compare the calls, findings and errors of `matched_summaries`."""
    common = sorted(old.keys() & new.keys())
    moved = _moved_calls(old, new, common)
    changes = {op: _changes(old[op], new[op], moved) for op in common}
    known = {key for summary in old.values() for key in summary.findings}
    added = sorted(new.keys() - old.keys())
    for operation in added:
        # Its calls have no baseline, and it may provoke errors on purpose.
        summary = new[operation]
        changes[operation] = [
            _problem(
                ChangeKind.NEW_FINDING, finding, is_regression=not finding.is_timed
            )
            for key, finding in summary.findings.items()
            if key not in known
        ]
        if any(each.is_failed for each in summary.executions):
            changes[operation] += [
                _problem(ChangeKind.NEW_ERROR, error, is_regression=True)
                for error in summary.errors.values()
            ]
    result = Difference(len(common), added, sorted(old.keys() - new.keys()), changes)
    if not any(summary.calls for summary in new.values()):
        result.notes.append(
            "The later run has no query or call. Install the OpenTelemetry"
            " instrumentations of the database driver and the HTTP client."
        )
    tests = [operation for operation in common if not operation.service]
    if _in_order(old, tests) != _in_order(new, tests) and any(
        change.is_regression
        and 0 < (change.after or 0) - (change.before or 0) <= MAX_WARM_UP_CALLS
        for operation in tests
        for change in changes[operation]
    ):
        result.notes.append(
            "The tests ran in a different order, so one or two additional calls may only"
            " fill a cache. To rule that out, record both runs in the same order."
        )
    return result


def _in_order(
    run: Mapping[Operation, Summary], tests: Iterable[Operation]
) -> list[Operation]:
    return sorted(tests, key=lambda test: run[test].executions[0].start_ns)


def _changes(old: Summary, new: Summary, moved: set[Subject]) -> list[Change]:
    changes = list(_call_changes(old, new, moved))
    for kind, fixed, earlier, later in (
        (ChangeKind.NEW_ERROR, ChangeKind.FIXED_ERROR, old.errors, new.errors),
        (ChangeKind.NEW_FINDING, ChangeKind.FIXED_FINDING, old.findings, new.findings),
    ):
        changes += (
            _problem(kind, problem, is_regression=not problem.is_timed)
            for key, problem in later.items()
            if key not in earlier and problem.subject not in moved
        )
        changes += (
            _problem(fixed, problem, is_regression=False)
            for key, problem in earlier.items()
            if key not in later
            and not problem.is_timed
            and problem.subject not in moved
        )
    if all(each.is_failed for each in old.executions) and not any(
        each.is_failed for each in new.executions
    ):
        # It used to stop early, so the rest of its work only looks new.
        return [replace(change, is_regression=False) for change in changes]
    return changes


def _problem(kind: ChangeKind, problem: Problem, *, is_regression: bool) -> Change:
    title, subject, detail, location, _ = problem
    return Change(
        kind, subject.text, is_regression, None, None, title, detail, location
    )


def _call_changes(old: Summary, new: Summary, moved: set[Subject]) -> Iterator[Change]:
    saved: Counter[str] = Counter()
    for subject, count in (old.calls - new.calls).items():
        if subject not in moved:
            saved[subject.family] += count
            before, after = old.calls[subject], new.calls[subject]
            kind = ChangeKind.FEWER_CALLS if after else ChangeKind.REMOVED_CALL
            location = old.location(subject, new)
            yield Change(kind, subject.text, False, before, after, location=location)
    for subject, count in sorted(
        (new.calls - old.calls).items(), key=lambda i: i[::-1]
    ):
        before, after = old.calls[subject], new.calls[subject]
        kind = ChangeKind.MULTIPLIED_CALL if before else ChangeKind.NEW_CALL
        is_regression = False
        if subject in moved:
            kind = ChangeKind.MOVED_CALL
        elif count <= saved[subject.family]:
            saved[subject.family] -= count
            kind = ChangeKind.CHANGED_CALL
        else:
            is_regression = True
        location = new.location(subject, old)
        yield Change(
            kind, subject.text, is_regression, before, after, location=location
        )


def _moved_calls(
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
    for operation, summary in old.items():
        for execution in summary.executions:
            totals.update(execution.all_calls)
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
        return (max if is_per_worker else sum)(counts) <= totals[subject] and all(
            any(
                _precedes(old, caller, gainer) and not _precedes(new, caller, gainer)
                for caller in callers[subject]
            )
            for gainer in gains[subject]
        )

    return set(filter(is_moved, gains))


def _precedes(run: Mapping[Operation, Summary], a: Operation, b: Operation) -> bool:
    if a not in run:
        return False
    first, second = run[a].executions[0], run[b].executions[0]
    return first.process == second.process and first.start_ns < second.start_ns
