"""Requester-side pool of executors for the tasks of jobs.

A single task forms a guild and dissolves it afterwards. The tasks of jobs instead lease
workers from one long-lived guild, which every available executor joins.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.errors import (
    ExecutorBusyError,
    GuildError,
    GuildNotFormedError,
    GuildNotFoundError,
    P2PError,
)
from zerostate.execution.config import MAX_WORKERS
from zerostate.execution.manifest import Manifest
from zerostate.guild import Member, Membership
from zerostate.guild.config import MAX_TTL_S
from zerostate.ids import GuildId, PeerId, TaskId
from zerostate.node.storage.history import Record
from zerostate.node.task.bids import choose, fault_of, standing_bid
from zerostate.node.task.cancellation import cancel_task
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.queue import INITIAL_BACKOFF_S, MAX_BACKOFF_S
from zerostate.node.task.rotation import Rotation
from zerostate.p2p.background import start_clean

IDLE_S: Final = 2.0
"""Time without a task after which the guild is dissolved."""

RECRUIT_INTERVAL_S: Final = 15.0
"""Interval between announcements, which recruit new and restarted executors."""

REJOIN_INTERVAL_S: Final = 2.0
"""Interval between announcements while an executor that has had a task is missing."""

SEARCH_BACKOFF: Final = (4.0, 300.0)
"""Initial and maximum interval, in seconds, between DHT searches for a second executor."""

FAULT_BACKOFF: Final = (1.0, 60.0)
"""Initial and maximum pause, in seconds, for an executor that failed an accepted task."""

POLL_INTERVAL_S: Final = 0.5
"""Interval at which waiting tasks check for reconnected executors."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(slots=True)
class _Executor:
    workers: int = 0
    """Number of workers; 0 until the executor reports it."""

    tasks: set[TaskId] = field(default_factory=set)
    failures: int = 0
    """Consecutive tasks that the executor declined or failed to complete."""

    faults: int = 0
    """Consecutive tasks that it accepted and then failed. It gets one task at a time."""

    not_before_s: float = 0.0
    failed_task: TaskId | None = None

    disk_refusal: str = ""
    """Its claim, if it has declined a task because of its disk and accepted none since."""

    def is_free(self, now_s: float) -> bool:
        workers = 1 if self.faults else max(1, self.workers)
        return len(self.tasks) < workers and now_s >= self.not_before_s


@final
@dataclass(slots=True)
class _Waiter:
    position: Callable[[], int]
    candidates: Collection[PeerId] = ()


@final
class ExecutorPool:
    """A guild of the executors with one set of capabilities, and the leases on their workers.

    The guild is formed on demand, and again if it ends.

    Args:
        wanted: Capabilities that the guild recruits.
        needs: Capabilities that an executor must offer.
    """

    def __init__(
        self,
        parts: RequesterContext,
        nursery: trio.Nursery,
        rotation: Rotation,
        *,
        wanted: tuple[str, ...],
        needs: tuple[str, ...],
    ) -> None:
        self._parts: Final = parts
        self._nursery: Final = nursery
        self._rotation: Final = rotation
        self._wanted: Final = wanted
        self._needs: Final = needs
        self._guild_id: GuildId | None = None
        self._forming: Final = trio.Lock()
        self._executors: Final[dict[PeerId, _Executor]] = {}
        self._changed = trio.Event()
        self._waiting: Final[dict[TaskId, _Waiter]] = {}
        self._used_s = 0.0
        self._recruit_at_s = math.inf

    async def acquire(
        self,
        task_id: TaskId,
        manifest: Manifest,
        *,
        passed_over: Collection[PeerId],
        failed_on: Collection[str] = (),
        timeout_s: float,
        deadline_s: float,
        position: Callable[[], int],
        on_wait: Callable[[str], Awaitable[None]],
        on_absence: Callable[[str], Awaitable[None]] | None = None,
    ) -> tuple[Membership, PeerId]:
        """Lease a worker of the best free executor. The caller must call `release`.

        Args:
            task_id: The task that holds the lease.
            manifest: The task's terms.
            passed_over: Executors that have rejected the task.
            failed_on: Executors that have failed its input; see `_for_retry`.
            timeout_s: How long to wait while there is no suitable executor at all.
            deadline_s: Time on the trio clock until which to wait for a busy one.
            position: Returns the number of tasks ahead, which have the first choice.
            on_wait: Called with the reason before each wait for a busy executor.
            on_absence: The same, while no executor is known to be connected.

        Raises:
            GuildNotFormedError: No suitable executor is connected.
            ExecutorBusyError: No worker became free in time.
        """
        waiter = self._waiting[task_id] = _Waiter(position)
        absent_until_s = trio.current_time() + timeout_s
        try:
            while True:
                if on_absence is not None and self._lacks_executors():
                    await on_absence("no known executor is connected")
                await trio.lowlevel.checkpoint_if_cancelled()
                guild = self._open_guild() or await self._guild(absent_until_s)
                changed, now_s = self._changed, trio.current_time()
                candidates = self._candidates(guild, manifest, passed_over)
                if failed_on:
                    candidates = self._for_retry(candidates, failed_on)
                waiter.candidates = candidates
                for peer_id in candidates:
                    executor = self._executors.setdefault(peer_id, _Executor())
                    if executor.is_free(now_s) and self._has_turn(waiter, peer_id):
                        executor.tasks.add(task_id)
                        return guild, peer_id
                if candidates:
                    absent_until_s = now_s + timeout_s
                    reason = self._explain(candidates, timeout_s)
                    if now_s >= deadline_s:
                        raise ExecutorBusyError(reason)
                    await on_wait(reason)
                elif now_s >= absent_until_s:
                    raise GuildNotFormedError(self._explain([], timeout_s))
                else:
                    self._recruit_soon()
                with trio.move_on_after(POLL_INTERVAL_S):
                    await changed.wait()
        finally:
            del self._waiting[task_id]
            self._used_s = trio.current_time()
            if any(each.is_free(self._used_s) for each in self._executors.values()):
                self._wake()  # the next task may have left that worker to this one

    def acquire_idle(
        self, task_id: TaskId, manifest: Manifest, among: Collection[PeerId]
    ) -> tuple[Membership, PeerId] | None:
        """Lease a free worker of a healthy executor without waiting; see `acquire`."""
        if (guild := self._open_guild()) is None:
            return None
        for peer_id in self._candidates(guild, manifest, ()):
            executor = self._executors.get(peer_id, _Executor())
            is_idle = executor.is_free(trio.current_time()) and not executor.faults
            if peer_id in among and is_idle:
                self._executors.setdefault(peer_id, executor).tasks.add(task_id)
                return guild, peer_id
        return None

    def _lacks_executors(self) -> bool:
        connected, history = self._parts.peers.connected(), self._parts.history
        if (guild := self._open_guild()) is not None:
            capable = filter(self._is_capable, guild.members)
            return connected.isdisjoint(member.peer_id for member in capable)
        # Before its first task, a requester does not know which peers are executors.
        return all(len(history) and history.of(each) == Record() for each in connected)

    def _has_turn(self, waiter: _Waiter, peer_id: PeerId) -> bool:
        """Return whether no task ahead of `waiter` is waiting for the executor."""
        position = waiter.position()
        return not any(
            peer_id in other.candidates and other.position() < position
            for other in self._waiting.values()
        )

    def _explain(self, candidates: list[PeerId], timeout_s: float) -> str:
        """Describe why no worker is available, naming at most one full disk."""
        peers = self._parts.peers
        connected = peers.connected()
        refusals = {
            peer_id: f"an executor declined because of its disk: {executor.disk_refusal}"
            for peer_id, executor in self._executors.items()
            if executor.disk_refusal and peer_id in connected
        }
        reasons = [next(iter(refusals.values()), ""), peers.health.describe_skew()]
        if busy := len(set(candidates) - refusals.keys()):
            other = " other" if refusals else ""
            reasons.append(
                f"all{other} eligible executors are busy ({busy} for this task)"
            )
        return "; ".join(filter(None, reasons)) or (
            f"no executor that offers {', '.join(self._needs)} has been connected for"
            f" {timeout_s:.0f} s"
        )

    def set_disk_refusal(self, peer_id: PeerId, claim: str) -> None:
        self._executors.setdefault(peer_id, _Executor()).disk_refusal = claim

    def _for_retry(
        self, candidates: list[PeerId], failed_on: Collection[str]
    ) -> list[PeerId]:
        """Return the candidates that are least likely to fail an input again.

        A broken executor is always free, so a retry must wait for a busy, healthy one.
        """

        def risk(peer_id: PeerId) -> tuple[bool, bool]:
            executor = self._executors.get(peer_id)
            return bool(executor and executor.faults), peer_id in failed_on

        lowest = min(map(risk, candidates), default=None)
        return [peer_id for peer_id in candidates if risk(peer_id) == lowest]

    def set_workers(self, peer_id: PeerId, workers: int) -> None:
        """Record the number of workers that a leased executor accepted with; 0 if unknown."""
        executor = self._executors.setdefault(peer_id, _Executor())
        executor.disk_refusal = ""
        if 0 < workers != executor.workers:
            executor.workers = min(workers, MAX_WORKERS)
            self._wake()

    def is_established(self, peer_id: PeerId) -> bool:
        """Return whether the executor has completed its join.

        A direct request could overtake the response to the join.
        """
        executor = self._executors.get(peer_id)
        return executor is not None and executor.workers > 0 and not executor.failures

    def release(self, task_id: TaskId, peer_id: PeerId, *, has_failed: bool) -> None:
        """End a lease, if it exists. An executor that `has_failed` is retried with backoff."""
        executor = self._executors.get(peer_id)
        if executor is None or task_id not in executor.tasks:
            return
        executor.tasks.remove(task_id)
        self._used_s = trio.current_time()
        if has_failed:
            backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
            executor.not_before_s = self._used_s + backoff.delay_s(executor.failures)
            executor.failures += 1
            executor.failed_task = task_id
        else:
            executor.failures = 0
        self._wake()

    def finish(self, task_id: TaskId, peer_id: PeerId, *, has_failed: bool) -> None:
        """End the lease of an accepted task, and pause an executor that `has_failed` it."""
        executor = self._executors.get(peer_id)
        if executor is None or task_id not in executor.tasks:
            return
        self.release(task_id, peer_id, has_failed=has_failed)
        if has_failed:
            pause_s = Backoff(*FAULT_BACKOFF).delay_s(executor.faults)
            executor.not_before_s = trio.current_time() + pause_s
            executor.failed_task = None
        executor.faults = executor.faults + 1 if has_failed else 0

    def resume(self, task_id: TaskId) -> None:
        """End the backoff of the executor that declined a task and now has a free worker."""
        for executor in self._executors.values():
            if executor.failed_task == task_id:
                executor.not_before_s = 0.0
                self._wake()

    def cancel_soon(self, task_id: TaskId, peer_id: PeerId) -> None:
        """Stop a task on its executor, in the background; best effort."""
        if peer_id in self._parts.peers.connected():
            self._nursery.start_soon(cancel_task, self._parts.peers, task_id, peer_id)

    def _candidates(
        self, guild: Membership, manifest: Manifest, passed_over: Collection[PeerId]
    ) -> list[PeerId]:
        """Return the connected executors within the task's terms, the best free one first.

        If there are none, return the others, whose rejection then reports their price.
        """
        connected = self._parts.peers.connected() - self._parts.history.quarantined()
        bids = [
            standing_bid(member, manifest)
            for member in guild.members
            if self._is_capable(member)
            and member.peer_id in connected
            and member.peer_id not in passed_over
        ]
        eligible = [bid for bid in bids if fault_of(bid, manifest, 0) is None]
        # Ranking is costly, and during a job nearly all executors are busy.
        now_s, unused = trio.current_time(), _Executor()
        free = (
            bid
            for bid in eligible
            if self._executors.get(bid.executor, unused).is_free(now_s)
        )
        ranking = choose(free, self._parts.history.reliability, manifest, now_ns=0)
        ranked = self._rotation.reorder(ranking).ranked
        ordered = (*ranked, *eligible) or bids
        return list(dict.fromkeys(bid.executor for bid in ordered))

    def _is_capable(self, member: Member) -> bool:
        return set(self._needs) <= set(member.capabilities)

    def _open_guild(self) -> Membership | None:
        if self._guild_id is not None:
            with suppress(GuildNotFoundError):
                return self._parts.guilds.membership(self._guild_id)
        return None

    async def _guild(self, until_s: float) -> Membership:
        guilds = self._parts.guilds
        async with self._forming:
            if (guild := self._open_guild()) is not None:
                return guild
            guild = await guilds.create(
                wanted=self._wanted,
                members=1,
                max_members=guilds.max_members,
                ttl_s=MAX_TTL_S,
                needs=self._needs,
                passed_over=self._parts.history.quarantined(),
                timeout_s=max(POLL_INTERVAL_S, until_s - trio.current_time()),
            )
            self._guild_id = guild.guild_id
            start_clean(self._nursery, self._maintain, guild.guild_id)
            return guild

    async def _maintain(self, guild_id: GuildId) -> None:
        """Recruit executors and report joins until the guild is idle or ends."""
        guilds = self._parts.guilds
        self._recruit_at_s = trio.current_time() + RECRUIT_INTERVAL_S
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._search, guild_id)
            with suppress(GuildError):
                view = guilds.show(guild_id)
                while view.state == "open" and not self._is_idle():
                    if trio.current_time() >= self._recruit_at_s:
                        self._recruit_at_s = trio.current_time() + RECRUIT_INTERVAL_S
                        nursery.start_soon(self._recruit, guild_id)
                    self._recruit_missing()
                    with trio.move_on_after(POLL_INTERVAL_S):
                        view = await guilds.wait_changed(guild_id, version=view.version)
                        self._wake()
            guilds.dissolve_soon(guild_id)
            for peer_id, executor in tuple(self._executors.items()):
                if not executor.tasks:
                    del self._executors[peer_id]
            nursery.cancel_scope.cancel()

    async def _search(self, guild_id: GuildId) -> None:
        """Search the DHT while tasks wait for a single executor.

        That may be the node's local executor, which completes the formation before its
        search begins.
        """
        guilds, peers = self._parts.guilds, self._parts.peers
        backoff = Backoff(*SEARCH_BACKOFF)
        with suppress(GuildError):
            while True:
                await trio.sleep(backoff.next_s())
                if any(len(each.candidates) == 1 for each in self._waiting.values()):
                    connected = peers.connected()
                    await guilds.dial_providers(guild_id)
                    if peers.connected() - connected:
                        self._recruit_soon()

    async def _recruit(self, guild_id: GuildId) -> None:
        try:
            await self._parts.guilds.recruit(guild_id)
        except (GuildError, P2PError) as exc:
            _logger.info("failed to announce %s: %s", guild_id, exc)

    def _recruit_missing(self) -> None:
        """Announce more often while an executor is away, since it leaves the guild.

        The creator may list it as a member for much longer, so it counts as missing
        until it has accepted another task.
        """
        connected = self._parts.peers.connected()
        for peer_id, executor in self._executors.items():
            if peer_id not in connected or executor.failures:
                soon_s = trio.current_time() + REJOIN_INTERVAL_S
                self._recruit_at_s = min(self._recruit_at_s, soon_s)

    def _recruit_soon(self) -> None:
        self._recruit_at_s = min(self._recruit_at_s, trio.current_time() + IDLE_S)

    def _is_idle(self) -> bool:
        is_leased = any(executor.tasks for executor in self._executors.values())
        is_recent = trio.current_time() < self._used_s + IDLE_S
        return not (self._waiting or is_leased or is_recent)

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
