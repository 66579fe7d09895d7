"""Searches whose traces do not fit the memory for results."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from sqlglot import select

from zerostate.stack.store.context.result_memory import ResultTooLargeError, attempt
from zerostate.stack.store.model.records import Trace, TracePage, TraceQuery
from zerostate.stack.store.model.summaries import summary_of
from zerostate.stack.store.queries.backend import SPANS, BackendSnapshot
from zerostate.stack.store.queries.search import Search
from zerostate.stack.store.queries.span_search import find_longest

MAX_SPANS: Final = 10_000
"""Maximum number of spans of a truncated trace."""

_SHRINK: Final = 4
"""Factor by which that number decreases until the page fits."""

_RANK: Final = (
    "row_number() OVER (PARTITION BY trace_id ORDER BY start_ns, span_id) AS span_rank"
)
_RANKED: Final = select("trace_id", "span_id", _RANK).from_(SPANS)


def find_page(snapshot: BackendSnapshot, query: TraceQuery) -> TracePage:
    """Implement `Reader.find_page`, including `TraceQuery.truncated`."""
    try:
        with attempt():
            return _search(snapshot, query)
    except ResultTooLargeError:
        if not query.truncated:
            raise
    page = _search(snapshot, replace(query, summarised=True))
    max_spans = MAX_SPANS
    while True:
        try:
            with attempt():
                return replace(page, traces=_load(snapshot, page.traces, max_spans))
        except ResultTooLargeError:
            largest = max(summary_of(trace).span_count for trace in page.traces)
            max_spans = min(max_spans, largest) // _SHRINK
            if not max_spans:
                raise


def _search(snapshot: BackendSnapshot, query: TraceQuery) -> TracePage:
    if query.longest_first:
        return find_longest(snapshot, query)
    return Search(snapshot, query).run()


def _load(
    snapshot: BackendSnapshot, summaries: Sequence[Trace], max_spans: int
) -> tuple[Trace, ...]:
    """Load the earliest `max_spans` spans of each trace."""
    counts = {trace.trace_id: summary_of(trace).span_count for trace in summaries}
    traces = snapshot.traces([key for key in counts if counts[key] <= max_spans])
    large = [key for key in counts if counts[key] > max_spans]
    earliest = _RANKED.qualify(f"span_rank <= {max_spans}")
    # A read costs about as much for many traces as for one.
    size = MAX_SPANS // max_spans
    for first in range(0, len(large), size):
        keys = large[first : first + size]
        wanted = {tuple(row[:2]) for row in snapshot.of_traces(keys).rows(earliest)}
        span_ids = {span_id for _, span_id in wanted}
        for key, trace in snapshot.traces(keys, span_ids=span_ids).items():
            # Different traces may use the same span ids.
            spans = tuple(e for e in trace.spans if (key, e.span.span_id) in wanted)
            omitted = max(0, counts[key] - len(spans))
            traces[key] = replace(trace, spans=spans, omitted_spans=omitted)
    return tuple(traces[key] for key in counts if key in traces)
