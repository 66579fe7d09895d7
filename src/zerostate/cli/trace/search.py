"""Trace search for ``zerostate trace find`` and ``zerostate trace tail``."""

import asyncio
import dataclasses
import datetime as dt
import json
import re
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Self, final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import duration_ns_of, seconds_of
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.text import columns, display_name, format_time
from zerostate.cli.tree import title_text
from zerostate.errors import ConfigError, QueryError
from zerostate.units import GO_UNITS, NS_PER_S, format_duration

POLL_INTERVAL_S: Final = 1.0
"""Minimum interval between polls for new traces."""

_IDLE_RATIO: Final = 4
"""Ratio of idle time to search time, which limits the load that polling puts on the stack."""

TAIL_WINDOW_S: Final = 300
"""Lookback period of each poll."""

MAX_TAILED: Final = 500
"""Maximum number of traces per poll, newest first."""

_END_OF_TIME: Final = "2262-01-01T00:00:00Z"

MAX_NAME_CHARS: Final = 50
"""Width limit for service and span names, in terminal cells."""

_WORD: Final = re.compile(r'"([^"]*)"|([^\s"]+)')
_PHRASE: Final = re.compile(r'"[^"]*"')
_COMMENTS: Final = re.compile(r"^(\s|//.*\n|/\*(?s:.*?)\*/)*")
_QUERY_START: Final = re.compile(
    # A selector, possibly in arithmetic, but no JSON object or Python dictionary.
    r"""([-+*/\d.\s(]*\(\s*)?\{(?!\s*(""\s*:|'))"""
    # An aggregate in an expression.
    r"|[\s(]*(count|avg|min|max|sum)\s*\([^*)]*\)\s*[-+*/=!<>]"
    # A comparison of a field without braces, for which the parser has an error.
    r"|((span|resource|event|trace|work)?[.:]\S+|status|name|kind|duration)"
    r" [=!<>][=~]? \S+\s*($|&&|\|\|)"
)
"""Only the start decides, because error messages and SQL contain operators too."""

_MAX_WORDS: Final = 16
_MAX_WORD_CHARS: Final = 1_000
"""The limits of TraceQL on the strings in ``contains``."""

_HEADER: Final = (
    "START              ",
    "TRACE".ljust(32),
    "DURATION",
    "SPANS",
    "ERRORS",
    "SERVICE",
    "ROOT",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Conditions:
    """Filters that a single span must match. Empty filters match everything."""

    traceql: str = ""
    service: str = ""
    operation: str = ""
    tags: tuple[str, ...] = ()
    """Attribute filters, each as ``key=value``."""
    min_duration: str = ""
    """Minimum span duration, such as ``1.5ms``."""
    max_duration: str = ""

    def params(self, start_ns: int, limit: int) -> dict[str, str]:
        """Return the parameters of ``/api/v3/trace-summaries``.

        Raises:
            ConfigError: A tag is not ``key=value``, or a duration is malformed.
        """
        for text in (self.min_duration, self.max_duration):
            if text.strip("0") and text[-1].isdigit():
                raise ConfigError(
                    f"duration {text!r} has no unit; use {text}ms or {text}s"
                )
        values = {
            "traceql": self.traceql,
            "serviceName": self.service,
            "operationName": self.operation,
            "attributes": json.dumps(tag_map(self.tags)) if self.tags else "",
            "durationMin": _go_duration("--min-duration", self.min_duration),
            "durationMax": _go_duration("--max-duration", self.max_duration),
            "startTimeMin": _rfc3339(start_ns),
            "startTimeMax": _END_OF_TIME,
            "overlap": "true",
            "searchDepth": str(limit),
        }
        return {f"query.{name}": text for name, text in values.items() if text}


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceSummary:
    """Summary of a matching trace."""

    trace_id: str
    start_ns: int
    duration_ns: int
    spans: int
    errors: int
    service: str
    """Service of the root span, or else of the entry span. Without a root, `name` is empty."""
    name: str
    title: str = ""
    """The route of the request, or else `name`."""
    status: str = ""
    failed: bool = False
    """The HTTP or gRPC status of the request."""

    @classmethod
    def parse(cls, raw: object) -> Self:
        """Parse an element of ``/api/v3/trace-summaries``; raise `QueryError` if malformed."""
        match raw:
            case {
                "traceId": str(trace_id),
                "minStartTimeUnixNano": str(start),
                "maxEndTimeUnixNano": str(end),
                "spanCount": int(spans),
                **rest,
            } if start.isdecimal() and end.isdecimal():
                errors = rest.get("errorSpanCount")
                title = rest.get("title")
                title = title if isinstance(title, dict) else {}
                return cls(
                    trace_id=trace_id,
                    start_ns=int(start),
                    duration_ns=int(end) - int(start),
                    spans=spans,
                    errors=errors if isinstance(errors, int) else 0,
                    service=str(rest.get("rootServiceName", title.get("service", ""))),
                    name=str(rest.get("rootOperationName", "")),
                    title=str(title.get("name", rest.get("rootOperationName", ""))),
                    status=str(title.get("status", "")),
                    failed=title.get("failed") is True,
                )
        raise QueryError("invalid response from the stack: expected a list of traces")


def words_to_traceql(text: str) -> str:
    """Translate plain words and quoted phrases to TraceQL. A query is returned unchanged.

    If a query cannot have all words, it has the longest.
    """
    found = ((phrase or word)[:_MAX_WORD_CHARS] for phrase, word in _WORD.findall(text))
    words = list(dict.fromkeys(filter(None, found)))
    if not words or _QUERY_START.match(_PHRASE.sub('""', _COMMENTS.sub("", text))):
        return text
    longest = sorted(words, key=len, reverse=True)[:_MAX_WORDS]
    terms = (
        f"contains({json.dumps(word, ensure_ascii=False)})"
        for word in words
        if word in longest
    )
    return f"{{ {' && '.join(terms)} }}"


async def search(
    query: QueryClient, conditions: Conditions, *, start_ns: int, limit: int
) -> tuple[list[TraceSummary], bool]:
    """Return matching traces, newest first, and whether the result is partial.

    Raises:
        ConfigError: A filter is malformed.
        InvalidQueryError: The stack rejected the query.
        QueryError: The stack is unreachable.
    """
    return (await search_page(query, conditions, start_ns, limit))[:2]


async def search_page(
    query: QueryClient,
    conditions: Conditions,
    start_ns: int,
    limit: int,
    token: str = "",
) -> tuple[list[TraceSummary], bool, str]:
    """Like `search`, but continue from a page token, and also return the next one."""
    params = (await _resolve_service(query, conditions)).params(start_ns, limit)
    params |= {"query.pageToken": token} if token else {}
    response = await query.request(
        "/api/v3/trace-summaries",
        params | {"query.namespaces": "true", "query.titles": "true"},
    )
    match response:
        case {"summaries": list(summaries), **rest}:
            traces = [TraceSummary.parse(raw) for raw in summaries]
            return traces, bool(rest.get("partial")), str(rest.get("nextPageToken", ""))
    raise QueryError("invalid response from the stack: expected a list of traces")


async def _resolve_service(query: QueryClient, conditions: Conditions) -> Conditions:
    """Translate ``namespace/name`` for Jaeger's API, unless a service has that plain name."""
    service = conditions.service
    if "/" not in service:
        return conditions
    response = await query.request("/api/v3/services")
    known = response.get("services", []) if isinstance(response, dict) else []
    names = [name for name in known if service.endswith(f"/{name}")]
    if service in known or not names:
        return conditions
    name = max(names, key=len)
    if namespace := service.removesuffix(f"/{name}"):
        tags = (*conditions.tags, f"service.namespace={namespace}")
        return dataclasses.replace(conditions, service=name, tags=tags)
    if conditions.traceql:
        raise ConfigError(
            f"--service {service!r} cannot be combined with TraceQL; use --service "
            f"{name!r} and add resource.service.namespace = nil to the query"
        )
    traceql = '{ resource.service.namespace = nil || resource.service.namespace = "" }'
    return dataclasses.replace(conditions, service=name, traceql=traceql)


async def find(
    conditions: Conditions, *, url: str, since: str, limit: int, as_json: bool
) -> int:
    """Print the traces that match `conditions`, newest first, and return the exit code."""
    start_ns = time.time_ns() - seconds_of("--since", since) * NS_PER_S if since else 0
    async with open_query(url) as query:
        matches, is_partial = await search(
            query, conditions, start_ns=max(0, start_ns), limit=limit
        )
    if as_json:
        traces = [dataclasses.asdict(match) for match in matches]
        print_json({"traces": traces, "partial": is_partial})
        return EXIT_OK
    if matches:
        print_text(lines_of(matches, has_header=True))
    else:
        print_notes(["no traces found"])
    note_if_truncated(limit, count=len(matches))
    if is_partial and not query.warning:
        print_notes(["the search timed out; matching traces may be missing"])
    return EXIT_OK


def note_if_truncated(limit: int, *, count: int) -> None:
    """Print a note if the result may have been truncated at `limit`."""
    if count == limit:
        print_notes([f"showing the newest {limit}; increase --limit for more"])


async def follow(conditions: Conditions, *, url: str, as_json: bool) -> int:
    """Print new matching traces until interrupted or stdout is closed."""
    tail = TailState()
    has_warned = False
    if not as_json:
        print_text(lines_of([], has_header=True))
    async with open_query(url) as query:
        while True:
            started_s = time.monotonic()
            start_ns = time.time_ns() - TAIL_WINDOW_S * NS_PER_S
            matches, _ = await search(
                query, conditions, start_ns=start_ns, limit=MAX_TAILED
            )
            if not _print_all(tail.fresh(matches), as_json=as_json):
                return EXIT_OK
            if tail.has_missed and len(matches) == MAX_TAILED and not has_warned:
                has_warned = True
                print_notes(["too many new traces to show all: add filters"])
            elapsed_s = time.monotonic() - started_s
            await asyncio.sleep(max(POLL_INTERVAL_S, _IDLE_RATIO * elapsed_s))


@final
class TailState:
    """Poll state for detecting new traces that have stopped changing."""

    def __init__(self) -> None:
        self.has_missed = False
        """Whether traces may have been missed because the last two polls did not overlap."""
        self._seen: dict[str, TraceSummary] = {}
        self._reported: set[str] = set()
        self._is_first = True

    def fresh(self, traces: Iterable[TraceSummary]) -> list[TraceSummary]:
        """Return the unreported traces that are unchanged since the last poll, oldest first.

        `traces` holds all traces with a recent span. Those present in the first poll
        are never reported.
        """
        current = {trace.trace_id: trace for trace in traces}
        self.has_missed = bool(self._seen and current) and self._seen.keys().isdisjoint(
            current
        )
        if self._is_first:
            self._reported = set(current)
        self._is_first = False
        fresh = [
            trace
            for trace_id, trace in current.items()
            if trace_id not in self._reported and self._seen.get(trace_id) == trace
        ]
        self._seen = current
        # Forget traces that have left the window.
        self._reported = (self._reported & current.keys()) | {
            trace.trace_id for trace in fresh
        }
        return sorted(fresh, key=lambda trace: trace.start_ns)


def lines_of(traces: Iterable[TraceSummary], *, has_header: bool) -> Iterator[str]:
    """Yield table rows whose columns stay aligned across calls."""
    rows = [_HEADER] if has_header else []
    return columns([*rows, *map(_row, traces)])


def _print_all(traces: list[TraceSummary], *, as_json: bool) -> bool:
    if as_json:
        return all(print_json(dataclasses.asdict(trace)) for trace in traces)
    return print_text(lines_of(traces, has_header=False))


def _go_duration(option: str, text: str) -> str:
    """Convert a duration option to the Go syntax that the query API requires."""
    if not text:
        return ""
    duration_ns = duration_ns_of(option, text)
    unit = next(u for u in ("s", "ms", "us", "ns") if not duration_ns % GO_UNITS[u])
    return f"{duration_ns // GO_UNITS[unit]}{unit}"


def tag_map(tags: tuple[str, ...]) -> Mapping[str, str]:
    values: dict[str, str] = {}
    for tag in tags:
        key, equals, value = tag.partition("=")
        if not key or not equals:
            raise ConfigError(f"--tag: expected KEY=VALUE, got {tag[:80]!r}")
        if values.setdefault(key, value) != value:
            raise ConfigError(
                f"--tag: {key[:80]!r} has several values, but every filter must match;"
                " use only one --tag for each key"
            )
    return values


def _rfc3339(time_ns: int) -> str:
    moment = dt.datetime.fromtimestamp(time_ns // NS_PER_S, dt.UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{time_ns % NS_PER_S:09d}Z"


def _row(trace: TraceSummary) -> tuple[str, ...]:
    is_named = bool(trace.service or trace.name)
    return (
        format_time(trace.start_ns),
        trace.trace_id,
        format_duration(trace.duration_ns).rjust(8),
        str(trace.spans).rjust(5),
        (str(trace.errors) if trace.errors else "").rjust(6),
        display_name(trace.service, MAX_NAME_CHARS)
        if is_named
        else "(root span missing)",
        title_text(trace.title or trace.name, trace.status, failed=trace.failed)
        if is_named
        else "",
    )
