"""Task spans and task-to-trace pinning."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Final, final

from cachetools import FIFOCache
from google.protobuf.message import DecodeError
from opentelemetry.context import Context, attach, detach, get_current
from opentelemetry.trace import (
    NonRecordingSpan,
    Span,
    SpanContext,
    StatusCode,
    TraceFlags,
    TracerProvider,
    get_current_span,
    set_span_in_context,
)

from zerostate.errors import TaskFailedError
from zerostate.evidence.receipt import Receipt, receipt_sha256
from zerostate.execution.manifest import PriceTerms
from zerostate.execution.tracing import record_live_stderr, record_receipt
from zerostate.ids import PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.spans.verdicts import work_of
from zerostate.node.submission import JobPart
from zerostate.p2p import Message
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry import LayerTracer, TraceCarrier
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.running_spans.running import announce_span
from zerostate.telemetry.spans import error_type
from zerostate.telemetry.suppression import suppress_tracing

MAX_PINNED_TASKS: Final = 10_000
"""Maximum number of pinned tasks; the oldest is evicted first."""

JOB_COUNTS: Final = {
    "inputs": attr.JOB_INPUTS,
    "budget": attr.JOB_BUDGET,
    "completed": attr.JOB_COMPLETED,
    "failed": attr.JOB_FAILED,
    "cost": attr.JOB_COST,
    "suspect_outputs": attr.JOB_SUSPECT_OUTPUTS,
}
"""Integer attributes of ``job.run``, by their names in the control API."""

RecordJobTotals = Callable[[Mapping[str, int], str | None, str], None]
"""Takes the totals of a job's run, the code of the error that stopped it, and its
``job.suspects``. The code is empty if there was no error, and None while the run continues."""

RerunSpan = Span
"""A ``task.rerun`` span, for modules that only pass it through."""

_MAX_INT: Final = 2**63 - 1


class NodeTracer(LayerTracer):
    def __init__(self, provider: TracerProvider | None = None) -> None:
        super().__init__("node", provider)
        self.name_of: Callable[[PeerId], str | None] = lambda _peer_id: None
        """Returns a peer's name, if it is known."""
        self.keep_task: Callable[[str], None] = lambda _task_id: None
        """Exports a running or recent task that is sampled by outcome, even if it succeeds."""

    def _peer(self, peer_id: PeerId) -> dict[str, str]:
        attributes: dict[str, str] = {attr.PEER_ID: peer_id}
        if name := self.name_of(peer_id):
            attributes[attr.PEER_NAME] = name
        return attributes

    @contextmanager
    def trace_task(
        self,
        task_id: TaskId,
        *,
        within: TraceCarrier | None = None,
        part: JobPart | None = None,
    ) -> Iterator[Span]:
        """Start the root span of a task, from guild formation to payment.

        `within` is the span of its job or caller or, after a restart, its original span.
        """
        context = Context() if within is None else within.extract()
        attributes = {attr.TASK_ID: task_id, **_job_attributes(part)}
        work = None
        try:
            with self.span(spans.TASK_RUN, attributes, context=context) as span:
                work = work_of(span)
                yield span
        finally:
            # The task's report must know whether there is a trace to link to.
            if work is not None:
                work.verdicts.review(work)

    @contextmanager
    def trace_job(
        self, job_id: str, name: str, within: TraceCarrier, limits: Mapping[str, int]
    ) -> Iterator[RecordJobTotals]:
        """Trace one run of a job; yield a function that records its totals.

        The keys of `limits` and of the totals are those of `JOB_COUNTS`.
        """
        attributes: dict[str, str | int] = {attr.JOB_ID: job_id, attr.JOB_NAME: name}
        attributes |= {JOB_COUNTS[key]: value for key, value in limits.items()}

        def record(
            totals: Mapping[str, int], error_code: str | None, suspects: str
        ) -> None:
            if suspects:
                span.set_attribute(attr.JOB_SUSPECTS, suspects)
            span.set_attributes({JOB_COUNTS[key]: n for key, n in totals.items()})
            if error_code is not None and (error_code or totals.get("failed")):
                span.set_attribute(attr.ERROR_TYPE, error_code or TaskFailedError.code)
                reason = f"stopped by {error_code}" if error_code else "inputs failed"
                span.set_status(StatusCode.ERROR, reason)

        # In an unsampled trace, the job would have no record.
        is_sampled = within.span_context().trace_flags.sampled
        context = within.extract() if is_sampled else Context()
        with self.span(spans.JOB_RUN, attributes, context=context) as span:
            # Otherwise a node that is killed within seconds leaves tasks without a job.
            announce_span(span)
            yield record

    @contextmanager
    def trace_call(self, within: TraceCarrier) -> Iterator[Callable[[str], None]]:
        """Trace all attempts of a task; yield a function that records its error code, if any."""

        def record(error_code: str) -> None:
            if error_code == "cancelled":
                span.set_attribute(attr.CANCELLED, value=True)
            elif error_code:
                span.set_attribute(attr.ERROR_TYPE, error_code)
                span.set_status(StatusCode.ERROR, f"failed with {error_code}")

        with self.span(spans.TASK_CALL, {}, context=within.extract()) as span:
            yield record

    def trace_result(
        self, task_id: TaskId, *, executor: PeerId
    ) -> AbstractContextManager[Span]:
        """Start the span in which the requester waits for the result."""
        return self.span(
            spans.TASK_RESULT, {attr.TASK_ID: task_id, **self._peer(executor)}
        )

    @contextmanager
    def trace_late_result(
        self, task_id: TaskId, executor: PeerId, within: TraceCarrier
    ) -> Iterator["TaskSpanRecorder"]:
        """Trace a result that is taken after the task's span, `within`, has ended."""
        with (
            self.trace_task(task_id, within=within) as root,
            self.trace_result(task_id, executor=executor),
        ):
            self.keep_task(task_id)
            yield TaskSpanRecorder(root)

    def trace_rerun(self, task_id: TaskId) -> AbstractContextManager[Span]:
        """Start the span in which the requester waits for other executors' results."""
        return self.span(spans.TASK_RERUN, {attr.TASK_ID: task_id})

    @contextmanager
    def trace_queue(
        self, task_id: TaskId, ahead: int, reason: str
    ) -> Iterator[Callable[[str], None]]:
        """Trace a task's time in the queue, without making the span current.

        The attempt that ends the wait leads to the execution, which is not queue time.
        Yields a function that records the current reason.
        """
        outer = get_current()
        attributes: dict[str, str | int] = {
            attr.TASK_ID: task_id,
            attr.QUEUE_AHEAD: ahead,
            attr.QUEUE_REASON: reason,
        }
        with self.span(spans.TASK_QUEUE, attributes) as span, _attached(outer):
            yield lambda message: span.set_attribute(attr.QUEUE_MESSAGE, message)

    def trace_check(self, peer_id: PeerId) -> AbstractContextManager[Span]:
        """Trace a check of an executor, its relay or the requester's own link."""
        return self.span(spans.EXECUTOR_CHECK, self._peer(peer_id), context=Context())

    def trace_queue_check(self, requester: PeerId) -> AbstractContextManager[Span]:
        return self.span(
            spans.QUEUE_CHECK, {attr.PEER_ID: requester}, context=Context()
        )

    def record_leave(self, peer_id: PeerId) -> None:
        """Record an executor's announcement of its shutdown."""
        with self.span(
            spans.EXECUTOR_LEAVE, {attr.PEER_ID: peer_id}, context=Context()
        ):
            pass

    def trace_input(self, request: pb.TaskRequest) -> AbstractContextManager[Span]:
        size_bytes = request.module_bytes + request.input_bytes
        return self.span(
            spans.TASK_TRANSFER_INPUT,
            # The sizes are the requester's claims, and may exceed an attribute's range.
            {
                attr.TASK_ID: request.task_id,
                attr.TRANSFER_SIZE: min(size_bytes, _MAX_INT),
            },
        )

    def trace_output(self, result: pb.TaskResult) -> AbstractContextManager[Span]:
        return self.span(
            spans.TASK_TRANSFER_OUTPUT,
            {attr.TASK_ID: result.task_id, attr.TRANSFER_SIZE: result.ByteSize()},
        )


def _job_attributes(part: JobPart | None) -> dict[str, str | int]:
    if part is None:
        return {}
    attributes: dict[str, str | int] = {
        attr.JOB_ID: part.job_id,
        attr.TASK_ATTEMPT: part.attempt,
    }
    if part.label:
        attributes[attr.TASK_LABEL] = part.label
    if part.is_budget_limited:
        attributes[attr.TASK_IS_BUDGET_LIMITED] = True
    return attributes


def link_check(rerun: RerunSpan, checked: TaskId) -> None:
    """Link the current span, the root of a check's trace, with the checked task's span."""
    root = get_current_span()
    root.set_attribute(attr.RERUN_OF, checked)
    root.add_link(rerun.get_span_context(), {attr.LINK_TRUST: "own"})
    rerun.add_link(root.get_span_context(), {attr.LINK_TRUST: "own"})


def record_cached(
    span: Span, request: pb.TaskRequest, cached: Sequence[pb.Range]
) -> None:
    """Deduct the `cached` ranges from the size of an input transfer."""
    cached_bytes = sum(shared.size_bytes for shared in cached)
    if cached_bytes:
        size_bytes = request.module_bytes + request.input_bytes - cached_bytes
        span.set_attribute(attr.TRANSFER_SIZE, min(size_bytes, _MAX_INT))
        span.set_attribute(attr.TRANSFER_CACHED, cached_bytes)


@contextmanager
def untraced() -> Iterator[None]:
    """Record no spans for the requests inside the block, on this peer or the recipient.

    This is for repeated messages, such as the 160 chunks of the largest task. They carry
    the current context as unsampled.
    """
    current = get_current_span().get_span_context()
    flags = TraceFlags(current.trace_flags & ~TraceFlags.SAMPLED)
    unsampled = SpanContext(
        current.trace_id, current.span_id, is_remote=False, trace_flags=flags
    )
    with (
        _attached(set_span_in_context(NonRecordingSpan(unsampled))),
        suppress_tracing(),
    ):
        yield


@contextmanager
def _attached(context: Context) -> Iterator[None]:
    token = attach(context)
    try:
        yield
    finally:
        detach(token)


@final
class TaskSpanRecorder:
    """Records executor selection details on a task's root span."""

    def __init__(self, span: Span) -> None:
        self._span = span

    @property
    def is_recorded(self) -> bool:
        """Whether the task is already known to be exported."""
        if isinstance(self._span, RecordedSpan):
            return self._span.is_kept()
        return self._span.get_span_context().trace_flags.sampled

    @property
    def span_id(self) -> int:
        """The id of the root span, or 0 if it is not recorded."""
        may_be_kept = self.is_recorded or work_of(self._span) is not None
        is_recorded = may_be_kept and self._span.is_recording()
        return self._span.get_span_context().span_id if is_recorded else 0

    def as_parent(self) -> AbstractContextManager[None]:
        """Make the task's root span current for the duration of the block."""
        return _attached(set_span_in_context(self._span))

    def job(self, part: JobPart | None) -> None:
        self._span.set_attributes(_job_attributes(part))

    def outcome(self, executor: PeerId | None, price: int | None) -> None:
        if executor is not None:
            self._span.set_attribute(attr.TASK_EXECUTOR, executor)
        if price is not None:
            self._span.set_attribute(attr.TASK_PRICE, price)

    def check_cost(self, prices: Sequence[int]) -> None:
        if prices:
            self._span.set_attribute(attr.RERUN_COST, min(sum(prices), _MAX_INT))

    def unreproduced(self, executors: Sequence[PeerId]) -> None:
        if executors:
            self._span.set_attribute(attr.TASK_UNREPRODUCED, " ".join(executors))

    def untraced_guild(self, guild_id: str) -> None:
        """Record the task's guild, which has no ``guild.create`` span."""
        self._span.set_attribute(attr.GUILD_ID, guild_id)

    def program(self, name: str) -> None:
        self._span.set_attribute(attr.MANIFEST_NAME, name)
        if work := work_of(self._span):
            work.local.variant = f" {name}"

    def candidates(self, count: int) -> None:
        """Record the number of guild members with all required capabilities."""
        self._span.set_attribute(attr.TASK_CANDIDATES, count)

    def bids(self, count: int) -> None:
        """Record the number of bids within the task's terms."""
        self._span.set_attribute(attr.TASK_BIDS, count)

    def attempts(self, count: int) -> None:
        self._span.set_attribute(attr.TASK_ASKED, count)

    def declined(self, executor: PeerId, failure: Exception) -> None:
        self._span.add_event(
            attr.EVENT_TASK_DECLINED,
            {attr.PEER_ID: executor, attr.ERROR_TYPE: error_type(failure)},
        )


def record_received_receipt(envelope: bytes) -> None:
    """Attach a receipt to the current span, so that verification needs no executor span."""
    record_receipt(
        get_current_span(), envelope=envelope, sha256=receipt_sha256(envelope)
    )


def record_price(terms: PriceTerms, receipt: Receipt) -> None:
    """Record the parts of a charged result's price on the current span; receipts omit them."""
    rate, span = terms.rate(receipt.outcome), get_current_span()
    if rate != "none":
        span.set_attribute(attr.PRICE_BASE, terms.base)
    if rate == "metered":
        for_fuel = min(terms.fuel_price(receipt.fuel_used), _MAX_INT)
        span.set_attribute(attr.PRICE_PER_GIGAFUEL, terms.per_gigafuel)
        span.set_attribute(attr.PRICE_FOR_FUEL, for_fuel)


def record_failure_output(stderr: bytes) -> None:
    """Attach a failed program's standard error to the current span, whatever is shared."""
    if stderr:
        record_live_stderr(get_current_span(), stderr)


@final
class TaskTraces:
    """Binds each task that this peer requests or executes to a single trace.

    Otherwise a later message could move this peer's work on the task into an arbitrary
    trace, different from the one in the receipt.
    """

    def __init__(self, *, limit: int = MAX_PINNED_TASKS) -> None:
        self._traces = FIFOCache[tuple[PeerId, str], str](limit)

    def pin(self, requester: PeerId, task_id: str, trace_id: str) -> bool:
        """Bind a task to `trace_id` unless it is already bound; return whether the two match.

        Bindings are scoped by `requester`, so peers cannot affect each other's tasks.
        An empty `trace_id` matches any task and binds nothing.
        """
        if not trace_id or (requester, task_id) in self._traces:
            return self.agrees(requester, task_id, trace_id)
        self._traces[requester, task_id] = trace_id
        return True

    def matches_message(self, requester: PeerId, message: Message) -> bool:
        """Return whether an executor's message is in the trace of `requester`'s task."""
        try:
            # The task id is field 1 of every executor message.
            task_id = pb.TaskAccept.FromString(message.body).task_id
        except DecodeError:
            return True
        return self.agrees(requester, task_id, message.carrier.trace_id)

    def agrees(self, requester: PeerId, task_id: str, trace_id: str) -> bool:
        """Return whether the task is unbound or bound to `trace_id`."""
        return not trace_id or self._traces.get((requester, task_id)) in (
            None,
            trace_id,
        )
