"""Text and JSON reports of a task and its trace."""

import dataclasses
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.failures import Failure
from zerostate._base.platform.terminal import quote
from zerostate.cli.failures import one_line
from zerostate.cli.options import DEFAULT_UI_URL
from zerostate.cli.query import LinkedTrace
from zerostate.cli.text import display_name
from zerostate.cli.tree import MAX_NAME_CHARS, path_shares, render_tree
from zerostate.execution.captured_output import MAX_SHOWN_BYTES
from zerostate.semconv import attributes as attr
from zerostate.trace_analysis.error_groups.program_errors import message_lines
from zerostate.trace_analysis.labels.readable_names import readable_name
from zerostate.units import format_duration
from zerostate.verification.traces import Trace, TraceSpan

MAX_PREVIEW_LINES: Final = 8

PRINTED: Final = {"stdout": "Standard output", "stderr": "Standard error"}

CRITICAL_PATH_LEGEND: Final = "%: share of the critical path"

_ROLE_LABELS: Final = {"chain": "development chain", "stack": "tracing stack"}


@dataclass(frozen=True, slots=True)
class ProcessEntry:
    role: str
    """``requester``, ``executor``, ``member``, ``chain`` or ``stack``."""
    service: str
    """The ``service.name`` of the process."""
    pid: int
    peer_id: str | None
    """Peer id, or None for the chain and the stack."""


@dataclass(slots=True, kw_only=True)
class Report:
    """Results collected so far; unknown fields are None."""

    trace_id: str | None = None
    trace: Trace | None = None
    processes: tuple[ProcessEntry, ...] = ()
    task: Mapping[str, object] | None = None
    receipt: Mapping[str, object] | None = None
    payment: Mapping[str, object] | None = None
    incident: Mapping[str, object] | None = None
    linked_traces: tuple[LinkedTrace, ...] = ()
    urls: Mapping[str, str | None] = dataclasses.field(default_factory=dict)
    failure: Failure | None = None
    footer: str | None = None
    """Last line of the text report. None prints the trace URL, and "" prints nothing."""
    shows_critical_path: bool = False
    """Whether to show each span's share of the critical path."""

    def as_json(self) -> dict[str, object]:
        spans = self.trace.spans if self.trace else ()
        report: dict[str, object] = {
            "trace_id": self.trace_id,
            "spans": [span_json(span) for span in spans],
            "processes": [dataclasses.asdict(entry) for entry in self.processes],
            "task": self.task,
            "receipt": self.receipt,
            "payment": self.payment,
            "linked_traces": [
                dataclasses.asdict(entry) for entry in self.linked_traces
            ],
            "urls": dict(self.urls),
        }
        if self.incident is not None:
            report["incident"] = self.incident
        if self.failure is not None:
            report["error"] = self.failure.as_json()
        return report

    def lines(self) -> Iterator[tuple[str, bool]]:
        """Yield the text report as ``(line, is_error)`` pairs."""
        if self.trace is not None:
            yield from _section(f"Trace {self.trace.trace_id}")
            shares = path_shares(self.trace) if self.shows_critical_path else None
            yield from render_tree(self.trace, shares)
            if shares:
                yield "", False
                yield CRITICAL_PATH_LEGEND, False
            yield from _reporters(self.trace)
        yield from _fields("Task", self.task)
        yield from _fields("Receipt", self.receipt)
        yield from _fields("Payment", self.payment)
        yield from captured_output_lines(self.task or {})
        yield from _linked(self.linked_traces)
        yield from _peers(self.processes)
        if self.incident is not None:
            yield from _section("Incident")
            yield f"  {one_line(str(self.incident['summary']))}", True
        pages = map(self.urls.get, ("incident", "task", "trace", "ui"))
        url = next(filter(None, pages), None)
        footer = f"View it at {url}" if url else ""
        if self.footer is not None:
            footer = self.footer
        if footer:
            yield "", False
            yield footer, False


def view_instructions(
    trace: Trace | None,
    kept_in: Path | None,
    *,
    is_default: bool,
    incident: Mapping[str, object] | None = None,
) -> str:
    """Return instructions for viewing the result after the demo exits, or "" without one.

    `kept_in` is the data directory, or None if it was temporary. `is_default` means that
    ``zerostate up`` uses it by default.
    """
    if incident is not None:
        noun, path = "incident", f"incidents/{incident['id']}"
    elif trace is not None:
        noun, path = "task", f"task/{trace.trace_id}"
    else:
        return ""
    if kept_in is None:
        return "The tracing stack has stopped, and its temporary traces were deleted."
    option = "" if is_default else f" --data {quote(str(kept_in))}"
    return (
        f"The tracing stack has stopped. Run `zerostate up{option}` to view the {noun} at "
        f"{DEFAULT_UI_URL}/{path}"
    )


def span_json(span: TraceSpan) -> dict[str, object]:
    reporter = span.resource.get(attr.REPORTED_BY)
    return {
        "name": span.name,
        "service": span.service,
        "span_id": span.span_id,
        "parent_span_id": span.parent_span_id,
        "kind": span.kind,
        "status": span.status,
        "status_message": span.status_message,
        "start_ns": span.start_ns,
        "duration_ns": span.duration_ns,
        "attributes": dict(span.attributes),
        "events": [dataclasses.asdict(event) for event in span.events],
        "links": [dataclasses.asdict(link) for link in span.links],
        **({"reported_by": reporter} if reporter else {}),
    }


def _reporters(trace: Trace) -> Iterator[tuple[str, bool]]:
    """Yield a line for each peer that returned spans to the requester."""
    by_peer: dict[str, list[TraceSpan]] = {}
    for span in trace.spans:
        if peer_id := span.resource.get(attr.REPORTED_BY):
            by_peer.setdefault(str(peer_id), []).append(span)
    if by_peer:
        yield from _section("Reported by other peers (signed claims)")
    for peer_id, spans in by_peer.items():
        notes = ["1 span" if len(spans) == 1 else f"{len(spans)} spans"]
        if omitted := max(_int(s, attr.REPORTED_OMITTED_SPANS) for s in spans):
            notes.append(f"at least {omitted} omitted")
        if offset_ns := _int(spans[-1], attr.REPORTED_CLOCK_OFFSET_NS):
            side = "ahead" if offset_ns > 0 else "behind"
            notes.append(f"clock {format_duration(abs(offset_ns))} {side} (corrected)")
        service = display_name(spans[0].service, MAX_NAME_CHARS)
        yield f"  {one_line(peer_id)}  {service}  {', '.join(notes)}", False


def _int(span: TraceSpan, resource_key: str) -> int:
    try:
        return int(str(span.resource.get(resource_key, 0)))
    except ValueError:
        return 0


def _section(title: str) -> Iterator[tuple[str, bool]]:
    yield "", False
    yield title, False


def _fields(
    title: str, fields: Mapping[str, object] | None
) -> Iterator[tuple[str, bool]]:
    if fields is None:
        return
    fields = {key: fields[key] for key in fields if not key.startswith(tuple(PRINTED))}
    verified = fields.get("verified")
    marks = {True: " (verified)", False: " (NOT verified)"}
    mark = marks[verified] if isinstance(verified, bool) else ""
    yield from _section(title + mark)
    width = max(map(len, fields), default=0)
    for key, raw in fields.items():
        value = raw
        if isinstance(value, dict):
            # Output files and their sizes.
            value = ", ".join(f"{name} ({size} bytes)" for name, size in value.items())
        if key == "output_preview" and isinstance(value, str):
            yield from _preview(key.ljust(width), value)
        elif key != "verified" and value is not None:
            yield f"  {key.ljust(width)}  {one_line(str(value))}", verified is False


def _preview(key: str, text: str) -> Iterator[tuple[str, bool]]:
    lines = text.splitlines()
    for line in lines[:MAX_PREVIEW_LINES]:
        yield f"  {key}  {one_line(line)}", False
        key = " " * len(key)
    if len(lines) > MAX_PREVIEW_LINES:
        yield f"  {key}  …", False


def captured_output_lines(task: Mapping[str, object]) -> Iterator[tuple[str, bool]]:
    """Yield the module's captured stdout and stderr, escaped for the terminal."""
    for name, title in PRINTED.items():
        text, size, directory = (
            task.get(key) for key in (f"{name}_preview", f"{name}_bytes", "kept_in")
        )
        if isinstance(text, str) and name == "stderr":
            text = "\n".join(message_lines(text)) or None
        if not isinstance(text, str):
            continue
        yield from _section(title)
        if isinstance(size, int) and size > MAX_SHOWN_BYTES and directory is not None:
            yield f"  … truncated; see {one_line(str(directory))}/{name}", False
        for line in text.splitlines():
            yield f"  {one_line(line.expandtabs())}", False


def _linked(linked: tuple[LinkedTrace, ...]) -> Iterator[tuple[str, bool]]:
    if linked:
        yield from _section("Linked traces")
    for link in linked:
        names = ", ".join(
            display_name(readable_name(name), MAX_NAME_CHARS)
            for name in link.span_names
        )
        service = one_line(link.service)
        yield f"  {one_line(link.trace_id)}  {service}  {names}", False


def _peers(processes: tuple[ProcessEntry, ...]) -> Iterator[tuple[str, bool]]:
    if processes:
        yield from _section("Processes")
    width = max((len(process.service) for process in processes), default=0)
    for process in processes:
        detail = process.peer_id or _ROLE_LABELS[process.role]
        yield f"  {process.service.ljust(width)}  pid {process.pid}  {detail}", False
