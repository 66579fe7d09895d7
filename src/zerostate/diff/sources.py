"""The runs that ``zerostate diff`` compares: files of OTLP JSON, or stored traces."""

import gzip
import io
import json
import os
import re
import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, NamedTuple

from zerostate.diff.policy import read_policy
from zerostate.errors import ConfigError, QueryError
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
    selects,
)
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.runs.differences import Difference, difference
from zerostate.trace_analysis.runs.executions import Run, RunSpan, merge_runs, read_run
from zerostate.trace_analysis.runs.summaries import matched_summaries
from zerostate.verification.analysed_spans import analysed_span
from zerostate.verification.traces import Trace, TraceSpan, parse_trace

MAX_FILE_BYTES: Final = 1 << 30
"""Size of a run after decompression: about a million spans, which are held in memory."""

MAX_DOCUMENT_CHARS: Final = 256 << 20
"""Size of a line, or of a file that is indented."""

_TRACE_ID: Final = re.compile(r"[0-9a-fA-F]{4,32}")

FetchTrace = Callable[[str], Awaitable[Trace]]
"""A function that returns a stored trace, given its id or a prefix of it."""


class _Recording(NamedTuple):
    """A run with the scopes of its spans, and the instrumentations that it could use."""

    source: str
    run: Run
    scopes: set[str]
    available: set[str]


async def compare_runs(
    before: Sequence[str],
    after: str,
    fetch_trace: FetchTrace,
    *,
    service: str = "",
    environment: str = "",
) -> Difference:
    """Compare files or trace ids by the project's policy.

    `service` and `environment` select the traces that have such a span.

    Raises:
        ConfigError: A file is unreadable, the runs have nothing in common, or their
            regressions may only be calls that the earlier run did not trace.
    """

    def is_selected(span: TraceSpan) -> bool:
        name = str(span.resource.get("service.name", ""))
        namespace = first_text(span.resource, NAMESPACE_KEY)
        return selects(service, name, namespace) and environment in {
            "",
            first_text(span.resource, *ENVIRONMENT_KEYS),
        }

    policy = read_policy(Path.cwd())
    earlier = [await _load(each, fetch_trace, is_selected) for each in before]
    later = await _load(after, fetch_trace, is_selected)
    runs = merge_runs([each.run for each in earlier]), later.run
    untraced = _describe_untraced(earlier, later)
    old, new = matched_summaries(*runs)
    result = difference(old, new)
    if not result.compared:
        raise ConfigError(
            untraced
            or f"the runs have no test or endpoint in common: {before[0]} has"
            f" {result.removed[0].name!r}, and {after} has {result.added[0].name!r}"
        )
    if find_spec("numpy") is not None:
        from zerostate.trace_analysis.runs.timing import time_changes  # noqa: PLC0415  # optional

        for operation, change in time_changes(runs, old, new):
            result.changes[operation].append(change)
    policy.apply(result)
    if untraced and result.regressions:
        raise ConfigError(untraced)
    if untraced:
        result.notes.append(f"{untraced}.")
    return result


def _describe_untraced(earlier: Sequence[_Recording], later: _Recording) -> str:
    """Return a message if `later` has spans of instrumentations that a baseline lacked."""
    used = {
        name
        for name in later.available
        if any(_is_from(scope, name) for scope in later.scopes)
    }
    for baseline in earlier:
        # A file of an earlier version lists nothing, so only its spans are evidence.
        known = baseline.available | baseline.scopes
        if lacking := sorted(
            name.removeprefix("opentelemetry.instrumentation.")
            for name in used
            if not any(_is_from(scope, name) for scope in known)
        ):
            return (
                f"{baseline.source} has no sign of the instrumentation of"
                f" {', '.join(lacking)}, so calls in {later.source} may only seem new;"
                " record the earlier code again with this installation"
            )
    return ""


def _is_from(scope: str, instrumentation: str) -> bool:
    return f"{scope}.".startswith(f"{instrumentation}.")


async def _load(
    source: str, fetch_trace: FetchTrace, is_selected: Callable[[TraceSpan], bool]
) -> _Recording:
    traces: Iterable[Iterable[TraceSpan]]
    available: set[str] = set()
    if _TRACE_ID.fullmatch(source.strip()) and not _path(source).exists():
        traces = [(await fetch_trace(source)).spans]
    else:
        traces, available = _read_file(_path(source))
    run = read_run(
        [
            list(map(_run_span, spans))
            for spans in traces
            if any(map(is_selected, spans))
        ]
    )
    if not run.executions:
        raise ConfigError(f"{source} has no spans to compare")
    scopes = {span.scope for spans in traces for span in spans}
    return _Recording(source, run, scopes, available)


def _path(source: str) -> Path:
    return Path(os.path.expanduser(source))  # noqa: PTH111  # never raises


def _read_file(path: Path) -> tuple[Iterable[list[TraceSpan]], set[str]]:
    """Return the traces, and the instrumentations that the file lists."""
    traces: defaultdict[str, list[TraceSpan]] = defaultdict(list)
    available: set[str] = set()
    try:
        for document in _documents(path):
            request = document.get("result", document)
            available.update(_scopes_without_spans(request))
            for trace_id, blocks in _by_trace(request).items():
                trace = parse_trace({"result": {"resourceSpans": blocks}}, trace_id)
                traces[trace.trace_id] += trace.spans
    except (OSError, EOFError, zlib.error) as error:
        reason = getattr(error, "strerror", None) or error
        raise ConfigError(f"cannot read {path}: {reason}") from error
    except (
        ValueError,
        KeyError,
        TypeError,
        AttributeError,
        RecursionError,
        QueryError,
    ) as error:
        raise ConfigError(
            f"{path} is incomplete or not OTLP JSON ({error}); record it with"
            " 'zerostate run --output' or 'pytest --zerostate-output'"
        ) from error
    return traces.values(), available


def _documents(path: Path) -> Iterator[Any]:
    """Yield the JSON values in a file, whether each is on one line or indented."""
    too_large = ConfigError(f"{path} exceeds 1 GiB; record fewer tests per file")
    if path.stat().st_size > MAX_FILE_BYTES:
        raise too_large
    with path.open("rb") as raw:
        file = gzip.GzipFile(fileobj=raw) if raw.peek(2)[:2] == b"\x1f\x8b" else raw
        head = file.peek(4)[:1_024]
        encoding = json.detect_encoding(head)
        if head.decode(encoding, "ignore").lstrip()[:1] not in {"", "{"}:
            raise ValueError("it does not start with an object")
        text, size = io.TextIOWrapper(file, encoding), 0
        while chunk := text.readline(MAX_DOCUMENT_CHARS + 1):
            if not chunk.isspace() and not chunk.rstrip().endswith("}"):
                # It is indented, so lines do not separate the documents.
                chunk += text.read(MAX_DOCUMENT_CHARS + 1 - len(chunk))
            if len(chunk) > MAX_DOCUMENT_CHARS:
                raise ValueError("a document exceeds 256 MiB")
            if (size := size + len(chunk)) > MAX_FILE_BYTES:
                raise too_large
            yield from _values(chunk)


def _values(text: str) -> Iterator[Any]:
    decoder, start, end = json.JSONDecoder(), re.compile(r"\S"), 0
    while match := start.search(text, end):
        document, end = decoder.raw_decode(text, match.start())
        yield document


def _scopes_without_spans(request: Any) -> Iterator[str]:  # noqa: ANN401  # parsed JSON
    for block in request.get("resourceSpans", ()):
        for scope in block.get("scopeSpans", ()):
            if not scope.get("spans") and (name := scope.get("scope", {}).get("name")):
                yield str(name)


def _by_trace(request: Any) -> dict[str, list[object]]:  # noqa: ANN401  # parsed JSON
    blocks = defaultdict(list)
    for block in request.get("resourceSpans", ()):
        for scope in block.get("scopeSpans", ()):
            spans = defaultdict(list)
            for span in scope.get("spans", ()):
                spans[span["traceId"]].append(span)
            for trace_id, own in spans.items():
                blocks[trace_id].append(
                    {**block, "scopeSpans": [{**scope, "spans": own}]}
                )
    return dict(blocks)


def _run_span(span: TraceSpan) -> RunSpan:
    analysed = analysed_span(span)
    events = [(event.name, event.time_ns, event.attributes) for event in span.events]
    is_producer = span.kind == "PRODUCER"
    return RunSpan(analysed, span.resource, is_producer, span.status_message, events)
