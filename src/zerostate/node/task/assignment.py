"""Asking bidders to run a task until one accepts, and waiting for its result."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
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
    ZeroStateError,
)
from zerostate.execution.signed_manifest import seal_manifest
from zerostate.ids import GuildId, PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.progress import Progress
from zerostate.node.storage.pending_tasks import ExpectedTask
from zerostate.node.submission import TaskFiles
from zerostate.node.task.bids import Bid, Choice, agreed
from zerostate.node.task.context import Parts
from zerostate.node.task.report import TaskReport, failure_of, is_silence
from zerostate.node.task.transfer import OutputPieces, input_for, is_back, parse
from zerostate.node.tracing import TaskNotes
from zerostate.p2p import Message
from zerostate.units import NS_PER_S

MAX_ASSIGNED: Final = 64
"""Tasks that a requester has under way concurrently; others wait."""

MAX_UNANSWERED: Final = 3
"""Bidders that one task's requester waits for in vain, one after the other: each costs
some four seconds."""

MAX_ASKING_S: Final = 12.0
"""After this, in seconds, no further bidder is asked to run a task: as long as
`MAX_UNANSWERED` take. A bidder that declines immediately costs next to nothing, and so nobody can use up
the places of those behind it."""

TakeLate = Callable[[pb.TaskResult, PeerId], Awaitable[bool]]
"""Takes a result that nobody waits for any more, from its sender; returns whether it is
new."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(slots=True)
class Assignment:
    """A task that one executor was asked to run, and whose result has not come yet."""

    files: TaskFiles
    """At the terms that were agreed on."""

    asked: ExpectedTask
    """What its result has to prove."""

    is_accepted: bool = False
    is_being_accepted: bool = False
    """Whether the executor has accepted, and that is on its way to the disk."""
    not_begun: StoreUnavailableError | None = None
    """Why the executor did not get the task although it has accepted."""

    answered: trio.Event = field(default_factory=trio.Event)
    """Set when the executor accepts or declines."""

    returned: trio.Event = field(default_factory=trio.Event)
    """Set when an executor that went away begins to send its result."""

    ended: trio.Event = field(default_factory=trio.Event)
    result: pb.TaskResult | None = None

    is_kept: bool = True
    """Whether a restart will know the result; else it has to be sent again."""

    taken: trio.Event = field(default_factory=trio.Event)
    """Set when the result is kept, or nothing more is expected."""

    is_lost: bool = False
    """Whether the executor went away after it had accepted."""

    @property
    def executor(self) -> PeerId:
        """The executor that was asked."""
        return self.asked.executor

    @property
    def manifest(self) -> bytes:
        """The manifest as the executor is sent it, signed."""
        return self.asked.manifest

    output: OutputPieces = field(init=False)
    """What is here of a long output."""

    sent_bytes: int = 0
    """How much of module and input the executor has asked for, if it takes pieces."""

    moved_at_s: float = 0.0
    """When a piece of input or output has moved last."""

    def __post_init__(self) -> None:
        self.output = OutputPieces(self.files.manifest.limits.output_bytes)

    @property
    def is_moving(self) -> bool:
        """Whether a part of the input or of the output has arrived, and not all of it."""
        is_sending = 0 < self.sent_bytes < self.files.size_bytes
        return is_sending or self.output.size_bytes > 0

    def transfer(self) -> str | None:
        """Return how much has moved, if it takes long enough to be reported."""
        total_bytes = self.files.size_bytes
        if self.output.size_bytes:
            return (
                f"{self.output.size_bytes / (1 << 20):.0f} MiB of the output are here"
            )
        if not 0 < self.sent_bytes < total_bytes:
            return None
        return f"{self.sent_bytes >> 20} of {total_bytes >> 20} MiB are sent"


@final
class Assignments:
    """The tasks that others run for one requester. Made once for a node."""

    def __init__(self, parts: Parts, late: TakeLate) -> None:
        """Results that come later than they are waited for go to `late`."""
        self._parts = parts
        self._late = late
        self._assigned: dict[TaskId, Assignment] = {}
        self._away: dict[TaskId, Assignment] = {}
        peers, continues = parts.peers, parts.continues
        peers.handle("task_accept", self._on_accept, continues=continues)
        peers.handle("task_result", self._on_result, continues=continues)

    async def assign(
        self,
        guild_id: GuildId,
        files: TaskFiles,
        choice: Choice,
        *,
        report: TaskReport,
        notes: TaskNotes,
        progress: Progress,
    ) -> Assignment:
        """Ask bidders, the best first, until one has accepted. `release` it in the end.

        No further one is asked after `MAX_UNANSWERED` did not answer, or `MAX_ASKING_S`
        have passed. Each that does not accept is reported in `progress` and `notes`; one that
        does not answer, or declines what it has bid for, goes into the history, too. Once
        the next one is asked, the one before can no longer accept.

        Raises:
            ExecutorBusyError: `MAX_ASSIGNED` tasks are under way.
            NoExecutorError: All bids have expired.
            ZeroStateError: Why the last bidder that was asked did not accept.
        """
        if len(self._assigned) >= MAX_ASSIGNED:
            raise ExecutorBusyError(f"{MAX_ASSIGNED} tasks are under way")
        declined: ZeroStateError = NoExecutorError("all bids have expired")
        asked = unanswered = 0
        until_ns = self._parts.clock.monotonic_ns() + round(MAX_ASKING_S * NS_PER_S)
        for bid in choice.ranked:
            now_ns = self._parts.clock.monotonic_ns()
            if unanswered == MAX_UNANSWERED or (asked and now_ns >= until_ns):
                break
            if not bid.stands(now_ns):
                continue
            if asked:
                text = f"{report.executor} did not accept ({declined}); asking the next"
                await progress("task.declined", text)
            asked += 1
            report.executor = bid.executor
            notes.asked(asked)
            try:
                return await self._ask(guild_id, files, bid, report)
            except (
                P2PError,
                NotAMemberError,
                ExecutorBusyError,
                ManifestError,  # not within that one's limits
            ) as exc:
                declined = exc
                unanswered += is_silence(exc)
                self._note_declined(bid, report.task_id, exc)
                notes.declined(bid.executor, exc)
        raise declined

    def release(self, task_id: TaskId, guild_id: GuildId) -> PeerId | None:
        """Expect nothing more in that guild; return an executor that may still work."""
        assignment = self._assigned.get(task_id)
        if assignment is None or assignment.asked.guild_id != guild_id:
            return None
        del self._assigned[task_id]
        assignment.taken.set()
        return None if assignment.result is not None else assignment.executor

    def expect_back(self, lost: Assignment) -> Assignment:
        """Take the result of an executor that went away, until another has accepted.

        Returns:
            What has `returned` when the result begins to come.
        """
        again = Assignment(lost.files, lost.asked, is_accepted=True)
        self._away[lost.asked.task_id] = again
        return again

    def expect_no_more(self, again: Assignment) -> None:
        """Undo `expect_back`; an executor that has returned stays."""
        if self._away.get(again.asked.task_id) is again:
            del self._away[again.asked.task_id]

    def transfer(self, task_id: TaskId) -> str | None:
        """Return how far a task's input or output is on its way, if that takes long."""
        assignment = self._assigned.get(task_id)
        return None if assignment is None else assignment.transfer()

    async def wait_for_result(
        self, assignment: Assignment, deadline_s: float
    ) -> pb.TaskResult:
        """Return the result as it came, with its whole output.

        The deadline starts anew whenever a piece of input or output has arrived. An
        executor that goes away in the middle of them may come back and continue.

        Raises:
            PeerLostError: The executor went away.
            TaskDeadlineError: Time is up.
        """
        is_lost = False
        assignment.moved_at_s = trio.current_time()
        async with trio.open_nursery() as nursery:

            async def watch() -> None:
                nonlocal is_lost
                await self._parts.peers.wait_lost(assignment.executor)
                while assignment.is_moving and await is_back(
                    self._parts.peers, assignment.executor
                ):
                    await self._parts.peers.wait_lost(assignment.executor)
                is_lost = True
                nursery.cancel_scope.cancel()

            nursery.start_soon(watch)
            while not assignment.ended.is_set():
                until_s = assignment.moved_at_s + deadline_s
                if trio.current_time() >= until_s:
                    break
                with trio.move_on_at(until_s):
                    await assignment.ended.wait()
            nursery.cancel_scope.cancel()
        if assignment.result is not None:
            return assignment.result
        if is_lost:
            raise PeerLostError(
                f"executor {assignment.executor} went away during the task"
            )
        raise TaskDeadlineError(f"no result within {deadline_s:.0f} s").with_hint(
            "the executor accepted the task, but did not respond in time;"
            " --deadline allows more"
        )

    async def _ask(
        self, guild_id: GuildId, files: TaskFiles, bid: Bid, report: TaskReport
    ) -> Assignment:
        back = self._assigned.get(report.task_id)
        if back is not None and back.returned.is_set():
            raise NoExecutorError(f"{back.executor} is back with the result")
        at_its_price = replace(files, manifest=agreed(bid, files.manifest))
        asked = ExpectedTask(
            task_id=report.task_id,
            trace_id=report.trace_id,
            guild_id=guild_id,
            requester=self._parts.peers.peer_id,
            executor=bid.executor,
            manifest=seal_manifest(self._parts.identity, at_its_price.manifest),
            input_sha256=files.input_sha256.hex(),
            input_bytes=len(files.input),
        )
        assignment = Assignment(at_its_price, asked)
        self._assigned[report.task_id] = assignment
        request = _request(guild_id, assignment, report)
        try:
            await self._parts.guilds.send_message(
                guild_id,
                bid.executor,
                "task_request",
                request.SerializeToString(),
                confirmed=assignment.answered,
            )
        except P2PError:
            if not assignment.is_being_accepted:
                raise
            # It may be at work, so `wait_for_result` decides what becomes of it.
            await assignment.answered.wait()
        if assignment.not_begun is not None:
            raise assignment.not_begun
        if not assignment.is_accepted and assignment.result is not None:
            raise failure_of(assignment.result)
        return assignment

    def _note_declined(
        self, bid: Bid, task_id: TaskId, failure: ZeroStateError
    ) -> None:
        _logger.warning("%s did not accept %s: %s", bid.executor, task_id, failure)
        if is_silence(failure):
            self._parts.history.note(bid.executor, "lost")
        elif bid.is_for_the_task:
            self._parts.history.note(bid.executor, "declined")

    async def _on_accept(self, message: Message) -> bytes:
        accept = parse(pb.TaskAccept, message.body)
        assignment = self._of(accept.task_id, message.author)
        # Of two that have the task, the first to bring the result would be paid.
        self._away.pop(assignment.asked.task_id, None)
        assignment.is_being_accepted = True
        begun = self._parts.begun.get(assignment.asked.task_id)
        if begun is not None and not assignment.is_accepted:
            try:
                # Before it can run the task: what it then earns, a restart has to know.
                await self._parts.begun.keep(
                    assignment.asked.task_id, replace(begun, asked=assignment.asked)
                )
            except StoreUnavailableError as exc:
                assignment.not_begun = exc
                assignment.answered.set()
                raise
        assignment.is_accepted = True
        assignment.answered.set()
        piece = input_for(accept, assignment.files)
        if accept.offset >= assignment.sent_bytes and piece.piece:
            # Asking for the same again must not keep the requester waiting.
            assignment.sent_bytes = accept.offset + len(piece.piece)
            assignment.moved_at_s = trio.current_time()
        return piece.SerializeToString()

    async def _on_result(self, message: Message) -> bytes:
        result = parse(pb.TaskResult, message.body)
        assignment = self._awaiting(result, message.author)
        if assignment is None:
            away = self._away.get(TaskId(result.task_id))
            if away is not None and away.executor == message.author:
                # It says that it has given up, and another one is looked for.
                return pb.Ack().SerializeToString()
            is_new = await self._late(result, message.author)
            return pb.Ack(duplicate=not is_new).SerializeToString()
        is_duplicate = assignment.result is not None
        if result.is_piece:
            is_duplicate = is_duplicate or not assignment.output.add(result)
            if not is_duplicate:
                assignment.moved_at_s = trio.current_time()
        elif not is_duplicate:
            assignment.output.complete(result)
            assignment.result = result
            assignment.answered.set()
            assignment.ended.set()
        if self._away.get(assignment.asked.task_id) is assignment:
            # From now on nobody else can accept the task: this executor is the one to pay.
            self._assigned[assignment.asked.task_id] = assignment
            self.expect_no_more(assignment)
            assignment.returned.set()
        if assignment.is_accepted and not result.is_piece:
            # The executor forgets the result once we answer, so it must be stored first.
            await assignment.taken.wait()
            if not assignment.is_kept:
                raise StoreUnavailableError("the result is not kept; send it again")
        return pb.Ack(duplicate=is_duplicate).SerializeToString()

    def _awaiting(self, result: pb.TaskResult, author: PeerId) -> Assignment | None:
        """Return whose result `author` sends; None if nobody waits for one.

        Raises:
            NotAMemberError: Another one has the task.
        """
        away = self._away.get(TaskId(result.task_id))
        is_done = result.is_piece or result.receipt
        if away is not None and away.executor == author and is_done:
            return away
        if result.task_id not in self._assigned:
            return None
        return self._of(result.task_id, author)

    def _of(self, task_id: str, author: PeerId) -> Assignment:
        assignment = self._assigned.get(TaskId(task_id))
        if assignment is None or assignment.executor != author:
            raise NotAMemberError(f"{author} does not execute {task_id[:80]!r}")
        return assignment


def _request(
    guild_id: GuildId, assignment: Assignment, report: TaskReport
) -> pb.TaskRequest:
    files = assignment.files
    return pb.TaskRequest(
        task_id=report.task_id,
        guild_id=guild_id,
        manifest=assignment.manifest,
        module_sha256=bytes.fromhex(files.manifest.module_sha256),
        input_sha256=files.input_sha256,
        module_bytes=len(files.module),
        input_bytes=len(files.input),
        trace_id=report.trace_id,
        asks_again=True,
    )
