"""The components of a running node, as used by the control API and the health server."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass

from zerostate.clock import Clock
from zerostate.guild import GuildService
from zerostate.ids import PeerId
from zerostate.node.account import AccountMonitor
from zerostate.node.channels import Payments
from zerostate.node.duplicates import DuplicateIdentities
from zerostate.node.group.service import Group
from zerostate.node.spans import SpanReturns
from zerostate.node.storage.archive import TaskArchive
from zerostate.node.storage.bans import Bans
from zerostate.node.storage.earnings import Earnings
from zerostate.node.storage.pending_tasks import PendingTaskStore
from zerostate.node.task.executing import ExecutingTasks
from zerostate.node.task.executor_health import ExecutorHealth
from zerostate.node.task.payment import Debts
from zerostate.node.task.requester import Requester
from zerostate.p2p import PeerNode
from zerostate.p2p.background import Supervisor


@dataclass(frozen=True, slots=True, kw_only=True)
class Layers:
    peers: PeerNode
    clock: Clock

    bans: Bans

    group: Group | None = None
    """The private group, if any. On a member, the caller must start `Group.follow`."""

    duplicates: DuplicateIdentities
    """The caller must start `DuplicateIdentities.run`."""

    guilds: GuildService
    requester: Requester

    archive: TaskArchive

    pending: PendingTaskStore

    payments: Payments

    account: AccountMonitor
    """The caller must start `AccountMonitor.run`."""

    debts: Debts
    """Outstanding payments for submitted tasks. The caller must start `Debts.run`."""

    earnings: Earnings | None
    """Payments due for executed tasks; None on a non-executor. The caller must start `Earnings.run`.
    """

    executing: ExecutingTasks | None = None
    """The tasks running for other peers; None on a non-executor."""

    executor_health: ExecutorHealth | None = None

    finish_tasks: Callable[[], Awaitable[None]] | None = None
    """`Executor.drain`; None on a non-executor."""

    upkeep: Supervisor

    spans: SpanReturns

    counts: Sequence[Callable[[], Mapping[str, int]]]
    """Sources of payment-related counters."""

    def payment_counts(self) -> Mapping[str, int]:
        return {name: n for source in self.counts for name, n in source().items()}

    def peer_names(self) -> dict[PeerId, str]:
        """Return the names in the private group, or else those that executors claim."""
        return self.spans.peer_names.all()
