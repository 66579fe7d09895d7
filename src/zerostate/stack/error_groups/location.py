"""The application of `error_origin` to the stored spans of a trace."""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import starmap
from typing import NamedTuple

from zerostate.stack.error_groups.impact import Consequence, consequence_of, requests_of
from zerostate.stack.error_groups.messages import exception_events, exception_fields
from zerostate.stack.otlp import Attributes, SpanKind, StatusCode
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.store import SpanOutline, StoredSpan, separate_outlines
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.trace_analysis.error_groups.origin import SpanOutcome, Step, error_origin
from zerostate.trace_analysis.error_groups.stack_traces import MAX_LINE_CHARS
from zerostate.trace_analysis.reading.call_status import http_status, rejection_of
from zerostate.trace_analysis.reading.requests import Outcome, TraceRequests
from zerostate.trace_analysis.reading.shape import Shape
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.tables.conventions import OVERLOAD_STATUSES


class Location(NamedTuple):
    """The origin of a trace's error.

    Attributes:
        spans: All spans, with display names for services.
        log: The exception that the origin logged.
        outer: The exception in which an ancestor repeats the error of a call.
    """

    spans: list[SpanOutline]
    origin: SpanOutline
    log: Attributes
    consequence: Consequence
    outer: Attributes = ()


def locate(
    outlines: Sequence[SpanOutline],
    logged: Mapping[tuple[bytes, str], Attributes],
    error_types: Mapping[bytes, str],
    rows: Sequence[StoredSpan] = (),
) -> Location | None:
    """Return the origin, if any. Only the calls among `rows` are compared. Blocks."""
    with CPU_LIMITER:
        spans = separate_outlines(outlines)
        logs = [logged.get((span.stored_id, span.service), ()) for span in spans]
        spans = _with_display_names(spans)
        outcomes = [
            SpanOutcome(
                span.timed,
                span.service,
                is_client=span.kind == SpanKind.CLIENT,
                is_failed=span.status == StatusCode.ERROR,
                has_exception=span.value == "true" or bool(log),
                error_type=error_types.get(span.stored_id, ""),
                is_entry=span.kind in (SpanKind.SERVER, SpanKind.CONSUMER),
            )
            for span, log in zip(spans, logs, strict=True)
        ]
        if (index := error_origin(outcomes)) is None:
            return None
        requests = requests_of(spans, [each.timed for each in outcomes], rows)
        coarse = Location(
            spans, spans[index], logs[index], consequence_of(index, spans, requests)
        )
        return _refined(coarse, outcomes, logs, rows, requests) if rows else coarse


async def is_rejection(
    found: Location,
    row: StoredSpan,
    load: Callable[[bytes], Awaitable[Sequence[StoredSpan]]],
) -> bool:
    """Return whether the origin `row` only has the status with which its request was rejected.

    The conventions make a proxy's client span fail with each 404 that it passes on.
    """
    status = rejection_of(dict(row.span.attributes))
    if not status or status in OVERLOAD_STATUSES:
        return False
    if row.span.kind != SpanKind.CLIENT and (found.log or exception_events(row.span)):
        return False
    above = list(_ancestors(found.origin, found.spans))
    path = found.origin, *(found.spans[index] for index in above)
    # A protocol may reject a request with HTTP 200.
    marked = [each for each in path if each.status == StatusCode.ERROR]
    if row.span.kind != SpanKind.CLIENT and marked == [found.origin]:
        return True
    top = path[-1]
    requests = await load(top.stored_id) if top.kind == SpanKind.SERVER else ()
    return any(rejection_of(dict(each.span.attributes)) == status for each in requests)


def _ancestors(origin: SpanOutline, spans: Sequence[SpanOutline]) -> Iterator[int]:
    """Yield the indices of a span's ancestors, nearest first."""
    indices = {span.span_id: index for index, span in enumerate(spans)}
    while (index := indices.pop(origin.parent_id, None)) is not None:
        yield index
        origin = spans[index]


def _with_display_names(spans: Sequence[SpanOutline]) -> list[SpanOutline]:
    distinct = dict.fromkeys((span.service, span.namespace) for span in spans)
    names = display_names(starmap(Service, distinct))
    if all(service.name == name for service, name in names.items()):
        return list(spans)
    services = [Service(span.service, span.namespace) for span in spans]
    return [
        span
        if names[service] == span.service
        else span._replace(service=names[service])
        for span, service in zip(spans, services, strict=True)
    ]


def _refined(
    coarse: Location,
    outcomes: list[SpanOutcome],
    logs: Sequence[Attributes],
    rows: Sequence[StoredSpan],
    requests: TraceRequests,
) -> Location:
    """Add the attributes of failures and of their retries to `outcomes`, and search again."""
    spans = coarse.spans
    stored = {(row.span.span_id, row.span.kind): row for row in rows}
    failed_names = {span.name for span in spans if span.status == StatusCode.ERROR}
    exceptions = list(logs)
    for index, span in enumerate(spans):
        row = stored.get((span.stored_id, span.kind))
        if row and (span.name in failed_names or outcomes[index].has_exception):
            if events := exception_events(row.span):
                exceptions[index] = events[-1].attributes
            outcomes[index] = _detailed(outcomes[index], row, exceptions[index])
    for entry, request in requests.by_entry.items():
        if request.outcome is Outcome.FAILED and request.deciding != entry:
            outcomes[request.deciding] = replace(
                outcomes[request.deciding], fails_request=True
            )
    if (origin := error_origin(outcomes)) is None:
        return coarse
    call = outcomes[origin]
    outer = (
        exceptions[index]
        for index in _ancestors(spans[origin], spans)
        if outcomes[index].service == call.service
        and exceptions[index]
        and (outcomes[index].quotes(call) or not call.message)
    )
    return Location(
        spans,
        spans[origin],
        logs[origin],
        consequence_of(origin, spans, requests),
        outer=next(outer, ()) if call.step else (),
    )


def _detailed(
    outcome: SpanOutcome, row: StoredSpan, exception: Attributes
) -> SpanOutcome:
    span = row.span
    attributes = dict(span.attributes)
    error = span.status.message if outcome.is_failed else None
    shape = Shape.of(span.name, span.kind, attributes, error, row.origin.scope.name)
    # The tasks of a job share a request, but fail independently.
    is_call = shape.kind in (Kind.CLIENT, Kind.PRODUCER) and shape.network is None
    _, thrown, _ = exception_fields(dict(exception))
    message = thrown or error or http_status(attributes)
    return replace(
        outcome,
        step=Step(shape.peer or shape.name, shape.text) if is_call else None,
        is_rejected=shape.is_rejected,
        message=message[:MAX_LINE_CHARS].partition("\n")[0],
    )
