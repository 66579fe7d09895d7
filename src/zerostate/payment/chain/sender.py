"""Transaction signing, nonce assignment and fee replacement.

Each account has one sender, which assigns nonces under a lock and journals every
transaction before sending it. It is independent of the contract.
"""

import logging
import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final, TypeVar, final

import trio

from zerostate.errors import (
    ChainError,
    ChainUnreachableError,
    InsufficientGasError,
    TransactionRevertedError,
)
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.chain.config import ChainConfig
from zerostate.payment.chain.journal import Journal, SentTx, TxStatus
from zerostate.payment.chain.model import TxHash
from zerostate.payment.chain.node import Node, SendOutcome
from zerostate.payment.chain.transactions import (
    Fees,
    TxRequest,
    bumped_fees,
    initial_fees,
    sign_transaction,
)

MAX_GAS: Final = 3_000_000
"""Maximum gas limit of a transaction; deploying the contract takes 1.8 million."""

MAX_NONCE_TRIES: Final = 3
"""Nonces to try when another program is using the same key concurrently."""

_log: Final = logging.getLogger(__name__)
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class SenderContext:
    node: Node
    journal: Journal
    key: EthKey
    chain_id: int
    """The chain id reported by the node."""

    config: ChainConfig


@final
class TransactionSender:
    """Signer and sender of one account's transactions.

    Attributes:
        drops: Number of confirmed transactions dropped by reorgs.
    """

    def __init__(self, ctx: SenderContext) -> None:
        self._node = ctx.node
        self._journal = ctx.journal
        self._key = ctx.key
        self._chain_id = ctx.chain_id
        self._config = ctx.config
        self._sending = trio.Lock()
        self._journal_lock = trio.Lock()
        # Bounded by the journal's retention limit.
        self._dropped: dict[TxHash, None] = {}
        self._unacknowledged: set[TxHash] = set()
        """Journaled transactions that the node has not acknowledged."""

        self.drops = 0

    async def submit(
        self,
        request: TxRequest,
        *,
        may_use_reserve: bool,
        once: bool = False,
        extra_gas: int = 0,
    ) -> TxHash:
        """Sign, journal and send a transaction, and return its hash.

        A timeout after journaling is not an error; `resend_if_unacknowledged` resends the
        transaction. If this method raises, nothing was sent.

        Args:
            may_use_reserve: Allow the balance to drop below the cost of a challenge.
            once: If an identical request is pending, even from a previous process,
                return its hash instead.
            extra_gas: Added to the gas limit, for a cost that the estimate may lack.

        Raises:
            TransactionRevertedError: The transaction would revert.
            InsufficientGasError: The account cannot pay for it.
            ChainUnreachableError: The node does not respond.
            ChainError: The node rejected it, or gas is too expensive.
            StoreUnavailableError: The journal write failed.
        """
        if once and (same := await self._pending_hash(request)) is not None:
            return same
        needed = await self._node.estimate_gas(self._key.address, request)
        gas = math.ceil(needed * self._config.gas_margin_ratio) + extra_gas
        if gas > MAX_GAS:
            raise ChainError(f"transaction needs {gas} gas; the limit is {MAX_GAS}")
        async with self._sending:
            if once and (same := await self._pending_hash(request)) is not None:
                return same
            head = await self._node.head()
            fees = initial_fees(
                head.base_fee_wei, await self._node.tip_wei(), self._config
            )
            await self._check_balance(request, gas, fees, may_use_reserve)
            for _ in range(MAX_NONCE_TRIES):
                sent = self._sign(request, await self._next_nonce(), gas, fees)
                await self.with_journal(self._journal.add, sent)
                outcome = await self._send_saved(sent)
                if outcome is SendOutcome.ACCEPTED:
                    return sent.tx_hash
                if outcome is SendOutcome.TOO_CHEAP:
                    fees = self._best_fees(fees, head.base_fee_wei)
        raise ChainError(
            f"{self._key.address}: nonce conflict; another program is using this key"
        )

    async def resend(self, sent: SentTx) -> None:
        """Resend a transaction (idempotent), logging errors instead of raising them.

        The caller checks separately whether it was mined.
        """
        self._unacknowledged.discard(sent.tx_hash)
        try:
            outcome = await self._node.send(sent.raw)
        except ChainError as exc:
            if isinstance(exc, ChainUnreachableError):
                self._unacknowledged.add(sent.tx_hash)
            _log.warning("cannot resend %s: %s", sent.tx_hash, exc)
        else:
            _log.info("resent %s: %s", sent.tx_hash, outcome.value)

    async def resend_if_unacknowledged(self, sent: SentTx) -> None:
        """Resend `sent` if the node never acknowledged it.

        Raises:
            ChainUnreachableError: The node does not respond.
        """
        if sent.tx_hash not in self._unacknowledged:
            return
        async with self._sending:
            missing = await self._missing()
            self._unacknowledged.discard(sent.tx_hash)
            for tx in missing:
                await self.resend(tx)

    async def replace(self, sent: SentTx) -> SentTx | None:
        """Replace `sent` with a higher fee, or return None if the fee is at its limit.

        Does nothing if it has already been replaced.

        Raises:
            ChainUnreachableError: The node does not respond.
            StoreUnavailableError: The replacement could not be saved; nothing was sent.
        """
        async with self._sending:
            *_, newest = await self.with_journal(self._journal.family, sent.first_hash)
            if newest.tx_hash != sent.tx_hash:
                return newest
            fees = bumped_fees(
                sent.fees,
                (await self._node.head()).base_fee_wei,
                self._config,
            )
            if fees is None:
                return None
            new = self._sign(sent.request, sent.nonce, sent.gas, fees)
            new = replace(new, first_hash=sent.first_hash)
            await self.with_journal(self._journal.add, new)
        _log.info(
            "%s is stuck; %s replaces it with a higher fee", sent.tx_hash, new.tx_hash
        )
        await self.resend(new)
        return new

    async def restore(self, sent: SentTx) -> None:
        """Mark `sent` as pending after a reorg dropped it; the caller must resend it."""
        _log.warning("%s was confirmed, then dropped by a reorg", sent.tx_hash)
        await self.with_journal(self._journal.mark_pending, sent.first_hash)
        self.drops += 1
        self._dropped[sent.first_hash] = None

    def take_dropped(self) -> tuple[TxHash, ...]:
        """Return the original hashes of the transactions restored since the last call."""
        dropped = tuple(self._dropped)
        self._dropped.clear()
        return dropped

    async def submit_missing(self) -> None:
        """Resend the transactions that the node is missing, in nonce order.

        Raises:
            ChainUnreachableError: The node does not respond.
        """
        async with self._sending:
            for sent in await self._missing():
                await self.resend(sent)

    async def fill_nonce_gap(self, sent: SentTx) -> bool:
        """Fill a nonce gap below `sent`, then resend `sent`.

        Returns:
            Whether there was a gap, which blocks `sent` regardless of its fee. If not,
                nothing was sent.

        Raises:
            ChainUnreachableError: The node does not respond.
        """
        async with self._sending:
            missing = await self._missing()
            if not missing or missing[0].nonce >= sent.nonce:
                return False
            for tx in missing:
                await self.resend(tx)
        _log.info(
            "%s was blocked by a nonce gap; resent the missing transactions",
            sent.tx_hash,
        )
        return True

    async def recover(self) -> int:
        """Resend a previous process's pending transactions and return their count."""
        pending = await self.with_journal(self._journal.pending)
        for sent in pending:
            await self.resend(sent)
        return len(pending)

    async def with_journal(self, work: Callable[..., _T], *arguments: object) -> _T:
        """Call a journal method in a worker thread, serialised by a lock."""
        async with self._journal_lock:
            return await trio.to_thread.run_sync(work, *arguments)

    async def _pending_hash(self, request: TxRequest) -> TxHash | None:
        highest = await self.with_journal(self._journal.highest_nonce, request)
        if highest is None:
            return None
        # The journal lists a mined transaction as pending until it is confirmed.
        used = await self._nonce(pending=False)
        if highest < used:
            return None
        unused = await self._unmined(used)
        same = [sent for sent in unused if sent.request == request]
        if not same:
            return None
        # Resend all of them, because the node only accepts consecutive nonces.
        for sent in unused:
            await self.resend(sent)
        return same[0].first_hash

    def _best_fees(self, rejected: Fees, base_fee_wei: int) -> Fees:
        """Return the highest allowed initial fees after the node rejected `rejected`."""
        best = initial_fees(base_fee_wei, self._config.max_tip_wei, self._config)
        if best.tip_wei <= rejected.tip_wei:
            raise ChainError(
                f"RPC node rejected a tip of {rejected.tip_wei} wei per gas as too low;"
                f" increase chain.max_tip_wei (currently {self._config.max_tip_wei})"
            )
        return best

    async def _send_saved(self, sent: SentTx) -> SendOutcome:
        """Send a journaled transaction; remove it from the journal if it is permanently rejected."""
        try:
            outcome = await self._node.send(sent.raw)
        except ChainUnreachableError as exc:
            _log.warning(
                "%s is journaled but may not have been sent: %s", sent.tx_hash, exc
            )
            self._unacknowledged.add(sent.tx_hash)
            return SendOutcome.ACCEPTED
        except ChainError as exc:
            if await self._may_be_known(sent):
                _log.warning("%s was accepted despite an error: %s", sent.tx_hash, exc)
                return SendOutcome.ACCEPTED
            await self.with_journal(self._journal.forget, sent.tx_hash)
            raise
        if outcome is SendOutcome.ACCEPTED or await self._may_be_known(sent):
            return SendOutcome.ACCEPTED
        await self.with_journal(self._journal.forget, sent.tx_hash)
        return outcome

    async def _may_be_known(self, sent: SentTx) -> bool:
        """Return whether the node may have a transaction despite rejecting it."""
        try:
            return await self._node.has(sent.tx_hash)
        except ChainError:
            self._unacknowledged.add(sent.tx_hash)
            return True

    async def _next_nonce(self) -> int:
        # The node only accepts consecutive nonces.
        for sent in await self._missing():
            await self.resend(sent)
        return max(
            await self._nonce(pending=True),
            await self.with_journal(self._journal.next_nonce),
        )

    async def _missing(self) -> list[SentTx]:
        """Return the first transaction that the node is missing, and all later ones."""
        unused = await self._unmined(await self._nonce(pending=False))
        if not unused:
            return []
        # After a reorg, a node may count transactions beyond a nonce gap and evict them
        # later. Treat dropped transactions as missing regardless of its count, and
        # resend the later ones too.
        known = await self._nonce(pending=True)
        for index, sent in enumerate(unused):
            if sent.nonce >= known or sent.status is TxStatus.CONFIRMED:
                return unused[index:]
        return []

    async def _unmined(self, nonce: int) -> list[SentTx]:
        """Return our unmined transactions from `nonce` on.

        Dropped transactions are marked as pending in the journal, but are returned with
        their previous status.
        """
        unused = []
        for sent in await self.with_journal(self._journal.signed_from, nonce):
            if sent.status is TxStatus.CONFIRMED:
                if await self._node.receipt(sent.tx_hash) is not None:
                    continue  # mined after the nonce was read
                await self.restore(sent)
            unused.append(sent)
        return unused

    async def _nonce(self, *, pending: bool) -> int:
        return await self._node.nonce(self._key.address, pending=pending)

    async def _check_balance(
        self,
        request: TxRequest,
        gas: int,
        fees: Fees,
        may_use_reserve: bool,  # noqa: FBT001  # a private step of submit
    ) -> None:
        balance = await self._node.balance(self._key.address)
        cost = request.value_wei + gas * fees.max_wei
        reserve = 0 if may_use_reserve else self._config.reserve_gas * fees.max_wei
        if balance < cost + reserve:
            raise InsufficientGasError(
                f"{self._key.address} has {balance} wei, but needs up to {cost} for this "
                f"transaction and {reserve} in reserve for a challenge; send it "
                f"{cost + reserve - balance} wei"
            )

    def _sign(self, request: TxRequest, nonce: int, gas: int, fees: Fees) -> SentTx:
        raw, tx_hash = sign_transaction(
            self._key, request, chain_id=self._chain_id, nonce=nonce, gas=gas, fees=fees
        )
        return SentTx(tx_hash, tx_hash, nonce, request, gas, fees, raw)


async def revert_reason(node: Node, key: EthKey, request: TxRequest) -> str:
    """Return the current revert reason of `request`, or an empty string."""
    try:
        await node.estimate_gas(key.address, request)
    except TransactionRevertedError as exc:
        return exc.reason
    except ChainError:
        return ""
    return ""
