"""Streaming payments for a running task."""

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
    """Incremental payments for one running task. Created by `ChannelManager.stream`.

    Amounts are cumulative, so a later payment covers an earlier one that failed. Other
    payments on the channel may be interleaved. After a restart, a new stream for the
    same task resumes where the old one stopped.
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
        self._lock: Final = trio.Lock()
        self._requested: Final[Counter[Minor]] = Counter()
        self._newest: Payment | None = None

    async def pay(self, total: Minor) -> Payment:
        """Increase the task's cumulative payment to `total`, referencing its manifest.

        Calls that arrive while a state is in flight are coalesced into the next state,
        so payments lag the work by at most one state, however small they are.

        Returns:
            The payment that covers `total`. Its amount is higher if it was coalesced
                with a larger request.

        Raises:
            PriceError: More has already been paid, or the final payment has been made.
            ZeroStateError: As `ChannelManager.pay`.
        """
        paid = self._newest
        if paid is not None and total < paid.amount:
            return await self._pay(total)
        self._requested[total] += 1
        try:
            async with self._lock:
                return await self._cover(total)
        finally:
            self._requested[total] -= 1
            if not self._requested[total]:
                del self._requested[total]

    async def _cover(self, total: Minor) -> Payment:
        newest = self._newest
        if newest is not None and newest.amount >= total:
            return newest
        coalesced = max(self._requested)
        try:
            newest = await self._pay(coalesced)
        except ZeroStateError:
            if coalesced == total:
                raise
            # Another call's amount may be the problem.
            newest = await self._pay(total)
        self._newest = newest
        return newest

    async def _pay(self, total: Minor) -> Payment:
        due = TaskPayment(self.task_id, self._manifest_sha256, total)
        return await self._payer.pay(self.channel_id, due, interim=True)

    async def finish(self, total: Minor, receipt: bytes) -> Payment:
        """Make the final payment, bringing the sum for the sealed `receipt` to `total`.

        Raises:
            PriceError: More has already been paid, or the final payment was made with a
                different amount or receipt.
            ZeroStateError: As `ChannelManager.pay`.
        """
        due = TaskPayment(self.task_id, receipt_sha256(receipt), total)
        async with self._lock:
            return await self._payer.pay(self.channel_id, due)
