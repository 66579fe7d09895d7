"""Loops of tool calls and retries of model calls in the trace of an agent."""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from typing import Final

from zerostate.trace_analysis.findings.finding import Finding, FindingKind, finding_of
from zerostate.trace_analysis.reading.call_status import status_of
from zerostate.trace_analysis.reading.calls import CallKind
from zerostate.trace_analysis.reading.tables.conventions import TOOL_RESULT, first_text
from zerostate.trace_analysis.timing.span_tree import SpanTree
from zerostate.units import format_duration

MIN_REPEATED_TOOL_CALLS: Final = 3


def agent_loops(tree: SpanTree) -> Iterator[Finding]:
    for calls in _repeated_tool_calls(tree):
        yield finding_of(
            FindingKind.REPEATED_TOOL_CALL,
            tree,
            calls,
            f"{len(calls):,} calls with the same arguments within"
            f" {format_duration(tree.end_ns(calls[-1]) - tree.start_ns(calls[0]))}."
            " The agent may be stuck in a loop.",
            tree.critical_ns(calls[1:]),
            tree.steps[calls[0]].template,
        )
    for model, attempts in _retried_model_calls(tree):
        failed = [tree.spans[i] for i in attempts if tree.spans[i].is_failed]
        status = status_of(failed[0].attributes).text
        yield finding_of(
            FindingKind.RETRIED_MODEL_CALL,
            tree,
            attempts,
            f"{len(failed):,} of {len(attempts):,} attempts failed"
            f"{f', the first with {status}' if status else ''}.",
            tree.critical_ns(attempts[:-1]) + tree.backoff_ns(attempts),
            model,
        )


def _repeated_tool_calls(tree: SpanTree) -> Iterator[list[int]]:
    """Yield the calls of one tool with the same arguments that cannot have been useful.

    They had the same result or, if results are not recorded, no other tool ran in between.
    """
    groups: defaultdict[Hashable, list[int]] = defaultdict(list)
    runs: dict[int, tuple[str | None, int]] = {}
    for index, _ in _outermost(tree, CallKind.TOOL):
        entry, identity = tree.entries[index], tree.steps[index].identity
        if entry not in runs or runs[entry][0] != identity:
            runs[entry] = identity, index
        if identity:
            result = first_text(tree.spans[index].attributes, *TOOL_RESULT)
            groups[entry, identity, result or runs[entry][1]].append(index)
    return (calls for calls in groups.values() if len(calls) >= MIN_REPEATED_TOOL_CALLS)


def _retried_model_calls(tree: SpanTree) -> Iterator[tuple[str, list[int]]]:
    """Yield a model and the attempts of one call of it, of which all but the last failed.

    An SDK retries with HTTP requests inside the model's span, an application with more spans.
    """
    requests = defaultdict(list)
    for index, call in tree.calls.items():
        model = tree.step_of(index)
        if call.kind is CallKind.HTTP and model is not None:
            requests[model].append(index)
    attempts: defaultdict[tuple[int | None, str], list[int]] = defaultdict(list)
    for index, call in tree.steps.items():
        if call.kind is CallKind.MODEL and index in requests:
            attempts[index, call.template] += requests[index]
    for index, model_name in _outermost(tree, CallKind.MODEL):
        attempts[tree.parents[index], model_name].append(index)
    for (_, model_name), indexes in attempts.items():
        runs = [indexes[:1]]
        for index in indexes[1:]:
            last = runs[-1][-1]
            if tree.spans[last].is_failed and tree.follows(last, index):
                runs[-1].append(index)
            else:
                runs.append([index])
        yield from ((model_name, run) for run in runs if len(run) > 1)


def _outermost(tree: SpanTree, kind: CallKind) -> Iterator[tuple[int, str]]:
    """Yield calls and their names, without those that a framework's span repeats."""
    for index, call in tree.steps.items():
        outer = tree.step_of(index)
        if call.kind is kind and (
            outer is None or tree.steps[outer].template != call.template
        ):
            yield index, call.template
