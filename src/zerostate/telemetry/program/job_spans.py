"""Spans for the sending and the processing of background jobs, for any queue library."""

import time
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, suppress
from types import TracebackType
from typing import Final, NamedTuple, final

from opentelemetry import context, propagate, trace
from opentelemetry.trace import SpanKind, StatusCode
from typing_extensions import override

from zerostate.telemetry.log_export.escaped_errors import note_escaped
from zerostate.telemetry.program.child_jobs import ChildJobs, ChildSpan
from zerostate.telemetry.program.own_providers import global_provider
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.aborts import fails_work
from zerostate.telemetry.span_context_manager import SpanContextManager
from zerostate.units import NS_PER_S

SCOPE: Final = "zerostate.queues"
QUEUE_WAIT_S: Final = "zerostate.queue.wait_s"

QUEUED_AT: Final = "zerostate_queued_unix_s"
"""The header with the time at which a job last entered its queue."""

Headers = dict[str, str]


class Job(NamedTuple):
    """A job, without its arguments, which may be secret.

    Attributes:
        headers: The trace context that is stored with the job; `sending` fills it.
        due_unix_s: The end of a delay that the job spends in its queue on purpose.
    """

    system: str
    queue: str
    name: str
    id: str
    headers: Headers
    due_unix_s: float = 0


@contextmanager
def sending(job: Job) -> Iterator[None]:
    """Trace the sending of a job. One that is queued again retains its first sender."""
    is_known = QUEUED_AT in job.headers
    job.headers[QUEUED_AT] = str(time.time())
    if is_known:
        yield
        return
    with _span(job, "send", SpanKind.PRODUCER, []):
        propagate.inject(job.headers)
        yield


@contextmanager
def processing(job: Job) -> Iterator[None]:
    """Trace a job in a new trace that links to its sender, unless the sender runs it."""
    received = propagate.extract(job.headers, context.Context())
    sender = trace.get_current_span(received).get_span_context()
    current = trace.get_current_span().get_span_context()
    if sender.is_valid and sender.span_id == current.span_id:
        parent, links = context.get_current(), []
    else:
        parent = trace.set_span_in_context(trace.INVALID_SPAN, received)
        links = [trace.Link(sender)] if sender.is_valid else []
    token = context.attach(parent)
    try:
        with _span(job, "process", SpanKind.CONSUMER, links):
            record_wait(job.headers, job.due_unix_s)
            yield
    finally:
        context.detach(token)


@contextmanager
def killed(
    children: ChildJobs,
    job: Job,
    span_name: str,
    started_unix_s: float,
    error: BaseException,
) -> Iterator[None]:
    """Trace a job in the worker's main process, if its span has died with the child."""
    is_lost, child = children.claim(job.id)
    if not is_lost:
        yield
        return
    received = propagate.extract(job.headers, context.Context())
    sender = trace.get_current_span(received).get_span_context()
    parent = _sampled_parent(child) if child else trace.INVALID_SPAN
    tracer = global_provider().get_tracer(SCOPE)
    with tracer.start_as_current_span(
        child.name if child else span_name,
        trace.set_span_in_context(parent, received),
        kind=SpanKind.CONSUMER,
        attributes=_attributes(job, "process"),
        links=[trace.Link(sender)] if sender.is_valid else [],
        start_time=child.start_ns if child else int(started_unix_s * NS_PER_S),
    ) as span:
        if child and isinstance(span, RecordedSpan):
            # It becomes the parent of the spans that the child has exported.
            span.span_id, span.parent_id = child.span_id, child.parent_id
            span.given_parent = span.built_context = None
        record_failure(error)
        yield


def _sampled_parent(child: ChildSpan) -> trace.Span:
    """Return a parent that passes on the trace id and the sampling decision of `child`."""
    ids = trace.SpanContext(
        child.trace_id,
        child.span_id,
        is_remote=False,
        trace_flags=trace.TraceFlags(trace.TraceFlags.SAMPLED),
        trace_state=trace.TraceState.from_header([child.trace_state]),
    )
    return trace.NonRecordingSpan(ids)


@final
class SeparateTrace(AbstractContextManager[trace.Span]):
    """The block of a span that starts a trace, and links to the current span."""

    def __init__(
        self,
        scope: str,
        name: str,
        attributes: Mapping[str, str],
        kind: SpanKind = SpanKind.INTERNAL,
    ) -> None:
        caller = trace.get_current_span().get_span_context()
        self._block = SpanContextManager(
            global_provider().get_tracer(scope),
            name,
            kind=kind,
            attributes=attributes,
            context=trace.set_span_in_context(trace.INVALID_SPAN),
            links=[trace.Link(caller)] if caller.is_valid else [],
        )

    @override
    def __enter__(self) -> trace.Span:
        self._span = self._block.__enter__()
        if isinstance(self._span, RecordedSpan):
            self._span.begin_work()
        return self._span

    @override
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        span = self._span
        if isinstance(error, Exception):
            note_escaped(error, span.get_span_context())
        elif (
            error is not None
            and isinstance(span, RecordedSpan)
            and fails_work(error, span.kind, span.raw_attributes)
        ):
            # The block would record a cancellation, as at a worker's timeout, as harmless.
            span.record_abort(error)
        self._block.__exit__(kind, error, traceback)

    def discard(self) -> None:
        """Leave the block without exporting its span."""
        self._block.discard()


def record_wait(headers: Mapping[str, str], due_unix_s: float) -> None:
    """Add the time in the queue to the current span, if the sender was traced."""
    with suppress(KeyError, TypeError, ValueError):
        wait_s = time.time() - max(float(headers[QUEUED_AT]), due_unix_s)
        trace.get_current_span().set_attribute(QUEUE_WAIT_S, round(max(0.0, wait_s), 6))


def record_failure(error: BaseException | None) -> None:
    """Fail the current span with an exception that the worker has caught."""
    if error is not None:
        span, name = trace.get_current_span(), type(error).__qualname__
        span.record_exception(error)
        span.set_attribute("error.type", name)
        span.set_status(StatusCode.ERROR, name)


def _attributes(job: Job, operation: str) -> dict[str, str]:
    return {
        "messaging.system": job.system,
        "messaging.operation.type": operation,
        "messaging.destination.name": job.queue,
        "messaging.message.id": job.id,
    }


def _span(
    job: Job, operation: str, kind: SpanKind, links: list[trace.Link]
) -> AbstractContextManager[object]:
    attributes = _attributes(job, operation)
    tracer = global_provider().get_tracer(SCOPE)
    return tracer.start_as_current_span(
        f"{operation} {job.name}", kind=kind, attributes=attributes, links=links
    )
