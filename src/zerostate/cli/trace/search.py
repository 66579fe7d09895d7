"""Finds traces that meet conditions: ``zerostate trace find`` and ``tail``."""

import asyncio
import dataclasses
import datetime as dt
import json
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Self, final

from zerostate.cli.failures import EXIT_OK
from zerostate.cli.options import duration_ns_of, seconds_of
from zerostate.cli.output import print_json, print_notes, print_text
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.text import columns, shown_name, time_text
from zerostate.errors import ConfigError, QueryError
from zerostate.units import GO_UNITS, NS_PER_S, format_duration

PAUSE_S: Final = 1.0
"""Pause between two searches for new traces, in seconds, at least."""

_PAUSES_A_LOOK: Final = 4
"""How many times as long as a look the pause after it is, so that the stack has time for
others."""

TAIL_WINDOW_S: Final = 300
"""How long ago a span may have started that makes a trace new, in seconds."""

MAX_TAILED: Final = 500
"""Traces of one search for new ones, at most: the newest."""

_END_OF_TIME: Final = "2262-01-01T00:00:00Z"

MAX_NAME_CHARS: Final = 50
"""A longer name of a service or span is cut, in columns of the terminal."""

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
    """What one span of a trace must meet; empty ones are met by all."""

    traceql: str = ""
    service: str = ""
    operation: str = ""
    tags: tuple[str, ...] = ()
    """Each as ``key=value``."""
    min_duration: str = ""
    """Such as ``1.5ms``."""
    max_duration: str = ""

    def params(self, start_ns: int, limit: int) -> dict[str, str]:
        """Return the parameters of ``/api/v3/trace-summaries``.

        Raises:
            ConfigError: A tag is not ``key=value``, or a duration is malformed.
        """
        for text in (self.min_duration, self.max_duration):
            if text.strip("0") and text[-1].isdigit():
                raise ConfigError(f"{text!r} is no duration: write {text}ms or {text}s")
        given = {
            "traceql": self.traceql,
            "serviceName": self.service,
            "operationName": self.operation,
            "attributes": json.dumps(_tag_map(self.tags)) if self.tags else "",
            "durationMin": _go_duration("--min-duration", self.min_duration),
            "durationMax": _go_duration("--max-duration", self.max_duration),
            "startTimeMin": _rfc3339(start_ns),
            "startTimeMax": _END_OF_TIME,
            "searchDepth": str(limit),
        }
        return {f"query.{name}": text for name, text in given.items() if text}


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundTrace:
    """One trace."""

    trace_id: str
    start_ns: int
    duration_ns: int
    spans: int
    errors: int
    service: str
    """The root's service; empty if the root is missing, as is its `name`."""
    name: str

    @classmethod
    def parse(cls, raw: object) -> Self:
        """Return an element of ``/api/v3/trace-summaries``.

        Raises:
            QueryError: It is none.
        """
        match raw:
            case {
                "traceId": str(trace_id),
                "minStartTimeUnixNano": str(start),
                "maxEndTimeUnixNano": str(end),
                "spanCount": int(spans),
                **rest,
            } if start.isdecimal() and end.isdecimal():
                errors = rest.get("errorSpanCount")
                return cls(
                    trace_id=trace_id,
                    start_ns=int(start),
                    duration_ns=int(end) - int(start),
                    spans=spans,
                    errors=errors if isinstance(errors, int) else 0,
                    service=str(rest.get("rootServiceName", "")),
                    name=str(rest.get("rootOperationName", "")),
                )
        raise QueryError("the answer is not a list of traces")


async def search(
    query: QueryClient, conditions: Conditions, *, start_ns: int, limit: int
) -> tuple[list[FoundTrace], bool]:
    """Return traces, the newest first, and whether the search was ended early.

    Raises:
        ConfigError: See `Conditions.params`.
        InvalidQueryError: The stack does not take the conditions.
        QueryError: No stack answers.
    """
    params = conditions.params(start_ns, limit)
    answer = await query.ask("/api/v3/trace-summaries", params)
    match answer:
        case {"summaries": list(summaries), **rest}:
            return [FoundTrace.parse(raw) for raw in summaries], bool(
                rest.get("partial")
            )
    raise QueryError("the answer is not a list of traces")


async def find(
    conditions: Conditions, *, url: str, since: str, limit: int, as_json: bool
) -> int:
    """Print the traces that meet `conditions`, the newest first; return the exit code.

    Raises:
        ConfigError: An option cannot be read.
        QueryError: See `search`.
    """
    start_ns = time.time_ns() - seconds_of("--since", since) * NS_PER_S if since else 0
    async with open_query(url) as query:
        found, is_partial = await search(
            query, conditions, start_ns=max(0, start_ns), limit=limit
        )
    if as_json:
        traces = [dataclasses.asdict(one) for one in found]
        print_json({"traces": traces, "partial": is_partial})
        return EXIT_OK
    if found:
        print_text(lines_of(found, has_header=True))
    else:
        print_notes(["no trace found"])
    note_if_more(limit, found=len(found))
    if is_partial and not query.warning:
        print_notes(["the search took too long; there may be more, newer traces"])
    return EXIT_OK


def note_if_more(limit: int, *, found: int) -> None:
    """Say so if a search may have found more traces than it was allowed to."""
    if found == limit:
        print_notes([f"these are the newest {limit}; --limit allows more"])


async def follow(conditions: Conditions, *, url: str, as_json: bool) -> int:
    """Print new traces that meet `conditions` until nobody reads, or forever.

    Raises:
        ConfigError: An option cannot be read.
        QueryError: See `search`.
    """
    tail = Tail()
    has_warned = False
    if not as_json:
        print_text(lines_of([], has_header=True))
    async with open_query(url) as query:
        while True:
            begun_s = time.monotonic()
            start_ns = time.time_ns() - TAIL_WINDOW_S * NS_PER_S
            found, _ = await search(
                query, conditions, start_ns=start_ns, limit=MAX_TAILED
            )
            if not _print_all(tail.fresh(found), as_json=as_json):
                return EXIT_OK
            if tail.has_missed and len(found) == MAX_TAILED and not has_warned:
                has_warned = True
                print_notes(["too many new traces to show all: name conditions"])
            took_s = time.monotonic() - begun_s
            await asyncio.sleep(max(PAUSE_S, _PAUSES_A_LOOK * took_s))


@final
class Tail:
    """Finds out which traces are new, and complete as far as one can know."""

    def __init__(self) -> None:
        self.has_missed = False
        """Whether the last call knew none of the traces of the one before."""
        self._seen: dict[str, FoundTrace] = {}
        self._reported: set[str] = set()
        self._is_first = True

    def fresh(self, found: Iterable[FoundTrace]) -> list[FoundTrace]:
        """Return new traces, the oldest first.

        Args:
            found: All traces with a recent span. Those that are there at the first call
                are not new; others are returned when no span has come since the last call.
        """
        now = {one.trace_id: one for one in found}
        self.has_missed = bool(self._seen and now) and self._seen.keys().isdisjoint(now)
        if self._is_first:
            self._reported = set(now)
        self._is_first = False
        fresh = [
            one
            for trace_id, one in now.items()
            if trace_id not in self._reported and self._seen.get(trace_id) == one
        ]
        self._seen = now
        # Forgotten are those that no longer have a recent span.
        self._reported = (self._reported & now.keys()) | {one.trace_id for one in fresh}
        return sorted(fresh, key=lambda one: one.start_ns)


def lines_of(traces: Iterable[FoundTrace], *, has_header: bool) -> Iterator[str]:
    """Yield traces as lines; columns stay where they are from call to call."""
    rows = [_HEADER] if has_header else []
    return columns([*rows, *map(_row, traces)])


def _print_all(traces: list[FoundTrace], *, as_json: bool) -> bool:
    if as_json:
        return all(print_json(dataclasses.asdict(one)) for one in traces)
    return print_text(lines_of(traces, has_header=False))


def _go_duration(option: str, text: str) -> str:
    """Return a duration option in the stricter grammar of the query API."""
    if not text:
        return ""
    duration_ns = duration_ns_of(option, text)
    unit = next(u for u in ("s", "ms", "us", "ns") if not duration_ns % GO_UNITS[u])
    return f"{duration_ns // GO_UNITS[unit]}{unit}"


def _tag_map(tags: tuple[str, ...]) -> Mapping[str, str]:
    pairs = [tag.partition("=") for tag in tags]
    for tag, (key, equals, _) in zip(tags, pairs, strict=True):
        if not key or not equals:
            raise ConfigError(f"--tag: {tag[:80]!r} is not KEY=VALUE")
    return {key: value for key, _, value in pairs}


def _rfc3339(time_ns: int) -> str:
    moment = dt.datetime.fromtimestamp(time_ns // NS_PER_S, dt.UTC)
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{time_ns % NS_PER_S:09d}Z"


def _row(found: FoundTrace) -> tuple[str, ...]:
    known = bool(found.service or found.name)
    return (
        time_text(found.start_ns),
        found.trace_id,
        format_duration(found.duration_ns).rjust(8),
        str(found.spans).rjust(5),
        (str(found.errors) if found.errors else "").rjust(6),
        shown_name(found.service, MAX_NAME_CHARS) if known else "(root is missing)",
        shown_name(found.name, MAX_NAME_CHARS) if known else "",
    )
