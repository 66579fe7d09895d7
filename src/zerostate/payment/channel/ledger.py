"""Write-through cache of verified channel states."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, final

from cachetools import LRUCache

from zerostate.clock import Clock
from zerostate.errors import (
    ChannelNotFoundError,
    EvidenceError,
    PaymentError,
    StoreCorruptError,
)
from zerostate.evidence.channel import (
    ChannelTerms,
    SignedState,
    decode_state,
    encode_state,
    encode_terms,
    open_terms,
    state_digest,
)
from zerostate.evidence.ethereum import recover
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.payment.channel.totals import ChannelTotals
from zerostate.payment.queues import KeyedLocks
from zerostate.payment.state import (
    ChannelState,
    CosignedUpdate,
    ProposedUpdate,
    restore,
)
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.store.rows import ChannelRow, PaymentRow, PaymentStatus, Role
from zerostate.units import Minor

MAX_IN_MEMORY: Final = 2048
"""Cache capacity, at about 6 KB per channel. A miss costs a read and four signature checks."""

TraceContexts = Mapping[TaskId, str | None]
"""W3C ``traceparent`` of each task's payment span."""

_NO_CONTEXTS: Final[TraceContexts] = {}

OnSaved = Callable[[ChannelState, ChannelRow], None]
"""Callback that receives a channel and its row after each write."""


@final
class Ledger:
    """Channel repository that persists each new state before it is acted on.

    Verified channels are held in an LRU cache of `MAX_IN_MEMORY` entries. This is safe
    because the store is locked exclusively and the cache changes only after a commit.
    Code that writes channels directly to the store must call `forget`.
    """

    def __init__(
        self,
        store: PaymentStore,
        clock: Clock,
        *,
        max_in_memory: int = MAX_IN_MEMORY,
    ) -> None:
        self.store: Final = store
        self.locks: Final = KeyedLocks()
        """Locks by channel, task, peer or operation.

        Lock order: while holding a channel lock, acquire no other lock except the claim
        lock.
        """

        self.on_saved: OnSaved = _ignore
        """Called after each write. Must be fast and must not raise."""

        self.totals: Final = ChannelTotals()

        self._clock = clock
        self._cache = LRUCache[ChannelId, _CacheEntry](max_in_memory)
        self._writes = 0
        self._being_replaced: dict[ChannelId, _CacheEntry] = {}
        """The last committed states of the channels that are being written."""

    async def load(
        self, channel_id: ChannelId, role: Role, *, peer_id: PeerId | None = None
    ) -> ChannelState:
        """Return a verified channel. Hold its lock to modify it.

        Raises:
            ChannelNotFoundError: No channel matches the id, role and `peer_id`.
            StoreCorruptError: A stored signature is invalid.
        """
        cached = self._cache.get(channel_id)
        if cached is None:
            cached = self._being_replaced.get(channel_id) or await self._read(
                channel_id
            )
        if (
            cached is None
            or cached.row.role is not role
            or peer_id not in {None, cached.row.peer_id}
        ):
            with_peer = f" with {peer_id}" if peer_id else ""
            raise ChannelNotFoundError(
                f"no channel {channel_id}{with_peer} in which this peer is the {role}"
            )
        return cached.state

    async def stored(self, channel_id: ChannelId) -> ChannelRow:
        """Return a channel's unverified row in either role, or raise `ChannelNotFoundError`."""
        row = await self.store.channel(channel_id)
        if row is None:
            raise ChannelNotFoundError(f"channel {channel_id} not found")
        return row

    def forget(self, channel_id: ChannelId) -> None:
        self._evict(channel_id)

    async def forget_opening(self, channel_id: ChannelId) -> None:
        """Delete a channel whose opening state was never co-signed."""
        self.forget(channel_id)
        await self.store.forget_opening(channel_id)

    async def save(
        self,
        state: ChannelState,
        role: Role,
        *,
        interim: bool = False,
        paid: Minor = Minor(0),  # noqa: B008  # a NewType of an int
        trace_contexts: TraceContexts = _NO_CONTEXTS,
    ) -> bytes:
        """Persist `state` and the payments in its latest update.

        Args:
            interim: Whether the task being paid is still running.
            paid: Amount that earlier states paid for that task.

        Returns:
            The encoded in-flight proposal if there is one, else the co-signed state.

        Raises:
            ChannelFrozenError: The channel is frozen; nothing was written.
        """
        row = self._row(state, role)
        newest = row.proposed or row.agreed
        if newest is None:
            raise ValueError(f"{state.channel_id} has no signed state")
        payments = _payments(
            state, newest, interim=interim, paid=paid, trace_contexts=trace_contexts
        )
        await self._write(state, row, payments)
        return newest

    async def save_channel(self, state: ChannelState, role: Role) -> None:
        await self._write(state, self._row(state, role), ())

    async def save_compared(self, state: ChannelState, role: Role) -> None:
        """Persist a state adopted from the counterparty during a sync.

        Its payments are saved too, preserving `interim` and `paid` of tasks already stored.
        """
        row = self._row(state, role)
        payments = []
        for payment in _payments(state, row.agreed or b""):
            known = await self.store.payment(payment.task_id)
            if known is None:
                payments.append(payment)
            else:
                payments.append(
                    replace(payment, interim=known.interim, paid=known.paid)
                )
        await self._write_compared(state, row, payments)

    async def mark_synced(self, state: ChannelState, role: Role) -> None:
        """Record that a sync confirmed our state as the latest."""
        await self._write_compared(state, self._row(state, role), ())

    async def settle(self, state: ChannelState, role: Role, nonce: int) -> None:
        """Persist a channel's settlement; see `PaymentStore.settle`."""
        row = self._row(state, role)
        self._evict(state.channel_id)
        await self.store.settle(row, nonce, now_unix_ns=self._clock.wall_ns())
        self._saved(state, row)

    async def mark_rejected(
        self,
        state: ChannelState,
        *,
        interim: bool = False,
        paid: Minor = Minor(0),  # noqa: B008  # a NewType of an int
    ) -> None:
        """Record that the payee rejected the in-flight update, which remains in flight."""
        row = self._row(state, Role.PAYER)
        if row.proposed is None:
            raise ValueError(f"no update is in flight on {state.channel_id}")
        payments = _payments(
            state,
            row.proposed,
            status=PaymentStatus.REFUSED,
            interim=interim,
            paid=paid,
        )
        await self._write(state, row, payments)

    def agreed(self, state: ChannelState) -> bytes:
        cached = self._cache.get(state.channel_id)
        if cached is not None and cached.state is state and cached.row.agreed:
            return cached.row.agreed
        return agreed_bytes(state)

    async def _read(self, channel_id: ChannelId) -> "_CacheEntry | None":
        writes = self._writes
        row = await self.store.channel(channel_id)
        if channel_id in self._cache:
            return self._cache[channel_id]
        if row is None:
            return None
        # The caller may not hold the lock, so do not cache a row that raced with a
        # write.
        if writes != self._writes:
            return _CacheEntry(load_row(row), row)
        return self._cache_put(load_row(row), row)

    async def _write(
        self, state: ChannelState, row: ChannelRow, payments: Sequence[PaymentRow]
    ) -> None:
        before = self._evict(state.channel_id)
        if before is not None:
            self._being_replaced[state.channel_id] = before
        try:
            await self.store.save(
                row,
                *payments,
                now_unix_ns=self._clock.wall_ns(),
                with_life=before is None or before.row.life != row.life,
            )
        finally:
            self._being_replaced.pop(state.channel_id, None)
        self._saved(state, row)

    async def _write_compared(
        self, state: ChannelState, row: ChannelRow, payments: Sequence[PaymentRow]
    ) -> None:
        self._evict(state.channel_id)
        await self.store.save_compared(
            row, *payments, now_unix_ns=self._clock.wall_ns()
        )
        self._saved(state, row)

    def _saved(self, state: ChannelState, row: ChannelRow) -> None:
        self._cache_put(state, row)
        self.totals.update(row, state.terms.deposit, state.balance_payee)
        self.on_saved(state, row)

    def _evict(self, channel_id: ChannelId) -> "_CacheEntry | None":
        self._writes += 1
        self._being_replaced.pop(channel_id, None)
        return self._cache.pop(channel_id, None)

    def _cache_put(self, state: ChannelState, row: ChannelRow) -> "_CacheEntry":
        cached = self._cache[state.channel_id] = _CacheEntry(state, row)
        return cached

    def _row(self, state: ChannelState, role: Role) -> ChannelRow:
        """Build the row for `state`, reusing the encodings of unchanged fields."""
        terms, agreed, proposed = state.terms, state.agreed, state.proposed
        cached = self._cache.get(state.channel_id)
        same = cached is not None and cached.state.terms is terms
        terms_bytes = cached.row.terms if cached and same else encode_terms(terms)
        if cached and same and cached.state.agreed is agreed:
            agreed_row = cached.row.agreed
        else:
            agreed_row = _agreed_bytes(terms_bytes, agreed) if agreed else None
        if cached and same and cached.state.proposed is proposed:
            proposed_row = cached.row.proposed
        else:
            proposed_row = _proposed_bytes(terms_bytes, proposed) if proposed else None
        return ChannelRow(
            state.channel_id,
            terms.payee if role is Role.PAYER else terms.payer,
            role,
            terms_bytes,
            agreed_row,
            proposed_row,
            state.life,
            state.unsynced,
        )


@dataclass(frozen=True, slots=True)
class _CacheEntry:
    state: ChannelState
    row: ChannelRow


def _ignore(_state: ChannelState, _row: ChannelRow) -> None:
    pass


def load_row(row: ChannelRow) -> ChannelState:
    """Decode and verify a stored channel, or raise `StoreCorruptError`."""
    try:
        terms = open_terms(row.terms)
        agreed = _agreed(terms, decode_state(row.agreed)) if row.agreed else None
        proposed = (
            _proposed(terms, decode_state(row.proposed)) if row.proposed else None
        )
        return restore(terms, agreed, proposed, row.life, unsynced=row.unsynced)
    except (EvidenceError, PaymentError) as exc:
        raise StoreCorruptError(f"channel {row.channel_id}: {exc}") from exc


def agreed_of(terms: ChannelTerms, state: bytes) -> CosignedUpdate:
    """Decode a co-signed state and recover its signers.

    Raises:
        EvidenceError: The state is malformed.
        SignatureError: A signature is invalid.
    """
    return _agreed(terms, decode_state(state))


def agreed_bytes(state: ChannelState) -> bytes:
    if state.agreed is None:
        raise ValueError(f"{state.channel_id} is not open")
    return _agreed_bytes(encode_terms(state.terms), state.agreed)


def _payments(
    state: ChannelState,
    newest: bytes,
    *,
    status: PaymentStatus | None = None,
    interim: bool = False,
    paid: Minor = Minor(0),  # noqa: B008  # a NewType of an int
    trace_contexts: TraceContexts = _NO_CONTEXTS,
) -> tuple[PaymentRow, ...]:
    """Return the latest update's payment rows; `interim` and `paid` describe one task."""
    signed = state.proposed or state.agreed
    if signed is None:
        return ()
    if status is None:
        status = PaymentStatus.PROPOSED if state.proposed else PaymentStatus.AGREED
    return tuple(
        PaymentRow(
            payment.task_id,
            state.channel_id,
            signed.update.nonce,
            newest,
            status,
            trace_contexts.get(payment.task_id),
            interim,
            paid,
        )
        for payment in signed.update.payments
    )


def _agreed(terms: ChannelTerms, state: SignedState) -> CosignedUpdate:
    digest = state_digest(terms, state.update)
    return CosignedUpdate(
        state.update,
        recover(digest, state.payer_signature),
        recover(digest, state.payee_signature),
    )


def _proposed(terms: ChannelTerms, state: SignedState) -> ProposedUpdate:
    digest = state_digest(terms, state.update)
    return ProposedUpdate(state.update, recover(digest, state.payer_signature))


def _agreed_bytes(terms: bytes, agreed: CosignedUpdate) -> bytes:
    payer, payee = agreed.payer.signature, agreed.payee.signature
    return encode_state(SignedState(terms, agreed.update, payer, payee))


def _proposed_bytes(terms: bytes, proposed: ProposedUpdate) -> bytes:
    return encode_state(SignedState(terms, proposed.update, proposed.payer.signature))
