"""Transaction confirmation, fee bumping and reorg detection."""

import logging
from collections import Counter
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import (
    ChainError,
    ChainUnreachableError,
    NotConfirmedError,
    ReorganisedError,
    TransactionRevertedError,
)
from zerostate.payment.chain.journal import SentTx, TxStatus
from zerostate.payment.chain.model import Head, TxHash, TxReceipt
from zerostate.payment.chain.sender import (
    SenderContext,
    TransactionSender,
    revert_reason,
)

WATCHED_BLOCKS: Final = 256
"""Depth to which confirmed transactions are rechecked: about an hour on Ethereum."""

LOST_AFTER_POLLS: Final = 10
"""Consecutive polls with a used nonce but no receipt before a transaction is lost.

One poll is not conclusive: a block may arrive between the two requests, and a
load-balanced node may lag by a few blocks.
"""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _WaitState:
    sent_s: float
    seen: TxReceipt | None = None
    missing: int = 0


@final
class Confirmer:
    def __init__(self, ctx: SenderContext, sender: TransactionSender) -> None:
        self._node = ctx.node
        self._journal = ctx.journal
        self._key = ctx.key
        self._config = ctx.config
        self._sender = sender
        self._waits: Counter[TxHash] = Counter()
        self._unwaited: dict[TxHash, float] = {}
        """Time of the last fee bump of each pending transaction that has no waiter."""

        self._moves = 0

    @property
    def reorganisations(self) -> int:
        """Number of reorgs that dropped one of our transactions."""
        return self._moves + self._sender.drops

    async def confirm(self, tx_hash: TxHash, timeout_s: float, depth: int) -> TxReceipt:
        family = await self._family(tx_hash)
        first_hash = family[0].first_hash
        self._waits[first_hash] += 1
        try:
            return await self._wait_for(tx_hash, family, timeout_s, depth)
        finally:
            self._waits[first_hash] -= 1
            if not self._waits[first_hash]:
                del self._waits[first_hash]

    async def _wait_for(
        self, tx_hash: TxHash, family: tuple[SentTx, ...], timeout_s: float, depth: int
    ) -> TxReceipt:
        wait = _WaitState(trio.current_time())
        problem = "not mined yet"
        with trio.move_on_after(timeout_s):
            while True:
                try:
                    receipt = await self._poll(family, wait, depth)
                except ChainUnreachableError as exc:
                    problem = str(exc)
                else:
                    if receipt is not None:
                        return await self._require_success(family[-1], receipt)
                    if wait.seen is not None:
                        problem = f"block {wait.seen.block.number} is not confirmed"
                await trio.sleep(self._config.poll_s)
                family = await self._family(tx_hash)
        raise NotConfirmedError(
            f"{tx_hash} was not confirmed within {timeout_s:g} s: {problem}"
        )

    async def vanished(self) -> tuple[TxHash, ...]:
        head = await self._node.head()
        first = max(0, head.block.number - WATCHED_BLOCKS)
        confirmed = await self._sender.with_journal(
            self._journal.confirmed_since, first
        )
        dropped = [sent for sent in confirmed if await self._is_dropped(sent)]
        for sent in dropped:
            await self._restore(sent)
        await self._maintain_unwaited(head)
        return self._sender.take_dropped()

    async def _maintain_unwaited(self, head: Head) -> None:
        """Resend, bump and confirm pending transactions that have no waiter."""
        pending = await self._sender.with_journal(self._journal.pending)
        unwaited = [sent for sent in pending if sent.first_hash not in self._waits]
        now_s = trio.current_time()
        self._unwaited = {
            sent.first_hash: self._unwaited.get(sent.first_hash, now_s)
            for sent in unwaited
        }
        if not unwaited:
            return
        await self._sender.submit_missing()
        used = await self._node.nonce(self._key.address, pending=False)
        for sent in unwaited:
            if sent.nonce < used:
                await self._save_if_confirmed(sent.first_hash, head)
            elif now_s - self._unwaited[sent.first_hash] >= self._config.stuck_after_s:
                self._unwaited[sent.first_hash] = now_s
                await self._bump_fee(sent)

    async def _save_if_confirmed(self, first_hash: TxHash, head: Head) -> None:
        family = await self._sender.with_journal(self._journal.family, first_hash)
        receipt = await self._receipt(family)
        if receipt is None or not await self._is_confirmed(
            receipt, head, self._config.confirmations
        ):
            return
        # A waiter would mistake "confirmed, but no receipt" for a reorg.
        if first_hash not in self._waits:
            await self._save_confirmed(family, receipt)

    async def _poll(
        self, family: tuple[SentTx, ...], wait: _WaitState, depth: int
    ) -> TxReceipt | None:
        confirmed = [sent for sent in family if sent.status is TxStatus.CONFIRMED]
        head = await self._node.head()
        receipt = await self._receipt(family)
        if receipt is None:
            if confirmed:
                await self._restore(confirmed[0])
                raise ReorganisedError(
                    f"{confirmed[0].tx_hash} was confirmed, then dropped by a reorg"
                )
            await self._handle_unmined(family, wait)
            return None
        if wait.seen is not None and wait.seen.block != receipt.block:
            self._moves += 1
            _log.warning("%s was moved to another block by a reorg", receipt.tx_hash)
        wait.seen, wait.missing = receipt, 0
        if not await self._is_confirmed(receipt, head, depth):
            return None
        await self._save_confirmed(family, receipt)
        return receipt

    async def _is_confirmed(self, receipt: TxReceipt, head: Head, depth: int) -> bool:
        number = receipt.block.number
        if head.block.number - number + 1 < depth:
            return False
        return await self._node.block_hash(number) == receipt.block.hash

    async def _save_confirmed(
        self, family: tuple[SentTx, ...], receipt: TxReceipt
    ) -> None:
        (sent,) = (sent for sent in family if sent.tx_hash == receipt.tx_hash)
        await self._sender.with_journal(self._journal.confirmed, sent, receipt.block)

    async def _handle_unmined(
        self, family: tuple[SentTx, ...], wait: _WaitState
    ) -> None:
        newest = family[-1]
        if wait.seen is not None:
            self._moves += 1
            _log.warning("%s was dropped by a reorg", newest.tx_hash)
            wait.seen = None
            if not await self._sender.fill_nonce_gap(newest):
                await self._sender.resend(newest)
            return
        used = await self._node.nonce(self._key.address, pending=False)
        if used > newest.nonce:
            wait.missing += 1
            if wait.missing >= LOST_AFTER_POLLS:
                await self._sender.with_journal(self._journal.lost, newest.first_hash)
                raise ChainError(
                    f"{newest.first_hash} was replaced by another transaction with "
                    f"nonce {newest.nonce}"
                )
            return
        await self._sender.resend_if_unacknowledged(newest)
        if trio.current_time() - wait.sent_s < self._config.stuck_after_s:
            return
        wait.sent_s = trio.current_time()
        if await self._sender.fill_nonce_gap(newest):
            return
        pending = await self._sender.with_journal(self._journal.pending)
        below = [sent for sent in pending if used <= sent.nonce < newest.nonce]
        # No fee can get this transaction mined before those with lower nonces.
        for sent in below or [newest]:
            if sent is newest or sent.first_hash not in self._waits:
                await self._bump_fee(sent)

    async def _bump_fee(self, sent: SentTx) -> None:
        """Bump a stuck transaction's fee, or resend it if the fee is at its limit."""
        family = await self._sender.with_journal(self._journal.family, sent.first_hash)
        can_bump = len(family) <= self._config.max_replacements
        if not (can_bump and await self._sender.replace(sent)):
            await self._sender.resend(sent)

    async def _require_success(self, sent: SentTx, receipt: TxReceipt) -> TxReceipt:
        if receipt.succeeded:
            return receipt
        reason = await revert_reason(self._node, self._key, sent.request)
        raise TransactionRevertedError(
            reason, f"{receipt.tx_hash} reverted in block {receipt.block.number}"
        )

    async def _receipt(self, family: tuple[SentTx, ...]) -> TxReceipt | None:
        # The latest replacement is the most likely to have been mined.
        for sent in reversed(family):
            receipt = await self._node.receipt(sent.tx_hash)
            if receipt is not None:
                return receipt
        return None

    async def _family(self, tx_hash: TxHash) -> tuple[SentTx, ...]:
        family = await self._sender.with_journal(self._journal.of, tx_hash)
        if not family:
            raise ChainError(f"{tx_hash} is not in this account's transaction journal")
        return family

    async def _is_dropped(self, sent: SentTx) -> bool:
        receipt = await self._node.receipt(sent.tx_hash)
        if receipt is None:
            return True
        if receipt.block != sent.block:
            # A reorg moved it to another block; record the new one.
            await self._sender.with_journal(
                self._journal.confirmed, sent, receipt.block
            )
        return False

    async def _restore(self, sent: SentTx) -> None:
        await self._sender.restore(sent)
        await self._sender.resend(sent)
