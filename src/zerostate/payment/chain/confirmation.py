"""Waits until a transaction is confirmed, and notices if it vanishes."""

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
from zerostate.payment.chain.sender import ChainParts, TransactionSender, refusal_reason

WATCHED_BLOCKS: Final = 256
"""Confirmed transactions are checked again for this many blocks: an hour of
Ethereum."""

MISSING_SIGHTINGS: Final = 10
"""How often in a row a nonce must be found used, without a receipt, until we conclude
that another transaction used it. A block may come between the two requests, and several
nodes may answer for one address, some of them a few blocks behind."""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _Wait:
    """The progress of one call of `confirm`."""

    sent_s: float
    seen: TxReceipt | None = None
    missing: int = 0


@final
class Confirmer:
    """Waits for the transactions of one sender."""

    def __init__(self, parts: ChainParts, sender: TransactionSender) -> None:
        self._node = parts.node
        self._journal = parts.journal
        self._key = parts.key
        self._config = parts.config
        self._sender = sender
        self._waits: Counter[TxHash] = Counter()
        self._unwaited: dict[TxHash, float] = {}
        """Transactions that no call waits for, and when each was last sent with a new
        fee."""

        self._moves = 0

    @property
    def reorganisations(self) -> int:
        """How often a block with one of our transactions was dropped."""
        return self._moves + self._sender.drops

    async def confirm(self, tx_hash: TxHash, timeout_s: float, depth: int) -> TxReceipt:
        """Wait as `Chain.confirm` describes."""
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
        wait = _Wait(trio.current_time())
        problem = "it is not in a block yet"
        with trio.move_on_after(timeout_s):
            while True:
                try:
                    receipt = await self._look(family, wait, depth)
                except ChainUnreachableError as exc:
                    problem = str(exc)
                else:
                    if receipt is not None:
                        return await self._judge(family[-1], receipt)
                    if wait.seen is not None:
                        problem = f"block {wait.seen.block.number} is not confirmed"
                await trio.sleep(self._config.poll_s)
                family = await self._family(tx_hash)
        raise NotConfirmedError(f"{tx_hash} after {timeout_s:g} s: {problem}")

    async def vanished(self) -> tuple[TxHash, ...]:
        """Return vanished transactions, as `Chain.vanished` describes."""
        head = await self._node.head()
        first = max(0, head.block.number - WATCHED_BLOCKS)
        confirmed = await self._sender.with_journal(
            self._journal.confirmed_since, first
        )
        gone = [sent for sent in confirmed if await self._is_gone(sent)]
        for sent in gone:
            await self._restore(sent)
        await self._maintain_others(head)
        return self._sender.take_dropped()

    async def _maintain_others(self, head: Head) -> None:
        """Do what `confirm` does, for transactions that no call waits for."""
        pending = await self._sender.with_journal(self._journal.pending)
        left = [sent for sent in pending if sent.first_hash not in self._waits]
        now_s = trio.current_time()
        self._unwaited = {
            sent.first_hash: self._unwaited.get(sent.first_hash, now_s) for sent in left
        }
        if not left:
            return
        await self._sender.submit_missing()
        used = await self._node.nonce(self._key.address, pending=False)
        for sent in left:
            if sent.nonce < used:
                await self._save_if_confirmed(sent.first_hash, head)
            elif now_s - self._unwaited[sent.first_hash] >= self._config.stuck_after_s:
                self._unwaited[sent.first_hash] = now_s
                await self._raise_fee(sent)

    async def _save_if_confirmed(self, first_hash: TxHash, head: Head) -> None:
        family = await self._sender.with_journal(self._journal.family, first_hash)
        receipt = await self._receipt(family)
        if receipt is None or not await self._is_confirmed(
            receipt, head, self._config.confirmations
        ):
            return
        # A waiting call would take confirmed and missing for a reorganisation.
        if first_hash not in self._waits:
            await self._save_confirmed(family, receipt)

    async def _look(
        self, family: tuple[SentTx, ...], wait: _Wait, depth: int
    ) -> TxReceipt | None:
        confirmed = [sent for sent in family if sent.status is TxStatus.CONFIRMED]
        head = await self._node.head()
        receipt = await self._receipt(family)
        if receipt is None:
            if confirmed:
                await self._restore(confirmed[0])
                raise ReorganisedError(
                    f"{confirmed[0].tx_hash} was confirmed, and is not in a block any more"
                )
            await self._pursue(family, wait)
            return None
        if wait.seen is not None and wait.seen.block != receipt.block:
            self._moves += 1
            _log.warning("%s has moved to another block", receipt.tx_hash)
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

    async def _pursue(self, family: tuple[SentTx, ...], wait: _Wait) -> None:
        newest = family[-1]
        if wait.seen is not None:
            self._moves += 1
            _log.warning("%s is not in a block any more", newest.tx_hash)
            wait.seen = None
            if not await self._sender.fill_below(newest):
                await self._sender.send_again(newest)
            return
        used = await self._node.nonce(self._key.address, pending=False)
        if used > newest.nonce:
            wait.missing += 1
            if wait.missing >= MISSING_SIGHTINGS:
                await self._sender.with_journal(self._journal.lost, newest.first_hash)
                raise ChainError(
                    f"{newest.first_hash}: another transaction with nonce "
                    f"{newest.nonce} took its place"
                )
            return
        await self._sender.send_if_unanswered(newest)
        if trio.current_time() - wait.sent_s < self._config.stuck_after_s:
            return
        wait.sent_s = trio.current_time()
        if await self._sender.fill_below(newest):
            return
        pending = await self._sender.with_journal(self._journal.pending)
        below = [sent for sent in pending if used <= sent.nonce < newest.nonce]
        # Until those are in a block, no fee gets this one into a block.
        for sent in below or [newest]:
            if sent is newest or sent.first_hash not in self._waits:
                await self._raise_fee(sent)

    async def _raise_fee(self, sent: SentTx) -> None:
        """Raise the fee of a stuck transaction, or send it again at the limit."""
        family = await self._sender.with_journal(self._journal.family, sent.first_hash)
        may_rise = len(family) <= self._config.max_replacements
        if not (may_rise and await self._sender.replace(sent)):
            await self._sender.send_again(sent)

    async def _judge(self, sent: SentTx, receipt: TxReceipt) -> TxReceipt:
        if receipt.succeeded:
            return receipt
        reason = await refusal_reason(self._node, self._key, sent.request)
        raise TransactionRevertedError(
            reason, f"{receipt.tx_hash} in block {receipt.block.number} was refused"
        )

    async def _receipt(self, family: tuple[SentTx, ...]) -> TxReceipt | None:
        # The newest is the most likely one.
        for sent in reversed(family):
            receipt = await self._node.receipt(sent.tx_hash)
            if receipt is not None:
                return receipt
        return None

    async def _family(self, tx_hash: TxHash) -> tuple[SentTx, ...]:
        family = await self._sender.with_journal(self._journal.of, tx_hash)
        if not family:
            raise ChainError(f"{tx_hash} was not sent from here")
        return family

    async def _is_gone(self, sent: SentTx) -> bool:
        receipt = await self._node.receipt(sent.tx_hash)
        if receipt is None:
            return True
        if receipt.block != sent.block:
            # It was dropped and is in another block now, which is fine.
            await self._sender.with_journal(
                self._journal.confirmed, sent, receipt.block
            )
        return False

    async def _restore(self, sent: SentTx) -> None:
        await self._sender.restore(sent)
        await self._sender.send_again(sent)
