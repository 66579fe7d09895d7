"""Python reference model of `Channel.vy`, including its revert reasons."""

from dataclasses import dataclass, field, replace

from zerostate.errors import SignatureError
from zerostate.evidence.ethereum import EthAddress, keccak256, recover
from zerostate.ids import ChannelId
from zerostate.payment.chain import (
    ChainFact,
    Challenged,
    ChannelStatus,
    Claimed,
    Closing,
    OnChainChannel,
    Settled,
    Withdrawn,
)
from zerostate.payment.chain.model import Deposited, Opened
from zerostate.payment.contract import (
    CosignedState,
    FinalState,
    Withdrawal,
    close_digest,
    signing,
    withdrawal_digest,
)
from zerostate.units import Minor

MIN_WINDOW_S, MAX_WINDOW_S = 10, 30 * 86_400
ZERO = EthAddress("0x" + "00" * 20)
_CHANNEL_TYPE = keccak256(
    b"Channel(uint256 chainId,address verifyingContract,address payer,"
    b"string payee,uint256 deposit,bytes32 salt)"
)
_STATE_TYPE = keccak256(
    b"ChannelState(bytes32 channelId,uint64 nonce,int256 net,Payment payment)"
    b"Payment(string taskId,bytes32 receiptHash,uint256 amount)"
)


class RevertError(Exception):
    """A contract revert; the message is the reason."""


def require(condition: object, reason: str) -> None:
    if not condition:
        raise RevertError(reason)


@dataclass(frozen=True)
class Call:
    """A contract call: sender, function, arguments and value."""

    sender: EthAddress
    name: str
    arguments: tuple[object, ...] = ()
    value: int = 0


@dataclass
class ContractModel:
    """The contract's storage and all account balances."""

    chain_id: int
    address: EthAddress
    channels: dict[ChannelId, OnChainChannel] = field(default_factory=dict)
    claimable: dict[EthAddress, int] = field(default_factory=dict)
    wallets: dict[EthAddress, int] = field(default_factory=dict)

    def copy(self) -> "ContractModel":
        return replace(
            self,
            channels=dict(self.channels),
            claimable=dict(self.claimable),
            wallets=dict(self.wallets),
        )

    def after(
        self, call: Call, now_s: int
    ) -> tuple["ContractModel", tuple[ChainFact, ...]]:
        """Return the state and events after `call`, or raise `RevertError`."""
        model = self.copy()
        balance = model.wallets.get(call.sender, 0)
        require(balance >= call.value, "balance")
        model.wallets[call.sender] = balance - call.value
        operation = getattr(model, f"_{call.name}")
        return model, (operation(call, now_s, *call.arguments),)

    def channel(self, channel_id: ChannelId) -> OnChainChannel:
        zero = Minor(0)
        empty = OnChainChannel(
            channel_id,
            ChannelStatus.UNKNOWN,
            ZERO,
            ZERO,
            *(zero,) * 4,
            nonce=0,
            net=zero,
            window_s=0,
            deadline_s=0,
        )
        return self.channels.get(channel_id, empty)

    @property
    def held(self) -> int:
        """The contract's balance: locked plus claimable funds."""
        locked = sum(
            channel.deposit_payer
            + channel.deposit_payee
            - channel.withdrawn_payer
            - channel.withdrawn_payee
            for channel in self.channels.values()
            if channel.status is not ChannelStatus.SETTLED
        )
        return locked + sum(self.claimable.values())

    def _open(self, call, _now_s, channel_id, *terms):
        payee, peer_hash, salt, window_s = terms
        words = (
            _CHANNEL_TYPE,
            signing._word(self.chain_id),
            signing._word(int(self.address, 16)),
            signing._word(int(call.sender, 16)),
            peer_hash,
            signing._word(call.value),
            salt,
        )
        require(channel_id == "0x" + keccak256(b"".join(words)).hex(), "channel id")
        require(self.channel(channel_id).status is ChannelStatus.UNKNOWN, "exists")
        require(payee not in {call.sender, ZERO}, "payee")
        require(MIN_WINDOW_S <= window_s <= MAX_WINDOW_S, "window")
        self.channels[channel_id] = replace(
            self.channel(channel_id),
            status=ChannelStatus.OPEN,
            payer=call.sender,
            payee=payee,
            deposit_payer=Minor(call.value),
            window_s=window_s,
        )
        return Opened(channel_id, call.sender, payee, Minor(call.value), window_s)

    def _deposit(self, call, _now_s, channel_id, total):
        channel = self.channel(channel_id)
        require(channel.status is ChannelStatus.OPEN, "status")
        require(call.value > 0, "deposit")
        if call.sender == channel.payer:
            require(channel.deposit_payer + call.value == total, "total")
            channel = replace(channel, deposit_payer=total)
        else:
            require(call.sender == channel.payee, "party")
            require(channel.deposit_payee + call.value == total, "total")
            channel = replace(channel, deposit_payee=total)
        self.channels[channel_id] = channel
        return Deposited(channel_id, call.sender, total)

    def _close(self, _call, _now_s, channel_id, final: FinalState, *signatures):
        channel = self.channel(channel_id)
        closable = {ChannelStatus.OPEN, ChannelStatus.CLOSING}
        require(channel.status in closable, "status")
        require(final.nonce > channel.nonce, "stale")
        digest = close_digest(self.chain_id, self.address, channel_id, final)
        _check_both(channel, digest, *signatures)
        return self._settled(
            replace(channel, nonce=final.nonce, net=final.net), cooperative=True
        )

    def _withdraw(self, _call, _now_s, channel_id, withdrawal: Withdrawal, *signatures):
        channel = self.channel(channel_id)
        require(channel.status is ChannelStatus.OPEN, "status")
        require(withdrawal.nonce > channel.nonce, "stale")
        require(
            withdrawal.total_payer >= channel.withdrawn_payer
            and withdrawal.total_payee >= channel.withdrawn_payee,
            "total",
        )
        digest = withdrawal_digest(self.chain_id, self.address, channel_id, withdrawal)
        _check_both(channel, digest, *signatures)
        to_payer = withdrawal.total_payer - channel.withdrawn_payer
        to_payee = withdrawal.total_payee - channel.withdrawn_payee
        channel = replace(
            channel,
            nonce=withdrawal.nonce,
            net=withdrawal.net,
            withdrawn_payer=withdrawal.total_payer,
            withdrawn_payee=withdrawal.total_payee,
        )
        _shares(channel)
        self.channels[channel_id] = channel
        self._credit(channel.payer, to_payer)
        self._credit(channel.payee, to_payee)
        return Withdrawn(
            channel_id,
            withdrawal.nonce,
            withdrawal.net,
            withdrawal.total_payer,
            withdrawal.total_payee,
        )

    def _start_close(self, call, now_s, channel_id, state: CosignedState):
        channel = self.channel(channel_id)
        require(channel.status is ChannelStatus.OPEN, "status")
        require(call.sender in {channel.payer, channel.payee}, "party")
        if state.nonce != channel.nonce:
            require(state.nonce > channel.nonce, "stale")
            channel = self._with_state(channel, state)
        _shares(channel)
        channel = replace(
            channel, status=ChannelStatus.CLOSING, deadline_s=now_s + channel.window_s
        )
        self.channels[channel_id] = channel
        return Closing(
            channel_id, call.sender, channel.nonce, channel.net, channel.deadline_s
        )

    def _challenge(self, call, now_s, channel_id, state: CosignedState):
        channel = self.channel(channel_id)
        require(channel.status is ChannelStatus.CLOSING, "status")
        require(now_s < channel.deadline_s, "window over")
        require(state.nonce > channel.nonce, "stale")
        channel = self._with_state(channel, state)
        _shares(channel)
        self.channels[channel_id] = channel
        return Challenged(
            channel_id, call.sender, channel.nonce, channel.net, channel.deadline_s
        )

    def _settle(self, _call, now_s, channel_id):
        channel = self.channel(channel_id)
        require(channel.status is ChannelStatus.CLOSING, "status")
        require(now_s >= channel.deadline_s, "window open")
        return self._settled(channel, cooperative=False)

    def _claim(self, call, _now_s, receiver):
        amount = self.claimable.pop(call.sender, 0)
        require(amount, "nothing")
        self.wallets[receiver] = self.wallets.get(receiver, 0) + amount
        return Claimed(call.sender, receiver, Minor(amount))

    def _settled(self, channel: OnChainChannel, *, cooperative: bool) -> Settled:
        to_payer, to_payee = _shares(channel)
        channel = replace(channel, status=ChannelStatus.SETTLED)
        self.channels[channel.channel_id] = channel
        self._credit(channel.payer, to_payer)
        self._credit(channel.payee, to_payee)
        return Settled(
            channel.channel_id,
            channel.nonce,
            channel.net,
            to_payer,
            to_payee,
            cooperative,
        )

    def _with_state(
        self, channel: OnChainChannel, state: CosignedState
    ) -> OnChainChannel:
        struct = (
            _STATE_TYPE
            + bytes.fromhex(channel.channel_id[2:])
            + signing._word(state.nonce)
            + signing._word(state.net)
            + state.payment_hash
        )
        digest = signing._digest(self.chain_id, self.address, struct)
        _check_both(channel, digest, state.payer_signature, state.payee_signature)
        return replace(channel, nonce=state.nonce, net=state.net)

    def _credit(self, owner: EthAddress, amount: int) -> None:
        if amount:
            self.claimable[owner] = self.claimable.get(owner, 0) + amount


def _shares(channel: OnChainChannel) -> tuple[Minor, Minor]:
    payer = channel.deposit_payer - channel.withdrawn_payer - channel.net
    payee = channel.deposit_payee - channel.withdrawn_payee + channel.net
    require(min(payer, payee) >= 0, "overspend")
    return Minor(payer), Minor(payee)


def _check_both(
    channel: OnChainChannel, digest: bytes, payer: bytes, payee: bytes
) -> None:
    require(_signer(digest, payer) == channel.payer, "payer signature")
    require(_signer(digest, payee) == channel.payee, "payee signature")


def _signer(digest: bytes, signature: bytes) -> EthAddress:
    require(len(signature) == 65, "signature length")
    try:
        return recover(digest, signature).signer
    except SignatureError as exc:
        raise RevertError(
            "malleable" if "upper half" in str(exc) else "signature"
        ) from exc
