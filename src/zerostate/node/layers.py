"""What one peer is made of: the parts that its control socket and its health page use."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from zerostate.clock import Clock
from zerostate.guild import GuildService
from zerostate.node.channels import Payments
from zerostate.node.storage.archive import TaskArchive
from zerostate.node.storage.bans import Bans
from zerostate.node.storage.earnings import Earnings
from zerostate.node.storage.pending_tasks import BegunTasks
from zerostate.node.task.payment import Debts
from zerostate.node.task.requester import Requester
from zerostate.p2p import PeerNode
from zerostate.p2p.background import Upkeep


@dataclass(frozen=True, slots=True, kw_only=True)
class Layers:
    """The layers of one peer, wired."""

    peers: PeerNode
    clock: Clock

    bans: Bans
    """With whom it has nothing to do for now."""

    guilds: GuildService
    requester: Requester

    archive: TaskArchive
    """What is kept of its tasks."""

    begun: BegunTasks
    """Which of them have not ended."""

    payments: Payments

    debts: Debts
    """What it still has to pay for its tasks; somebody has to run it."""

    earnings: Earnings | None
    """What its own work is paid; None if it runs no tasks. Somebody has to run it."""

    upkeep: Upkeep
    """Runs what has to be done in the background."""

    counts: Sequence[Callable[[], Mapping[str, int]]]
    """Each reports what went wrong, or is still to be done, about money."""

    def payment_counts(self) -> Mapping[str, int]:
        """Return what all of `counts` report."""
        return {name: n for each in self.counts for name, n in each().items()}
