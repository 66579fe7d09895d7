"""OTLP/JSON encoding of traces for the v3 API."""

from collections.abc import AsyncIterator, Iterable

from zerostate.stack.api.paged_responses import convert_pages
from zerostate.stack.otlp import ResourceSpans, ScopeSpans, Span, resource_spans_to_json
from zerostate.stack.store import SpanOrigin, Trace


def traces_to_otlp(traces: Iterable[Trace]) -> dict[str, object]:
    """Return ``{"result": {"resourceSpans": [...]}}`` for `lazy_response`."""
    groups = (group for trace in traces for group in regrouped(trace))
    return {"result": resource_spans_to_json(groups, lazy=True)}


def pages_to_otlp(pages: AsyncIterator[Trace]) -> dict[str, object]:
    """Like `traces_to_otlp`, for `paged_response`. Each page repeats its resources."""

    def groups(page: Trace) -> object:
        return resource_spans_to_json(regrouped(page), lazy=True)["resourceSpans"]

    return {"result": {"resourceSpans": convert_pages(pages, groups)}}


def regrouped(trace: Trace) -> list[ResourceSpans]:
    """Group a trace's spans by resource and scope, as they were exported."""
    spans_of: dict[SpanOrigin, list[Span]] = {}
    for stored in trace.spans:
        spans_of.setdefault(stored.origin, []).append(stored.span)
    scopes_of: dict[tuple[object, str], list[SpanOrigin]] = {}
    for origin in spans_of:
        key = (origin.resource, origin.resource_schema_url)
        scopes_of.setdefault(key, []).append(origin)
    return [
        ResourceSpans(
            origins[0].resource,
            tuple(
                ScopeSpans(
                    scope_origin.scope,
                    tuple(spans_of[scope_origin]),
                    scope_origin.scope_schema_url,
                )
                for scope_origin in origins
            ),
            origins[0].resource_schema_url,
        )
        for origins in scopes_of.values()
    ]
