"""The comparison of samples of the slow and the fast requests of an operation."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple, TypeAlias

from zerostate.stack.findings.endpoints import Operation
from zerostate.stack.findings.trace_findings import AnalysedTrace
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import StoredSpan, Trace
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.model.span_records import columns_of
from zerostate.stack.store.model.standard_spans import standard_span
from zerostate.trace_analysis.incidents.attribution import Attribution, attribute
from zerostate.trace_analysis.incidents.measure.contrast import (
    ORIGIN_ATTRIBUTES,
    Counts,
    Feature,
    attribute_preference,
    contrast,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.attributes import plain_value
from zerostate.trace_analysis.incidents.shared.thresholds import CERTAIN_SHARE
from zerostate.trace_analysis.reading.columns.spans import Spans, keys_of
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS
from zerostate.trace_analysis.reading.roles import operation_name
from zerostate.trace_analysis.reading.tables import conventions as keys

_ByOperation: TypeAlias = defaultdict[Operation, list[StoredSpan]]


class Suspect(NamedTuple):
    """An attribute value. `is_on_entry` means that the server span above the operation has it."""

    operation: Operation
    scope: str
    key: str
    value: str
    is_on_entry: bool = False


class Comparison:
    """The differences between the slow and the fast requests of an operation.

    Attributes:
        cause: Where the slow requests spend their additional time.
        chain: The operations that wait for `cause`, innermost first.
        suspects: Attribute values that are typical of slow requests, most specific first.
    """

    def __init__(
        self, operation: Operation, slow: Sequence[Trace], fast: Sequence[Trace]
    ) -> None:
        with CPU_LIMITER:
            self._slow = list(map(AnalysedTrace.of, slow))
            self._fast = list(map(AnalysedTrace.of, fast))
            slow_spans, slow_entries = _requests(self._slow)
            fast_spans, fast_entries = _requests(self._fast)
            causes = attribute(
                _below(self._slow, slow_entries[operation]),
                _below(self._fast, fast_entries[operation]),
            )
            self.cause = next((c for c in causes if c.effect is Effect.SLOW), None)
            self._examples = _examples(self._slow, self.cause) if self.cause else []
            self.chain = [
                _operation_of(trace, index)
                for trace, located in self._examples[:1]
                for index in trace.tree.ancestry(located)
                if trace.tree.entries[index] == index
            ]
            self.suspects: list[Suspect] = []
            for link in self.chain:
                own = list(_suspects(link, slow_spans[link], fast_spans[link]))
                self.suspects += own
                self.suspects += (
                    each._replace(is_on_entry=True)
                    for each in _suspects(link, slow_entries[link], fast_entries[link])
                    if each not in own
                )

    def example(self, suspect: Suspect) -> tuple[AnalysedTrace, int]:
        """Return a slow trace that has the value, and its span at `cause`."""
        for trace, index in self._examples:
            spans, entries = _requests([trace])
            own = (entries if suspect.is_on_entry else spans)[suspect.operation]
            if any(_has(row, suspect) for row in own):
                return trace, index
        return self._examples[0]


def has_suspects(slow: Sequence[Trace], fast: Sequence[Trace]) -> bool:
    """Return whether a `Comparison` can find a suspect, in a fraction of its time."""
    with CPU_LIMITER:
        slow_spans, fast_spans = (
            _by_operation(each.spans for each in traces) for traces in (slow, fast)
        )
        return any(
            any(_suspects(operation, spans, fast_spans[operation]))
            for operation, spans in slow_spans.items()
        )


def _suspects(
    operation: Operation, slow: Sequence[StoredSpan], fast: Sequence[StoredSpan]
) -> Iterator[Suspect]:
    """Yield the values that most slow spans have, and significantly fewer fast ones."""
    starts_ns = defaultdict[Suspect, tuple[list[int], list[int]]](lambda: ([], []))
    for side, rows in enumerate((slow, fast)):
        for row in rows:
            for value in _values(row):
                starts_ns[Suspect(operation, *value)][side].append(row.span.start_ns)
    features = []
    for suspect, (hits_ns, other_hits_ns) in starts_ns.items():
        others = len(fast)
        if suspect.scope == "resource" and suspect.key not in ORIGIN_KEYS["version"]:
            # Every restart replaces an instance, so only concurrent requests can single one out.
            own_ns = hits_ns + other_hits_ns
            others = sum(
                min(own_ns) <= row.span.start_ns <= max(own_ns) for row in fast
            )
        counts = Counts(len(hits_ns), len(slow), len(other_hits_ns), others)
        preference = (attribute_preference(suspect.scope, suspect.key),)
        features.append(Feature(suspect, counts, preference))
    for found in contrast(features):
        if found.counts.rise > 0 and found.counts.hits >= CERTAIN_SHARE * len(slow):
            yield found.subject


def _operation_of(trace: AnalysedTrace, index: int) -> Operation:
    naming = trace.tree.requests.of(index).naming
    name = operation_name(trace.tree.spans[naming].name)
    return trace.services[index], name, trace.rows[naming].span.kind


def _requests(traces: Iterable[AnalysedTrace]) -> tuple[_ByOperation, _ByOperation]:
    """Return the naming spans and the entry spans of one request per endpoint and trace."""
    spans: _ByOperation = defaultdict(list)
    entries: _ByOperation = defaultdict(list)
    for trace in traces:
        requests = trace.tree.requests.by_entry
        firsts = {_operation_of(trace, at): at for at in sorted(requests, reverse=True)}
        for operation, entry in firsts.items():
            spans[operation].append(trace.rows[requests[entry].naming])
            entries[operation].append(trace.rows[entry])
    return spans, entries


def _by_operation(
    traces: Iterable[Sequence[StoredSpan]],
) -> _ByOperation:
    """Return one span of each operation per trace, so that the samples are independent."""
    spans = defaultdict(list)
    for rows in traces:
        firsts = {
            (
                Service.of(row.origin.resource),
                operation_name(standard_span(row).span.name),
                row.span.kind,
            ): row
            for row in reversed(rows)
        }
        for operation, row in firsts.items():
            spans[operation].append(row)
    return spans


def _below(traces: Sequence[AnalysedTrace], tops: Sequence[StoredSpan]) -> Spans:
    ids = [(row.span.trace_id, row.span.span_id) for row in tops]
    return columns_of(row for each in traces for row in each.rows).below(keys_of(ids))


def _examples(
    traces: Sequence[AnalysedTrace], cause: Attribution
) -> list[tuple[AnalysedTrace, int]]:
    """Return the traces in which `cause` is slow, each with the index of its span."""
    slow = set(cause.spans.tolist())
    return [
        (trace, index)
        for trace in traces
        for index, key in enumerate(
            keys_of(
                [(row.span.trace_id, row.span.span_id) for row in trace.rows]
            ).tolist()
        )
        if key in slow and index in trace.tree.parents
    ]


def _values(row: StoredSpan) -> Iterator[tuple[str, str, str]]:
    resource = dict(row.origin.resource.attributes)
    for key in ORIGIN_ATTRIBUTES:
        if isinstance(text := resource.get(key), str):
            yield "resource", key, text
    for key, value in row.span.attributes:
        is_wanted = keys.is_descriptive(key) and not key.endswith(keys.MEASURE_SUFFIXES)
        if is_wanted and isinstance(plain := plain_value(value), str):
            yield "span", key, plain


def _has(row: StoredSpan, suspect: Suspect) -> bool:
    return (suspect.scope, suspect.key, suspect.value) in _values(row)
