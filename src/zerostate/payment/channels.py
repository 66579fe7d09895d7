"""Payment channels of one peer.

A channel consists of a deposit and a sequence of co-signed states. With a blockchain,
the deposit is locked in a contract and the latest state determines how it is split. An
unfunded channel has no contract, so its payments are only signed promises. In both
cases third parties can verify the states (`zerostate.evidence.channel`).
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
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.dispute import WatchtowerFeed
from zerostate.payment.channel.funding import Opener
from zerostate.payment.channel.funds import FundsReader
from zerostate.payment.channel.handlers import ChannelHandlers
from zerostate.payment.channel.ledger import load_row
from zerostate.payment.channel.selection import ChannelSelector
from zerostate.payment.channel.signatures import build_verdict, open_evidence
from zerostate.payment.channel.stream import PaymentStream
from zerostate.payment.channel.totals import ChannelTotals
from zerostate.payment.lifecycle import Phase
from zerostate.payment.model import (
    ChannelView,
    Payment,
    PaymentVerdict,
    Settlement,
    decode_settlement,
)
from zerostate.payment.state import ChannelState
from zerostate.payment.store.rows import (
    ChannelRow,
    PaymentStatus,
    counterparty_ids,
    latest_channels,
)
from zerostate.payment.watchtower.client import SubmissionCounts
from zerostate.units import Minor


@final
class ChannelManager(ChannelHandlers):
    """Public API for this peer's channels, in both roles. Created by `open_channels`.

    Only the payer proposes states; a payee sends a request to withdraw or close, and
    the payer then proposes it. Signed states are persisted before they are sent, and
    every operation is safe to retry after a crash.

    Cancellation: a signed state has either been persisted or not been sent. The
    counterparty may have received a cancelled operation; retry it to complete it.
    """

    def __init__(self, ctx: ChannelContext) -> None:
        super().__init__(ctx)
        self._watchtowers: Final = WatchtowerFeed(
            ctx.ledger, ctx.party.config.watchtowers
        )
        self._party: Final = ctx.party
        self._ledger: Final = ctx.ledger
        self._selector: Final = ChannelSelector(ctx, self._payer.queue)
        self._funds: Final = FundsReader(ctx)
        self._opener: Final = Opener(
            ctx, self._operations.funder, self._selector, self._funds
        )

    @property
    def funds(self) -> FundsReader | None:
        """The reader of this peer's account; None without a chain."""
        return self._funds if self._ctx.has_chain else None

    @property
    def totals(self) -> ChannelTotals:
        """The amounts paid, earned and locked, by counterparty."""
        return self._ledger.totals

    @property
    def address(self) -> EthAddress:
        """This peer's address for sending and receiving payments."""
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
        """Return an open channel to `peer_id` with a balance of at least `needed`.

        Reuses an open channel if possible, without starting a span. Otherwise resumes
        an interrupted opening or proposes a new channel. Calls for the same peer are
        serialised.

        With a chain, this returns once the deposit is confirmed and the payee has
        acknowledged it. The payee makes its own deposit afterwards.

        Args:
            peer_id: The payee.
            deposit: The payer's deposit in a new channel.
            deposit_payee: The deposit requested from the payee in a new channel.
            ttl_s: Lifetime of a new channel in seconds; by default the configured one.
            needed: Minimum remaining balance; by default `deposit`.

        Raises:
            PaymentError: The deposit is out of range, the channel limit is reached, or
                `deposit_payee` or `ttl_s` is set without a chain.
            RemoteError: The payee rejected the channel. It is deleted unless its
                deposit is already on chain.
            P2PError: The payee did not respond; retry to resume.
            ChainError: The transaction failed or was rejected; retry to resume.
            ChannelNotFundedError: The payee does not see the deposit; retry to resume.
            SignatureError: The payee's signature is invalid.
            EvidenceError: The response is malformed or has an invalid address binding.
            StoreError: The write failed; nothing was sent.
        """
        channel_id = await self._opener.open_channel(
            peer_id, deposit, deposit_payee, ttl_s, needed=needed
        )
        self.opened(peer_id)
        return channel_id

    async def require_means(
        self, peer_id: PeerId, deposit: Minor, *, needed: Minor
    ) -> None:
        """Check that `needed` can be paid to `peer_id` before incurring the debt.

        Succeeds if an open channel has a sufficient balance, or if the account covers
        `needed`, and `deposit` and the gas for a new channel. An open channel that covers
        its latest payment again needs neither gas nor a reachable chain. Nothing is
        reserved, so the balances may change before the payment.

        Raises:
            InsufficientBalanceError: The account has less than `deposit` or `needed`.
            InsufficientGasError: The account cannot pay for opening a channel.
            PaymentError: The deposit is out of range, or the channel limit is reached.
            ChainError: The RPC node does not respond.
            StoreError: The disk failed.
        """
        await self._opener.require_means(peer_id, deposit, needed=needed)

    async def pay(
        self, channel_id: ChannelId, amount: Minor, *, task_id: TaskId, receipt: bytes
    ) -> Payment:
        """Pay `amount` for the task of the sealed `receipt`.

        A task is paid at most once. An interrupted payment is resent unchanged on its
        original channel. A completed payment is returned again, with a new span only if
        it was part of a batch. The receipt is not verified here; see `verify_payment`.
        Payments on one channel are serialised, and up to `MAX_BATCH_TASKS` queued payments
        are batched into one state.

        Raises:
            ChannelNotFoundError: This peer is not the payer of such a channel.
            InsufficientBalanceError: The balance is below `amount`; nothing was signed.
            PriceError: The amount is not positive, or the task already has a payment
                with a different amount or receipt.
            RemoteError: The payee rejected the payment. It holds our signature, so the
                channel is blocked until it accepts this payment.
            P2PError: No response; the payee may have accepted. Retry to find out.
            SignatureError: The response is not this state with a valid payee signature.
            PaymentError: The payee rejects an earlier payment on the channel.
            ChannelFrozenError: The channel is closed, closing or expired, or a
                withdrawal is in progress.
            StoreError: The disk failed.
        """
        due = TaskPayment(task_id, receipt_sha256(receipt), amount)
        return await self._payer.pay(channel_id, due)

    def stream(
        self, channel_id: ChannelId, *, task_id: TaskId, manifest_sha256: str
    ) -> PaymentStream:
        """Return a stream for paying a running task. Nothing is sent yet.

        `manifest_sha256` is the hex SHA-256 of the task's signed manifest, which
        payments reference until a receipt exists.
        """
        return PaymentStream(
            self._payer, channel_id, task_id=task_id, manifest_sha256=manifest_sha256
        )

    async def close(
        self, channel_id: ChannelId, *, force: bool = False, wait: bool = False
    ) -> Settlement | None:
        """Close a channel, settle it on the chain and claim our share.

        If the counterparty cooperates, in-flight payments are completed, both parties
        sign a final state, and the channel settles immediately. Otherwise it is closed
        unilaterally with the latest state, and settles after the challenge window.

        Args:
            channel_id: A channel, in either role. An unfunded one is closed only if the
                counterparty responds, and has no settlement.
            force: Close unilaterally without contacting the counterparty.
            wait: After a unilateral close, wait for the window to end and settle.

        Returns:
            The settlement (the same on repeated calls), or None if the challenge window
                is still open, in which case `watch` or `settle` settles the channel
                later.

        Raises:
            ChannelNotFoundError: There is no such channel.
            ChannelNotFundedError: Its deposit is not on the chain.
            P2PError: The counterparty of an unfunded channel did not agree.
            StaleStateError: The channel was restored from a backup and is not synced
                yet.
            ChainError: The transaction failed or was rejected. The channel is frozen;
                retry to resume.
            StoreError: The disk failed.
        """
        return await self._operations.closer.close(channel_id, force=force, wait=wait)

    async def close_used_up(self, peer_id: PeerId) -> None:
        """Close the channels to the payee `peer_id` that are no longer needed.

        These are the empty ones, and all but the one with the highest balance. A channel
        with an unfinished payment is left for a later call. This returns before any
        transaction is sent; `watch` settles the channels.

        Raises:
            P2PError: The payee of an unfunded channel did not agree.
            StoreError: The disk failed.
        """
        for channel_id in await self._selector.used_up(peer_id):
            await self._operations.closer.close_soon(channel_id)

    async def settle(self, channel_id: ChannelId) -> Settlement:
        """Settle a unilateral close after its window, and claim our share.

        Raises:
            PaymentError: The channel is not being closed, or the window is still open.
            ChainError: The transaction failed or was rejected.
        """
        return await self._operations.settler.settle_after_window(channel_id)

    async def dispute(self, channel_id: ChannelId) -> TxReceipt | None:
        """Challenge a close that uses a stale state.

        This freezes the channel. `watch` calls it automatically.

        Returns:
            The challenge's receipt, or None if this peer has no newer state.

        Raises:
            ChannelNotFoundError: There is no such funded channel.
            ChainError: The transaction failed or was rejected.
        """
        return await self._operations.disputer.dispute(channel_id)

    async def withdraw(
        self,
        channel_id: ChannelId,
        *,
        to_payer: Minor = Minor(0),  # noqa: B008  # a NewType of an int
        to_payee: Minor = Minor(0),  # noqa: B008  # a NewType of an int
    ) -> TxReceipt:
        """Withdraw part of the deposit without closing the channel.

        Both parties must sign, and the caller pays the gas. A withdrawing payer makes
        no payments until it completes. A withdrawing payee requests the payer's
        signature and continues to accept payments.

        Raises:
            PaymentError: The amount is zero, or a payee requests the payer's share.
            InsufficientBalanceError: The amount exceeds the party's share.
            ChannelFrozenError: The channel is not open.
            RemoteError: The counterparty rejected it; the channel is unchanged.
            P2PError: The counterparty did not respond; retry to resume.
            NotConfirmedError: The payer did not sign in time. If it signs later,
                `watch` resumes the withdrawal.
            ChainError: The transaction failed or was rejected; `watch` retries it.
        """
        return await self._operations.withdrawer.withdraw(
            channel_id, to_payer=to_payer, to_payee=to_payee
        )

    async def synchronise(self, peer_id: PeerId) -> None:
        """Sync all channels on which this peer pays `peer_id`.

        Call this when a counterparty reconnects. The party that is behind adopts the
        newer state, and in-flight payments are completed.

        Raises:
            P2PError: The counterparty did not respond.
            EvidenceError: The counterparty's state lacks this peer's signature.
            StoreError: The disk failed.
        """
        await self._synchroniser.synchronise(peer_id)

    async def reach_chain(self) -> None:
        """Connect to the chain, if configured, ahead of the first operation.

        The first connection in a process takes a second of CPU time.

        Raises:
            ChainError: The chain is unreachable or has the wrong id. The next operation
                retries the connection.
            StoreError: The transaction journal cannot be opened.
        """
        if self._ctx.has_chain:
            await self._ctx.chain.head()

    async def watch(self) -> None:
        """Follow the chain and maintain all channels, until cancelled.

        Challenges stale closes, settles channels after the challenge window, resumes
        interrupted operations, closes expired channels, executes payee requests, and
        submits new states to watchtowers. Errors are logged, counted in `failures` and
        retried. Without a chain, it sleeps forever.

        Raises:
            RuntimeError: The watcher is already running.
        """
        await self._watcher.run(self._watchtowers.run)

    @property
    def handed_in(self) -> tuple[SubmissionCounts, ...]:
        """Submission counters for each watchtower."""
        return self._watchtowers.counts

    @property
    def failures(self) -> Counter[str]:
        """Counts of errors in `watch`, by code."""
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

        Problems are not raised. They are listed in the verdict and set the status of
        the ``payment.verify`` span to ERROR.

        Args:
            payment: A payment made by this peer.
            receipt: The corresponding sealed receipt.
            max_total: The maximum price under the task's terms.
            price: The expected price of the receipt; None skips this check.
            said: The decoded receipt, if its signature has already been verified.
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
            verdict = build_verdict(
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

    async def is_paid(self, task_id: TaskId, receipt_sha256: str | None) -> bool:
        """Return whether a co-signed state pays for this receipt of the task, or any if None.

        Raises:
            StoreError: The disk failed.
        """
        row = await self._ledger.store.payment(task_id)
        if row is None or row.status != PaymentStatus.AGREED:
            return False
        if receipt_sha256 is None:
            return not row.interim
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
        """Return a summary of a channel.

        Raises:
            ChannelNotFoundError: The channel does not exist.
            StoreError: The channel is unreadable or has an invalid signature.
        """
        return view_of(await self._ledger.stored(channel_id))

    async def views(self) -> tuple[ChannelView, ...]:
        """Return summaries of all channels, oldest first."""
        rows = await self._ledger.store.channels()
        return tuple(view_of(row) for row in rows)

    async def latest_views(
        self, max_settled: int
    ) -> tuple[tuple[ChannelView, ...], int]:
        """Like `views`, but omit all but the newest settled channels, and also count those.

        A busy node settles thousands in a week, and each summary verifies signatures.
        """
        rows, omitted = await self._ledger.store.read(
            lambda connection: latest_channels(connection, max_settled)
        )
        return tuple(view_of(row) for row in rows), omitted

    async def counterparties(self) -> set[PeerId]:
        """Return the peers with which a channel has been open, and funded if it needs to be."""
        return await self._ledger.store.read(counterparty_ids)

    async def get(self, channel_id: ChannelId) -> ChannelState:
        """Return a channel's stored state.

        Raises:
            ChannelNotFoundError: The channel does not exist.
            StoreError: The channel is unreadable or has an invalid signature.
        """
        return load_row(await self._ledger.stored(channel_id))

    async def list(self) -> tuple[ChannelState, ...]:
        """Return the states of all channels, in either role, oldest first."""
        rows = await self._ledger.store.channels()
        return tuple(load_row(row) for row in rows)


def view_of(row: ChannelRow) -> ChannelView:
    """Verify and summarise a stored channel, or raise `StoreCorruptError`."""
    state, life, zero = load_row(row), row.life, Minor(0)
    if life is not None:
        phase = life.phase
    else:
        phase = Phase.OPEN if state.is_open else Phase.OPENING
    return ChannelView(
        channel_id=row.channel_id,
        peer_id=row.peer_id,
        role=row.role.value,
        phase=phase.value,
        funded=life is not None and life.was_funded,
        deposit=state.terms.deposit,
        deposit_payee=life.deposit_payee if life else zero,
        paid=state.balance_payee,
        withdrawn_payer=life.withdrawn_payer if life else zero,
        withdrawn_payee=life.withdrawn_payee if life else zero,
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
        else zero,
        is_compared=not state.unsynced,
    )
