"""Settlement of closed channels, claiming of funds, and recovery from reorgs."""

import json
import logging
import sqlite3
from collections.abc import Awaitable, Callable
from dataclasses import asdict, dataclass
from typing import Final, final

import trio

from zerostate.errors import (
    ChainError,
    PaymentError,
    ReorganisedError,
    TransactionRevertedError,
)
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.chain import (
    ChainEvent,
    ChainFact,
    ChannelStatus,
    Claimed,
    OnChainChannel,
    Settled,
    TxHash,
    TxReceipt,
    Withdrawn,
)
from zerostate.payment.chain.confirmation import WATCHED_BLOCKS
from zerostate.payment.chain.follower import find_event
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.lifecycle import Phase, Settle, SignedFinal
from zerostate.payment.model import Settlement, decode_settlement
from zerostate.payment.store.rows import Role, any_live
from zerostate.payment.tracing import MAX_LINKS, PaidTask
from zerostate.telemetry import TraceCarrier
from zerostate.units import Minor

_log: Final = logging.getLogger(__name__)
_CLAIM: Final = "claim"


@dataclass(frozen=True, slots=True)
class _Outcome:
    receipt: TxReceipt
    nonce: int
    net: Minor
    cooperative: bool
    share: Minor
    """The amount that the settlement credited to this peer."""


@final
class Settler:
    """Channel settlement. Every method is safe to retry after a crash."""

    def __init__(self, ctx: ChannelContext) -> None:
        self._ctx = ctx
        self._unclaimed_settlements = 0
        """Number of settlements that this process has saved without a claim."""

        self._retried_settlements: int | None = None
        """That number at the start of the last successful `claim_outstanding`."""

    async def settle_cooperatively(
        self, channel_id: ChannelId, signed: SignedFinal
    ) -> Settlement:
        """Settle immediately with a co-signed final state.

        Raises:
            ChainError: The transaction failed or was rejected.
        """

        async def close() -> TxReceipt:
            return await self._ctx.account.close(
                channel_id,
                signed.final,
                payer_signature=signed.payer_signature,
                payee_signature=signed.payee_signature,
            )

        return await self._settle(channel_id, close, cooperative=True)

    async def settle_after_window(
        self, channel_id: ChannelId, *, wait: bool = False
    ) -> Settlement:
        """Settle a unilateral close once its challenge window has ended.

        Raises:
            PaymentError: The channel is not closing, or the window is still open and
                `wait` is False.
            ChainError: The transaction failed or was rejected.
        """
        await self._await_deadline(channel_id, wait=wait)

        async def settle() -> TxReceipt:
            return await self._ctx.account.settle(channel_id)

        return await self._settle(channel_id, settle, cooperative=False)

    async def _await_deadline(self, channel_id: ChannelId, *, wait: bool) -> None:
        while True:
            on_chain = await self._ctx.contract_state(channel_id)
            if on_chain.status is ChannelStatus.SETTLED:
                return
            if on_chain.status is not ChannelStatus.CLOSING:
                raise PaymentError(
                    f"cannot settle {channel_id}: not in the closing state; close it first"
                )
            head = await self._ctx.chain.head()
            if head.timestamp_s >= on_chain.deadline_s:
                return
            if not wait:
                raise PaymentError(
                    f"{channel_id} can be challenged for another "
                    f"{on_chain.deadline_s - head.timestamp_s} s; settle it afterwards"
                )
            await trio.sleep(self._ctx.poll_s)

    async def _settle(
        self,
        channel_id: ChannelId,
        send: Callable[[], Awaitable[TxReceipt]],
        *,
        cooperative: bool,
    ) -> Settlement:
        ctx = self._ctx
        async with ctx.ledger.locks.hold(f"settle {channel_id}"):
            channel = await ctx.load_channel(channel_id)
            if channel.life.settlement is not None:
                return decode_settlement(channel.life.settlement)
            paid = await ctx.ledger.store.read(
                lambda conn: _paid_tasks(conn, channel_id)
            )
            tracer = ctx.party.tracer
            with tracer.trace_settlement(channel_id, channel.peer_id, paid) as span:
                outcome = await self._ensure_settled(
                    channel_id, channel.role, send, cooperative=cooperative
                )
                tracer.record_settlement(
                    span,
                    outcome.receipt,
                    nonce=outcome.nonce,
                    cooperative=outcome.cooperative,
                )
                for first in range(MAX_LINKS, len(paid), MAX_LINKS):
                    batch = paid[first : first + MAX_LINKS]
                    with tracer.trace_settled_batch(channel_id, batch):
                        await self._mark_settled(batch)
                await self._mark_settled(paid[:MAX_LINKS])
                claimed = await self._claim_share(outcome)
                settlement = _settlement(channel_id, outcome, claimed)
                try:
                    await self._save(channel_id, settlement, outcome.nonce)
                finally:
                    # Counted only now, because `claim_outstanding` reads the store.
                    if not settlement.claimed:
                        self._unclaimed_settlements += 1
        return settlement

    async def _ensure_settled(
        self,
        channel_id: ChannelId,
        role: Role,
        send: Callable[[], Awaitable[TxReceipt]],
        *,
        cooperative: bool,
    ) -> _Outcome:
        on_chain = await self._ctx.contract_state(channel_id)
        if on_chain.status is not ChannelStatus.SETTLED:
            receipt = await self._ctx.transact(channel_id, send(), _is_settled)
            on_chain = await self._ctx.contract_state(channel_id)
            # A lagging node may still return the state before the transaction.
            if receipt is not None and _is_settled(on_chain):
                share = _share(on_chain, role)
                return _Outcome(
                    receipt, on_chain.nonce, on_chain.net, cooperative, share
                )
        return await self._external_outcome(channel_id, role)

    async def _external_outcome(self, channel_id: ChannelId, role: Role) -> _Outcome:
        await self._ctx.wait_confirmed(channel_id, _is_settled)
        event = await self._find_event(
            channel_id, lambda fact: isinstance(fact, Settled)
        )
        fact, chain = event.fact, self._ctx.chain
        receipt = await chain.receipt(event.tx_hash)
        if receipt is None or not isinstance(fact, Settled):
            raise ChainError(
                f"settlement {event.tx_hash} of {channel_id} was dropped by a reorg"
            )
        share = fact.to_payer if role is Role.PAYER else fact.to_payee
        return _Outcome(receipt, fact.nonce, fact.net, fact.cooperative, share)

    async def withdrawn_event(self, channel_id: ChannelId, nonce: int) -> ChainEvent:
        """Return the event of withdrawal `nonce`, or of a later one that includes it.

        Raises:
            ChainError: No such event was found.
        """
        return await self._find_event(
            channel_id, lambda fact: isinstance(fact, Withdrawn) and fact.nonce >= nonce
        )

    async def _find_event(
        self, channel_id: ChannelId, matches: Callable[[ChainFact], bool]
    ) -> ChainEvent:
        def is_match(event: ChainEvent) -> bool:
            fact = event.fact
            is_same_channel = (
                not isinstance(fact, Claimed) and fact.channel_id == channel_id
            )
            return is_same_channel and matches(fact)

        return await find_event(self._ctx.chain, is_match)

    async def _claim_share(self, outcome: _Outcome) -> Minor:
        """Claim our share of a settlement and return it, or 0 if it is still unclaimed.

        A claim takes the account's balance from all channels, so one for a withdrawal or
        another settlement may have included the share. A failure does not affect the
        settlement.
        """
        try:
            has_claimed = await self.claim() > 0
            if outcome.share and not has_claimed:
                has_claimed = await self._has_claimed_since(outcome.receipt)
        except ChainError as exc:
            _log.warning("channel settled, but claiming the funds failed: %s", exc)
            return Minor(0)
        return outcome.share if has_claimed else Minor(0)

    async def _has_claimed_since(self, receipt: TxReceipt) -> bool:
        """Return whether this account has claimed its balance after a transaction.

        An empty balance does not prove that, because the RPC node may lag behind.
        """
        owner = self._ctx.party.key.address

        def is_match(event: ChainEvent) -> bool:
            if event.block.number < receipt.block.number:
                return True  # Earlier blocks need not be searched.
            if isinstance(event.fact, Claimed):
                return event.fact.owner == owner
            return event.tx_hash == receipt.tx_hash

        latest = await find_event(self._ctx.chain, is_match)
        is_claim = isinstance(latest.fact, Claimed)
        return is_claim and latest.block.number >= receipt.block.number

    async def claim_outstanding(self) -> None:
        """Retry claims that failed at settlement time.

        Raises:
            ChainError: The claim failed again.
        """
        unclaimed = self._unclaimed_settlements
        if unclaimed == self._retried_settlements:
            return
        if await self._ctx.ledger.store.read(_any_unclaimed):
            await self.claim()
        self._retried_settlements = unclaimed

    async def retry_dropped_claim(self) -> None:
        """Claim again if a reorganisation dropped a claim.

        Claims that failed at settlement time are left to `claim_outstanding`.

        Raises:
            ChainError: The transaction failed or was rejected.
        """
        # A settlement's record remains unclaimed after a successful retry.
        has_retried = self._retried_settlements == self._unclaimed_settlements
        if has_retried or not await self._ctx.ledger.store.read(_any_unclaimed):
            await self.claim()

    async def claim(self) -> Minor:
        """Claim this account's balance from the contract, and return it in wei.

        Raises:
            ChainError: The transaction failed or was rejected.
        """
        ctx = self._ctx
        async with ctx.ledger.locks.hold(_CLAIM):
            amount = await ctx.chain.claimable(ctx.party.key.address)
            if not amount:
                return Minor(0)
            try:
                await ctx.account.claim()
            except TransactionRevertedError:
                if await ctx.chain.claimable(ctx.party.key.address):
                    raise
            return amount

    async def _mark_settled(self, paid: tuple[PaidTask, ...]) -> None:
        now_ns = self._ctx.clock.wall_ns()
        rows = [(now_ns, task.task_id) for task in paid]
        await self._ctx.ledger.store.write(
            lambda conn: conn.executemany(
                "UPDATE payments SET settled_unix_ns = ? WHERE task_id = ?", rows
            )
        )

    async def _save(
        self, channel_id: ChannelId, settlement: Settlement, nonce: int
    ) -> None:
        async with self._ctx.lock_channel(channel_id) as channel:
            in_flight = channel.state.proposed
            if in_flight is not None and in_flight.update.net > settlement.net:
                nonce = min(nonce, in_flight.update.nonce - 1)
            stored = json.dumps(asdict(settlement))
            await channel.settle(Settle(nonce, settlement.tx_hash, stored))


@final
class ReorgMonitor:
    """Periodic check that resends transactions dropped by a reorg.

    Active while any channel is unsettled, and until the latest settlement and the
    latest dropped transaction have `WATCHED_BLOCKS` confirmations. A peer without
    channels makes no RPC requests.
    """

    def __init__(self, ctx: ChannelContext, settler: Settler) -> None:
        self._ctx: Final = ctx
        self._settler: Final = settler
        self._dropped_at = 0
        self._final_settlement: int | None = None

    async def check(self) -> None:
        """Run one check if needed. Must not be called concurrently.

        Raises:
            ChainError: An RPC request or transaction failed.
            StoreError: The channels cannot be read.
        """
        store = self._ctx.ledger.store
        settled_at = await store.read(_newest_settlement)
        if not await store.read(any_live) and settled_at in {
            None,
            self._final_settlement,
        }:
            return
        await self._resend_dropped()
        if settled_at is None:
            return
        head = await self._ctx.chain.head()
        if head.block.number - max(settled_at, self._dropped_at) >= WATCHED_BLOCKS:
            self._final_settlement = settled_at
        else:
            # A claim that was mined before its settlement paid out nothing.
            await self._settler.retry_dropped_claim()

    async def _resend_dropped(self) -> None:
        chain = self._ctx.chain
        try:
            dropped = await chain.vanished()
        except ReorganisedError as exc:
            _log.warning("%s", exc)
            return
        for tx_hash in dropped:
            _log.warning("resent %s, which was dropped by a reorg", tx_hash)
        if dropped:
            self._dropped_at = (await chain.head()).block.number


def _share(settled: OnChainChannel, role: Role) -> Minor:
    if role is Role.PAYER:
        return Minor(settled.deposit_payer - settled.withdrawn_payer - settled.net)
    return Minor(settled.deposit_payee - settled.withdrawn_payee + settled.net)


def _is_settled(channel: OnChainChannel) -> bool:
    return channel.status is ChannelStatus.SETTLED


def _settlement(channel_id: ChannelId, outcome: _Outcome, claimed: Minor) -> Settlement:
    carrier = TraceCarrier.inject()
    _, trace_id, span_id, _ = (carrier.traceparent or "---").split("-")
    return Settlement(
        channel_id=channel_id,
        tx_hash=TxHash(outcome.receipt.tx_hash),
        block_number=outcome.receipt.block.number,
        gas_used=outcome.receipt.gas_used,
        cooperative=outcome.cooperative,
        net=outcome.net,
        claimed=claimed,
        trace_id=trace_id,
        span_id=span_id,
    )


def _any_unclaimed(connection: sqlite3.Connection) -> bool:
    rows = connection.execute(
        "SELECT 1 FROM lifecycle WHERE phase = ? "
        "AND json_extract(settlement, '$.claimed') = 0 LIMIT 1",
        (Phase.SETTLED.value,),
    )
    return rows.fetchone() is not None


def _paid_tasks(
    connection: sqlite3.Connection, channel_id: ChannelId
) -> tuple[PaidTask, ...]:
    rows = connection.execute(
        "SELECT task_id, ifnull(trace_context, '') FROM payments WHERE channel_id = ? "
        "AND status = 'agreed' ORDER BY nonce",
        (channel_id,),
    )
    return tuple(PaidTask(TaskId(task_id), context) for task_id, context in rows)


def _newest_settlement(connection: sqlite3.Connection) -> int | None:
    """Return the block number of the latest settlement, if any."""
    ((number,),) = connection.execute(
        "SELECT max(json_extract(settlement, '$.block_number')) FROM lifecycle "
        "WHERE settlement IS NOT NULL"
    )
    return None if number is None else int(number)
