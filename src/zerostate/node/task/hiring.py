"""Finding an executor for a task, and another one if the first goes away."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Final, final

import trio

from zerostate.errors import PeerLostError, ZeroStateError
from zerostate.guild import EXECUTES, Member, Membership
from zerostate.node.progress import Progress
from zerostate.node.submission import TaskFiles, TaskSubmission
from zerostate.node.task.assignment import Assignment, Assignments
from zerostate.node.task.bids import Choice
from zerostate.node.task.market import Market
from zerostate.node.task.parts import Parts
from zerostate.node.task.proof import WITNESSES
from zerostate.node.task.queue import Place, TaskQueue
from zerostate.node.task.report import TaskReport
from zerostate.node.tracing import TaskNotes

WANTED: Final = (EXECUTES, WITNESSES)
"""Capabilities that a requester asks its guild for, beside those of the task."""


@final
@dataclass(frozen=True, slots=True)
class Task:
    """One task from its submission to its end."""

    submission: TaskSubmission
    files: TaskFiles
    progress: Progress
    report: TaskReport
    notes: TaskNotes
    patience_s: float = 0.0
    """How long it also waits for executors that are not connected, in seconds."""


@final
@dataclass(frozen=True, slots=True)
class Hired:
    """The executor that has accepted a task, and the guild in which it did."""

    guild: Membership
    assignment: Assignment


@final
class Withheld:
    """Stages that are reported only if what they are about goes well."""

    def __init__(self) -> None:
        self._stages: list[tuple[str, str, Mapping[str, object] | None]] = []

    async def __call__(
        self, stage: str, text: str, data: Mapping[str, object] | None = None, /
    ) -> None:
        """Keep a stage."""
        self._stages.append((stage, text, data))

    async def report(self, progress: Progress) -> None:
        """Report all stages."""
        for stage in self._stages:
            await progress(*stage)


@final
class Hiring:
    """Finds executors for one requester's tasks. Made once for a node.

    Attributes:
        queue: The tasks that wait until an executor has room.
    """

    def __init__(self, parts: Parts, assignments: Assignments) -> None:
        self._guilds: Final = parts.guilds
        self._payments: Final = parts.payments
        self._assignments: Final = assignments
        self._at_work = 0
        self.queue: Final = TaskQueue(lambda: self._at_work > 0)
        self._market: Final = Market(parts, has_room=self.queue.call_for)

    async def find(self, task: Task, *, is_first: bool = False) -> Hired:
        """Return the executor that accepts the task; wait in the queue until one does.

        Nothing is left of a guild whose executors had no time: a task that waits costs
        them nothing.

        Args:
            task: The task.
            is_first: Whether it goes before all others in the queue.

        Raises:
            ZeroStateError: Why nobody has accepted it.
        """
        with self.queue.place(
            task.report.task_id,
            task.files.manifest.capabilities,
            longest_s=task.submission.queue_s,
            progress=task.progress,
            is_first=is_first,
            patience_s=task.patience_s,
        ) as place:
            return await self._find_from(place, task)

    async def find_another(self, task: Task, lost: Hired, why: ZeroStateError) -> Hired:
        """Return an executor for a task whose executor went away.

        That can be the same one, if it begins to send the result before another one has
        accepted the task. From then on, its result is not taken, and not paid.

        Raises:
            PeerLostError: `why`, and why nobody else has accepted it.
        """
        assignment = self._assignments.expect_back(lost.assignment)
        gone = assignment.executor
        # Without its creator and the executor that went away.
        left = max(1, len(lost.guild.members) - 2)
        again = replace(task, submission=replace(task.submission, members=left))
        await task.progress("task.lost", f"{gone} went away; looking for another one")
        found: Hired | None = None
        failure: ZeroStateError | None = None
        try:
            async with trio.open_nursery() as nursery:

                async def wait_for_return() -> None:
                    await assignment.returned.wait()
                    nursery.cancel_scope.cancel()

                nursery.start_soon(wait_for_return)
                try:
                    found = await self.find(again, is_first=True)
                except ZeroStateError as exc:
                    failure = exc
                nursery.cancel_scope.cancel()
        finally:
            self._assignments.expect_no_more(assignment)
        if assignment.returned.is_set():
            task.report.executor = gone
            await task.progress("task.returned", f"{gone} is back with the result")
            return Hired(lost.guild, assignment)
        if found is not None:
            return found
        raise PeerLostError(f"{why}, and nobody else has taken it: {failure}")

    @contextmanager
    def at_work(self, hired: Hired, task: Task) -> Iterator[None]:
        """End a task's guild after the block, in which its executor is at work."""
        self._at_work += 1
        try:
            yield
        finally:
            self._at_work -= 1
            self._leave(hired.guild, task)

    async def _find_from(self, place: Place, task: Task) -> Hired:
        withheld = Withheld()
        while True:
            await place.turn()
            attempt = replace(task, progress=withheld) if place.has_waited else task
            try:
                found = await self._form_and_assign(attempt)
            except ZeroStateError as exc:
                await place.decline(exc)
                # Of all further attempts only the one that succeeds is worth reporting.
                withheld = Withheld()
            else:
                await withheld.report(task.progress)
                return found

    async def _form_and_assign(self, task: Task) -> Hired:
        needs = task.files.manifest.capabilities
        guild = await self._guilds.create(
            wanted=tuple(dict.fromkeys((*WANTED, *needs))),
            members=task.submission.members,
            needs=needs,
        )
        is_assigned = False
        try:
            joined = len(guild.members) - 1
            peers = "1 peer" if joined == 1 else f"{joined} peers"
            text = f"{peers} joined {guild.guild_id}"
            await task.progress("guild.formed", text)
            assignment = await self._assign(guild, task)
            is_assigned = True
        finally:
            if not is_assigned:
                self._leave(guild, task)
        return Hired(guild, assignment)

    def _leave(self, guild: Membership, task: Task) -> None:
        """End a task's guild; an executor that is at work on the task learns that it is not to."""
        at_work = self._assignments.release(task.report.task_id, guild.guild_id)
        self._guilds.dissolve_soon(guild.guild_id, at_work=at_work)

    async def _assign(self, guild: Membership, task: Task) -> Assignment:
        """Return the assignment of the first bidder who accepts the task."""
        report = task.report
        choice = await self._choose(guild, task)
        # Whom we cannot pay must not work for us.
        best = choice.ranked[0].executor
        await self._payments.require_means(best, task.files.manifest.price)
        assignment = await self._assignments.assign(
            guild.guild_id,
            task.files,
            choice,
            report=report,
            notes=task.notes,
            progress=task.progress,
        )
        text = f"{assignment.executor} took {report.task_id}"
        await task.progress("task.accepted", text)
        return assignment

    async def _choose(self, guild: Membership, task: Task) -> Choice:
        """Return the acceptable bids; see `Market.choose`."""
        candidates = _candidates(guild, task.files)
        task.notes.candidates(len(candidates))
        choice = await self._market.choose(
            guild, candidates, task.files, task_id=task.report.task_id
        )
        bids = len(choice.ranked)
        task.notes.bids(bids)
        if len(candidates) > 1:
            best = choice.ranked[0].executor
            await task.progress(
                "bids.received", f"{bids} of {len(candidates)} bid; {best} is the best"
            )
        return choice


def _candidates(guild: Membership, files: TaskFiles) -> tuple[Member, ...]:
    """Return the members who offer all that the task needs."""
    needed = set(files.manifest.capabilities)
    return tuple(m for m in guild.members if needed <= set(m.capabilities))
