"""In-memory index of the spans in one generation."""

from dataclasses import dataclass, field

from zerostate.stack.otlp import (
    ResourceSpans,
)
from zerostate.stack.store.model.batches import stored_spans
from zerostate.stack.store.model.records import (
    Operation,
    StoredSpan,
    TraceLink,
)


@dataclass(slots=True)
class TraceRows:
    """The rows of one trace in one generation, duplicates included."""

    first_start_ns: int
    last_start_ns: int
    rows: list[StoredSpan] = field(default_factory=list)


@dataclass(slots=True)
class GenerationIndex:
    """Lookup tables for one generation of spans. Not thread-safe."""

    span_count: int = 0
    traces: dict[bytes, TraceRows] = field(default_factory=dict)
    traces_of_service: dict[str, set[bytes]] = field(default_factory=dict)
    operations: dict[str, set[Operation]] = field(default_factory=dict)
    links: dict[bytes, set[TraceLink]] = field(default_factory=dict)

    def add(self, resource_spans: tuple[ResourceSpans, ...]) -> None:
        for row in stored_spans(resource_spans):
            self._add_row(row)

    def _add_row(self, row: StoredSpan) -> None:
        span, service = row.span, row.origin.service_name
        entry = self.traces.get(span.trace_id)
        if entry is None:
            entry = TraceRows(span.start_ns, span.start_ns)
            self.traces[span.trace_id] = entry
        elif span.start_ns < entry.first_start_ns:
            entry.first_start_ns = span.start_ns
        elif span.start_ns > entry.last_start_ns:
            entry.last_start_ns = span.start_ns
        entry.rows.append(row)
        self.span_count += 1
        self.traces_of_service.setdefault(service, set()).add(span.trace_id)
        self.operations.setdefault(service, set()).add(Operation(span.name, span.kind))
        if span.links:
            self._add_links(row)

    def _add_links(self, row: StoredSpan) -> None:
        span = row.span
        for link in span.links:
            if link.trace_id == span.trace_id:
                continue
            self.links.setdefault(span.trace_id, set()).add(
                TraceLink("out", link.trace_id, link.span_id, span.span_id)
            )
            self.links.setdefault(link.trace_id, set()).add(
                TraceLink("in", span.trace_id, span.span_id, link.span_id)
            )
