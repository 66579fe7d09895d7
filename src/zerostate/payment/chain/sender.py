"""Sends transactions, and replaces those that do not get into a block.

There is one sender per account. It assigns nonces under a lock, after the transaction
is in the journal. It knows nothing about the contract.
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
    first_fees,
    raised_fees,
    sign_transaction,
)

MAX_GAS: Final = 3_000_000
"""Highest gas limit of a transaction; deploying the contract takes 1.8 million."""

MAX_NONCE_TRIES: Final = 3
"""How many nonces are tried if another program uses our key at the same time."""

_log: Final = logging.getLogger(__name__)
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class ChainParts:
    """What sending and confirming the transactions of one account need."""

    node: Node
    journal: Journal
    key: EthKey
    chain_id: int
    """As the node reports it."""

    config: ChainConfig


@final
class TransactionSender:
    """Signs and sends one account's transactions.

    Attributes:
        drops: How often a confirmed transaction was found to be in no block.
    """

    def __init__(self, parts: ChainParts) -> None:
        self._node = parts.node
        self._journal = parts.journal
        self._key = parts.key
        self._chain_id = parts.chain_id
        self._config = parts.config
        self._sending = trio.Lock()
        self._journal_lock = trio.Lock()
        # No more than the journal keeps.
        self._dropped: dict[TxHash, None] = {}
        self._unanswered: set[TxHash] = set()
        """Saved, but the node has not said whether it accepted them."""

        self.drops = 0

    async def submit(
        self, request: TxRequest, *, may_use_reserve: bool, once: bool = False
    ) -> TxHash:
        """Sign, save and send a transaction; return its hash.

        If the node does not answer after it was saved, this is not an error:
        `send_if_unanswered` sends it again.

        Args:
            request: What it does.
            may_use_reserve: Whether it may leave less money than a challenge costs.
            once: If the same request was sent before, even by an earlier process, and
                is not in a block, return its hash instead.

        Raises:
            TransactionRevertedError: The contract would refuse it; nothing was sent.
            InsufficientGasError: The account cannot pay for it; nothing was sent.
            ChainUnreachableError: The node does not answer; nothing was sent.
            ChainError: The node refuses it, or gas is too expensive; nothing was sent.
            StoreUnavailableError: It could not be saved; nothing was sent.
        """
        if once and (same := await self._pending_hash(request)) is not None:
            return same
        needed = await self._node.estimate_gas(self._key.address, request)
        gas = math.ceil(needed * self._config.gas_margin_ratio)
        if gas > MAX_GAS:
            raise ChainError(f"it would take {gas} gas; the limit is {MAX_GAS}")
        async with self._sending:
            if once and (same := await self._pending_hash(request)) is not None:
                return same
            head = await self._node.head()
            fees = first_fees(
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
        raise ChainError(f"{self._key.address}: another program uses its nonces")

    async def send_again(self, sent: SentTx) -> None:
        """Submit a transaction again, which is harmless if the node has it.

        The node's answer raises nothing. Whether the transaction is in a block is
        checked separately.
        """
        self._unanswered.discard(sent.tx_hash)
        try:
            outcome = await self._node.send(sent.raw)
        except ChainError as exc:
            if isinstance(exc, ChainUnreachableError):
                self._unanswered.add(sent.tx_hash)
            _log.warning("%s could not be sent again: %s", sent.tx_hash, exc)
        else:
            _log.info("%s was sent again: %s", sent.tx_hash, outcome.value)

    async def send_if_unanswered(self, sent: SentTx) -> None:
        """Submit `sent` again if the node never said whether it accepted it.

        Raises:
            ChainUnreachableError: The node does not answer.
        """
        if sent.tx_hash not in self._unanswered:
            return
        async with self._sending:
            missing = await self._missing()
            self._unanswered.discard(sent.tx_hash)
            for each in missing:
                await self.send_again(each)

    async def replace(self, sent: SentTx) -> SentTx | None:
        """Send `sent` again with a higher fee; None if the fee has reached its limit.

        If it was replaced in the meantime, nothing is sent.

        Raises:
            ChainUnreachableError: The node does not answer.
            StoreUnavailableError: The replacement could not be saved; nothing was sent.
        """
        async with self._sending:
            *_, newest = await self.with_journal(self._journal.family, sent.first_hash)
            if newest.tx_hash != sent.tx_hash:
                return newest
            fees = raised_fees(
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
        await self.send_again(new)
        return new

    async def restore(self, sent: SentTx) -> None:
        """Save that `sent`, which was confirmed, is not in a block any more.

        The caller must submit it again.
        """
        _log.warning("%s was confirmed, and has vanished", sent.tx_hash)
        await self.with_journal(self._journal.pending_again, sent.first_hash)
        self.drops += 1
        self._dropped[sent.first_hash] = None

    def take_dropped(self) -> tuple[TxHash, ...]:
        """Return the first hashes of what was restored since the last call."""
        dropped = tuple(self._dropped)
        self._dropped.clear()
        return dropped

    async def submit_missing(self) -> None:
        """Submit our transactions that the node does not know, in order.

        Raises:
            ChainUnreachableError: The node does not answer.
        """
        async with self._sending:
            for sent in await self._missing():
                await self.send_again(sent)

    async def fill_below(self, sent: SentTx) -> bool:
        """Submit what the node lacks of ours below `sent`, and `sent` after it.

        Returns:
            Whether it lacked any; otherwise, nothing was submitted. While it does, no
            fee gets `sent` into a block.

        Raises:
            ChainUnreachableError: The node does not answer.
        """
        async with self._sending:
            missing = await self._missing()
            if not missing or missing[0].nonce >= sent.nonce:
                return False
            for each in missing:
                await self.send_again(each)
        _log.info(
            "%s had to wait for transactions that the node did not know", sent.tx_hash
        )
        return True

    async def recover(self) -> int:
        """Send again what an earlier process left; return the number of transactions."""
        pending = await self.with_journal(self._journal.pending)
        for sent in pending:
            await self.send_again(sent)
        return len(pending)

    async def with_journal(self, work: Callable[..., _T], *arguments: object) -> _T:
        """Call a method of the journal in another thread, one at a time."""
        async with self._journal_lock:
            return await trio.to_thread.run_sync(work, *arguments)

    async def _pending_hash(self, request: TxRequest) -> TxHash | None:
        highest = await self.with_journal(self._journal.highest_nonce, request)
        if highest is None:
            return None
        # A transaction in a block counts as pending until a call has waited for it.
        used = await self._nonce(pending=False)
        if highest < used:
            return None
        unused = await self._unused(used)
        same = [sent for sent in unused if sent.request == request]
        if not same:
            return None
        # All of them: the node accepts them in order only.
        for sent in unused:
            await self.send_again(sent)
        return same[0].first_hash

    def _best_fees(self, refused: Fees, base_fee_wei: int) -> Fees:
        """Return a new transaction's highest fee, if the node suggests too little."""
        best = first_fees(base_fee_wei, self._config.max_tip_wei, self._config)
        if best.tip_wei <= refused.tip_wei:
            raise ChainError(
                f"the node accepts no transaction with a tip of {refused.tip_wei} wei for a"
                f" unit of gas; chain.max_tip_wei is {self._config.max_tip_wei}: raise it"
            )
        return best

    async def _send_saved(self, sent: SentTx) -> SendOutcome:
        """Send a saved transaction; delete it if the node surely refused it."""
        try:
            outcome = await self._node.send(sent.raw)
        except ChainUnreachableError as exc:
            _log.warning(
                "%s is saved, and may not have been sent: %s", sent.tx_hash, exc
            )
            self._unanswered.add(sent.tx_hash)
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
        """Whether a refused transaction is, or may be, known to the node."""
        try:
            return await self._node.has(sent.tx_hash)
        except ChainError:
            self._unanswered.add(sent.tx_hash)
            return True

    async def _next_nonce(self) -> int:
        # The node accepts them in order only.
        for sent in await self._missing():
            await self.send_again(sent)
        return max(
            await self._nonce(pending=True),
            await self.with_journal(self._journal.next_nonce),
        )

    async def _missing(self) -> list[SentTx]:
        """Return our first transaction that the node lacks, and all after it."""
        unused = await self._unused(await self._nonce(pending=False))
        if not unused:
            return []
        # A node may count transactions behind a gap that a dropped block left, and
        # discard them later. So dropped ones are missing whatever it counts, and those
        # after them are submitted too.
        known = await self._nonce(pending=True)
        for index, sent in enumerate(unused):
            if sent.nonce >= known or sent.status is TxStatus.CONFIRMED:
                return unused[index:]
        return []

    async def _unused(self, nonce: int) -> list[SentTx]:
        """Return our transactions from `nonce` on that are not in a block.

        Dropped ones are saved as pending, but have their old status here.
        """
        unused = []
        for sent in await self.with_journal(self._journal.signed_from, nonce):
            if sent.status is TxStatus.CONFIRMED:
                if await self._node.receipt(sent.tx_hash) is not None:
                    continue  # in a block that came since the node was asked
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
                f"{self._key.address} has {balance} wei; this takes up to {cost}, and "
                f"{reserve} is reserved for a challenge: send it {cost + reserve - balance}"
            )

    def _sign(self, request: TxRequest, nonce: int, gas: int, fees: Fees) -> SentTx:
        raw, tx_hash = sign_transaction(
            self._key, request, chain_id=self._chain_id, nonce=nonce, gas=gas, fees=fees
        )
        return SentTx(tx_hash, tx_hash, nonce, request, gas, fees, raw)


async def refusal_reason(node: Node, key: EthKey, request: TxRequest) -> str:
    """Return why the contract refuses `request` now; empty if it does not."""
    try:
        await node.estimate_gas(key.address, request)
    except TransactionRevertedError as exc:
        return exc.reason
    except ChainError:
        return ""
    return ""
