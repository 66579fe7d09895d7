"""Dependency containers for the requester and the executor."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import trio

from zerostate.clock import Clock, SystemClock
from zerostate.evidence.identity import Identity
from zerostate.execution.runner import TaskRunner
from zerostate.guild import GuildService
from zerostate.node.storage.archive import TaskArchive
from zerostate.node.storage.earnings import Earnings
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.storage.pending_tasks import PendingTaskStore
from zerostate.node.task.admission import ExecutorTerms
from zerostate.node.task.availability import ExecutorChecks
from zerostate.node.task.content_cache import ContentCache
from zerostate.node.task.payment import Debts, TaskPayments
from zerostate.node.task.results import ResultOutbox
from zerostate.node.tracing import NodeTracer, TaskTraces
from zerostate.p2p import Message, PeerNode


@dataclass(frozen=True, slots=True, kw_only=True)
class RequesterContext:
    peers: PeerNode
    guilds: GuildService
    identity: Identity
    payments: TaskPayments
    debts: Debts
    history: ExecutorHistory
    archive: TaskArchive
    pending: PendingTaskStore
    clock: Clock
    tracer: NodeTracer

    traces: TaskTraces = field(default_factory=TaskTraces)

    background: trio.Nursery | None = None
    """Runs the guild that jobs share. Without it, each of their tasks forms a guild."""

    checks: ExecutorChecks | None = None

    @property
    def continues(self) -> Callable[[Message], bool]:
        """A predicate that tests whether an executor's message belongs to the task's trace."""
        return partial(self.traces.matches_message, self.peers.peer_id)


@dataclass(frozen=True, slots=True, kw_only=True)
class ExecutorContext:
    peers: PeerNode
    guilds: GuildService
    runner: TaskRunner
    terms: ExecutorTerms

    earnings: Earnings

    results: ResultOutbox

    clock: Clock = field(default_factory=SystemClock)

    tracer: NodeTracer = field(default_factory=NodeTracer)

    contents: ContentCache | None = None
    """Cache of modules and files. Without it, every task transfers them."""
