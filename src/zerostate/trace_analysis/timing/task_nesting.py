"""The causal parents of a trace's spans, for analyses of time.

``execution.task`` is recorded as a child of its task's root, but runs inside the executor's
handler of the task request. Releases up to 0.6.0 record it there.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import Final

from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first

_TASK: Final = "task.run"
_EXECUTION: Final = "execution.task"

_INPUT: Final = "task.transfer.input"
"""The child of the handler that precedes the execution."""


def causal_parents(spans: Sequence[TimedSpan]) -> dict[int, int | None]:
    """Return `parents_first`, with each execution under its handler, if the trace has it."""
    parents = parents_first(spans)
    executions = [
        index
        for index, parent in parents.items()
        if spans[index].name == _EXECUTION
        and parent is not None
        and spans[parent].name == _TASK
    ]
    if not executions:
        return parents
    transfers = _transfers(spans, parents)
    handler_ids: dict[int, Hashable] = {}
    for index in executions:
        span = spans[index]
        own = transfers.get((parents[index], span.clock), [])
        if earlier := bisect_right(own, span.start_ns, key=lambda each: each.start_ns):
            handler_ids[index] = own[earlier - 1].parent_id
    return parents_first(spans, handler_ids)


def _transfers(
    spans: Sequence[TimedSpan], parents: dict[int, int | None]
) -> dict[tuple[int | None, Hashable], list[TimedSpan]]:
    """Return the input transfers of each task and clock, by start time."""
    tasks: dict[int | None, int | None] = {}
    transfers = defaultdict(list)
    for index, parent in parents.items():
        span = spans[index]
        # Below an execution, a transfer would make that execution its own ancestor.
        if span.name != _EXECUTION:
            tasks[index] = index if span.name == _TASK else tasks.get(parent)
        if span.name == _INPUT:
            transfers[tasks[index], span.clock].append(span)
    for own in transfers.values():
        own.sort(key=lambda each: each.start_ns)
    return transfers
