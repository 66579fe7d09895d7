"""Executor selection, which moves on to other executors when one declines."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, final

from zerostate.errors import (
    ChainUnreachableError,
    ExecutorBusyError,
    GuildNotFormedError,
    ManifestError,
    NoExecutorError,
    PaymentError,
    RemoteError,
    UnpaidTasksError,
    ZeroStateError,
)
from zerostate.guild import EXECUTES, Member, Membership
from zerostate.ids import GuildId, PeerId, TaskId
from zerostate.node.progress import BufferedProgress, Progress
from zerostate.node.submission import StoredFiles, TaskFiles, TaskSubmission
from zerostate.node.task.assignment import Assignments
from zerostate.node.task.assignment_state import AcceptedTask, Assignment
from zerostate.node.task.bidding import Auction
from zerostate.node.task.bids import BidRanking
from zerostate.node.task.check_records import Ballot
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.executor_pool import ExecutorPool
from zerostate.node.task.proof import WITNESSES
from zerostate.node.task.queue import OUT_OF_FUNDS, QueueEntry, TaskQueue, code_of
from zerostate.node.task.report import TaskReport, is_disk_refusal
from zerostate.node.task.rotation import Rotation
from zerostate.node.tracing import TaskSpanRecorder, untraced

WANTED: Final = (EXECUTES, WITNESSES)
"""Capabilities that a task's guild recruits in addition to the task's own."""

FORMATION_TIMEOUT_S: Final = 10.0

RETRY_FORMATION_TIMEOUT_S: Final = 5.0
"""Formation timeout after a rejection, long enough for two announcements.

If no other peer joins, the rejection is reported.
"""

LONG_TASK_S: Final = 1800.0
"""Deadline above which a task could outlive a guild with the default lifetime."""

MAX_REFUSALS: Final = 16
"""Number of guilds that may reject a task before it fails.

Peer ids are free to create, so the supply of candidates is unbounded.
"""

_REFUSALS: Final = (ManifestError, NoExecutorError, PaymentError, RemoteError)
"""Errors specific to the executors that were tried; other executors may still accept."""

MAX_STARTED_JOBS: Final = 1_000
"""Number of jobs that are remembered to have had an executor; as many tasks can be in progress."""

MAX_TRACED_WAITS: Final = 2
"""Number of failed attempts after which a queued task polls without recording spans.

Each attempt has about 15 spans, and a task may make thousands.
"""


@final
@dataclass(frozen=True, slots=True)
class Task:
    submission: TaskSubmission
    files: TaskFiles | StoredFiles
    progress: Progress
    report: TaskReport
    notes: TaskSpanRecorder
    grace_s: float = 0.0
    """Grace period during which the task also waits for disconnected executors."""
    ballot: Ballot | None = None
    """Set if the task checks the result of another."""
    crashed: set[PeerId] = field(default_factory=set)
    """Executors that have failed the task for reasons of their own, and may not run it again."""


@final
@dataclass(slots=True)
class _Search:
    """The rejections that one task has received so far."""

    excluded: frozenset[PeerId] = frozenset()
    """Executors that may not run the task, because they have already done so."""

    refused: dict[PeerId, tuple[Member, ZeroStateError]] = field(default_factory=dict)
    seen: set[PeerId] = field(default_factory=set)
    """Members of all guilds tried so far."""

    guilds: int = 0

    waits: int = 0
    """Number of attempts after which the task returned to the queue."""

    last_refusal: ZeroStateError | None = None

    leased: PeerId | None = None
    """For the task of a job: the only candidate of the current attempt."""

    is_backup: bool = False

    def record(self, refusal: ZeroStateError, guild: Membership, task: Task) -> None:
        self.last_refusal = refusal
        self.refused |= {
            member.peer_id: (member, refusal) for member in self.candidates(guild, task)
        }
        self.seen |= {
            member.peer_id for member in guild.members if self._includes(member)
        }
        # Skipping a member that this node cannot pay costs no guild and no request.
        self.guilds += not (self.leased and isinstance(refusal, PaymentError))

    def restart_if(
        self, is_transient: Callable[[ZeroStateError], bool]
    ) -> ZeroStateError | None:
        """Forget the rejections if one of them is transient, and return that one."""
        refusals = (refusal for _, refusal in self.refused.values())
        transient = next(filter(is_transient, refusals), None)
        if transient is not None:
            self.refused, self.seen, self.guilds = {}, set(), 0
            self.last_refusal = None
        return transient

    def can_retry(self, connected: Iterable[PeerId]) -> bool:
        """Return whether the retry limit allows another guild and an untried peer is connected."""
        return self.guilds < MAX_REFUSALS and not (
            self.seen | self.excluded
        ).issuperset(connected)

    def candidates(self, guild: Membership, task: Task) -> tuple[Member, ...]:
        """Return the members that offer all required capabilities and have not declined."""
        needed = set(task.files.manifest.capabilities)
        return tuple(
            member
            for member in guild.members
            if needed <= set(member.capabilities)
            and member.peer_id not in self.refused
            and member.peer_id not in self.excluded
            and self._includes(member)
        )

    def _includes(self, member: Member) -> bool:
        return self.leased in (None, member.peer_id)


@final
class ExecutorSelector:
    """Finds executors for a requester's tasks.

    Attributes:
        queue: Tasks waiting for a free executor.
    """

    def __init__(self, parts: RequesterContext, assignments: Assignments) -> None:
        self._peers: Final = parts.peers
        self._guilds: Final = parts.guilds
        self._tracer: Final = parts.tracer
        self._payments: Final = parts.payments
        self._assignments: Final = assignments
        self._rotation: Final = Rotation(parts.history)
        self._at_work: Final[list[PeerId]] = []
        self.queue: Final = TaskQueue(lambda: bool(self._at_work))
        self._auction: Final = Auction(parts, has_room=self._on_free_worker)
        self._parts: Final = parts
        self._pools: Final[dict[tuple[str, ...], ExecutorPool]] = {}
        self._started_jobs: Final = deque[str](maxlen=MAX_STARTED_JOBS)

    async def find(self, task: Task, *, is_first: bool = False) -> AcceptedTask:
        """Return an executor that has accepted the task, queueing until one is free.

        A guild whose executors are busy is dissolved, so a queued task uses none of
        their resources. Guilds admit peers in order of arrival, so after a rejection
        the next guild reserves a slot for a different peer. `is_first` puts the task at
        the head of the queue. The task of a job leases a worker from an `ExecutorPool`
        instead of forming a guild.

        Raises:
            ZeroStateError: No executor accepted the task.
        """
        with self.queue.enqueue(
            task.report.task_id,
            task.files.manifest.capabilities,
            timeout_s=task.submission.queue_s,
            progress=task.progress,
            is_first=is_first or task.ballot is not None,
            is_pooled=self._pool(task) is not None,
            waits_for_absent=partial(self._waits_for_absent, task),
            grace_s=task.grace_s,
            trace_wait=partial(self._tracer.trace_queue, task.report.task_id),
        ) as entry:
            accepted = await self._find_from(entry, task)
        if (job := task.submission.job) and job.job_id not in self._started_jobs:
            self._started_jobs.append(job.job_id)
        return accepted

    async def find_backup(self, task: Task, among: set[PeerId]) -> AcceptedTask | None:
        """Offer a running task to an idle executor, if any; see `find` for the errors."""
        pool, manifest = self._pool(task), task.files.manifest
        lease = (
            pool.acquire_idle(task.report.task_id, manifest, among) if pool else None
        )
        if lease is None:
            return None
        guild, task.report.executor = lease
        search = _Search(leased=task.report.executor, is_backup=True)
        return AcceptedTask(guild, await self._assign_or_leave(guild, task, search))

    @contextmanager
    def at_work(self, hired: AcceptedTask, task: Task) -> Iterator[None]:
        """Mark the executor as working within the context, and dissolve the guild on exit."""
        self._at_work.append(hired.assignment.executor)
        try:
            yield
        finally:
            self._at_work.remove(hired.assignment.executor)
            guild_id = hired.assignment.expected.guild_id
            self._leave(guild_id, task, hired.assignment.executor)

    def free_worker(self, hired: AcceptedTask, task: Task) -> None:
        """Offer the executor's worker to the next task, while this one is being paid."""
        if (pool := self._pool(task)) is not None:
            executor, has_failed = (
                hired.assignment.executor,
                hired.assignment.has_failed,
            )
            pool.finish(task.report.task_id, executor, has_failed=has_failed)
        self.queue.call()

    def _waits_for_absent(self, task: Task) -> bool:
        # A node that has never used an executor is more likely to be misconfigured. Its
        # first task may finish while this one is queued, so the result can change.
        return task.submission.waits_for_absent or len(self._parts.history) > 0

    def _on_free_worker(self, task_id: TaskId) -> None:
        self.queue.call_for(task_id)
        for pool in self._pools.values():
            pool.resume(task_id)

    def _pool(self, task: Task) -> ExecutorPool | None:
        needs = task.files.manifest.capabilities
        nursery = self._parts.background
        if task.submission.job is None or nursery is None:
            return None
        if needs not in self._pools:
            self._pools[needs] = ExecutorPool(
                self._parts, nursery, self._rotation, wanted=_wanted(needs), needs=needs
            )
        return self._pools[needs]

    async def _find_from(self, entry: QueueEntry, task: Task) -> AcceptedTask:
        excluded = frozenset(task.ballot.excluded if task.ballot else task.crashed)
        search, executor = _Search(excluded), task.report.executor
        while True:
            await entry.turn()
            # Of the retries, report only the one that succeeds.
            buffered = BufferedProgress()
            attempt = replace(task, progress=buffered) if entry.has_waited else task
            guild: Membership | None = None
            try:
                is_polling = search.waits >= MAX_TRACED_WAITS and not self._pool(task)
                with untraced() if is_polling else nullcontext():
                    guild = await self._form(task, search, entry)
                    if is_polling:
                        await self._require_free_worker(guild, task, search)
                assignment = await self._assign_or_leave(guild, attempt, search)
            except ZeroStateError as exc:
                if guild and search.leased and entry.is_lease_retryable(exc):
                    # The pool backs off from that executor; another one may be free.
                    task.report.executor = executor
                    continue
                # A result is being held, so do not wait for absent executors.
                is_absent = excluded and isinstance(exc, GuildNotFormedError)
                if entry.is_retryable(exc) and not is_absent:
                    task.report.executor = executor
                    search.waits += 1
                    await entry.decline(exc)
                    continue
                if guild is not None and isinstance(exc, _REFUSALS):
                    search.record(exc, guild, task)
                elif exc is not search.last_refusal:
                    raise
                await self._after_refusal(exc, guild, attempt, search, entry)
                task.report.executor = executor
            else:
                if is_polling:
                    task.notes.untraced_guild(guild.guild_id)
                await buffered.report(task.progress)
                return AcceptedTask(guild, assignment)

    async def _after_refusal(
        self,
        refusal: ZeroStateError,
        guild: Membership | None,
        task: Task,
        search: _Search,
        entry: QueueEntry,
    ) -> None:
        """Return when the task may try again, with other executors or after a wait.

        Raises:
            ZeroStateError: `refusal`, if no executor is left to try or to wait for.
        """
        if guild is not None and search.can_retry(self._peers.connected()):
            text = f"{refusal}; searching for other executors"
            await task.progress("task.declined", text)
            return
        delay = search.restart_if(partial(self._waits_to_pay, task))
        if delay is None:
            raise refusal
        search.waits += 1
        reason = ""
        if isinstance(delay, OUT_OF_FUNDS):
            # The error's message has the balance, which must not become a span attribute.
            reason = f"out of funds; fund the account {self._payments.address}"
        await entry.back_off(delay, reason)

    def _waits_to_pay(self, task: Task, refusal: ZeroStateError) -> bool:
        """Return whether a rejection lasts only until this node can pay, and `task` waits."""
        if isinstance(refusal, OUT_OF_FUNDS):
            # A job that cannot afford its first task is misconfigured, and stops at once.
            job = task.submission.job
            return job is not None and job.job_id in self._started_jobs
        # Only a job or an explicit queue timeout shows that the user expects to wait.
        may_wait = self._pool(task) is not None or task.submission.waits_for_absent
        if not (may_wait and self._waits_for_absent(task)):
            return False
        if code_of(refusal) == UnpaidTasksError.code:
            return len(self._parts.debts) > 0
        return isinstance(refusal, ChainUnreachableError)

    async def _form(self, task: Task, search: _Search, entry: QueueEntry) -> Membership:
        """Form a guild that includes an executor that has not declined the task.

        Raises:
            ZeroStateError: The last rejection, if no such executor joins.
        """
        needs, deadline_s = task.files.manifest.capabilities, task.submission.deadline_s
        quarantined = self._parts.history.quarantined()
        # An executor that is running another of our tasks exists, even if it joins
        # late.
        has_candidate = any(peer_id not in search.refused for peer_id in self._at_work)
        refusal = None if has_candidate else search.last_refusal
        timeout_s = (
            FORMATION_TIMEOUT_S if refusal is None else RETRY_FORMATION_TIMEOUT_S
        )
        try:
            if (pool := self._pool(task)) is not None:
                on_absence = partial(entry.report_queued, GuildNotFormedError.code)
                guild, search.leased = await pool.acquire(
                    task.report.task_id,
                    task.files.manifest,
                    passed_over=search.excluded.union(search.refused),
                    failed_on=task.submission.failed_on,
                    timeout_s=timeout_s,
                    deadline_s=entry.deadline_s,
                    position=lambda: entry.ahead,
                    on_wait=partial(entry.report_queued, ExecutorBusyError.code),
                    # The error of an earlier attempt has more details.
                    on_absence=None if search.waits else on_absence,
                )
                return guild
            return await self._guilds.create(
                wanted=_wanted(needs),
                members=task.submission.members,
                needs=needs,
                ttl_s=None if deadline_s <= LONG_TASK_S else 2 * deadline_s,
                passed_over=quarantined.union(search.refused, search.excluded),
                timeout_s=timeout_s,
            )
        except GuildNotFormedError as exc:
            if task.ballot is not None:
                exc.args = (f"no other executor joined within {timeout_s:.0f} s",)
            if quarantined:
                names = ", ".join(sorted(quarantined))
                exc.args = (f"{exc}; excluded after a failed spot check: {names}",)
            if refusal is None:
                raise
            raise refusal from exc

    async def _require_free_worker(
        self, guild: Membership, task: Task, search: _Search
    ) -> None:
        """Poll the candidates with an offer, which unlike a request starts no execution.

        Raises:
            ExecutorBusyError: All are busy. Other failures are left to the request.
        """
        try:
            await self._auction.choose(
                guild,
                tuple(search.candidates(guild, task)),
                await task.files.load(),
                task_id=task.report.task_id,
                polls_sole_candidate=True,
            )
        except BaseException as exc:
            if isinstance(exc, ExecutorBusyError) or not isinstance(
                exc, ZeroStateError
            ):
                self._leave(guild.guild_id, task, None)
                raise

    async def _assign_or_leave(
        self, guild: Membership, task: Task, search: _Search
    ) -> Assignment:
        task_id, pool = task.report.task_id, self._pool(task)
        try:
            if pool is None:
                joined = len(guild.members) - 1
                peers = "1 peer" if joined == 1 else f"{joined} peers"
                await task.progress("guild.formed", f"{peers} joined {guild.guild_id}")
            assignment = await self._assign(guild, task, search)
        except BaseException as exc:
            if pool and search.leased and is_disk_refusal(exc):
                pool.set_disk_refusal(search.leased, str(exc))
            has_returned = self._assignments.has_returned(task_id)
            if pool and search.leased and has_returned and not search.is_backup:
                # The lost executor's assignment is in the same guild, and must remain.
                pool.release(task_id, search.leased, has_failed=False)
            else:
                # An executor that this node cannot pay has not declined. In backoff, it
                # would seem busy to the other tasks.
                is_own = isinstance(exc, PaymentError)
                is_declined = isinstance(exc, ZeroStateError) and not is_own
                self._leave(
                    guild.guild_id, task, search.leased, is_declined=is_declined
                )
            raise
        if pool is not None:
            pool.set_workers(assignment.executor, assignment.workers)
        return assignment

    def _leave(
        self,
        guild_id: GuildId,
        task: Task,
        executor: PeerId | None,
        *,
        is_declined: bool = False,
    ) -> None:
        """Stop any executor that is still running the task, and end its guild or lease."""
        task_id, pool = task.report.task_id, self._pool(task)
        at_work = self._assignments.release(task_id, guild_id, executor)
        if pool is None or executor is None:
            self._guilds.dissolve_soon(guild_id, at_work=at_work)
            return
        pool.release(task_id, executor, has_failed=is_declined)
        if at_work is not None and not is_declined:
            pool.cancel_soon(task_id, at_work)

    async def _assign(
        self, guild: Membership, task: Task, search: _Search
    ) -> Assignment:
        """Assign the task to the best bidder that accepts it."""
        report, files = task.report, await task.files.load()
        choice = await self._choose(guild, task, files, search)
        best, pool = choice.ranked[0].executor, self._pool(task)
        self._rotation.record(best)
        assignment = await self._assignments.assign(
            guild.guild_id,
            files,
            choice,
            report=report,
            notes=task.notes,
            progress=task.progress,
            is_direct=pool is not None and pool.is_established(best),
            is_backup=search.is_backup,
        )
        text = f"{assignment.executor} took {report.task_id}"
        await task.progress("task.accepted", text)
        return assignment

    async def _choose(
        self, guild: Membership, task: Task, files: TaskFiles, search: _Search
    ) -> BidRanking:
        quarantined = self._parts.history.quarantined()
        members = search.candidates(guild, task)
        candidates = await self._payable(
            [member for member in members if member.peer_id not in quarantined], task
        )
        task.notes.candidates(len(candidates))
        choice = await self._auction.choose(
            guild,
            candidates,
            files,
            task_id=task.report.task_id,
            refused=search.refused.values(),
        )
        choice = self._rotation.reorder(choice)
        bids = len(choice.ranked)
        task.notes.bids(bids)
        if len(candidates) > 1:
            best = choice.ranked[0].executor
            await task.progress(
                "bids.received", f"{bids} of {len(candidates)} bid; {best} is the best"
            )
        return choice

    async def _payable(self, members: list[Member], task: Task) -> tuple[Member, ...]:
        """Return the members that this node can pay for the task.

        Raises:
            PaymentError: It can pay none of them.
        """
        payable: list[Member] = []
        errors: list[PaymentError] = []
        for member in members:
            try:
                await self._payments.require_means(member.peer_id, task.files.manifest)
            except PaymentError as exc:
                errors.append(exc)
            else:
                payable.append(member)
        if errors and not payable:
            raise errors[0]
        return tuple(payable)


def _wanted(needs: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*WANTED, *needs)))
