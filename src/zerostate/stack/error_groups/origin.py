"""The error origin of a stored trace, which the web UI, the CLI and MCP present."""

import asyncio
import operator
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, cast, final

from zerostate.errors import PeerLostError, TraceNotFoundError
from zerostate.semconv import attributes as attr
from zerostate.semconv.spans import TASK_RUN
from zerostate.stack.error_groups.addresses import URL_PARTS, AddressResolver
from zerostate.stack.error_groups.error_records import ErrorRecords, logging_frames
from zerostate.stack.error_groups.excerpt import MAX_SPANS, excerpt
from zerostate.stack.error_groups.judged_spans import judged_spans
from zerostate.stack.error_groups.location import Location, is_rejection, locate
from zerostate.stack.error_groups.messages import (
    error_message,
    exception_events,
    exception_fields,
    exception_text,
    shortened,
)
from zerostate.stack.error_groups.schemas import ErrorOrigin, Impact
from zerostate.stack.error_groups.task_errors import (
    ProgramError,
    program_error,
    without_cancelled_tasks,
)
from zerostate.stack.otlp import AnyValue, Attributes, Span, SpanKind, StatusCode
from zerostate.stack.selection.fitting import (
    MAX_READ_SPANS,
    fitting_records,
    fitting_traces,
)
from zerostate.stack.store import (
    LogQuery,
    LogReader,
    Reader,
    SpanOutline,
    StoredSpan,
    Trace,
)
from zerostate.stack.store.context.result_memory import ResultTooLargeError, limited
from zerostate.stack.store.model.log_exceptions import with_exception
from zerostate.stack.store.model.outlines import outlines_of
from zerostate.stack.store.queries.outlines import OUTLINE_BYTES
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Attribute, Expression, Scope
from zerostate.trace_analysis.error_groups.fingerprint import (
    MAX_FRAMES,
    RootCause,
    message_key,
    root_cause,
)
from zerostate.trace_analysis.error_groups.stack_traces import Frame
from zerostate.trace_analysis.labels.peer_names import recorded_names, with_names
from zerostate.trace_analysis.reading.call_status import (
    Fault,
    exception_type_of,
    status_of,
)
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.runs.call_sites import stack_of

MAX_LOGS: Final = 10_000
"""Maximum number of a trace's logged exceptions to load, newest first."""

_MAX_ANCESTORS: Final = 4
"""Number of spans above a failed call that are loaded in search of its exception."""

_MAX_END_FAILURES: Final = 8
"""Number of failed spans that are loaded from each end of a large trace, one query each."""

_UNKNOWN_PEER: Final = "an unknown peer"


class TraceError(NamedTuple):
    """The error origin of a trace.

    Attributes:
        caller: The service whose call received no response, or empty for other errors.
        has_orphans: Whether the unresponsive service left spans without a parent.
        row: The origin span.
        exception: The attributes of its last exception event, or of its exception log.
        impact: ``request`` if the outermost request failed. Otherwise ``job`` for a failure of
            work for which no request waits, ``background`` for a call outside any request,
            and else ``handled``. ``logged`` for a log record outside failed traces.
        endpoint: The service and the name of the request or job that contains the origin.
        program: The error of the task's program, if that is what failed.
        callers: The application's frames, if the exception itself has none.
        outer: The exception in which an ancestor repeats the error of a call.
        is_rejection: Whether the origin only passes on the status that rejected the request.
        stored: The origin span as it was sent, if `row` differs; see `judged_spans`.
        is_from_record: Whether `exception` stands for a log record without an exception.
        unnamed: The origin without the recorded name of a peer or type of an error.
    """

    origin: ErrorOrigin
    caller: str
    has_orphans: bool
    row: StoredSpan
    exception: Mapping[str, AnyValue]
    impact: Impact
    endpoint: tuple[str, str] | None = None
    program: ProgramError | None = None
    callers: Sequence[Frame] = ()
    outer: Attributes = ()
    is_rejection: bool = False
    stored: StoredSpan | None = None
    is_from_record: bool = False
    unnamed: ErrorOrigin | None = None

    @property
    def lacks_message(self) -> bool:
        """Whether a request has failed by itself, and only its status is known."""
        span = self.row.span
        has_message = self.exception or message_key(span.status.message)
        return span.kind != SpanKind.CLIENT and not has_message

    @property
    def needs_record(self) -> bool:
        """Whether a log record would say more. A consumer's status tells only that it rejected a message."""
        is_consumer = self.row.span.kind == SpanKind.CONSUMER
        return self.lacks_message or (is_consumer and not self.exception)


@final
class ErrorDiagnoser:
    """Diagnoses traces, and caches resolved addresses for its lifetime."""

    def __init__(self, logs: LogReader | None, reader: Reader) -> None:
        self._logs = logs
        self._reader = reader
        self.records: Final = ErrorRecords(logs)
        self.addresses: Final = AddressResolver(reader)

    async def diagnose(self, trace_id: bytes) -> TraceError | None:
        """Return the error origin of a trace, or None if no span or request failed.

        Raises:
            TraceNotFoundError: The trace is not stored.
        """
        is_exception = cast("Expression", condition_of('event:name = "exception"'))
        outlines = await self._outlines(trace_id, is_exception)
        if not outlines:
            raise TraceNotFoundError("No traces found")
        return await self._diagnose(trace_id, outlines, self._logs)

    async def diagnose_loaded(
        self, trace: Trace, *, reads_logs: bool = True
    ) -> TraceError | None:
        """Like `diagnose`, but omit the log query if a leaf span with an exception failed."""
        outlines = _outlines_of(trace.spans)
        logs = self._logs if reads_logs else None
        if logs is not None and await asyncio.to_thread(_is_conclusive, outlines):
            logs = None
        return await self._diagnose(trace.trace_id, outlines, logs, trace.spans)

    async def _outlines(self, trace_id: bytes, of: Expression) -> Sequence[SpanOutline]:
        """Return `Reader.outlines`, or their `excerpt` if they do not fit in memory."""
        with suppress(ResultTooLargeError), limited(MAX_SPANS * OUTLINE_BYTES):
            return await self._reader.outlines(trace_id, of)
        logged = [key[0] for key in await _logged_exceptions(self._logs, trace_id)]
        labels = await self._reader.span_labels(trace_id, of)
        table = await self._reader.outline_table(trace_id)
        return await asyncio.to_thread(excerpt, table, labels, logged)

    async def _diagnose(
        self,
        trace_id: bytes,
        outlines: Sequence[SpanOutline],
        log_reader: LogReader | None,
        loaded: Sequence[StoredSpan] = (),
    ) -> TraceError | None:
        sent = await self._details(trace_id, outlines, loaded)
        # The failures of a large trace are not enough to judge its requests.
        is_whole = len(sent) >= len(outlines)
        rows = await asyncio.to_thread(judged_spans, sent) if is_whole else sent
        is_changed = any(map(operator.is_not, rows, sent))
        if not (is_changed or any(e.status == StatusCode.ERROR for e in outlines)):
            return None
        logged = await _logged_exceptions(log_reader, trace_id)
        if is_changed:
            outlines = _outlines_of(rows)
        error = await self._find(trace_id, logged, outlines, rows, is_whole=is_whole)
        if error and is_changed:
            error = error._replace(stored=sent[rows.index(error.row)])
        if error and error.needs_record and not error.is_rejection:
            record = await self.records.exception_in(error.row)
            return _with_record(error, record) if record else error
        return error

    async def _find(
        self,
        trace_id: bytes,
        logged: Mapping[tuple[bytes, str], Attributes],
        outlines: Sequence[SpanOutline],
        rows: Sequence[StoredSpan],
        *,
        is_whole: bool,
    ) -> TraceError | None:
        loaded = rows if is_whole else ()
        if any(span.name == TASK_RUN.name for span in outlines):
            flags = await self._values(trace_id, attr.CANCELLED, loaded)
            cancelled = {key for key, flag in flags.items() if flag in (True, "true")}
            outlines = await asyncio.to_thread(
                without_cancelled_tasks, outlines, cancelled
            )
        if not any(span.status == StatusCode.ERROR for span in outlines):
            return None
        types = await self._error_types(trace_id, outlines, loaded)
        found = await asyncio.to_thread(locate, outlines, logged, types, rows)
        if found is None:
            return None
        return await self._describe(trace_id, found, outlines, rows)

    async def _details(
        self,
        trace_id: bytes,
        outlines: Sequence[SpanOutline],
        loaded: Sequence[StoredSpan],
    ) -> Sequence[StoredSpan]:
        """Return the spans that `locate` needs. Of a large trace, only failures are loaded."""
        failed = [span for span in outlines if span.status == StatusCode.ERROR]
        if loaded:
            return loaded
        analysis = self._reader.analysis
        size = (await analysis.sizes([trace_id])).get(trace_id)
        is_small = size is not None and size.span_count <= MAX_READ_SPANS
        if is_small and (traces := await fitting_traces(analysis, [trace_id])):
            return traces[trace_id].spans
        del failed[_MAX_END_FAILURES:-_MAX_END_FAILURES]
        return [
            row
            for span in failed
            for row in await self._reader.spans(trace_id, span.stored_id)
        ]

    async def _describe(
        self,
        trace_id: bytes,
        found: Location,
        outlines: Sequence[SpanOutline],
        loaded: Sequence[StoredSpan],
    ) -> TraceError:
        load = partial(self._spans, trace_id, loaded)
        spans, origin = found.spans, found.origin
        stored = await load(origin.stored_id)
        row = next((row for row in stored if row.span.kind == origin.kind), None)
        if row is None:
            raise TraceNotFoundError("No traces found")
        span = row.span
        impact, endpoint, note = found.consequence
        service, headline = origin.service, f"Error origin{note} in {origin.service}"
        attributes = dict(span.attributes)
        caller, has_orphans = "", False
        is_call, callee = origin.kind == SpanKind.CLIENT, _callee(origin, spans)
        status = status_of(attributes)
        if is_call and not callee and status.fault is Fault.NO_RESPONSE:
            is_whole = not is_partial(span.trace_state)
            orphaned = _orphaned_services(origin, spans) if is_whole else set()
            peer = await self._peer(origin, attributes, orphaned)
            service = peer or _UNKNOWN_PEER
            headline = f"No response from {service} to {origin.service}{note}"
            if status.text.startswith("HTTP") and _starts_trace(origin.service, spans):
                headline = f"{service} returned {status.text} to {origin.service}{note}"
            caller, has_orphans = origin.service, peer in orphaned
            if has_orphans:
                headline = (
                    f"{peer} may have crashed during a call from {origin.service}{note}"
                )
        elif attributes.get(attr.ERROR_TYPE) == PeerLostError.code and (
            peer_id := attributes.get(attr.PEER_ID)
        ):
            service = await self._service_of(trace_id, str(peer_id))
            headline = f"{service} disconnected from {origin.service}{note}"
        elif is_call and (name := await self._responder(origin, attributes, callee)):
            service = name
            headline = f"{name} returned {status.text} to {origin.service}{note}"
        url = URL_PARTS.match(first_text(attributes, *keys.URL))
        # HTTP client spans are named after the method alone.
        is_method = origin.kind == SpanKind.CLIENT and " " not in origin.name
        path = url["path"] if url and is_method else None
        events = exception_events(span)
        exception = dict(events[-1].attributes if events else found.log)
        kind, message, stacktrace = exception_fields(exception or dict(found.outer))
        # The chain of a call without a response only describes the caller's HTTP client.
        root = root_cause(kind, message, "" if caller else stacktrace)
        result: ErrorOrigin = {
            "spanId": origin.span_id.hex(),
            "service": service,
            "headline": headline,
            "operation": f"{origin.name} {path}" if path else origin.name,
            "message": error_message(span, root, found.outer),
        }
        program = await program_error(row, outlines, load)
        needs_callers = is_call and not (caller or root.frames)
        callers = await _callers(row, root, load) if needs_callers else root.frames
        named = _with_peer_name(_with_error_type(result, span, root), row)
        return TraceError(
            named,
            caller,
            has_orphans,
            row,
            exception,
            impact,
            endpoint,
            program,
            callers or logging_frames(exception),
            found.outer,
            await is_rejection(found, row, load),
            unnamed=None if named == result else result,
        )

    async def _spans(
        self, trace_id: bytes, loaded: Sequence[StoredSpan], span_id: bytes
    ) -> Sequence[StoredSpan]:
        rows = [row for row in loaded if row.span.span_id == span_id]
        return rows or await self._reader.spans(trace_id, span_id)

    async def _responder(
        self, call: SpanOutline, attributes: Mapping[str, AnyValue], callee: str | None
    ) -> str | None:
        """Return who sent an error status. An untraced callee is named only if at fault."""
        status = status_of(attributes)
        if not callee and status.fault is Fault.CALLEE:
            return await self._peer(call, attributes, set())
        return callee if status.is_response and status.fault is not Fault.NONE else None

    async def _error_types(
        self,
        trace_id: bytes,
        outlines: Sequence[SpanOutline],
        loaded: Sequence[StoredSpan],
    ) -> dict[bytes, str]:
        """Return the ``error.type`` of each span, if any failed spans are siblings.

        Status codes are omitted: unrelated failures often share one.
        """
        parents = [s.parent_id for s in outlines if s.status == StatusCode.ERROR]
        if len(set(parents)) == len(parents):
            return {}
        types = await self._values(trace_id, attr.ERROR_TYPE, loaded)
        return {
            span_id: name
            for span_id, name in types.items()
            if isinstance(name, str) and name[:1].isalpha()
        }

    async def _values(
        self, trace_id: bytes, key: str, loaded: Sequence[StoredSpan]
    ) -> dict[bytes, object]:
        """Return an attribute of each span, as text unless the spans are `loaded`."""
        if loaded:
            return {r.span.span_id: dict(r.span.attributes).get(key) for r in loaded}
        outlines = await self._outlines(trace_id, Attribute(Scope.SPAN, key))
        return {span.stored_id: span.value for span in outlines}

    async def _service_of(self, trace_id: bytes, peer_id: str) -> str:
        """Return the service name of a network peer, or its id if it has no spans."""
        field = Attribute(Scope.RESOURCE, attr.PEER_ID)
        spans = await self._outlines(trace_id, field)
        return next((span.service for span in spans if span.value == peer_id), peer_id)

    async def _peer(
        self, call: SpanOutline, attributes: Mapping[str, AnyValue], orphaned: set[str]
    ) -> str | None:
        """Return the callee's declared name, the service last seen at its address, or the address."""
        if declared := first_text(attributes, *keys.PEER_KEYS["service"]):
            return declared
        if name := await self.addresses.resolve(attributes, call.start_ns):
            return name
        return min(orphaned) if len(orphaned) == 1 else None


def _with_error_type(origin: ErrorOrigin, span: Span, root: RootCause) -> ErrorOrigin:
    """Name the exception of which a request records only the type, as ASP.NET Core does."""
    kind = exception_type_of(dict(span.attributes))
    has_message = root.text or message_key(origin["message"])
    if span.kind == SpanKind.CLIENT or has_message or not kind:
        return origin
    return origin | {"message": shortened(f"{kind} ({origin['message']})")}


def _with_peer_name(origin: ErrorOrigin, row: StoredSpan) -> ErrorOrigin:
    """Name the remote peer of a span as its node recorded it, since it may have no spans."""
    names = recorded_names([dict(row.span.attributes)])
    # A peer that returns spans must not name other peers.
    if not names or attr.REPORTED_BY in dict(row.origin.resource.attributes):
        return origin
    [name] = names.values()
    subjects = {**names, _UNKNOWN_PEER: name}
    return origin | {
        "service": with_names(origin["service"], subjects),
        "headline": with_names(origin["headline"], subjects),
        "message": shortened(with_names(origin["message"], names)),
    }


def _outlines_of(rows: Sequence[StoredSpan]) -> list[SpanOutline]:
    labels = ("true" if exception_events(row.span) else "false" for row in rows)
    return outlines_of(rows, labels)


def _with_record(error: TraceError, record: Attributes) -> TraceError:
    exception = dict(record)
    root = root_cause(*exception_fields(exception))
    return error._replace(
        origin=error.origin | {"message": shortened(root.text)},
        exception=exception,
        callers=root.frames or logging_frames(exception),
        is_from_record=True,
    )


def _is_conclusive(outlines: Sequence[SpanOutline]) -> bool:
    """Return whether the origin is a leaf span with an exception. Blocks."""
    found = locate(outlines, {}, {})
    return (
        found is not None
        and found.origin.value == "true"
        and all(span.parent_id != found.origin.span_id for span in found.spans)
    )


async def _logged_exceptions(
    reader: LogReader | None, trace_id: bytes
) -> dict[tuple[bytes, str], Attributes]:
    query = LogQuery(trace_id=trace_id, has_exception=True, limit=MAX_LOGS)
    return {
        (log.reading.span_id, log.origin.service_name): attributes
        for log in reversed(await fitting_records(reader, query) if reader else ())
        if exception_text(attributes := with_exception(log))
    }


async def _callers(
    call: StoredSpan,
    root: RootCause,
    load: Callable[[bytes], Awaitable[Sequence[StoredSpan]]],
) -> list[Frame]:
    """Return the frames that made a call. Its own stack trace ends at the instrumentation."""
    thrown = [pair for each in exception_events(call.span) for pair in each.attributes]
    if recorded := stack_of(dict([*thrown, *call.span.attributes])).frames[:MAX_FRAMES]:
        return [
            Frame(file, function, int(line[:9]) if line.isdecimal() else 0)
            for file, line, function in recorded
        ]
    span, message = call.span, shortened(root.message)
    for _ in range(_MAX_ANCESTORS):
        is_entry = span.kind == SpanKind.SERVER or not span.parent_span_id
        if is_entry or not message or not (parents := await load(span.parent_span_id)):
            break
        span = parents[0].span
        for event in exception_events(span):
            outer = root_cause(*exception_fields(dict(event.attributes)))
            if outer.frames and shortened(outer.message) == message:
                return outer.frames
    return []


def _callee(call: SpanOutline, spans: Sequence[SpanOutline]) -> str | None:
    """Return the other service that served `call` last, if it is a client span."""
    servers = [
        span.service
        for span in spans
        if span.parent_id == call.span_id and span.service != call.service
    ]
    return servers[-1] if servers and call.kind == SpanKind.CLIENT else None


def _starts_trace(service: str, spans: Sequence[SpanOutline]) -> bool:
    """Return whether a service made its calls for no request, and so is no proxy that invents a status."""
    own = [span for span in spans if span.service == service]
    is_served = any(span.kind == SpanKind.SERVER for span in own)
    return not is_served and any(not span.parent_id for span in own)


def _orphaned_services(call: SpanOutline, spans: Sequence[SpanOutline]) -> set[str]:
    """Return the other services that have orphaned spans during `call`."""
    ids = {b"", *(span.span_id for span in spans)}
    return {
        span.service
        for span in spans
        if span.parent_id not in ids
        and 0 <= span.start_ns - call.start_ns <= call.duration_ns
    } - {call.service}
