"""The traces that ``zerostate run`` prints when no stack is running."""

import json
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from zerostate.cli.failures import one_line
from zerostate.cli.profiles import profile_lines
from zerostate.cli.text import format_count
from zerostate.cli.tree import render_tree
from zerostate.verification.traces import parse_trace

MAX_TRACES: Final = 20
"""Traces printed, such as the requests of a server; the latest are chosen."""


def take_traces(span_file: Path, root_trace_id: str) -> list[str]:
    """Render the traces in `span_file`, the root span's last, and delete its directory."""
    rotated = span_file.with_name(f"{span_file.name}.1")
    traces: dict[str, list[object]] = {}
    lines = []
    try:
        if rotated.exists():
            lines.append("zerostate: too many spans; the earliest may be missing")
        for path in (rotated, span_file):
            for resource, span in _spans(path):
                block = {"resource": resource, "scopeSpans": [{"spans": [span]}]}
                traces.setdefault(span["traceId"], []).append(block)
    finally:
        shutil.rmtree(span_file.parent, ignore_errors=True)
    chosen = sorted(traces, key=root_trace_id.__eq__)[-MAX_TRACES:]
    if len(chosen) < len(traces):
        lines.append(f"zerostate: the latest {len(chosen)} of {len(traces):,} traces")
    for trace_id in chosen:
        trace = parse_trace({"result": {"resourceSpans": traces[trace_id]}}, trace_id)
        count = format_count(len(trace.spans), "span")
        lines += ["", f"Trace {one_line(trace_id)}, {count}"]
        lines += [line for line, _ in render_tree(trace)]
        lines += profile_lines(trace)
    return lines


def _spans(path: Path) -> Iterator[tuple[object, Any]]:
    with suppress(FileNotFoundError), path.open("rb") as file:
        for line in file:
            # A child that is still running may have written part of a line.
            if line.endswith(b"\n"):
                for block in json.loads(line).get("resourceSpans", ()):
                    for scope in block.get("scopeSpans", ()):
                        for span in scope.get("spans", ()):
                            yield block.get("resource", {}), span
