"""The spans of an OTLP batch, as a store returns them."""

from collections import defaultdict
from collections.abc import Iterator

from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    TraceBatch,
    service_name,
)
from zerostate.stack.store.model.records import (
    SpanOrigin,
    StoredSpan,
    Trace,
)


def traces_of(batch: TraceBatch) -> tuple[Trace, ...]:
    """Group the spans of a batch into traces, in order of first appearance.

    Spans stay in batch order and are not deduplicated.
    """
    traces = defaultdict(list)
    for row in stored_spans(batch.resource_spans):
        traces[row.span.trace_id].append(row)
    return tuple(Trace(key, tuple(rows)) for key, rows in traces.items())


def stored_spans(resource_spans: tuple[ResourceSpans, ...]) -> Iterator[StoredSpan]:
    for resource_group in resource_spans:
        resource: Resource = resource_group.resource
        service = service_name(resource)
        for scope_group in resource_group.scope_spans:
            scope: Scope = scope_group.scope
            origin = SpanOrigin(
                resource,
                scope,
                resource_group.schema_url,
                scope_group.schema_url,
                service,
            )
            for span in scope_group.spans:
                yield StoredSpan(span, origin)
