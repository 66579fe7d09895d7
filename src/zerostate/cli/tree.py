"""Rendering of a trace as a text tree."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from zerostate.cli.cells import cell_len
from zerostate.cli.failures import one_line
from zerostate.cli.repeated_calls import fold, repeated_calls
from zerostate.cli.text import display_name, fill, format_count
from zerostate.trace_analysis.error_groups.fingerprint import named_type
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.trace_analysis.labels.span_summary import (
    summary_of,
    token_usage,
    tokens_text,
)
from zerostate.trace_analysis.labels.trace_title import title_of
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState
from zerostate.trace_analysis.timing.critical_path import critical_path, time_on_path
from zerostate.trace_analysis.timing.unfinished import unfinished_spans
from zerostate.units import format_duration
from zerostate.verification.analysed_spans import analysed_span, timed_span
from zerostate.verification.traces import Trace, TraceSpan

MAX_ROWS: Final = 2000
"""Maximum number of rows to print; the web UI shows larger traces."""

MAX_INDENT: Final = 40
"""Maximum indentation level. Deeper spans are listed without further indentation."""

MAX_NAME_CHARS: Final = 60
"""Width limit for span names, in terminal cells."""

MAX_SERVICE_CHARS: Final = 40
"""Width limit for service names, in terminal cells."""

_MAX_MESSAGE_CHARS: Final = 160

_MAX_SUMMARY_CHARS: Final = 100

_UNFINISHED: Final = "unfinished"
"""The state that `mark_unfinished` sets. The stack does not report it."""


@dataclass(frozen=True, slots=True)
class TreeRow:
    branch: str
    """Box-drawing prefix."""

    name: str
    """Span name, or the text of a placeholder row."""

    span: TraceSpan | None = None
    """The span, or None for a placeholder row such as a missing parent."""

    is_error: bool = True
    """Whether a placeholder row indicates a problem."""


def tree_rows(trace: Trace) -> Iterator[TreeRow]:
    """Yield the rows of `trace`: roots first, then orphans, then spans in parent cycles.

    Each span appears once, below its parent, with siblings ordered by start time. Depth
    is unlimited and memory is linear in the trace size.
    """
    children: dict[str | None, list[TraceSpan]] = defaultdict(list)
    for span in trace.spans:
        children[span.parent_span_id].append(span)
    seen: set[int] = set()
    for root in trace.roots():
        yield from _subtree(root, children, seen, "", "")
    unshared, is_partial = trace.unshared_parents(), trace.is_partial
    for missing in trace.missing_parents():
        if missing in unshared:
            peer_id = one_line(unshared[missing])
            text = f"parent {missing}: peer {peer_id} does not share this span"
            yield TreeRow("", text, is_error=False)
        elif is_partial:
            yield TreeRow("", f"parent {missing}: not sampled", is_error=False)
        else:
            yield TreeRow(
                "",
                f"missing parent {missing}: not exported yet, or its process crashed",
            )
        yield from _siblings(children[missing], children, seen, "")
    cyclic = [span for span in trace.spans if id(span) not in seen]
    if cyclic:
        yield TreeRow("", "spans in a parent cycle:")
        for span in cyclic:
            if id(span) not in seen:
                yield from _subtree(span, children, seen, "└─ ", "   ")


def render_tree(
    trace: Trace, shares: Mapping[str, float] | None = None
) -> list[tuple[str, bool]]:
    """Render the tree as ``(line, is_error)`` pairs, with a column for `path_shares` if set."""
    trace = mark_unfinished(trace)
    groups = repeated_calls(trace)
    rows = list(tree_rows(fold(trace, groups)))
    if shares is not None:
        shares = dict(shares)
        for group in groups:
            if total := sum(shares.get(span.span_id, 0) for span in group):
                shares[group[0].span_id] = total
    visible = rows[:MAX_ROWS]
    lines = _aligned(visible, shares, trace.trace_id)
    if len(rows) > len(visible):
        lines.append(
            (f"… {len(rows) - len(visible)} more spans; see the web UI", False)
        )
    return lines + [(line, False) for line in token_lines(trace)]


def lines_with_ids(trace: Trace, shares: Mapping[str, float]) -> list[str]:
    """Render every row of the tree, followed by its span id."""
    rows = list(tree_rows(mark_unfinished(trace)))
    return [
        f"{line}  {row.span.span_id}" if row.span else line
        for row, (line, _) in zip(
            rows, _aligned(rows, shares, trace.trace_id), strict=True
        )
    ] + token_lines(trace)


def mark_unfinished(trace: Trace) -> Trace:
    """Give the spans without an end time a state, and their minimum duration."""
    if all(span.duration_ns for span in trace.spans):
        return trace
    spans = list(trace.spans)
    for index, elapsed_ns in unfinished_spans(list(map(timed_span, spans))).items():
        attributes = {STATE_ATTRIBUTE: _UNFINISHED, **spans[index].attributes}
        spans[index] = replace(
            spans[index], duration_ns=elapsed_ns, attributes=attributes
        )
    return replace(trace, spans=tuple(spans))


def duration_text(span: TraceSpan) -> str:
    """Return a span's duration, or a dash if it is instantaneous or its end is unknown."""
    if span.attributes.get(STATE_ATTRIBUTE) == _UNFINISHED:
        return f"≥ {format_duration(span.duration_ns)}"
    return format_duration(span.duration_ns) if span.duration_ns else "-"


def title_text(name: str, status: str, *, failed: bool = False) -> str:
    """Return the title of a trace with its status, such as ``GET /books (200)``."""
    if failed and status.startswith("2"):
        status += ", failed"
    suffix = f" ({display_name(status, MAX_NAME_CHARS)})" if status else ""
    return display_name(readable_name(name), MAX_NAME_CHARS) + suffix


def title_lines(trace: Trace) -> list[str]:
    """Return the line with the route and the status, if the trace is of a request."""
    title = title_of([analysed_span(span) for span in trace.spans])
    if title is None or not (title.status or title.service):
        return []
    return [f"Request: {title_text(title.name, title.status, failed=title.failed)}"]


def token_lines(trace: Trace) -> list[str]:
    """Return the line with the token totals, if the trace has GenAI calls."""
    usage = token_usage(
        (span.span_id, span.parent_span_id, span.attributes) for span in trace.spans
    )
    if usage is None:
        return []
    calls = format_count(usage.calls, "model call")
    return [f"Tokens: {tokens_text(usage[1:], ', ')} in {calls}"]


def _aligned(
    visible: list[TreeRow], shares: Mapping[str, float] | None, trace_id: str
) -> list[tuple[str, bool]]:
    width = max(
        (cell_len(row.branch + _name(row)) for row in visible if row.span), default=0
    )
    services = max(
        (cell_len(_service(row.span)) for row in visible if row.span), default=0
    )
    return [_line(row, width, services, shares, trace_id) for row in visible]


def path_shares(trace: Trace) -> dict[str, float]:
    """Return each span's fraction of the critical path by span id; the fractions sum to 1."""
    on_path = time_on_path(critical_path([timed_span(span) for span in trace.spans]))
    total_ns = on_path.total()
    return {trace.spans[index].span_id: ns / total_ns for index, ns in on_path.items()}


def share_text(shares: Mapping[str, float], span: TraceSpan) -> str:
    """Return a span's share in percent; empty if it is not on the path."""
    share = shares.get(span.span_id)
    if share is None:
        return ""
    return f"{share:.0%}" if share >= 0.005 else "<1%"  # noqa: PLR2004 - half a percent


def _subtree(
    top: TraceSpan,
    children: dict[str | None, list[TraceSpan]],
    seen: set[int],
    branch: str,
    below: str,
) -> Iterator[TreeRow]:
    """Yield `top` and its descendants iteratively, because the depth is untrusted."""
    stack = [(top, branch, below)]
    while stack:
        span, branch, below = stack.pop()
        if id(span) in seen:
            continue
        seen.add(id(span))
        yield TreeRow(branch, span.name, span)
        stack += reversed(list(_branches(children.get(span.span_id, []), below)))


def _siblings(
    spans: list[TraceSpan],
    children: dict[str | None, list[TraceSpan]],
    seen: set[int],
    prefix: str,
) -> Iterator[TreeRow]:
    for span, branch, below in _branches(spans, prefix):
        yield from _subtree(span, children, seen, branch, below)


def _branches(
    spans: list[TraceSpan], prefix: str
) -> Iterator[tuple[TraceSpan, str, str]]:
    step = len("├─ ")
    deep = len(prefix) >= MAX_INDENT * step
    for span in spans:
        if deep:
            yield span, prefix, prefix
        elif span is spans[-1]:
            yield span, prefix + "└─ ", prefix + "   "
        else:
            yield span, prefix + "├─ ", prefix + "│  "


def _name(row: TreeRow) -> str:
    return display_name(readable_name(row.name), MAX_NAME_CHARS)


def _service(span: TraceSpan) -> str:
    return display_name(span.service, MAX_SERVICE_CHARS)


def _line(
    row: TreeRow,
    width: int,
    services: int,
    shares: Mapping[str, float] | None,
    trace_id: str,
) -> tuple[str, bool]:
    span = row.span
    if span is None:
        return row.branch + row.name, row.is_error
    label = fill(row.branch + _name(row), width)
    duration = duration_text(span).rjust(8)
    parts = [label, duration]
    if shares is not None:
        parts.append(share_text(shares, span).rjust(4))
    parts.append(fill(_service(span), services))
    if span.kind != "INTERNAL":
        parts.append(span.kind)
    if summary_of(span.name, span.attributes):
        # This column is far from the name, so it must make sense on its own.
        parts.append(display_name(summary_of("", span.attributes), _MAX_SUMMARY_CHARS))
    state = span.attributes.get(STATE_ATTRIBUTE)
    if state == SpanState.RUNNING:
        parts.append("RUNNING")
    elif state == SpanState.ABANDONED:
        parts.append("ABANDONED (no further report; its process may have died)")
    elif state == _UNFINISHED:
        parts.append("UNFINISHED (no end time)")
    if span.status == "ERROR":
        parts.append(_error(span))
    linked = [link.trace_id for link in span.links if link.trace_id != trace_id]
    parts += [f"→ trace {one_line(other)[:32]}" for other in linked[:3]]
    return "  ".join(parts).rstrip(), span.status == "ERROR"


def _error(span: TraceSpan) -> str:
    text = "ERROR"
    kind, message = span.attributes.get("error.type"), span.status_message
    exceptions = [each.attributes for each in span.events if each.name == "exception"]
    if exceptions and not message:
        kind = exceptions[-1].get("exception.type") or kind
        message = str(exceptions[-1].get("exception.message", ""))
    if isinstance(kind, str) and kind:
        text += f" {one_line(_type_name(kind, exceptions))}"
        # Python's SDK starts a description with the type.
        message = message.removeprefix(f"{kind}: ")
    if message:
        text += f": {one_line(message.lstrip())[:_MAX_MESSAGE_CHARS]}"
    return text


def _type_name(kind: str, exceptions: Sequence[Mapping[str, object]]) -> str:
    # Any other numeric ``error.type`` is a status code.
    if exceptions and exceptions[-1].get("exception.type") == kind:
        return named_type(kind, str(exceptions[-1].get("exception.stacktrace", "")))
    return kind
