"""A summary of the error origins of the traces in which selected spans failed."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

from zerostate.errors import QueryDeadlineError
from zerostate.stack.error_groups.logged_errors import LoggedErrors
from zerostate.stack.error_groups.origin import ErrorDiagnoser, TraceError
from zerostate.stack.selection.fitting import sample_traces
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.store import LogReader, Reader

MAX_DIAGNOSED_TRACES: Final = 60
"""Sample size; a trace may cost one log query."""

_MAX_CAUSES: Final = 2
_MIN_TRACES: Final = 3
"""Minimum number of traces for a cause to be a pattern."""


class FailureSummary(NamedTuple):
    text: str
    share: float
    """Fraction of the diagnosed traces that have the most frequent cause."""


async def summarise_failures(
    reader: Reader, logs: LogReader | None, failed: SpanSet
) -> FailureSummary | None:
    """Describe the most frequent causes among the traces of the `failed` spans."""
    try:
        spans, is_complete = await failed.sampled_ids(reader)
    except QueryDeadlineError:
        # The comparison is useful without its summary.
        return None
    ids = list(dict.fromkeys(trace_id for trace_id, _ in spans))
    size = min(len(ids), MAX_DIAGNOSED_TRACES)
    sample = [ids[index * len(ids) // size] for index in range(size)]
    diagnoser = ErrorDiagnoser(logs, reader)
    groups: defaultdict[tuple[str, bool], list[TraceError]] = defaultdict(list)
    unlogged = await LoggedErrors(logs).unlogged(sample)
    for trace in await sample_traces(reader.analysis, sample):
        reads_logs = trace.trace_id not in unlogged
        if cause := await diagnoser.diagnose_loaded(trace, reads_logs=reads_logs):
            groups[cause.origin["service"], bool(cause.caller)].append(cause)
    total = sum(map(len, groups.values()))
    ranked = sorted(groups.values(), key=len, reverse=True)[:_MAX_CAUSES]
    parts = [
        f"in {len(causes)}, {_describe(causes)}"
        for causes in ranked
        if len(causes) >= _MIN_TRACES
    ]
    if not parts:
        return None
    amount = str(total) if is_complete and total == len(ids) else f"a sample of {total}"
    text = f"Of {amount} traces with errors: {'; '.join(parts)}."
    return FailureSummary(text, len(ranked[0]) / total)


def _describe(causes: Sequence[TraceError]) -> str:
    service = causes[0].origin["service"]
    if causes[0].caller:
        callers = ", ".join(sorted({cause.caller for cause in causes}))
        has_crashed = any(cause.has_orphans for cause in causes)
        note = " and may have crashed" if has_crashed else ""
        return f"{service} did not respond to {callers}{note}"
    details = Counter(
        # The exception type or status, without the text that varies between requests.
        (cause.origin["operation"], cause.origin["message"].partition(": ")[0])
        for cause in causes
    )
    [(detail, count)] = details.most_common(1)
    note = ": ".join(filter(None, detail))
    if count < len(causes):
        note = f"{count} of them {note}"
    return f"the error originates in {service} ({note})"
