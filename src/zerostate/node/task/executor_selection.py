"""Finding an executor for a task, and another one if the first refuses or goes away."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, final

import trio

from zerostate.errors import (
    GuildNotFormedError,
    ManifestError,
    NoExecutorError,
    PeerLostError,
    RemoteError,
    UnpaidTasksError,
    ZeroStateError,
)
from zerostate.guild import EXECUTES, Member, Membership
from zerostate.ids import PeerId
from zerostate.node.progress import Progress
from zerostate.node.submission import TaskFiles, TaskSubmission
from zerostate.node.task.assignment import Assignment, Assignments
from zerostate.node.task.bidding import Market
from zerostate.node.task.bids import Choice
from zerostate.node.task.context import Parts
from zerostate.node.task.proof import WITNESSES
from zerostate.node.task.queue import Place, TaskQueue
from zerostate.node.task.report import TaskReport
from zerostate.node.tracing import TaskNotes

WANTED: Final = (EXECUTES, WITNESSES)
"""Capabilities that a requester asks its guild for, beside those of the task."""

FORMING_S: Final = 10.0
"""Longest wait for a task's guild to form, in seconds."""

FORMING_AFTER_REFUSAL_S: Final = 5.0
"""The same after a refusal, which is reported if nobody else joins, in seconds: long
enough for two announcements."""

MAX_REFUSALS: Final = 16
"""Guilds that may refuse one task before it fails. New peer ids cost nothing, so there
could always be one more."""

_REFUSALS: Final = (ManifestError, NoExecutorError, RemoteError, UnpaidTasksError)
"""Errors that say something about the executors that were asked, and not about others."""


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
@dataclass(slots=True)
class _Search:
    """Who has refused one task so far, and why."""

    refused: dict[PeerId, tuple[Member, ZeroStateError]] = field(default_factory=dict)
    met: set[PeerId] = field(default_factory=set)
    """These, and the other members of their guilds."""

    guilds: int = 0
    """How many guilds they were in."""

    last_refusal: ZeroStateError | None = None

    def note(
        self, refusal: ZeroStateError, guild: Membership, files: TaskFiles
    ) -> None:
        self.last_refusal = refusal
        self.refused |= {
            one.peer_id: (one, refusal) for one in self.candidates(guild, files)
        }
        self.met |= {one.peer_id for one in guild.members}
        self.guilds += 1

    def may_go_on(self, connected: Iterable[PeerId]) -> bool:
        """Whether one more guild may have somebody who was in none so far."""
        return self.guilds < MAX_REFUSALS and not self.met.issuperset(connected)

    def candidates(self, guild: Membership, files: TaskFiles) -> tuple[Member, ...]:
        """Return the members who offer all that the task needs, and have not refused it."""
        needed = set(files.manifest.capabilities)
        return tuple(
            one
            for one in guild.members
            if needed <= set(one.capabilities) and one.peer_id not in self.refused
        )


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
        self._peers: Final = parts.peers
        self._guilds: Final = parts.guilds
        self._payments: Final = parts.payments
        self._assignments: Final = assignments
        self._at_work: Final[list[PeerId]] = []
        self.queue: Final = TaskQueue(lambda: bool(self._at_work))
        self._market: Final = Market(parts, has_room=self.queue.call_for)

    async def find(self, task: Task, *, is_first: bool = False) -> Hired:
        """Return the executor that accepts the task; wait in the queue until one does.

        Nothing is left of a guild whose executors had no time: a task that waits costs
        them nothing. A guild takes whoever joins first, so if those refuse the task, the
        next guild keeps a place for somebody else.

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
        self._at_work.append(hired.assignment.executor)
        try:
            yield
        finally:
            self._at_work.remove(hired.assignment.executor)
            self._leave(hired.guild, task)

    async def _find_from(self, place: Place, task: Task) -> Hired:
        search, executor = _Search(), task.report.executor
        while True:
            await place.turn()
            # Of all further attempts only the one that succeeds is worth reporting.
            withheld = Withheld()
            attempt = replace(task, progress=withheld) if place.has_waited else task
            guild: Membership | None = None
            try:
                guild = await self._form(task, search)
                assignment = await self._assign_or_leave(guild, attempt, search)
            except ZeroStateError as exc:
                if place.can_outwait(exc):
                    task.report.executor = executor
                    await place.decline(exc)
                    continue
                if guild is None or not isinstance(exc, _REFUSALS):
                    raise
                search.note(exc, guild, task.files)
                if not search.may_go_on(self._peers.connected()):
                    raise
                task.report.executor = executor
                await attempt.progress("task.declined", f"{exc}; looking for others")
            else:
                await withheld.report(task.progress)
                return Hired(guild, assignment)

    async def _form(self, task: Task, search: _Search) -> Membership:
        """Return a guild with an executor that has not refused the task.

        Raises:
            ZeroStateError: The last refusal, if there seems to be no such executor.
        """
        needs = task.files.manifest.capabilities
        # An executor that works for us exists, however late it joins.
        is_one_left = any(one not in search.refused for one in self._at_work)
        refusal = None if is_one_left else search.last_refusal
        try:
            return await self._guilds.create(
                wanted=tuple(dict.fromkeys((*WANTED, *needs))),
                members=task.submission.members,
                needs=needs,
                passed_over=frozenset(search.refused),
                timeout_s=FORMING_S if refusal is None else FORMING_AFTER_REFUSAL_S,
            )
        except GuildNotFormedError as exc:
            if refusal is None:
                raise
            raise refusal from exc

    async def _assign_or_leave(
        self, guild: Membership, task: Task, search: _Search
    ) -> Assignment:
        is_assigned = False
        try:
            joined = len(guild.members) - 1
            peers = "1 peer" if joined == 1 else f"{joined} peers"
            text = f"{peers} joined {guild.guild_id}"
            await task.progress("guild.formed", text)
            assignment = await self._assign(guild, task, search)
            is_assigned = True
        finally:
            if not is_assigned:
                self._leave(guild, task)
        return assignment

    def _leave(self, guild: Membership, task: Task) -> None:
        """End a task's guild; an executor that is at work on the task learns that it is not to."""
        at_work = self._assignments.release(task.report.task_id, guild.guild_id)
        self._guilds.dissolve_soon(guild.guild_id, at_work=at_work)

    async def _assign(
        self, guild: Membership, task: Task, search: _Search
    ) -> Assignment:
        """Return the assignment of the first bidder who accepts the task."""
        report = task.report
        choice = await self._choose(guild, task, search)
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

    async def _choose(self, guild: Membership, task: Task, search: _Search) -> Choice:
        """Return the acceptable bids; see `Market.choose`."""
        candidates = search.candidates(guild, task.files)
        task.notes.candidates(len(candidates))
        choice = await self._market.choose(
            guild,
            candidates,
            task.files,
            task_id=task.report.task_id,
            refused=search.refused.values(),
        )
        bids = len(choice.ranked)
        task.notes.bids(bids)
        if len(candidates) > 1:
            best = choice.ranked[0].executor
            await task.progress(
                "bids.received", f"{bids} of {len(candidates)} bid; {best} is the best"
            )
        return choice
