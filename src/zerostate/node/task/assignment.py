"""Task assignment: offers a task to bidders in rank order, then awaits the result."""

import logging
import math
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final, final

import trio

from zerostate.errors import (
    ExecutorBusyError,
    ManifestError,
    NoExecutorError,
    NotAMemberError,
    P2PError,
    PeerLostError,
    StoreUnavailableError,
    TaskDeadlineError,
    TaskEndedError,
    TaskInterruptedError,
    ZeroStateError,
)
from zerostate.execution.signed_manifest import seal_manifest
from zerostate.ids import GuildId, PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.old_peers import upgrade_message
from zerostate.node.progress import Progress
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.submission import TaskFiles
from zerostate.node.task.assignment_state import Assignment
from zerostate.node.task.bids import Bid, BidRanking, agreed
from zerostate.node.task.cancellation import cancel_task
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.report import TaskReport, failure_of, is_no_response
from zerostate.node.task.transfer import (
    DISCONNECT_GRACE_S,
    PROBE_INTERVAL_S,
    keep_dialling,
    parse,
    wait_for_reconnect,
)
from zerostate.node.tracing import TaskSpanRecorder
from zerostate.p2p import Message
from zerostate.units import NS_PER_S

MAX_ASSIGNED: Final = 64
"""Maximum number of concurrently assigned tasks; further tasks are queued."""

MAX_UNRESPONSIVE: Final = 3
"""Maximum number of unresponsive bidders tried per task. Each costs about four seconds."""

ASSIGNMENT_BUDGET_S: Final = 12.0
"""Time budget for trying bidders, equal to `MAX_UNRESPONSIVE` timeouts.

The budget is in time rather than attempts, so bidders that decline immediately cannot
crowd out those ranked after them.
"""

MIN_WORTH_WAITING_S: Final = 10.0
"""Run time below which the task of a disconnected executor is reassigned immediately."""


WAKE_INTERVAL_S: Final = 1.0

MIN_ABSENCE_S: Final = 4.0
"""Time between two wake-ups from which this process was suspended. Peers disconnect it
after 4.5 s of silence by default."""

_DUPLICATE_CODES: Final = (ExecutorBusyError.code, TaskEndedError.code)

LateResultHandler = Callable[[pb.TaskResult, PeerId], Awaitable[bool]]
"""Handles a late result from the given sender; returns whether it was new."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class Assignments:
    """A requester's active assignments, and the handlers for messages from executors."""

    def __init__(self, parts: RequesterContext, late: LateResultHandler) -> None:
        """Register the handlers. Results without an active assignment are passed to `late`."""
        self._parts = parts
        self._late = late
        self._assigned: dict[TaskId, Assignment] = {}
        self._lost_assignments: dict[TaskId, Assignment] = {}
        peers, continues = parts.peers, parts.continues
        peers.handle("task_accept", self._on_accept, continues=continues)
        peers.handle("task_result", self._on_result, continues=continues)

    async def assign(
        self,
        guild_id: GuildId,
        files: TaskFiles,
        choice: BidRanking,
        *,
        report: TaskReport,
        notes: TaskSpanRecorder,
        progress: Progress,
        is_direct: bool = False,
        is_backup: bool = False,
    ) -> Assignment:
        """Try bidders in rank order until one accepts. The caller must call `release`.

        Stops after `MAX_UNRESPONSIVE` timeouts or `ASSIGNMENT_BUDGET_S`. Each failed attempt is
        reported to `progress` and `notes`; timeouts and declined bids also count in the
        executor history. Once the next bidder is tried, the previous one can no longer
        accept. `is_direct` sends the request without gossip. With `is_backup`, the
        current executor keeps the task too.

        Raises:
            ExecutorBusyError: `MAX_ASSIGNED` tasks are already assigned.
            NoExecutorError: All bids have expired.
            ZeroStateError: The error from the last bidder tried.
        """
        if len(self._assigned) >= MAX_ASSIGNED:
            raise ExecutorBusyError(f"{MAX_ASSIGNED} tasks are already in progress")
        last_error: ZeroStateError = NoExecutorError("all bids have expired")
        attempts = timeouts = 0
        connected = self._parts.peers.connected()
        until_ns = self._parts.clock.monotonic_ns() + round(
            ASSIGNMENT_BUDGET_S * NS_PER_S
        )
        for bid in choice.ranked:
            now_ns = self._parts.clock.monotonic_ns()
            if timeouts == MAX_UNRESPONSIVE or (attempts and now_ns >= until_ns):
                break
            if not bid.is_valid(now_ns):
                continue
            if attempts:
                text = f"{report.executor} did not accept ({last_error}); trying the next bidder"
                await progress("task.declined", text)
            attempts += 1
            report.executor = bid.executor
            notes.attempts(attempts)
            try:
                assignment = self._add(
                    guild_id, files, bid, report, is_backup=is_backup
                )
                return await self._send_request(
                    assignment, notes.span_id, is_direct=is_direct
                )
            except (
                P2PError,
                NotAMemberError,
                ExecutorBusyError,
                ManifestError,  # exceeds this executor's limits
            ) as exc:
                last_error = exc
                timeouts += is_no_response(exc)
                if not self._is_offline(bid.executor, connected):
                    self._record_declined(bid, report.task_id, exc)
                notes.declined(bid.executor, exc)
        raise last_error

    def has_returned(self, task_id: TaskId) -> bool:
        """Return whether a lost executor has reconnected with the task's result."""
        assignment = self._assigned.get(task_id)
        return assignment is not None and assignment.returned.is_set()

    def release(
        self, task_id: TaskId, guild_id: GuildId, executor: PeerId | None = None
    ) -> PeerId | None:
        """End the task's assignment in a guild; return its executor if it may still be working."""
        assignment = self._find(task_id, executor)
        if assignment is None or assignment.expected.guild_id != guild_id:
            return None
        del self._assigned[task_id]
        if rival := assignment.rival:
            self._assigned[task_id], rival.rival = rival, None
        assignment.taken.set()
        return None if assignment.result is not None else assignment.executor

    def allow_late_result(self, lost: Assignment) -> Assignment:
        """Continue to accept a result from a lost executor until another one accepts the task.

        Returns:
            An assignment whose `returned` event is set when the executor reports back.
        """
        resumed = Assignment(
            lost.files, lost.expected, lost.offered_s, is_accepted=True
        )
        self._lost_assignments[lost.expected.task_id] = resumed
        return resumed

    def stop_expecting(self, resumed: Assignment) -> None:
        """Undo `allow_late_result`, unless the executor has already reconnected."""
        if self._lost_assignments.get(resumed.expected.task_id) is resumed:
            del self._lost_assignments[resumed.expected.task_id]

    def transfer(self, task_id: TaskId) -> str | None:
        assignment = self._assigned.get(task_id)
        return None if assignment is None else assignment.transfer()

    async def wait_for_result(
        self, assignment: Assignment, deadline_s: float
    ) -> pb.TaskResult:
        """Wait for the result, and return it unverified with its output reassembled.

        The deadline restarts with every chunk and after compilation. An executor that
        disconnects during a transfer may reconnect and resume. Otherwise it is awaited
        for as long as it had been working, up to `DISCONNECT_GRACE_S`: waiting then
        costs at most as much as starting again.

        Raises:
            PeerLostError: The executor disconnected.
            TaskDeadlineError: The deadline expired.
            TaskInterruptedError: It did so while this node was suspended or offline.
        """
        is_lost = was_absent = False
        clock, returned_s = self._parts.clock, -math.inf
        awake_ns, connected = clock.wall_ns(), self._parts.peers.connected()

        def wake() -> None:
            # The wall clock, because the monotonic one stops while a machine sleeps.
            nonlocal awake_ns, returned_s
            previous_ns, awake_ns = awake_ns, clock.wall_ns()
            if awake_ns - previous_ns > MIN_ABSENCE_S * NS_PER_S:
                returned_s = assignment.last_progress_s = trio.current_time()

        started_s = assignment.last_progress_s = trio.current_time()
        async with trio.open_nursery() as nursery:

            async def watch() -> None:
                nonlocal is_lost, was_absent
                while not is_lost:
                    await self._parts.peers.wait_lost(assignment.executor)
                    is_lost = True  # in case the deadline expires during the wait
                    wake()
                    was_absent = trio.current_time() - returned_s < 2 * MIN_ABSENCE_S
                    was_absent |= self._is_offline(assignment.executor, connected)
                    worked_s = trio.current_time() - started_s
                    is_lost = not await self._resumes(assignment, worked_s)
                nursery.cancel_scope.cancel()

            nursery.start_soon(watch)
            while not assignment.ended.is_set():
                wake()
                until_s = assignment.deadline_start_s + deadline_s
                if trio.current_time() >= until_s:
                    break
                with trio.move_on_at(
                    min(until_s, trio.current_time() + WAKE_INTERVAL_S)
                ):
                    await assignment.ended.wait()
            nursery.cancel_scope.cancel()
        await self._stop_if_overdue(assignment, is_lost=is_lost)
        if assignment.result is not None:
            return assignment.result
        if is_lost and was_absent:
            raise TaskInterruptedError(
                f"this node was suspended or offline, and lost {assignment.executor}"
            )
        if is_lost:
            raise PeerLostError(
                f"executor {assignment.executor} disconnected during the task"
            )
        raise TaskDeadlineError(f"no result within {deadline_s:.0f} s").with_hint(
            "the executor accepted the task, but did not respond in time;"
            " increase --deadline"
        )

    async def _stop_if_overdue(self, assignment: Assignment, *, is_lost: bool) -> None:
        """Stop an executor that sends probes, since it ignores the end of the guild."""
        if assignment.heard.is_set() and not (is_lost or assignment.ended.is_set()):
            task_id = assignment.expected.task_id
            await cancel_task(self._parts.peers, task_id, assignment.executor)

    async def _resumes(self, assignment: Assignment, worked_s: float) -> bool:
        """Wait for a disconnected executor; return whether it continues the task."""
        peers = self._parts.peers
        if assignment.is_transferring:
            return await wait_for_reconnect(peers, assignment.executor)
        if worked_s < MIN_WORTH_WAITING_S:
            return False
        assignment.heard = trio.Event()
        with trio.move_on_after(min(worked_s, DISCONNECT_GRACE_S)):
            await keep_dialling(peers, assignment.executor)
        if assignment.executor in peers.connected():
            # An executor that has restarted sends no probe.
            with trio.move_on_after(2 * PROBE_INTERVAL_S):
                await assignment.heard.wait()
        return assignment.heard.is_set()

    def _add(
        self,
        guild_id: GuildId,
        files: TaskFiles,
        bid: Bid,
        report: TaskReport,
        *,
        is_backup: bool,
    ) -> Assignment:
        if bid.is_outdated:
            raise ManifestError(upgrade_message(bid.executor))
        previous = self._assigned.get(report.task_id)
        if previous is not None and previous.returned.is_set() and not is_backup:
            raise NoExecutorError(f"{previous.executor} reconnected with the result")
        priced_files = replace(files, manifest=agreed(bid, files.manifest))
        expected = ExpectedTask(
            task_id=report.task_id,
            trace_id=report.trace_id,
            guild_id=guild_id,
            requester=self._parts.peers.peer_id,
            executor=bid.executor,
            manifest=seal_manifest(self._parts.identity, priced_files.manifest),
            input_sha256=files.input_sha256.hex(),
            input_bytes=len(files.input),
        )
        assignment = Assignment(priced_files, expected)
        if is_backup:
            assignment.back_up(previous)
        else:
            self._assigned[report.task_id] = assignment
        return assignment

    async def _send_request(
        self, assignment: Assignment, root_span_id: int, *, is_direct: bool
    ) -> Assignment:
        try:
            await self._parts.guilds.send_message(
                assignment.expected.guild_id,
                assignment.executor,
                "task_request",
                assignment.request(root_span_id).SerializeToString(),
                confirmed=assignment.responded,
                is_direct=is_direct,
            )
        except P2PError:
            if not assignment.is_being_accepted:
                raise
            # The executor may already be running it, so let `wait_for_result` decide.
            await assignment.responded.wait()
        if assignment.accept_error is not None:
            raise assignment.accept_error
        if not assignment.is_accepted and assignment.result is not None:
            raise failure_of(assignment.result, assignment.executor)
        return assignment

    def _is_offline(self, executor: PeerId, earlier: frozenset[PeerId]) -> bool:
        """Return whether all other peers have fallen silent, if there were any `earlier`."""
        responsive = self._parts.peers.responsive()
        ignored = {executor, self._parts.peers.access.local_peer}
        return bool(earlier - ignored) and not responsive - ignored

    def _record_declined(
        self, bid: Bid, task_id: TaskId, failure: ZeroStateError
    ) -> None:
        _logger.warning("%s did not accept %s: %s", bid.executor, task_id, failure)
        if is_no_response(failure):
            self._parts.history.record(bid.executor, "lost")
        elif bid.is_for_the_task:
            self._parts.history.record(bid.executor, "declined")

    async def _on_accept(self, message: Message) -> bytes:
        accept = parse(pb.TaskAccept, message.body)
        assignment = self._assignment_for(accept.task_id, message.author)
        # Stop accepting the lost executor's result, or the two would race for payment.
        self._lost_assignments.pop(assignment.expected.task_id, None)
        assignment.is_being_accepted = True
        pending = self._parts.pending.get(assignment.expected.task_id)
        if assignment.is_backup:
            if not assignment.is_accepted and not assignment.scope.cancel_called:
                # Only the winner may deliver late; it is persisted with its result.
                self._parts.pending.cancel(assignment.expected.task_id)
        elif pending is not None and not assignment.is_accepted:
            try:
                # Persist before sending the input, so that the debt survives a restart.
                await self._parts.pending.save(
                    assignment.expected.task_id,
                    replace(pending, expected=assignment.expected),
                )
            except StoreUnavailableError as exc:
                assignment.accept_error = exc
                assignment.responded.set()
                raise
        assignment.is_accepted, assignment.workers = True, accept.workers
        assignment.responded.set()
        return assignment.next_input(accept).SerializeToString()

    async def _on_result(self, message: Message) -> bytes:
        result = parse(pb.TaskResult, message.body)
        assignment = self._awaiting(result, message.author)
        if assignment is None:
            lost = self._lost_assignments.get(TaskId(result.task_id))
            if lost is not None and lost.executor == message.author:
                # The lost executor reports that it aborted; a replacement is being
                # sought.
                return pb.Ack().SerializeToString()
            is_new = await self._late(result, message.author)
            return pb.Ack(duplicate=not is_new).SerializeToString()
        if assignment.returned.is_set() and result.outcome in _DUPLICATE_CODES:
            # This declines a repeated request, which raced with the executor's return.
            return pb.Ack().SerializeToString()
        assignment.claim(result)
        is_duplicate = not assignment.receive(result)
        if self._lost_assignments.get(assignment.expected.task_id) is assignment:
            # No other executor can accept the task now; this one will be paid.
            self._assigned[assignment.expected.task_id] = assignment
            self.stop_expecting(assignment)
            assignment.returned.set()
        if assignment.is_accepted and not result.is_piece:
            await assignment.wait_persisted()
        return pb.Ack(duplicate=is_duplicate).SerializeToString()

    def _awaiting(self, result: pb.TaskResult, author: PeerId) -> Assignment | None:
        """Return the assignment that a result belongs to, or None if the result is late.

        Raises:
            NotAMemberError: The task is assigned to a different executor.
        """
        lost = self._lost_assignments.get(TaskId(result.task_id))
        is_done = result.is_piece or result.receipt
        if lost is not None and lost.executor == author and is_done:
            return lost
        if result.task_id not in self._assigned:
            return None
        return self._assignment_for(result.task_id, author)

    def _find(self, task_id: TaskId, executor: PeerId | None) -> Assignment | None:
        first = self._assigned.get(task_id)
        both = filter(None, (first, first and first.rival))
        return next((each for each in both if executor in (None, each.executor)), None)

    def _assignment_for(self, task_id: str, author: PeerId) -> Assignment:
        assignment = self._find(TaskId(task_id), author)
        if assignment is None:
            raise NotAMemberError(f"{author} is not the executor of {task_id[:80]!r}")
        return assignment
