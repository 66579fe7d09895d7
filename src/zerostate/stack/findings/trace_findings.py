"""Findings of stored traces."""

from typing import Final, NamedTuple, Self

from zerostate.stack.findings import schemas
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import StoredSpan, Trace
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.stack.store.model.shared_ids import separate_shared_ids
from zerostate.stack.store.model.standard_spans import facts_of
from zerostate.trace_analysis.findings.detectors import find_problems
from zerostate.trace_analysis.findings.finding import Finding
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.clock_skew import host_of
from zerostate.trace_analysis.timing.span_tree import SpanTree
from zerostate.units import NS_PER_S

SETTLING_NS: Final = 30 * NS_PER_S
"""Time after the end of a trace in which exporters may still deliver its spans."""

MAX_SPAN_IDS: Final = 100


class AnalysedTrace(NamedTuple):
    """A trace, with `rows` and `services` in the order of the tree's indexes."""

    rows: tuple[StoredSpan, ...]
    services: list[Service]
    tree: SpanTree

    @classmethod
    def of(cls, trace: Trace) -> Self:
        rows = separate_shared_ids(trace.spans)
        resources = {id(row.origin): row.origin.resource for row in rows}
        services = {key: Service.of(resource) for key, resource in resources.items()}
        clocks = {
            key: host_of(dict(resource.attributes)) or repr(resource.attributes)
            for key, resource in resources.items()
        }
        names = display_names(services.values())

        def analysed(row: StoredSpan) -> AnalysedSpan:
            span, key = row.span, id(row.origin)
            is_client, is_failed = (
                span.kind == SpanKind.CLIENT,
                span.status.code == StatusCode.ERROR,
            )
            timed = TimedSpan(
                span.span_id,
                span.parent_span_id,
                span.start_ns,
                span.start_ns + span.duration_ns,
                clocks[key],
                span.kind == SpanKind.CONSUMER,
                is_client and not is_failed,
                is_client,
                span.name,
            )
            links = tuple(e.span_id for e in span.links if e.trace_id == span.trace_id)
            return AnalysedSpan.of(timed, names[services[key]], facts_of(row), links)

        tree = SpanTree(list(map(analysed, rows)))
        return cls(rows, [services[id(row.origin)] for row in rows], tree)

    def findings(self, now_ns: int) -> list[Finding]:
        return find_problems(self.tree, is_settled=self.must_be_whole(now_ns))

    def must_be_whole(self, now_ns: int) -> bool:
        """Return whether a span that is missing by now was lost."""
        return now_ns >= self.settled_ns and not self.is_partial

    @property
    def is_partial(self) -> bool:
        return any(is_partial(row.span.trace_state) for row in self.rows)

    @property
    def settled_ns(self) -> int:
        return max(map(self.tree.end_ns, range(len(self.rows)))) + SETTLING_NS

    def finding_json(self, finding: Finding) -> schemas.Finding:
        spans = [self.rows[index].span for index in finding.spans[:MAX_SPAN_IDS]]
        return {
            "kind": finding.kind.value,
            "title": finding.title,
            "service": finding.service,
            "operation": finding.operation,
            "subject": finding.subject,
            "evidence": finding.evidence,
            "criticalPathNano": str(finding.critical_ns),
            "traceId": spans[0].trace_id.hex(),
            "spanIds": [span.span_id.hex() for span in spans],
        }
