"""Payment channels of one peer.

A channel is a deposit and a series of states that both parties sign. With a blockchain,
the deposit is locked in a contract, and the newest state says how it is shared. An
unfunded channel has no contract, and a payment is worth as much as the payer's word. In
both cases, anyone can verify what was signed (`zerostate.evidence.channel`).
"""

from collections import Counter
from contextlib import suppress
from typing import Final, final

from zerostate.errors import EvidenceError
from zerostate.evidence.channel import decode_state
from zerostate.evidence.channel_update import TaskPayment
from zerostate.evidence.ethereum import EthAddress
from zerostate.evidence.receipt import Receipt, receipt_sha256
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.payment.chain import TxReceipt
from zerostate.payment.channel.context import Parts
from zerostate.payment.channel.dispute import WatchtowerFeed
from zerostate.payment.channel.funding import Opener
from zerostate.payment.channel.handlers import ChannelHandlers
from zerostate.payment.channel.ledger import restored
from zerostate.payment.channel.settlement import decode_settlement
from zerostate.payment.channel.signatures import judge, open_evidence
from zerostate.payment.channel.stream import PaymentStream
from zerostate.payment.lifecycle import Phase
from zerostate.payment.model import (
    ChannelView,
    Payment,
    PaymentVerdict,
    Settlement,
)
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import ChannelRow, PaymentStatus
from zerostate.payment.watchtower.client import SubmissionCounts
from zerostate.units import Minor


@final
class ChannelManager(ChannelHandlers):
    """All operations on this peer's channels, in both roles. Made by `open_channels`.

    Only the payer proposes states. A payee requests a withdrawal or the end of a
    channel, and the payer then proposes it. Whatever is signed is on disk before it is
    sent. After a crash, every operation can be called again.

    Cancellation: a signed state is on disk, or was not sent. The counterparty may have
    received a cancelled operation; calling it again finishes it.
    """

    def __init__(self, means: Parts) -> None:
        parts = means  # the argument has its released name
        super().__init__(parts)
        self._watchtowers: Final = WatchtowerFeed(
            parts.ledger, parts.party.config.watchtowers
        )
        self._party: Final = parts.party
        self._ledger: Final = parts.ledger
        self._opener: Final = Opener(parts, self._operations.funder, self._payer.queue)

    @property
    def address(self) -> EthAddress:
        """The address that this peer pays from and is paid to."""
        return self._party.key.address

    async def open_channel(
        self,
        peer_id: PeerId,
        deposit: Minor,
        deposit_payee: Minor = Minor(0),  # noqa: B008  # a NewType of an int
        ttl_s: int | None = None,
        *,
        needed: Minor | None = None,
    ) -> ChannelId:
        """Return an open channel on which `needed` can be paid to `peer_id`.

        Uses an open channel with enough left, without a span. Otherwise it continues an
        interrupted opening, or proposes a new channel with `deposit`. Calls for the
        same peer wait for each other.

        With a chain, this returns when the deposit is confirmed there and the payee has
        seen it. The payee makes its own deposit afterwards.

        Args:
            peer_id: The payee.
            deposit: The deposit of a new channel.
            deposit_payee: What the payee is asked to deposit in a new channel.
            ttl_s: How long a new channel accepts payments, in seconds; None: as
                configured.
            needed: What must be left on the channel; None for the whole deposit.

        Raises:
            PaymentError: The deposit is out of bounds, there are too many channels, or
                `deposit_payee` or `ttl_s` is given without a chain.
            RemoteError: The payee refused. The channel is gone, unless its deposit was
                on the chain already.
            P2PError: No answer; call again to continue.
            ChainError: The chain failed or refused; call again to continue.
            ChannelNotFundedError: The payee does not see the deposit; call again to
                continue.
            SignatureError: The payee did not sign the answer.
            EvidenceError: The answer is malformed, or its address binding is wrong.
            StoreError: The disk failed; nothing was sent.
        """
        channel_id = await self._opener.open_channel(
            peer_id, deposit, deposit_payee, ttl_s, needed=needed
        )
        self.opened(peer_id)
        return channel_id

    async def require_means(
        self, peer_id: PeerId, deposit: Minor, *, needed: Minor
    ) -> None:
        """Check that `needed` can be paid to `peer_id`, before anything is owed.

        It can be if an open channel has that much left, or if our account covers
        `deposit` for a new one (without gas). This reserves nothing: both may change
        before the payment.

        Raises:
            InsufficientBalanceError: The account has less than `deposit`.
            PaymentError: The deposit is out of bounds, or there are too many channels.
            ChainError: The chain does not answer.
            StoreError: The disk failed.
        """
        await self._opener.require_means(peer_id, deposit, needed=needed)

    async def pay(
        self, channel_id: ChannelId, amount: Minor, *, task_id: TaskId, receipt: bytes
    ) -> Payment:
        """Pay `amount` for the task of the sealed `receipt`.

        A task is paid at most once. An interrupted payment for it is finished with the
        same bytes, on the channel where it began. A finished payment is returned again,
        without a span unless it shares its state with other tasks. The receipt is not
        opened here; see `verify_payment`. Payments on one channel wait for each other,
        and up to `MAX_SHARED` of those that are waiting share one state.

        Raises:
            ChannelNotFoundError: There is no such channel in which we pay.
            InsufficientBalanceError: Less than `amount` is left; nothing was signed.
            PriceError: The amount is not positive, or the task is being paid with
                another amount or for another receipt.
            RemoteError: The payee refused. It has our signature, so the channel accepts
                no other payment until it accepts this one.
            P2PError: No answer; the payee may have accepted. Call again to find out.
            SignatureError: The answer is not this state, signed by the payee.
            PaymentError: The payee refuses an earlier payment on the channel.
            ChannelFrozenError: The channel is closed, closing or expired, or a
                withdrawal is in progress.
            StoreError: The disk failed.
        """
        due = TaskPayment(task_id, receipt_sha256(receipt), amount)
        return await self._payer.pay(channel_id, due)

    def stream(
        self, channel_id: ChannelId, *, task_id: TaskId, manifest_sha256: str
    ) -> PaymentStream:
        """Return a stream that pays for a task while it runs; sends nothing yet.

        Args:
            channel_id: A channel in which we pay.
            task_id: The task.
            manifest_sha256: SHA-256 of its signed manifest, in hex: what payments refer
                to until there is a receipt.
        """
        return PaymentStream(
            self._payer, channel_id, task_id=task_id, manifest_sha256=manifest_sha256
        )

    async def close(
        self, channel_id: ChannelId, *, force: bool = False, wait: bool = False
    ) -> Settlement | None:
        """Close a channel, settle it on the chain and claim our share.

        If the counterparty cooperates, payments in flight are finished, both sign a
        final state, and the channel is settled immediately. Otherwise, or with `force`,
        we close it alone with the newest state, and the challenge window must pass.

        Args:
            channel_id: A funded channel, in either role.
            force: Do not ask the counterparty.
            wait: If we close it alone, wait for the window to pass, and settle.

        Returns:
            The settlement; the same one when called again. None if the challenge window
            is still open: `watch` or `settle` settles the channel afterwards.

        Raises:
            ChannelNotFoundError: There is no such channel.
            ChannelNotFundedError: Its deposit is not on the chain.
            PaymentError: It is an unfunded channel.
            StaleStateError: It was restored from a backup and not compared yet.
            ChainError: The chain failed or refused. Nothing is signed on the channel
                any more; call again to continue.
            StoreError: The disk failed.
        """
        return await self._operations.closer.close(channel_id, force=force, wait=wait)

    async def settle(self, channel_id: ChannelId) -> Settlement:
        """Settle a unilateral close after its window, and claim our share.

        Raises:
            PaymentError: The channel is not being closed, or the window is still open.
            ChainError: The chain failed or refused.
        """
        return await self._operations.settler.after_window(channel_id)

    async def dispute(self, channel_id: ChannelId) -> TxReceipt | None:
        """Answer a close that uses an older state than our newest.

        Nothing is signed on the channel afterwards. `watch` calls this automatically.

        Returns:
            The transaction; None if our newest state is not newer.

        Raises:
            ChannelNotFoundError: There is no such funded channel.
            ChainError: The chain failed or refused.
        """
        return await self._operations.disputer.dispute(channel_id)

    async def withdraw(
        self,
        channel_id: ChannelId,
        *,
        to_payer: Minor = Minor(0),  # noqa: B008  # a NewType of an int
        to_payee: Minor = Minor(0),  # noqa: B008  # a NewType of an int
    ) -> TxReceipt:
        """Pay out a part of the deposit while the channel stays open.

        Both parties must sign, and the caller pays the gas. A payer makes no payments
        until this is done; a payee asks the payer to sign and accepts payments
        meanwhile.

        Raises:
            PaymentError: Nothing to withdraw, or a payee asks for the payer's share.
            InsufficientBalanceError: More than the party's share.
            ChannelFrozenError: The channel is not open.
            RemoteError: The counterparty refused; the channel is unchanged.
            P2PError: No answer; call again to finish it.
            NotConfirmedError: The payer has not signed in time. If it does later,
                `watch` continues.
            ChainError: The chain failed or refused; `watch` continues.
        """
        return await self._operations.withdrawer.withdraw(
            channel_id, to_payer=to_payer, to_payee=to_payee
        )

    async def synchronise(self, peer_id: PeerId) -> None:
        """Compare the newest states with `peer_id`, in all channels in which we pay.

        To be called when a counterparty is connected again. A party that is behind
        adopts the newer state, and payments in flight are finished.

        Raises:
            P2PError: No answer.
            EvidenceError: The counterparty claims a state that we did not sign.
            StoreError: The disk failed.
        """
        await self._synchroniser.synchronise(peer_id)

    async def reach_chain(self) -> None:
        """Connect to the chain, if there is one, before an operation has to wait.

        The first connection of a process takes a second of processor time.

        Raises:
            ChainError: It cannot be reached, or is not the configured one. The next
                operation that needs it tries again.
            StoreError: The journal of sent transactions cannot be used.
        """
        if self._parts.has_chain:
            await self._parts.chain.head()

    async def watch(self) -> None:
        """Follow the chain and maintain all channels, until cancelled.

        This answers stale closes, settles channels after the challenge window, finishes
        interrupted operations, closes expired channels, carries out the requests of
        payees, and submits new states to watchtowers. Errors are logged, counted in
        `failures`, and the work is tried again. Without a chain, it only waits.

        Raises:
            RuntimeError: It is running already.
        """
        await self._watcher.run(self._watchtowers.run)

    @property
    def handed_in(self) -> tuple[SubmissionCounts, ...]:
        """How many states each watchtower accepted and refused."""
        return self._watchtowers.counts

    @property
    def failures(self) -> Counter[str]:
        """Errors in `watch`, by code."""
        return self._watcher.failures

    async def verify_payment(
        self,
        payment: Payment,
        *,
        receipt: bytes,
        max_total: Minor,
        price: Minor | None = None,
        said: Receipt | None = None,
    ) -> PaymentVerdict:
        """Check `payment` and `receipt` against each other.

        Problems are in the verdict and end the span ``payment.verify`` as ERROR; they
        raise nothing.

        Args:
            payment: A payment that we made.
            receipt: The sealed receipt that it is for.
            max_total: The most that the task's terms allow.
            price: The price that the terms give for the receipt; None to skip this
                check.
            said: What the receipt says, if its signature was verified before.
        """
        tracer = self._party.tracer
        verdict = PaymentVerdict(
            receipt_verified=False, payment_verified=False, problems=()
        )
        # Problems are raised only so that the span ends as ERROR.
        with (
            suppress(EvidenceError),
            tracer.trace_verification(payment.channel_id, payment.task_id) as span,
        ):
            with tracer.trace_signature_verification(payment.channel_id):
                opened = open_evidence(payment, receipt, said)
            verdict = judge(
                payment,
                receipt,
                opened,
                payer=self._party.peer_id,
                max_total=max_total,
                price=price,
            )
            tracer.record_verdict(
                span,
                payment_verified=verdict.payment_verified,
                receipt_verified=verdict.receipt_verified,
            )
            if verdict.problems:
                raise EvidenceError("; ".join(verdict.problems))
        return verdict

    async def is_paid(self, task_id: TaskId, receipt_sha256: str) -> bool:
        """Whether a state that both parties signed pays for this receipt of a task.

        Raises:
            StoreError: The disk failed.
        """
        row = await self._ledger.store.payment(task_id)
        if row is None or row.status != PaymentStatus.AGREED:
            return False
        paid = decode_state(row.state).update.payment_of(task_id)
        return paid is not None and paid.receipt_sha256 == receipt_sha256

    async def begun_on(self, task_id: TaskId) -> ChannelId | None:
        """Return the channel on which a task is or was paid, if any.

        Raises:
            StoreError: The disk failed.
        """
        row = await self._ledger.store.payment(task_id)
        return None if row is None else row.channel_id

    async def view(self, channel_id: ChannelId) -> ChannelView:
        """Return a channel as this peer knows it.

        Raises:
            ChannelNotFoundError: There is none.
            StoreError: It cannot be read, or its signatures are wrong.
        """
        return view_of(await self._ledger.stored(channel_id))

    async def views(self) -> tuple[ChannelView, ...]:
        """Return all channels as this peer knows them, oldest first."""
        rows = await self._ledger.store.channels()
        return tuple(view_of(row) for row in rows)

    async def get(self, channel_id: ChannelId) -> ChannelState:
        """Return a channel's state as it is on disk.

        Raises:
            ChannelNotFoundError: There is none.
            StoreError: It cannot be read, or its signatures are wrong.
        """
        return restored(await self._ledger.stored(channel_id))

    async def list(self) -> tuple[ChannelState, ...]:
        """Return the states of all channels, in either role, oldest first."""
        rows = await self._ledger.store.channels()
        return tuple(restored(row) for row in rows)


def view_of(row: ChannelRow) -> ChannelView:
    """Return a stored channel as this peer knows it.

    Raises:
        StoreCorruptError: Its signatures are wrong.
    """
    state, life, none = restored(row), row.life, Minor(0)
    if life is not None:
        phase = life.phase
    else:
        phase = Phase.OPEN if state.is_open else Phase.OPENING
    return ChannelView(
        channel_id=row.channel_id,
        peer_id=row.peer_id,
        role=row.role.value,
        phase=phase.value,
        funded=life is not None and phase is not Phase.OPENING,
        deposit=state.terms.deposit,
        deposit_payee=life.deposit_payee if life else none,
        paid=state.balance_payee,
        withdrawn_payer=life.withdrawn_payer if life else none,
        withdrawn_payee=life.withdrawn_payee if life else none,
        nonce=state.nonce,
        window_s=life.window_s if life else 0,
        expires_unix_s=life.expires_unix_s if life else 0,
        deadline_s=(life.window_end_s or 0) if life else 0,
        tx_hash=(life.tx_hash or "") if life else "",
        settlement=(
            decode_settlement(life.settlement) if life and life.settlement else None
        ),
        in_flight=Minor(state.proposed.update.net - state.balance_payee)
        if state.proposed
        else none,
        is_compared=not state.unsynced,
    )
