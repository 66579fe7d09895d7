"""Executor side of a task: bid, accept, execute, and return the result with a receipt."""

import logging
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, TypeVar, final

import trio
from cachetools import FIFOCache
from google.protobuf.message import DecodeError

from zerostate.errors import (
    EvidenceError,
    ExecutionError,
    ExecutorBusyError,
    GuildNotFoundError,
    ManifestError,
    NotAMemberError,
    P2PError,
    PriceError,
    RemoteError,
    StoreError,
    StoreUnavailableError,
    TaskEndedError,
    UnpaidTasksError,
    WireError,
    ZeroStateError,
)
from zerostate.execution.contents import HashedBytes
from zerostate.execution.order import TaskOrigin
from zerostate.execution.runner import TaskOrder
from zerostate.execution.signed_manifest import manifest_sha256, open_manifest
from zerostate.ids import GuildId, PeerId, TaskId, TraceIdHex, parse_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.old_peers import upgrade_message
from zerostate.node.task.admission import CreditLimiter, RequesterQueue
from zerostate.node.task.availability import respond_to_checks
from zerostate.node.task.cancellation import Cancellations
from zerostate.node.task.context import ExecutorContext
from zerostate.node.task.executing import ExecutingTasks
from zerostate.node.task.executor_health import DRAINING, ExecutorHealth
from zerostate.node.task.results import ANNOUNCE_AFTER_S, deliver_result
from zerostate.node.task.supervision import execute_supervised
from zerostate.node.task.transfer import fetch_input, parse
from zerostate.node.tracing import TaskTraces, record_cached
from zerostate.p2p import Message
from zerostate.payment import ExpectedStream
from zerostate.semconv import attributes as attr
from zerostate.units import Minor

BID_TIMEOUT_S: Final = 4.0
"""Timeout for delivering a bid; by then the requester has closed the auction."""

BID_VALID_S: Final = 30.0
"""Validity period of a bid, long enough for the requester to try other bidders first."""

NOTIFY_TIMEOUT_S: Final = 1.0
"""Timeout for notifying the next requester of a free worker, which delays the result."""

MAX_ENDED: Final = 1_024
"""Number of finished tasks for which in-flight streaming payments are still accepted.

The oldest is evicted first. The limit is far above the number of concurrent tasks.
"""

DRAIN_POLL_S: Final = 0.25

PAYMENT_WAIT_S: Final = 30.0
"""How long a drain waits for payments, which covers a requester's first retry."""

_Task = TypeVar("_Task", pb.TaskOffer, pb.TaskRequest)

_logger: Final = logging.getLogger("zerostate.node")


@final
class Executor:
    """Executes tasks requested by members of this peer's guilds."""

    def __init__(self, parts: ExecutorContext) -> None:
        self._parts = parts
        guilds, terms = parts.guilds, parts.terms
        self._in_progress: dict[TaskId, ExpectedStream | None] = {}
        self._ended = FIFOCache[TaskId, ExpectedStream](MAX_ENDED)
        self._credit = CreditLimiter(parts.earnings, max_tasks=terms.max_unpaid_tasks)
        self._traces = TaskTraces()
        self._open_requests = 0
        self.executing: Final = ExecutingTasks(parts.runner, parts.clock)
        self.health: Final = ExecutorHealth(parts.peers, parts.results)
        respond_to_checks(parts.peers, parts.results.require_free_space)
        self._turns = RequesterQueue()
        self._cancellations = Cancellations(parts.peers)
        guilds.join_last_if(
            lambda: (
                len(self._in_progress) >= terms.workers or bool(self.health.problems)
            )
        )
        guilds.on_message(
            "task_offer", self._on_offer, continues=self._is_offered_in_its_trace
        )
        guilds.on_message(
            "task_request", self._on_request, continues=self._is_in_its_trace
        )

    def streams(self, task_id: TaskId) -> ExpectedStream | None:
        """Return the streaming payment expected for a task before its receipt, if any.

        Recently finished tasks are included, because payments may still be in flight.
        """
        return self._in_progress.get(task_id) or self._ended.get(task_id)

    async def drain(self) -> None:
        """Decline new tasks from now on, and wait until the others are delivered and paid.

        Requesters that are disconnected, or do not pay within `PAYMENT_WAIT_S`, can pay
        after a restart.
        """
        self.health.is_draining = True
        while self._open_requests:  # noqa: ASYNC110  # once, at shutdown
            await trio.sleep(DRAIN_POLL_S)
        with trio.move_on_after(PAYMENT_WAIT_S), suppress(StoreError):
            while await self._awaits_payment():  # noqa: ASYNC110  # the ledger polls the channels
                await trio.sleep(DRAIN_POLL_S)
        # A payment is stored before its response is sent.
        await trio.sleep(DRAIN_POLL_S)

    async def _awaits_payment(self) -> bool:
        earnings = self._parts.earnings
        for requester in self._parts.peers.connected():
            await earnings.refresh_payments(requester)
            if not earnings.unpaid(requester).isdisjoint(self._ended):
                return True
        return False

    async def _on_offer(self, guild_id: GuildId, message: Message) -> None:
        offer = _parse_task(pb.TaskOffer, message, guild_id)
        await self._credit.refresh(message.author)
        bid = self._bid(offer, message.author)
        await self._parts.peers.request(
            message.author,
            "task_bid",
            bid.SerializeToString(),
            timeout_s=BID_TIMEOUT_S,
        )

    def _bid(self, offer: pb.TaskOffer, requester: PeerId) -> pb.TaskBid:
        try:
            self._parts.results.require_free_space()
            self._credit.check(requester)
            terms = self._parts.terms.check(
                open_manifest(offer.manifest, requester=requester),
                module_bytes=offer.module_bytes,
                input_bytes=offer.input_bytes,
            )
            # Check capacity last, so that only otherwise acceptable tasks are queued.
            self._check_capacity(requester, offer.task_id)
        except (
            ExecutionError,
            PriceError,
            StoreUnavailableError,
            UnpaidTasksError,
        ) as exc:
            _log_refusal(offer.task_id, exc)
            return pb.TaskBid(task_id=offer.task_id, refusal=exc.code)
        return pb.TaskBid(
            task_id=offer.task_id,
            price_base=terms.base,
            price_per_gigafuel=terms.per_gigafuel,
            price_max_total=terms.max_total,
            tasks_ahead=len(self._in_progress),
            valid_ms=round(BID_VALID_S * 1000),
        )

    async def _on_request(self, guild_id: GuildId, message: Message) -> None:
        self._open_requests += 1
        try:
            await self._serve_request(guild_id, message)
        finally:
            self._open_requests -= 1

    async def _serve_request(self, guild_id: GuildId, message: Message) -> None:
        request = _parse_request(message, guild_id)
        requester, started_s = message.author, trio.current_time()
        task_id = parse_task_id(request.task_id)
        # Await this first: there must be no checkpoint between the checks and the
        # start.
        await self._credit.refresh(requester)
        if not self._traces.pin(requester, task_id, request.trace_id):
            raise EvidenceError(
                f"task {task_id} is already associated with a different trace"
            )
        try:
            _require_current_release(request, requester)
            self._check_new(task_id)
            self._parts.results.require_free_space()
            self._credit.check(requester)
            stream = self._check_terms(request, requester)
            # Check capacity last, so that only otherwise acceptable tasks are queued.
            self._check_capacity(requester, task_id)
        except (
            ExecutorBusyError,
            ManifestError,
            PriceError,
            StoreUnavailableError,
            TaskEndedError,
            UnpaidTasksError,
        ) as exc:
            _log_refusal(task_id, exc)
            result: pb.TaskResult | None = _failure(task_id, exc)
        else:
            with self._credit.reserve(requester, task_id, stream):
                result = await self._accept(request, guild_id, message, stream)
            await self._notify_next()
        if result is None:
            _logger.info("%s was abandoned by its requester", task_id)
            return
        if not result.receipt:
            # An earlier request may have stored a result under the same id. Delivering
            # this rejection must not mark that result as delivered.
            await deliver_result(self._parts.peers, requester, result)
            return
        is_long = trio.current_time() - started_s >= ANNOUNCE_AFTER_S
        announces = is_long or request.is_backup
        with self._parts.results.sending(task_id):
            try:
                with self._parts.tracer.trace_output(result):
                    is_wanted = await deliver_result(
                        self._parts.peers, requester, result, announces=announces
                    )
            except RemoteError as exc:
                if exc.remote_code == NotAMemberError.code:
                    await self._parts.results.end(task_id, is_wanted=True)
                raise
            await self._parts.results.end(task_id, is_wanted=is_wanted)

    def _check_new(self, task_id: TaskId) -> None:
        """Reject a duplicate request, because each task id can be paid only once.

        Duplicates occur after a disconnect. While the task runs or its result awaits
        delivery, the requester can wait. Afterwards it must use another executor.
        """
        if task_id in self._in_progress or task_id in self._parts.results:
            raise ExecutorBusyError(f"{task_id} was already requested")
        if self._parts.earnings.of(task_id) is not None:
            raise TaskEndedError(
                f"this executor has already signed a receipt for {task_id}"
            )

    def _check_capacity(self, requester: PeerId, task_id: str) -> None:
        """Raise `ExecutorBusyError` if there is no capacity for the task.

        Tasks wait at their requester, which can then use whichever executor is free first.
        """
        if self.health.is_draining:
            raise ExecutorBusyError(DRAINING)
        in_progress = len(self._in_progress)
        free = self._parts.terms.workers - in_progress
        ahead = self._turns.queue_position(requester, task_id, free=free)
        if ahead >= free:
            others = f", requesters ahead: {ahead}" if ahead else ""
            raise ExecutorBusyError(
                f"no worker is free; running: {in_progress}{others}"
            )

    async def _notify_next(self) -> None:
        is_full = len(self._in_progress) >= self._parts.terms.workers
        if is_full or self.health.is_draining:
            return
        offered = self._turns.offer()
        if offered is None:
            return
        requester, task_id = offered
        body = pb.TaskBid(task_id=task_id, has_room=True).SerializeToString()
        try:
            await self._parts.peers.request(
                requester, "task_bid", body, timeout_s=NOTIFY_TIMEOUT_S
            )
        except P2PError as exc:
            # The requester retries anyway.
            _logger.info("failed to notify %s of a free worker: %s", requester, exc)

    def _check_terms(
        self, request: pb.TaskRequest, requester: PeerId
    ) -> ExpectedStream | None:
        """Validate a request against the executor's terms; return its expected payment stream.

        A guild's sole executor receives no offer, so the terms may not have been
        checked yet.
        """
        try:
            manifest = open_manifest(request.manifest, requester=requester)
        except ManifestError:
            # The runner reports this error, in the task's span.
            return None
        # These are the declared sizes; the runner checks the actual ones.
        self._parts.terms.check(
            manifest,
            module_bytes=request.module_bytes,
            input_bytes=request.input_bytes,
        )
        max_total = Minor(manifest.price.max_total)
        return ExpectedStream(manifest_sha256(request.manifest), max_total)

    async def _accept(
        self,
        request: pb.TaskRequest,
        guild_id: GuildId,
        message: Message,
        stream: ExpectedStream | None,
    ) -> pb.TaskResult | None:
        """Accept a task, fetch its input and run it; see `_run`."""
        task_id, requester = TaskId(request.task_id), message.author
        _logger.info("accepted task from %s", requester, extra={attr.TASK_ID: task_id})
        self._in_progress[task_id] = stream
        self._turns.start(requester)
        result = None
        try:
            with self.executing.track(task_id, requester, request.manifest) as listed:
                with self._cancellations.scope(requester, task_id):
                    files = await self._fetch(request, requester)
                    result = await self._run(request, guild_id, message, files)
                    listed.outcome = None if result is None else result.outcome
                if result is not None and result.receipt:
                    # Persist the result before the receipt is sent.
                    try:
                        await self._parts.results.save(result)
                    except StoreUnavailableError as exc:
                        result, listed.outcome = _failure(task_id, exc), exc.code
            return result
        finally:
            del self._in_progress[task_id]
            self._record_finished(task_id, stream)

    async def _fetch(
        self, request: pb.TaskRequest, requester: PeerId
    ) -> tuple[bytes, bytes]:
        parts = self._parts
        with parts.tracer.trace_input(request) as span:

            async def fetch(cached: Sequence[pb.Range]) -> tuple[bytes, bytes]:
                record_cached(span, request, cached)
                return await fetch_input(
                    parts.peers, requester, request, cached, workers=parts.terms.workers
                )

            if parts.contents is None:
                return await fetch(())
            return await parts.contents.fetch(requester, request, fetch)

    def _record_finished(self, task_id: TaskId, stream: ExpectedStream | None) -> None:
        if stream is not None:
            self._ended[task_id] = stream

    def _is_offered_in_its_trace(self, _guild_id: GuildId, message: Message) -> bool:
        """Return whether an offer's trace matches the one pinned for its task, if any."""
        try:
            task_id = parse_task_id(pb.TaskOffer.FromString(message.body).task_id)
        except (DecodeError, ValueError):
            # The message handler rejects it.
            return True
        return self._traces.agrees(message.author, task_id, message.carrier.trace_id)

    def _is_in_its_trace(self, _guild_id: GuildId, message: Message) -> bool:
        """Return whether a request's trace matches its task's, pinning it on the first request."""
        try:
            task_id = parse_task_id(pb.TaskRequest.FromString(message.body).task_id)
        except (DecodeError, ValueError):
            # The message handler rejects it.
            return True
        return self._traces.pin(message.author, task_id, message.carrier.trace_id)

    async def _run(
        self,
        request: pb.TaskRequest,
        guild_id: GuildId,
        message: Message,
        files: tuple[bytes, bytes],
    ) -> pb.TaskResult | None:
        """Execute a task, converting any failure into a result for the requester.

        Returns None if the requester abandoned the task and no receipt was signed.
        """
        task_id, requester = TaskId(request.task_id), message.author
        # A requester that does not record the task names no root.
        origin = TaskOrigin(
            request.root_span_id, requester, message.carrier.traceparent
        )
        try:
            module, task_input = files[0], HashedBytes(files[1])
            if task_input.sha256 != request.input_sha256:
                raise EvidenceError(
                    "the input does not match the request's input_sha256"
                )
            execution = await execute_supervised(
                self._parts,
                TaskOrder(
                    task_id=task_id,
                    guild_id=guild_id,
                    requester=requester,
                    manifest=request.manifest,
                    module=module,
                    input=task_input,
                    trace_id=TraceIdHex(request.trace_id),
                    origin=origin if request.root_span_id else None,
                ),
            )
        except ZeroStateError as exc:
            result = _failure(task_id, exc)
            if not result.receipt and self._is_abandoned(guild_id, requester):
                return None
            _logger.warning("task %s failed: %s: %s", task_id, exc.code, exc)
        else:
            if execution is None:
                return None
            result = pb.TaskResult(
                task_id=task_id,
                outcome="ok",
                output=execution.output,
                receipt=execution.receipt,
                stderr=execution.stderr,
            )
        return result

    def _is_abandoned(self, guild_id: GuildId, requester: PeerId) -> bool:
        """Return whether the requester has disconnected or dissolved the task's guild."""
        try:
            is_dissolved = self._parts.guilds.show(guild_id).end_reason == "dissolved"
        except GuildNotFoundError:
            is_dissolved = True
        return is_dissolved or requester not in self._parts.peers.connected()


def _log_refusal(task_id: str, refusal: ZeroStateError) -> None:
    # `ExecutorHealth` reports a full disk once, rather than for every task.
    is_reported = isinstance(refusal, StoreUnavailableError)
    level = logging.DEBUG if is_reported else logging.INFO
    _logger.log(level, "%s declined: %s", task_id, refusal)


def _failure(task_id: TaskId, failure: ZeroStateError) -> pb.TaskResult:
    result = pb.TaskResult(task_id=task_id, outcome=failure.code, message=str(failure))
    if isinstance(failure, ExecutionError):
        result.receipt = failure.receipt or b""
        result.stderr, result.stdout = failure.stderr, failure.stdout
    return result


def _parse_task(kind: type[_Task], message: Message, guild_id: GuildId) -> _Task:
    task = parse(kind, message.body)
    try:
        parse_task_id(task.task_id)
    except ValueError as exc:
        raise WireError(f"not a {kind.__name__} message") from exc
    if task.guild_id != guild_id:
        raise WireError(
            f"message for guild {task.guild_id[:80]!r} was received on {guild_id}"
        )
    return task


def _require_current_release(request: pb.TaskRequest, requester: PeerId) -> None:
    # Such a requester would expect this peer to queue its task.
    if not request.asks_again:
        raise ManifestError(upgrade_message(requester))


def _parse_request(message: Message, guild_id: GuildId) -> pb.TaskRequest:
    request = _parse_task(pb.TaskRequest, message, guild_id)
    carried = message.carrier.trace_id
    if carried and carried != request.trace_id:
        raise EvidenceError("the request's trace_id does not match its trace context")
    return request
