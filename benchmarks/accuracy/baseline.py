"""A plain threshold on the requests that enter an application, to compare the stack with.

It reports when requests failed or were slow, but not where or why.
"""

import statistics
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status, TracesData

from benchmarks.accuracy.exports import Telemetry
from benchmarks.accuracy.matching import SLACK_S, Report
from zerostate.units import NS_PER_S

SLOW_RATIO = 4
SLOW_EXCESS_S = 0.25
"""A slow request exceeds the median of its operation by both the ratio and this time."""
HISTORY_S = 600
MIN_HISTORY = 5
"""The median needs this many requests, so a rare operation keeps older ones."""
MIN_REQUESTS = 5
MIN_DURATION_S = 20
MAX_GAP_S = 25

_ENTRY_KINDS = (Span.SPAN_KIND_SERVER, Span.SPAN_KIND_CONSUMER)
_STATUS_KEYS = ("http.response.status_code", "http.status_code")
_CLIENT_ERRORS = range(400, 500)
_NAMING_SPANS = 2
"""The span of a proxy often has the same name for all routes."""


class Request(NamedTuple):
    start_s: float
    end_s: float
    operation: tuple[str, ...]
    has_failed: bool


def baseline_reports(telemetry: Telemetry) -> list[Report]:
    return threshold_reports(_requests(telemetry))


def threshold_reports(requests: Iterable[Request]) -> list[Report]:
    """Return the periods of failures, followed by those of delays at other times."""
    ordered = sorted(requests)
    failures = _periods([each for each in ordered if each.has_failed], "failed")
    slow = [
        request
        for request in _slow_requests(each for each in ordered if not each.has_failed)
        if not any(
            each.start_s - SLACK_S <= request.start_s <= each.end_s + SLACK_S
            for each in failures
        )
    ]
    return failures + _periods(slow, "were slow")


def _slow_requests(requests: Iterable[Request]) -> Iterator[Request]:
    histories = defaultdict[tuple[str, ...], deque[Request]](deque)
    for request in requests:
        history, oldest_s = histories[request.operation], request.start_s - HISTORY_S
        while len(history) > MIN_HISTORY and history[0].start_s < oldest_s:
            history.popleft()
        if len(history) >= MIN_HISTORY:
            median_s = statistics.median(each.end_s - each.start_s for each in history)
            limit_s = max(median_s * SLOW_RATIO, median_s + SLOW_EXCESS_S)
            if request.end_s - request.start_s > limit_s:
                yield request
        history.append(request)


def _periods(harmed: Sequence[Request], state: str) -> list[Report]:
    groups: list[list[Request]] = []
    busy_until_s = 0.0
    for request in harmed:
        if not groups or request.start_s - busy_until_s > MAX_GAP_S:
            groups.append([])
        groups[-1].append(request)
        busy_until_s = max(busy_until_s, request.end_s)
    return [
        Report(
            id=f"{state} {group[0].start_s}",
            start_s=group[0].start_s,
            end_s=group[-1].start_s,
            cause="",
            summary=f"{len(group)} requests {state}.",
        )
        for group in groups
        if len(group) >= MIN_REQUESTS
        and group[-1].start_s - group[0].start_s >= MIN_DURATION_S
    ]


def _requests(telemetry: Telemetry) -> Iterator[Request]:
    """Yield one request per trace, which has failed if any service failed to serve it."""
    traces = defaultdict(list)
    for span in _spans(telemetry):
        if span.kind in _ENTRY_KINDS:
            times_ns = span.start_time_unix_nano, span.end_time_unix_nano
            start_s, end_s = (each / NS_PER_S for each in times_ns)
            served = Request(start_s, end_s, (span.name,), _has_failed(span))
            traces[span.trace_id].append(served)
    for parts in map(sorted, traces.values()):
        yield parts[0]._replace(
            operation=tuple(each.operation[0] for each in parts[:_NAMING_SPANS]),
            has_failed=any(each.has_failed for each in parts),
        )


def _spans(telemetry: Telemetry) -> Iterator[Span]:
    for export in telemetry.exports:
        if export.signal == "traces":
            for resource in TracesData.FromString(export.body).resource_spans:
                for scope in resource.scope_spans:
                    yield from scope.spans


def _has_failed(span: Span) -> bool:
    return span.status.code == Status.STATUS_CODE_ERROR and not any(
        int(each.value.string_value or each.value.int_value) in _CLIENT_ERRORS
        for each in span.attributes
        if each.key in _STATUS_KEYS
    )
