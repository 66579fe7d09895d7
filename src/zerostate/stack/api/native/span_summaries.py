"""The parts of a trace outline that are derived from span attributes."""

from typing import Final

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import Trace
from zerostate.stack.store.shared_ids import separate_shared_ids
from zerostate.trace_analysis.conventions import AI_MESSAGES
from zerostate.trace_analysis.span_summary import summary_of, template_of, token_usage

MAX_SUMMARISED_SPANS: Final = 5_000
"""Summaries require decoding every span, which would delay the view of a larger trace."""


def summary_fields(trace: Trace) -> dict[str, object]:
    """Return the optional outline fields ``summaries``, ``templates``, ``tokens`` and ``hasMessages``."""
    summaries: dict[str, str] = {}
    templates: dict[str, int] = {}
    template_ids: dict[str, int] = {}
    spans = [row.span for row in separate_shared_ids(trace.spans)]
    all_attributes = [dict(span.attributes) for span in spans]
    has_messages = False
    for span, attributes in zip(spans, all_attributes, strict=True):
        if summary := summary_of(span.name, attributes):
            summaries[span.span_id.hex()] = summary
        is_client = span.kind == SpanKind.CLIENT
        if template := template_of(span.name, attributes, is_client=is_client):
            index = template_ids.setdefault(template, len(template_ids))
            templates[span.span_id.hex()] = index
        keys = [key for event in span.events for key, _ in event.attributes]
        has_messages |= not {*attributes, *keys}.isdisjoint(AI_MESSAGES)
    usage = token_usage(
        (span.span_id, span.parent_span_id, attributes)
        for span, attributes in zip(spans, all_attributes, strict=True)
    )
    fields: dict[str, object] = {
        "summaries": summaries,
        "templates": templates,
        "hasMessages": has_messages,
        "tokens": usage
        and {
            "calls": usage.calls,
            "input": usage.input_tokens,
            "output": usage.output_tokens,
        },
    }
    return {name: value for name, value in fields.items() if value}
