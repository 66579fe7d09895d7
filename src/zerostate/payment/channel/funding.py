"""Channel opening and on-chain funding."""

import secrets
from collections.abc import Callable
from typing import Final, final

import trio

from zerostate.errors import (
    ChainUnreachableError,
    ChannelFrozenError,
    ChannelNotFundedError,
    InsufficientBalanceError,
    InsufficientGasError,
    PaymentError,
    RemoteError,
)
from zerostate.evidence.channel import (
    SALT_BYTES,
    ChannelTerms,
    decode_state,
    open_terms,
    with_payee,
)
from zerostate.evidence.channel_update import OPENING
from zerostate.ids import ChannelId, PeerId
from zerostate.payment import wire
from zerostate.payment.chain import ChannelStatus, OnChainChannel
from zerostate.payment.chain.follower import EventFollower
from zerostate.payment.channel.context import ChannelContext, FundedChannel
from zerostate.payment.channel.funds import OPENING_GAS, Funds, FundsReader
from zerostate.payment.channel.ledger import MAX_IN_MEMORY
from zerostate.payment.channel.selection import ChannelSelector, UsableChannel
from zerostate.payment.channel.signatures import counter_signed, proposed
from zerostate.payment.config import MAX_TTL_S, MIN_TTL_S
from zerostate.payment.contract import peer_hash
from zerostate.payment.lifecycle import Fund, Lifecycle, Phase, Reopen
from zerostate.payment.state import BindPayee, ChannelState, apply, new_channel
from zerostate.payment.store.rows import Role
from zerostate.units import NS_PER_S, Minor

MIN_REMAINING_TTL_S: Final = MIN_TTL_S // 2
"""Minimum remaining lifetime of a proposed channel, allowing for latency and clock skew."""

WINDOW_DIVISOR: Final = 4
"""Payments are accepted for 1/N of the challenge window after the last chain update.

The rest of the window is reserved for challenging a close.
"""


@final
class Funder:
    """Channel funding: the payer deposits, and the payee verifies the deposit.

    Args:
        follower: Started before the first deposit.
        on_funded: Called on the payee, with the payer's id, once the confirmed deposit
            has been recorded.
    """

    def __init__(
        self,
        ctx: ChannelContext,
        follower: EventFollower,
        on_funded: Callable[[PeerId], None],
    ) -> None:
        self._ctx = ctx
        self._follower = follower
        self._on_funded = on_funded
        self._funded_ns: dict[ChannelId, int] = {}
        """Monotonic time at which each recent deposit was verified."""

    def new_lifecycle(
        self, deposit_payee: Minor, ttl_s: int | None
    ) -> Lifecycle | None:
        """Return the initial `Lifecycle` of an outgoing channel proposal.

        Raises:
            PaymentError: `deposit_payee` or `ttl_s` is set, but no chain is configured.
        """
        config = self._ctx.party.config
        if not self._ctx.has_chain:
            if deposit_payee or ttl_s is not None:
                raise PaymentError("deposit_payee and ttl_s require a configured chain")
            return None
        return Lifecycle(
            phase=Phase.OPENING,
            window_s=config.window_s,
            expires_unix_s=self._ctx.chain_clock.latest_unix_s()
            + (config.ttl_s if ttl_s is None else ttl_s),
            deposit_payee=deposit_payee,
        )

    def accept_terms(self, opening: wire.ChannelProposal) -> Lifecycle | None:
        """Validate an incoming channel proposal and return its initial `Lifecycle`.

        Raises:
            PaymentError: The terms are unacceptable; the message gives the limits.
        """
        config = self._ctx.party.config
        if not self._ctx.has_chain:
            if opening.window_s:
                raise PaymentError(
                    "payee has no chain configured and only accepts unfunded channels"
                )
            return None
        if not config.window_s <= opening.window_s <= config.max_window_s:
            raise PaymentError(
                f"challenge window must be between {config.window_s} and "
                f"{config.max_window_s} s, got {opening.window_s} s"
            )
        ttl_s = opening.expires_unix_s - self._ctx.now_unix_s()
        last_unix_s = self._ctx.chain_clock.latest_unix_s() + MAX_TTL_S
        if ttl_s < MIN_REMAINING_TTL_S or opening.expires_unix_s > last_unix_s:
            raise PaymentError(
                f"channel lifetime must be between {MIN_REMAINING_TTL_S} and {MAX_TTL_S} s, got {ttl_s} s"
            )
        if opening.deposit_payee > config.max_own_deposit:
            raise PaymentError(
                f"payee deposit must be at most {config.max_own_deposit}, "
                f"got {opening.deposit_payee}"
            )
        return Lifecycle(
            phase=Phase.OPENING,
            window_s=opening.window_s,
            expires_unix_s=opening.expires_unix_s,
            deposit_payee=opening.deposit_payee,
        )

    async def fund(self, channel: FundedChannel) -> None:
        """Deposit as the payer, wait for the payee's acknowledgement, and open the channel.

        Resumes an interrupted call. The caller must hold the channel lock.

        Raises:
            ChainError: The transaction failed or was rejected; retry to resume.
            P2PError: The payee did not respond; retry to resume.
        """
        if channel.life.phase is not Phase.OPENING:
            return
        await self._follower.start(self._ctx.chain)
        await self._ensure_deposit(channel.state, channel.life)
        await self._notify_payee(channel)
        await channel.apply(Fund())

    async def on_channel_funded(self, author: PeerId, body: bytes) -> bytes:
        """See `ChannelManager.on_channel_funded`."""
        channel_id = wire.decode_channel_funded(body)
        async with self._ctx.lock_channel(channel_id, peer_id=author) as channel:
            channel.require(Role.PAYEE)
            if not channel.life.was_funded:
                # An outage or an empty account can delay a deposit for days.
                is_abandoned = channel.life.phase is Phase.SETTLED
                if is_abandoned:
                    await _check_capacity(self._ctx, author)
                await self._follower.start(self._ctx.chain)
                checked_ns = self._ctx.clock.monotonic_ns()
                await self.check_funded(channel)
                if len(self._funded_ns) >= MAX_IN_MEMORY:
                    self._funded_ns.clear()
                self._funded_ns[channel_id] = checked_ns
                await channel.apply(Reopen() if is_abandoned else Fund())
                self._on_funded(author)
        return wire.encode_funded_seen(channel_id)

    async def check_funded(self, channel: FundedChannel) -> None:
        """Verify the confirmed on-chain channel against the agreed terms.

        Raises:
            ChannelNotFundedError: The deposit is missing or unconfirmed.
            PaymentError: The terms differ, or the channel is closing.
        """
        newest = await self._ctx.contract_state(channel.channel_id)
        confirmed = await self._ctx.contract_state(channel.channel_id, confirmed=True)
        if ChannelStatus.UNKNOWN in {newest.status, confirmed.status}:
            raise ChannelNotFundedError(
                f"{channel.channel_id} is not confirmed on the chain yet"
            )
        if newest.status is not ChannelStatus.OPEN:
            raise PaymentError(f"{channel.channel_id} is already being closed")
        mismatches = _differences(channel.state, channel.life, confirmed)
        if mismatches:
            raise PaymentError(
                f"{channel.channel_id} on the chain has a different {mismatches}"
            )

    async def check_not_closing(self, channel_id: ChannelId, life: Lifecycle) -> None:
        """Check that no unilateral close has gone undetected.

        Payments accepted after an undetected close are lost, so query the contract
        directly if the event follower has not caught up recently.

        Raises:
            ChannelNotFundedError: The channel is no longer on the chain.
            ChannelFrozenError: The channel is closing.
            ChainError: The RPC node does not respond.
        """
        caught_up_ns, now_ns = (
            self._follower.caught_up_ns,
            self._ctx.clock.monotonic_ns(),
        )
        unseen_ns = life.window_s * NS_PER_S // WINDOW_DIVISOR
        if caught_up_ns is not None and now_ns - caught_up_ns < unseen_ns:
            return
        try:
            on_chain = await self._ctx.contract_state(channel_id)
        except ChainUnreachableError:
            # An outage may start before the follower has first read a new channel.
            funded_ns = self._funded_ns.get(channel_id)
            if funded_ns is not None and now_ns - funded_ns < unseen_ns:
                return
            raise
        if on_chain.status is ChannelStatus.UNKNOWN:
            raise ChannelNotFundedError(f"{channel_id} is no longer on the chain")
        if on_chain.status is not ChannelStatus.OPEN:
            raise ChannelFrozenError(f"{channel_id} is being closed on the chain")

    async def make_payee_deposit(self, channel: FundedChannel) -> None:
        """Make the payee's agreed deposit if it is still outstanding.

        Raises:
            ChainError: The transaction failed or was rejected.
        """
        agreed = channel.life.deposit_payee
        on_chain = await self._ctx.contract_state(channel.channel_id)
        if (
            on_chain.status is not ChannelStatus.OPEN
            or on_chain.deposit_payee >= agreed
        ):
            return
        amount = Minor(agreed - on_chain.deposit_payee)
        await self._ctx.account.deposit(channel.channel_id, amount, total=agreed)

    async def _ensure_deposit(self, state: ChannelState, life: Lifecycle) -> None:
        terms = state.terms
        if terms.payee_address is None:
            raise PaymentError(
                f"{state.channel_id} has not been accepted by the payee yet"
            )
        on_chain = await self._ctx.contract_state(state.channel_id)
        if on_chain.status is ChannelStatus.UNKNOWN:
            opening = self._ctx.account.open_channel(
                state.channel_id,
                payee=terms.payee_address,
                payee_peer_hash=peer_hash(terms.payee),
                deposit=terms.deposit,
                salt=terms.salt,
                window_s=life.window_s,
            )
            await self._ctx.transact(state.channel_id, opening, _exists)
        await self._ctx.wait_confirmed(state.channel_id, _exists)

    async def _notify_payee(self, channel: FundedChannel) -> None:
        body = wire.encode_channel_funded(channel.channel_id)
        last: RemoteError | None = None
        with trio.move_on_after(self._ctx.confirm_timeout_s):
            while True:
                try:
                    reply = await self._ctx.request(
                        channel.peer_id, wire.CHANNEL_FUNDED, body
                    )
                except RemoteError as exc:
                    # The payee's node may be a block or two behind ours.
                    if exc.remote_code != ChannelNotFundedError.code:
                        raise
                    last = exc
                else:
                    wire.decode_funded_seen(reply)
                    return
                await trio.sleep(self._ctx.poll_s)
        raise ChannelNotFundedError(
            f"{channel.peer_id} cannot find {channel.channel_id} on the chain: {last}"
        )


@final
class Opener:
    def __init__(
        self,
        ctx: ChannelContext,
        funder: Funder,
        selector: ChannelSelector,
        funds: FundsReader,
    ) -> None:
        self._ctx: Final = ctx
        self._party: Final = ctx.party
        self._ledger: Final = ctx.ledger
        self._funder: Final = funder
        self._selector: Final = selector
        self._funds: Final = funds

    async def open_channel(
        self,
        peer_id: PeerId,
        deposit: Minor,
        deposit_payee: Minor,
        ttl_s: int | None,
        *,
        needed: Minor | None,
    ) -> ChannelId:
        self._party.check_deposit(deposit)
        if peer_id == self._party.peer_id:
            raise PaymentError("a peer cannot open a channel with itself")
        async with self._ledger.locks.hold(peer_id):
            min_balance = deposit if needed is None else needed
            usable = await self._selector.covering(peer_id, min_balance)
            if usable is not None and usable.is_ready:
                return usable.state.channel_id
            if usable is None:
                await _check_capacity(self._ctx, peer_id)
                life = self._funder.new_lifecycle(deposit_payee, ttl_s)
                state = new_channel(self._new_terms(peer_id, deposit), life)
            else:
                state = usable.state
            with self._party.tracer.trace_open_channel(peer_id, state.channel_id):
                if not state.is_open:
                    await self._agree(state)
                await self._selector.refresh(peer_id)
                if state.life is not None:
                    async with self._ctx.lock_channel(state.channel_id) as channel:
                        await self._funder.fund(channel)
        return state.channel_id

    async def require_means(
        self, peer_id: PeerId, deposit: Minor, *, needed: Minor
    ) -> None:
        self._party.check_deposit(deposit)
        channels = await self._selector.ranked(peer_id)
        best = next((each for each in channels if each.is_ready), None)
        if best is not None and self._suffices(best, needed):
            return
        is_opening = any(not each.is_ready for each in channels)
        if not is_opening:
            await _check_capacity(self._ctx, peer_id)
        if not self._ctx.has_chain:
            return
        try:
            funds = await self._funds.read()
        except ChainUnreachableError as exc:
            raise ChainUnreachableError(
                f"cannot pay {peer_id}: no open channel covers the task, and the chain "
                f"is unreachable ({exc})"
            ) from exc
        # The deposit of an unfinished opening may already have left the account.
        if not (is_opening and await self._has_deposited(channels[-1])):
            self._check_funds(funds, deposit, needed)

    async def _has_deposited(self, channel: UsableChannel) -> bool:
        return _exists(await self._ctx.contract_state(channel.state.channel_id))

    def _suffices(self, channel: UsableChannel, needed: Minor) -> bool:
        """Return whether a task can start without a new channel being affordable now.

        Most tasks cost far less than their maximum. One that exceeds the channel's balance
        is paid from the account, at the latest when the chain is reachable again.
        """
        if channel.spendable >= needed:
            return True
        funds = self._funds.latest
        return channel.covers_last_price and (funds is None or funds.balance >= needed)

    def _check_funds(self, funds: Funds, deposit: Minor, needed: Minor) -> None:
        has = f"account {self._party.key.address} has {funds.balance} wei"
        if funds.balance < deposit:
            raise InsufficientBalanceError(
                f"{has}, and a channel needs {deposit}; fund the account or set a "
                "smaller channel_deposit"
            )
        if funds.balance < needed:
            raise InsufficientBalanceError(
                f"{has}, and the task may cost {needed}; fund the account or set a "
                "smaller price.max_total in the manifest"
            )
        gas_cost = funds.gas_cost(OPENING_GAS)
        if funds.balance < deposit + gas_cost:
            raise InsufficientGasError(
                f"{has}, and a channel needs {deposit} and up to {gas_cost} for gas; "
                "fund the account"
            )

    def _new_terms(self, peer_id: PeerId, deposit: Minor) -> ChannelTerms:
        return ChannelTerms(
            chain_id=self._party.config.chain_id,
            contract=self._party.config.contract,
            payer=self._party.peer_id,
            payer_address=self._party.key.address,
            payer_binding=self._party.binding,
            payee=peer_id,
            deposit=deposit,
            salt=secrets.token_bytes(SALT_BYTES),
        )

    async def _agree(self, state: ChannelState) -> None:
        state = proposed(self._party, state, OPENING, paid=Minor(0))
        proposal = await self._ledger.save(state, Role.PAYER)
        body = wire.encode_channel_open(_opening(proposal, state.life))
        try:
            reply = await self._ctx.request(state.terms.payee, wire.CHANNEL_OPEN, body)
        except RemoteError:
            # State 0 pays nothing, so it is safe to discard after a rejection.
            await self._ledger.forget_opening(state.channel_id)
            raise
        opened = decode_state(wire.decode_channel_opened(reply))
        binding = open_terms(opened.terms).payee_binding
        bound = apply(state, BindPayee(with_payee(state.terms, binding)))
        await self._ledger.save(counter_signed(bound, opened), Role.PAYER)


async def _check_capacity(ctx: ChannelContext, peer_id: PeerId) -> None:
    total, with_peer = await ctx.ledger.store.count_channels(peer_id)
    config = ctx.party.config
    if total >= config.max_channels or with_peer >= config.max_channels_per_peer:
        raise PaymentError(
            f"channel limit reached ({total} channels, {with_peer} with {peer_id}); "
            "close them with zerostate channel close"
        )


def _exists(channel: OnChainChannel) -> bool:
    return channel.status is not ChannelStatus.UNKNOWN


def _differences(state: ChannelState, life: Lifecycle, on_chain: OnChainChannel) -> str:
    terms = state.terms
    same = {
        "payer": on_chain.payer == terms.payer_address,
        "payee": on_chain.payee == terms.payee_address,
        "deposit": on_chain.deposit_payer >= terms.deposit,
        "window": on_chain.window_s == life.window_s,
    }
    return ", ".join(name for name, is_same in same.items() if not is_same)


def _opening(proposal: bytes, life: Lifecycle | None) -> wire.ChannelProposal:
    if life is None:
        return wire.ChannelProposal(proposal)
    return wire.ChannelProposal(
        proposal, life.deposit_payee, life.window_s, life.expires_unix_s
    )
