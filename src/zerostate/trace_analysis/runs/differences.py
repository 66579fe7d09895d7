"""The differences between two runs, and which of them are regressions.

Findings are matched by kind and family, so that an existing N+1 query does not become
new when a column is added.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final, final

from zerostate.trace_analysis.findings.finding import FindingKind
from zerostate.trace_analysis.runs.call_sites import grown_site
from zerostate.trace_analysis.runs.executions import Operation, Problem
from zerostate.trace_analysis.runs.moved_calls import MAX_WARM_UP_CALLS, moved_calls
from zerostate.trace_analysis.runs.shared_state import with_other_state
from zerostate.trace_analysis.runs.subjects import Subject
from zerostate.trace_analysis.runs.summaries import Summary

NOISE_FACTOR: Final = 2
"""An increase is noise up to this multiple of the range that the base's recordings show."""


class ChangeKind(StrEnum):
    NEW_ERROR = "new_error"
    NEW_FINDING = "new_finding"
    MULTIPLIED_CALL = "multiplied_call"
    NEW_CALL = "new_call"
    CHANGED_CALL = "changed_call"
    """A call that replaces at least as many of its family."""
    MOVED_CALL = "moved_call"
    """A call that another test made before, because a cache is filled only once."""
    VARYING_CALL = "varying_call"
    """An increase that other test data explains, or the variation among the base's runs."""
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
        subject: The statement, request, failed span or subsystem.
        before: The most calls in one execution, or the median nanoseconds; like `after`.
        title: The title of a finding, or the type of an error.
        location: The line that makes the call or, if it is repeated, that has the loop.
        frames: A few frames of the application around `location`, from the innermost.
        iterations: The calls that are made with exactly these frames.
        is_timed: Whether it is a finding or an error that would disappear on a faster machine.
        finding: The kind of a finding, or None for other changes.
        full_path: The file of `location` as a traceback has it, if that abbreviates it.
    """

    kind: ChangeKind
    subject: str
    is_regression: bool = False
    before: int | None = None
    after: int | None = None
    title: str = ""
    detail: str = ""
    location: str = ""
    frames: tuple[str, ...] = ()
    iterations: int = 0
    is_timed: bool = False
    finding: FindingKind | None = None
    full_path: str = ""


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
class _Base:
    """What the whole earlier run shows, for the tests that cannot be compared by count."""

    def __init__(self, run: Mapping[Operation, Summary], moved: set[Subject]) -> None:
        self.moved = moved
        self.findings = {key for each in run.values() for key in each.findings}
        self.ranges: Counter[Subject] = Counter()
        self.families: defaultdict[str, set[str]] = defaultdict(set)
        self._loops: set[tuple[str, object]] = set()
        for summary in run.values():
            # Not `|=`, which visits all keys for every operation.
            for subject, count in summary.ranges.items():
                self.ranges[subject] = max(self.ranges[subject], count)
            for entry, calls in summary.entries.items():
                self.families[entry].update(subject.family for subject in calls)
            for subject, sites in summary.sites.items():
                self._loops.update(
                    (subject.family, site.functions)
                    for site, count in sites.items()
                    if count > 1 and site.frames
                )

    def has_loop(self, finding: Problem) -> bool:
        """Return whether the calls of a finding were already repeated, with less data."""
        return (finding.subject.family, finding.site.functions) in self._loops


def difference(
    old: Mapping[Operation, Summary], new: Mapping[Operation, Summary]
) -> Difference:
    """Compare the calls, findings and errors of `matched_summaries`."""
    common = sorted(old.keys() & new.keys())
    base = _Base(old, moved_calls(old, new, common))
    changes = {op: _changes(old[op], new[op], base) for op in common}
    added = sorted(new.keys() - old.keys())
    for operation in added:
        changes[operation] = list(_problems_without_baseline(new[operation], base))
    for test in with_other_state(old, new):
        changes[test] = list(map(_as_harmless, changes[test]))
    result = Difference(len(common), added, sorted(old.keys() - new.keys()), changes)
    if not any(summary.calls for summary in new.values()):
        result.notes.append(
            "The later run has no query or call outside the code of its tests. Install"
            " the OpenTelemetry instrumentations of the database driver and the HTTP client."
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
            " fill a cache. To rule that out, record both runs in the same order, or the"
            " earlier code several times."
        )
    return result


def _as_harmless(change: Change) -> Change:
    is_call = change.kind in {ChangeKind.MULTIPLIED_CALL, ChangeKind.NEW_CALL}
    kind = ChangeKind.VARYING_CALL if is_call else change.kind
    return replace(change, kind=kind, is_regression=False)


def _in_order(
    run: Mapping[Operation, Summary], tests: Iterable[Operation]
) -> list[Operation]:
    return sorted(tests, key=lambda test: run[test].executions[0].start_ns)


def _changes(old: Summary, new: Summary, base: _Base) -> list[Change]:
    changes = list(_call_changes(old, new, base))
    harmless = {
        change.subject
        for change in changes
        if change.kind in {ChangeKind.MOVED_CALL, ChangeKind.VARYING_CALL}
    }
    if new.is_edited(old):
        changes += _problems_without_baseline(new, base, old)
    else:
        for kind, earlier, later in (
            (ChangeKind.NEW_ERROR, old.errors, new.errors),
            (ChangeKind.NEW_FINDING, old.findings, new.findings),
        ):
            changes += (
                _problem(kind, problem, is_regression=not problem.is_timed)
                for key, problem in later.items()
                if key not in earlier and problem.subject.text not in harmless
            )
    for kind, earlier, later in (
        (ChangeKind.FIXED_ERROR, old.errors, new.errors),
        (ChangeKind.FIXED_FINDING, old.findings, new.findings),
    ):
        changes += (
            _problem(kind, problem, is_regression=False)
            for key, problem in earlier.items()
            if key not in later
            and not problem.is_timed
            and problem.subject not in base.moved
        )
    if all(each.is_failed for each in old.executions) and not any(
        each.is_failed for each in new.executions
    ):
        # It used to stop early, so the rest of its work only looks new.
        return [replace(change, is_regression=False) for change in changes]
    return changes


def _problems_without_baseline(
    new: Summary, base: _Base, old: Summary | None = None
) -> Iterator[Change]:
    """Yield the problems of an added or edited test, which may provoke errors on purpose."""
    for key, finding in new.findings.items():
        if key not in base.findings and finding.subject not in base.moved:
            is_regression = not finding.is_timed and not base.has_loop(finding)
            yield _problem(ChangeKind.NEW_FINDING, finding, is_regression=is_regression)
    if any(each.is_failed for each in new.executions):
        for key, error in new.errors.items():
            if old is None or key not in old.errors:
                yield _problem(ChangeKind.NEW_ERROR, error, is_regression=True)


def _problem(kind: ChangeKind, problem: Problem, *, is_regression: bool) -> Change:
    return Change(
        kind,
        problem.subject.text,
        is_regression,
        title=problem.title,
        detail=problem.detail,
        location=problem.site.location,
        frames=problem.site.excerpt,
        is_timed=problem.is_timed,
        finding=problem.finding,
        full_path=problem.full_path,
    )


def _call_changes(old: Summary, new: Summary, base: _Base) -> Iterator[Change]:
    def change(kind: ChangeKind, subject: Subject) -> Change:
        before, after = old.calls[subject], new.calls[subject]
        more, fewer = (new, old) if after > before else (old, new)
        site = grown_site(more.sites[subject], fewer.sites[subject])
        return Change(
            kind,
            subject.text,
            kind in {ChangeKind.MULTIPLIED_CALL, ChangeKind.NEW_CALL},
            before,
            after,
            location=site.location,
            frames=site.excerpt,
            iterations=new.sites[subject][site],
        )

    saved: Counter[str] = Counter()
    for subject, count in (old.calls - new.calls).items():
        if subject not in base.moved and count > base.ranges[subject] * NOISE_FACTOR:
            saved[subject.family] += count
            is_removed = not new.calls[subject]
            kind = ChangeKind.REMOVED_CALL if is_removed else ChangeKind.FEWER_CALLS
            yield change(kind, subject)
    is_edited = new.is_edited(old)
    for subject, count in sorted(
        (new.calls - old.calls).items(), key=lambda i: i[::-1]
    ):
        kind = ChangeKind.MULTIPLIED_CALL if old.calls[subject] else ChangeKind.NEW_CALL
        if subject in base.moved:
            kind = ChangeKind.MOVED_CALL
        elif count <= saved[subject.family]:
            saved[subject.family] -= count
            kind = ChangeKind.CHANGED_CALL
        elif count <= base.ranges[subject] * NOISE_FACTOR or (
            is_edited and not _is_new_to_its_entry(subject, old, new, base)
        ):
            kind = ChangeKind.VARYING_CALL
        yield change(kind, subject)


def _is_new_to_its_entry(
    subject: Subject, old: Summary, new: Summary, base: _Base
) -> bool:
    """Return whether something that the test already used makes a call that no test saw."""
    return any(
        subject in calls
        and entry in old.entries
        and subject.family not in base.families[entry]
        for entry, calls in new.entries.items()
    )
