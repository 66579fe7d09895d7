"""Settles closed channels, claims our share, and checks again after reorganisations."""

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
    StoreCorruptError,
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
from zerostate.payment.channel.context import Parts
from zerostate.payment.lifecycle import Phase, Settle, SignedFinal
from zerostate.payment.model import Settlement
from zerostate.payment.store.rows import any_live
from zerostate.payment.tracing import MAX_LINKS, PaidTask
from zerostate.telemetry import TraceCarrier
from zerostate.units import Minor

_log: Final = logging.getLogger(__name__)
_CLAIM: Final = "claim"


@dataclass(frozen=True, slots=True)
class _End:
    """The transaction that settled a channel."""

    receipt: TxReceipt
    nonce: int
    net: Minor
    cooperative: bool


@final
class Settler:
    """Settles channels. After a crash, every method can be called again."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._has_claimed_all = False

    async def by_final(self, channel_id: ChannelId, signed: SignedFinal) -> Settlement:
        """Settle immediately with a final state that both parties signed.

        Raises:
            ChainError: The chain failed or refused.
        """

        async def close() -> TxReceipt:
            return await self._parts.account.close(
                channel_id,
                signed.final,
                payer_signature=signed.payer_signature,
                payee_signature=signed.payee_signature,
            )

        return await self._settle(channel_id, close, cooperative=True)

    async def after_window(
        self, channel_id: ChannelId, *, wait: bool = False
    ) -> Settlement:
        """Settle a channel that one party closed, once the challenge window is over.

        Raises:
            PaymentError: The channel is not being closed; or the window is open and
                `wait` is False.
            ChainError: The chain failed or refused.
        """
        await self._window_over(channel_id, wait=wait)

        async def settle() -> TxReceipt:
            return await self._parts.account.settle(channel_id)

        return await self._settle(channel_id, settle, cooperative=False)

    async def _window_over(self, channel_id: ChannelId, *, wait: bool) -> None:
        while True:
            found = await self._parts.contract_state(channel_id)
            if found.status is ChannelStatus.SETTLED:
                return
            if found.status is not ChannelStatus.CLOSING:
                raise PaymentError(f"{channel_id} is not being closed; close it first")
            head = await self._parts.chain.head()
            if head.timestamp_s >= found.deadline_s:
                return
            if not wait:
                raise PaymentError(
                    f"{channel_id} can be challenged for another "
                    f"{found.deadline_s - head.timestamp_s} s; settle it then"
                )
            await trio.sleep(self._parts.poll_s)

    async def _settle(
        self,
        channel_id: ChannelId,
        send: Callable[[], Awaitable[TxReceipt]],
        *,
        cooperative: bool,
    ) -> Settlement:
        parts = self._parts
        async with parts.ledger.locks.hold(f"settle {channel_id}"):
            held = await parts.look(channel_id)
            if held.life.settlement is not None:
                return decode_settlement(held.life.settlement)
            paid = await parts.ledger.store.read(lambda conn: _paid(conn, channel_id))
            tracer = parts.party.tracer
            with tracer.trace_settlement(channel_id, held.peer_id, paid) as span:
                end = await self._ended(channel_id, send, cooperative=cooperative)
                tracer.record_settlement(
                    span, end.receipt, nonce=end.nonce, cooperative=end.cooperative
                )
                for first in range(MAX_LINKS, len(paid), MAX_LINKS):
                    batch = paid[first : first + MAX_LINKS]
                    with tracer.trace_settled_batch(channel_id, batch):
                        await self._mark_settled(batch)
                await self._mark_settled(paid[:MAX_LINKS])
                settlement = _settlement(channel_id, end, await self._claimed())
                await self._save(channel_id, settlement, end.nonce)
        return settlement

    async def _ended(
        self,
        channel_id: ChannelId,
        send: Callable[[], Awaitable[TxReceipt]],
        *,
        cooperative: bool,
    ) -> _End:
        found = await self._parts.contract_state(channel_id)
        if found.status is not ChannelStatus.SETTLED:
            receipt = await self._parts.sent(channel_id, send(), _is_settled)
            found = await self._parts.contract_state(channel_id)
            if receipt is not None:
                return _End(receipt, found.nonce, found.net, cooperative)
        return await self._by_another(found)

    async def _by_another(self, found: OnChainChannel) -> _End:
        await self._parts.wait_confirmed(found.channel_id, _is_settled)
        event = await self._event(
            found.channel_id, lambda fact: isinstance(fact, Settled)
        )
        fact, chain = event.fact, self._parts.chain
        receipt = await chain.receipt(event.tx_hash)
        if receipt is None or not isinstance(fact, Settled):
            raise ChainError(
                f"{event.tx_hash} settled {found.channel_id} and was dropped"
            )
        return _End(receipt, fact.nonce, fact.net, fact.cooperative)

    async def withdrawn_event(self, channel_id: ChannelId, nonce: int) -> ChainEvent:
        """Return the event of a withdrawal, or of a later one, which includes it.

        Raises:
            ChainError: There is none.
        """
        return await self._event(
            channel_id, lambda fact: isinstance(fact, Withdrawn) and fact.nonce >= nonce
        )

    async def _event(
        self, channel_id: ChannelId, matches: Callable[[ChainFact], bool]
    ) -> ChainEvent:
        def is_match(event: ChainEvent) -> bool:
            fact = event.fact
            is_ours = not isinstance(fact, Claimed) and fact.channel_id == channel_id
            return is_ours and matches(fact)

        return await find_event(self._parts.chain, is_match)

    async def _claimed(self) -> Minor:
        """Claim if possible; the channel is settled in any case."""
        try:
            return await self.claim()
        except ChainError as exc:
            self._has_claimed_all = False
            _log.warning("settled, but not claimed yet: %s", exc)
            return Minor(0)

    async def claim_rest(self) -> None:
        """Claim what could not be claimed when its channel was settled.

        Raises:
            ChainError: It still cannot be claimed.
        """
        if self._has_claimed_all:
            return
        if await self._parts.ledger.store.read(_any_unclaimed):
            await self.claim()
        self._has_claimed_all = True

    async def claim_again(self) -> None:
        """Claim again if a reorganisation dropped a claim.

        What could not be claimed at the settlement is left to `claim_rest`.

        Raises:
            ChainError: The chain failed or refused.
        """
        if not await self._parts.ledger.store.read(_any_unclaimed):
            await self.claim()

    async def claim(self) -> Minor:
        """Claim all that the contract owes our account; return the amount in wei.

        Raises:
            ChainError: The chain failed or refused.
        """
        parts = self._parts
        async with parts.ledger.locks.hold(_CLAIM):
            amount = await parts.chain.claimable(parts.party.key.address)
            if not amount:
                return Minor(0)
            try:
                await parts.account.claim()
            except TransactionRevertedError:
                if await parts.chain.claimable(parts.party.key.address):
                    raise
            return amount

    async def _mark_settled(self, paid: tuple[PaidTask, ...]) -> None:
        now_ns = self._parts.clock.wall_ns()
        rows = [(now_ns, task.task_id) for task in paid]
        await self._parts.ledger.store.write(
            lambda conn: conn.executemany(
                "UPDATE payments SET settled_unix_ns = ? WHERE task_id = ?", rows
            )
        )

    async def _save(
        self, channel_id: ChannelId, settlement: Settlement, nonce: int
    ) -> None:
        async with self._parts.held(channel_id) as held:
            in_flight = held.state.proposed
            if in_flight is not None and in_flight.update.net > settlement.net:
                nonce = min(nonce, in_flight.update.nonce - 1)
            stored = json.dumps(asdict(settlement))
            await held.settle(Settle(nonce, settlement.tx_hash, stored))


def decode_settlement(stored: str) -> Settlement:
    """Return a stored settlement.

    Raises:
        StoreCorruptError: It is not what was stored.
    """
    try:
        return Settlement(**json.loads(stored))
    except (TypeError, ValueError) as exc:
        raise StoreCorruptError(f"a settlement: {exc}") from exc


@final
class Rechecker:
    """Sends transactions again that a reorganisation dropped.

    It checks while a channel is not settled, and until the newest settlement, and the
    newest dropped transaction, have `WATCHED_BLOCKS` confirmations. A peer without
    channels sends the chain no requests.
    """

    def __init__(self, parts: Parts, settler: Settler) -> None:
        self._parts: Final = parts
        self._settler: Final = settler
        self._dropped_at = 0
        self._final_settlement: int | None = None

    async def check(self) -> None:
        """Check once, unless there is no need. Only one call at a time.

        Raises:
            ChainError: The chain failed or refused.
            StoreError: The channels cannot be read.
        """
        store = self._parts.ledger.store
        settled_at = await store.read(_newest_settlement)
        if not await store.read(any_live) and settled_at in {
            None,
            self._final_settlement,
        }:
            return
        await self._send_again()
        if settled_at is None:
            return
        head = await self._parts.chain.head()
        if head.block.number - max(settled_at, self._dropped_at) >= WATCHED_BLOCKS:
            self._final_settlement = settled_at
        else:
            # A claim that got into a block before its settlement paid out nothing.
            await self._settler.claim_again()

    async def _send_again(self) -> None:
        chain = self._parts.chain
        try:
            gone = await chain.vanished()
        except ReorganisedError as exc:
            _log.warning("%s", exc)
            return
        for tx_hash in gone:
            _log.warning(
                "%s was confirmed and has vanished; it was sent again", tx_hash
            )
        if gone:
            self._dropped_at = (await chain.head()).block.number


def _is_settled(channel: OnChainChannel) -> bool:
    return channel.status is ChannelStatus.SETTLED


def _settlement(channel_id: ChannelId, end: _End, claimed: Minor) -> Settlement:
    carrier = TraceCarrier.inject()
    _, trace_id, span_id, _ = (carrier.traceparent or "---").split("-")
    return Settlement(
        channel_id=channel_id,
        tx_hash=TxHash(end.receipt.tx_hash),
        block_number=end.receipt.block.number,
        gas_used=end.receipt.gas_used,
        cooperative=end.cooperative,
        net=end.net,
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


def _paid(
    connection: sqlite3.Connection, channel_id: ChannelId
) -> tuple[PaidTask, ...]:
    rows = connection.execute(
        "SELECT task_id, ifnull(trace_context, '') FROM payments WHERE channel_id = ? "
        "AND status = 'agreed' ORDER BY nonce",
        (channel_id,),
    )
    return tuple(PaidTask(TaskId(task_id), context) for task_id, context in rows)


def _newest_settlement(connection: sqlite3.Connection) -> int | None:
    """Return the block of the newest settlement, if any."""
    ((number,),) = connection.execute(
        "SELECT max(json_extract(settlement, '$.block_number')) FROM lifecycle "
        "WHERE settlement IS NOT NULL"
    )
    return None if number is None else int(number)
