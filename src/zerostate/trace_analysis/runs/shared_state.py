"""The tests whose calls may differ only because other tests left other data behind."""

from collections import defaultdict
from collections.abc import Mapping

from zerostate.trace_analysis.runs.executions import Operation
from zerostate.trace_analysis.runs.summaries import Summary

_Run = Mapping[Operation, Summary]


def with_other_state(old: _Run, new: _Run) -> set[Operation]:
    """Return the passing tests with a new history, if the application is unchanged.

    With the same history, a difference has another cause, such as an upgraded library.
    """
    hashes = {
        execution.application_hash
        for run in (old, new)
        for operation, summary in run.items()
        for execution in summary.executions
        if not operation.service
    }
    if len(hashes) != 1 or "" in hashes:
        return set()
    earlier = _histories(old)
    return {
        test
        for test, histories in _histories(new).items()
        if histories.isdisjoint(earlier[test])
        and not any(each.is_failed for each in new[test].executions)
    }


def _histories(run: _Run) -> defaultdict[Operation, set[int]]:
    """Return hashes of the tests that a process had run, up to and including each test."""
    executions = [
        (execution, operation)
        for operation, summary in run.items()
        for execution in summary.executions
        if not operation.service
    ]
    latest: dict[tuple[int, str], int] = {}
    histories = defaultdict(set)
    for execution, test in sorted(executions, key=lambda pair: pair[0].start_ns):
        process = execution.recording, execution.process
        inserts = execution.own_inserts.total()
        latest[process] = hash(
            (latest.get(process), test, execution.code_hash, inserts)
        )
        histories[test].add(latest[process])
    return histories
