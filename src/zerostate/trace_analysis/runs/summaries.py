"""The operations of two runs, each with all of its executions."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from functools import reduce
from operator import and_
from typing import TYPE_CHECKING, final

from zerostate.trace_analysis.runs.executions import Execution, Operation, Problem, Run

if TYPE_CHECKING:
    from zerostate.trace_analysis.runs.call_sites import Site
    from zerostate.trace_analysis.runs.subjects import Subject


@final
class Summary:
    """The executions of one operation.

    Attributes:
        calls: The most calls in one execution.
        ranges: How much `calls` differs among the recordings.
    """

    def __init__(self, executions: Sequence[Execution]) -> None:
        self.executions = executions
        self.calls: Counter[Subject] = Counter()
        self.entries: defaultdict[str, Counter[Subject]] = defaultdict(Counter)
        self.sites: defaultdict[Subject, Counter[Site]] = defaultdict(Counter)
        self.findings: dict[Hashable, Problem] = {}
        self.errors: dict[Hashable, Problem] = {}
        recordings: defaultdict[int, Counter[Subject]] = defaultdict(Counter)
        for execution in executions:
            self.calls |= execution.calls
            recordings[execution.recording] |= execution.calls
            for entry, calls in execution.entries.items():
                self.entries[entry] |= calls
            for subject, sites in execution.sites.items():
                self.sites[subject] |= sites
            self.errors.update(execution.errors)
            for key, finding in execution.findings.items():
                if key not in self.findings or not finding.is_timed:
                    self.findings[key] = finding
        self.ranges = self.calls - reduce(and_, recordings.values())

    def is_edited(self, earlier: "Summary") -> bool:
        """Return whether this is a test with other code or other data than before."""
        return not any(
            _is_same_test(self.executions[0], each) for each in earlier.executions
        )


def _is_same_test(later: Execution, earlier: Execution) -> bool:
    # A fixture that only one of them has is shared, and ran for another test.
    functions = later.own_inserts.keys() & earlier.own_inserts.keys()
    # Earlier versions recorded no hash.
    hashes = {later.code_hash, earlier.code_hash} - {""}
    return len(hashes) <= 1 and all(
        later.own_inserts[each] == earlier.own_inserts[each] for each in functions
    )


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
