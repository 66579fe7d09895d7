"""Loads channels, and saves each new state before it is used."""

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, final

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
from zerostate.payment.queues import KeyedLocks
from zerostate.payment.state import Agreed, ChannelState, Proposed, restore
from zerostate.payment.store.payment_store import PaymentStore
from zerostate.payment.store.rows import ChannelRow, PaymentRow, PaymentStatus, Role
from zerostate.units import Minor

MAX_IN_MEMORY: Final = 2048
"""Channels that are cached, at about 6 KB each. Others are read from disk, and their
four signatures verified, each time they are used."""

TraceContexts = Mapping[TaskId, str | None]
"""W3C ``traceparent`` of the span that pays for each task."""

_NO_CONTEXTS: Final[TraceContexts] = {}

OnSaved = Callable[[ChannelState, ChannelRow], None]
"""Called with a channel and the row that was saved."""


@final
class Ledger:
    """Loads channels, and saves their new states before anyone acts on them.

    The `MAX_IN_MEMORY` channels that were used last are cached after verification. This
    is safe because no other process can open the store, and because the cache changes
    only after a commit. Code that writes channels to the store directly must call
    `forget`.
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
        """By channel, task, peer or operation. While a channel is locked, take no
        other key but the one for claims."""

        self.on_saved: OnSaved = _ignore
        """Called with each channel whose new state was saved. Must be fast and not
        raise."""

        self._clock = clock
        self._cache: OrderedDict[ChannelId, _Cached] = OrderedDict()
        self._max_in_memory = max_in_memory
        self._writes = 0

    async def load(
        self, channel_id: ChannelId, role: Role, *, peer_id: PeerId | None = None
    ) -> ChannelState:
        """Return a verified channel. Lock it first to change it.

        Raises:
            ChannelNotFoundError: There is none in this role (with `peer_id`).
            StoreCorruptError: Its signatures are wrong.
        """
        cached = self._cache.get(channel_id)
        if cached is None:
            cached = await self._read(channel_id)
        else:
            self._cache.move_to_end(channel_id)
        if (
            cached is None
            or cached.row.role is not role
            or peer_id not in {None, cached.row.peer_id}
        ):
            whom = f" with {peer_id}" if peer_id else ""
            raise ChannelNotFoundError(
                f"no channel {channel_id}{whom} in which we are the {role}"
            )
        return cached.state

    async def stored(self, channel_id: ChannelId) -> ChannelRow:
        """Return a channel as it is on disk, in either role and not verified.

        Raises:
            ChannelNotFoundError: There is none.
        """
        row = await self.store.channel(channel_id)
        if row is None:
            raise ChannelNotFoundError(f"no channel {channel_id}")
        return row

    def forget(self, channel_id: ChannelId) -> None:
        """Remove a channel from the cache."""
        self._forget(channel_id)

    async def forget_opening(self, channel_id: ChannelId) -> None:
        """Delete a channel, unless both parties have signed it."""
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
        """Save `state`, and the payments in its newest update.

        Args:
            state: The channel.
            role: Our role.
            interim: Whether the task that is paid is still running.
            paid: What earlier states have paid for it.
            trace_contexts: Of each payment's span.

        Returns:
            The newest update as bytes: the proposal in flight, or else the co-signed
                state.

        Raises:
            ChannelFrozenError: Nothing may be signed on the channel; nothing was saved.
        """
        row = self._row(state, role)
        newest = row.proposed or row.agreed
        if newest is None:
            raise ValueError(f"nobody has signed {state.channel_id} yet")
        payments = _payments(
            state, newest, interim=interim, paid=paid, trace_contexts=trace_contexts
        )
        await self._write(state, row, payments)
        return newest

    async def keep(self, state: ChannelState, role: Role) -> None:
        """Save `state` if only its `Life` has changed."""
        await self._write(state, self._row(state, role), ())

    async def save_compared(self, state: ChannelState, role: Role) -> None:
        """Save a state that only the counterparty remembered, otherwise as `save`.

        Its payments are saved too, unless we know something else about their tasks.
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

    async def keep_compared(self, state: ChannelState, role: Role) -> None:
        """Save that both parties have compared their states, and ours is the newest."""
        await self._write_compared(state, self._row(state, role), ())

    async def settle(self, state: ChannelState, role: Role, nonce: int) -> None:
        """Save the end of a channel; see `PaymentStore.settle`."""
        row = self._row(state, role)
        self._forget(state.channel_id)
        await self.store.settle(row, nonce, now_unix_ns=self._clock.wall_ns())
        self._remember(state, row)
        self.on_saved(state, row)

    async def refuse(
        self,
        state: ChannelState,
        *,
        interim: bool = False,
        paid: Minor = Minor(0),  # noqa: B008  # a NewType of an int
    ) -> None:
        """Save that the payee refused the update in flight, which stays in flight."""
        row = self._row(state, Role.PAYER)
        if row.proposed is None:
            raise ValueError(f"nothing is in flight on {state.channel_id}")
        payments = _payments(
            state,
            row.proposed,
            status=PaymentStatus.REFUSED,
            interim=interim,
            paid=paid,
        )
        await self._write(state, row, payments)

    def agreed(self, state: ChannelState) -> bytes:
        """Return the newest co-signed state of an open channel, as bytes."""
        cached = self._cache.get(state.channel_id)
        if cached is not None and cached.state is state and cached.row.agreed:
            return cached.row.agreed
        return agreed_bytes(state)

    async def _read(self, channel_id: ChannelId) -> "_Cached | None":
        writes = self._writes
        row = await self.store.channel(channel_id)
        if channel_id in self._cache:
            return self._cache[channel_id]
        if row is None:
            return None
        # The caller may not hold the lock: what was read may be outdated.
        if writes != self._writes:
            return _Cached(restored(row), row)
        return self._remember(restored(row), row)

    async def _write(
        self, state: ChannelState, row: ChannelRow, payments: Sequence[PaymentRow]
    ) -> None:
        before = self._forget(state.channel_id)
        await self.store.save(
            row,
            *payments,
            now_unix_ns=self._clock.wall_ns(),
            with_life=before is None or before.row.life != row.life,
        )
        self._remember(state, row)
        self.on_saved(state, row)

    async def _write_compared(
        self, state: ChannelState, row: ChannelRow, payments: Sequence[PaymentRow]
    ) -> None:
        self._forget(state.channel_id)
        await self.store.save_compared(
            row, *payments, now_unix_ns=self._clock.wall_ns()
        )
        self._remember(state, row)
        self.on_saved(state, row)

    def _forget(self, channel_id: ChannelId) -> "_Cached | None":
        self._writes += 1
        return self._cache.pop(channel_id, None)

    def _remember(self, state: ChannelState, row: ChannelRow) -> "_Cached":
        cached = self._cache[state.channel_id] = _Cached(state, row)
        if len(self._cache) > self._max_in_memory:
            self._cache.popitem(last=False)
        return cached

    def _row(self, state: ChannelState, role: Role) -> ChannelRow:
        """Return the row to save; unchanged parts are not encoded again."""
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
class _Cached:
    state: ChannelState
    row: ChannelRow


def _ignore(_state: ChannelState, _row: ChannelRow) -> None:
    pass


def restored(row: ChannelRow) -> ChannelState:
    """Return the channel in `row` after verifying it.

    Raises:
        StoreCorruptError: Its signatures are wrong.
    """
    try:
        terms = open_terms(row.terms)
        agreed = _agreed(terms, decode_state(row.agreed)) if row.agreed else None
        proposed = (
            _proposed(terms, decode_state(row.proposed)) if row.proposed else None
        )
        return restore(terms, agreed, proposed, row.life, unsynced=row.unsynced)
    except (EvidenceError, PaymentError) as exc:
        raise StoreCorruptError(f"channel {row.channel_id}: {exc}") from exc


def agreed_of(terms: ChannelTerms, state: bytes) -> Agreed:
    """Return a co-signed state as `ChannelState` has it.

    Raises:
        EvidenceError: It is malformed.
        SignatureError: A signature is invalid.
    """
    return _agreed(terms, decode_state(state))


def agreed_bytes(state: ChannelState) -> bytes:
    """Return the newest co-signed state of an open channel, as bytes."""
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
    """Return the payments of the newest update; `interim` and `paid` are of one task."""
    signed = state.proposed or state.agreed
    if signed is None:
        return ()
    if status is None:
        status = PaymentStatus.PROPOSED if state.proposed else PaymentStatus.AGREED
    return tuple(
        PaymentRow(
            one.task_id,
            state.channel_id,
            signed.update.nonce,
            newest,
            status,
            trace_contexts.get(one.task_id),
            interim,
            paid,
        )
        for one in signed.update.payments
    )


def _agreed(terms: ChannelTerms, state: SignedState) -> Agreed:
    digest = state_digest(terms, state.update)
    return Agreed(
        state.update,
        recover(digest, state.payer_signature),
        recover(digest, state.payee_signature),
    )


def _proposed(terms: ChannelTerms, state: SignedState) -> Proposed:
    digest = state_digest(terms, state.update)
    return Proposed(state.update, recover(digest, state.payer_signature))


def _agreed_bytes(terms: bytes, agreed: Agreed) -> bytes:
    payer, payee = agreed.payer.signature, agreed.payee.signature
    return encode_state(SignedState(terms, agreed.update, payer, payee))


def _proposed_bytes(terms: bytes, proposed: Proposed) -> bytes:
    return encode_state(SignedState(terms, proposed.update, proposed.payer.signature))
