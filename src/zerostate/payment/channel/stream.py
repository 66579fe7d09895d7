"""Pays for a task while it runs."""

from collections import Counter
from typing import Final, final

import trio

from zerostate.errors import ZeroStateError
from zerostate.evidence.channel_update import TaskPayment
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.channel.payer import Payer
from zerostate.payment.model import Payment
from zerostate.units import Minor


@final
class PaymentStream:
    """The payments for one running task. Made by `ChannelManager.stream`.

    Each payment contains the total so far, so a later one makes up for one that failed.
    Other payments on the channel may come in between. After a restart, a new stream for
    the same task continues.
    """

    def __init__(
        self,
        payer: Payer,
        channel_id: ChannelId,
        *,
        task_id: TaskId,
        manifest_sha256: str,
    ) -> None:
        self._payer: Final = payer
        self._manifest_sha256: Final = manifest_sha256
        self.channel_id: Final = channel_id
        self.task_id: Final = task_id
        self._turn: Final = trio.Lock()
        self._requested: Final[Counter[Minor]] = Counter()
        self._newest: Payment | None = None

    async def pay(self, total: Minor) -> Payment:
        """Pay until the task has been paid `total`; the state names its manifest.

        Calls that wait while a state is in flight are paid together by the next one. So
        payments never lag behind the work by more than one state, however small they
        are.

        Returns:
            The payment that covers `total`. Its amount is higher if another call needed
            more.

        Raises:
            PriceError: More was paid already, or the task's final payment was made.
            ZeroStateError: As `ChannelManager.pay`.
        """
        paid = self._newest
        if paid is not None and total < paid.amount:
            return await self._pay(total)
        self._requested[total] += 1
        try:
            async with self._turn:
                return await self._cover(total)
        finally:
            self._requested[total] -= 1
            if not self._requested[total]:
                del self._requested[total]

    async def _cover(self, total: Minor) -> Payment:
        newest = self._newest
        if newest is not None and newest.amount >= total:
            return newest
        together = max(self._requested)
        try:
            newest = await self._pay(together)
        except ZeroStateError:
            if together == total:
                raise
            # Another call's amount may be the problem.
            newest = await self._pay(total)
        self._newest = newest
        return newest

    async def _pay(self, total: Minor) -> Payment:
        due = TaskPayment(self.task_id, self._manifest_sha256, total)
        return await self._payer.pay(self.channel_id, due, interim=True)

    async def finish(self, total: Minor, receipt: bytes) -> Payment:
        """Pay the rest of `total` for the sealed `receipt`. This is the last payment.

        Raises:
            PriceError: More was paid already, or the final payment was made with
                another amount or receipt.
            ZeroStateError: As `ChannelManager.pay`.
        """
        due = TaskPayment(self.task_id, receipt_sha256(receipt), total)
        async with self._turn:
            return await self._payer.pay(self.channel_id, due)
