"""EIP-712 digests of final states and withdrawals.

Payment states use `zerostate.evidence.channel.state_digest`, which the contract also
verifies.
"""

from dataclasses import dataclass
from typing import Final

from zerostate.evidence.channel import (
    EIP712_NAME,
    EIP712_VERSION,
    SignedState,
)
from zerostate.evidence.channel_update import payment_hash
from zerostate.evidence.ethereum import EthAddress, keccak256
from zerostate.ids import ChannelId, PeerId
from zerostate.units import Minor

NO_PAYMENT: Final = bytes(32)
"""Placeholder payment hash for a state that is already recorded on chain."""

_WORD_BYTES: Final = 32
_DOMAIN_TYPE: Final = keccak256(
    b"EIP712Domain(string name,string version,"
    b"uint256 chainId,address verifyingContract)"
)
_CLOSE_TYPE: Final = keccak256(
    b"ChannelClose(bytes32 channelId,uint64 nonce,int256 net)"
)
_WITHDRAWAL_TYPE: Final = keccak256(
    b"ChannelWithdrawal(bytes32 channelId,uint64 nonce,int256 net,"
    b"uint256 totalPayer,uint256 totalPayee)"
)


@dataclass(frozen=True, slots=True)
class FinalState:
    """The state of a cooperative close, which settles immediately.

    After signing one, a party signs no other state.
    """

    nonce: int
    """Higher than any nonce that either party has signed."""

    net: Minor


@dataclass(frozen=True, slots=True)
class Withdrawal:
    """A partial withdrawal from an open channel; invalidates states up to `nonce`.

    Both parties must deduct it as soon as they sign it, because the contract rejects
    later states that depend on these funds.
    """

    nonce: int
    net: Minor
    total_payer: Minor
    """The payer's cumulative withdrawals, including this one."""

    total_payee: Minor


@dataclass(frozen=True, slots=True)
class CosignedState:
    """A payment state in the contract's format. Signatures are not verified here."""

    nonce: int
    net: Minor
    payment_hash: bytes
    payer_signature: bytes
    payee_signature: bytes

    @classmethod
    def of(cls, state: SignedState) -> "CosignedState":
        """Convert a co-signed state to the contract's format."""
        return cls(
            nonce=state.update.nonce,
            net=state.update.net,
            payment_hash=payment_hash(state.update),
            payer_signature=state.payer_signature,
            payee_signature=state.payee_signature,
        )

    @classmethod
    def known(cls, nonce: int, net: Minor = Minor(0)) -> "CosignedState":  # noqa: B008  # a NewType of an int
        """Return a state that the contract has recorded, which needs no signatures."""
        return cls(nonce, net, NO_PAYMENT, b"", b"")


def channel_id_bytes(channel_id: ChannelId) -> bytes:
    """Return a channel id in the 32-byte form used by the contract and on the wire."""
    return bytes.fromhex(channel_id[2:])


def peer_hash(peer_id: PeerId) -> bytes:
    """Return the 32-byte hash that represents a peer in the id of a channel."""
    return keccak256(peer_id.encode())


def close_digest(
    chain_id: int, contract: EthAddress, channel_id: ChannelId, final: FinalState
) -> bytes:
    """Return the 32-byte EIP-712 digest of a final state."""
    struct = (
        _CLOSE_TYPE
        + channel_id_bytes(channel_id)
        + _word(final.nonce)
        + _word(final.net)
    )
    return _digest(chain_id, contract, struct)


def withdrawal_digest(
    chain_id: int, contract: EthAddress, channel_id: ChannelId, withdrawal: Withdrawal
) -> bytes:
    """Return the 32-byte EIP-712 digest of a partial withdrawal."""
    numbers = (
        withdrawal.nonce,
        withdrawal.net,
        withdrawal.total_payer,
        withdrawal.total_payee,
    )
    struct = (
        _WITHDRAWAL_TYPE + channel_id_bytes(channel_id) + b"".join(map(_word, numbers))
    )
    return _digest(chain_id, contract, struct)


def _digest(chain_id: int, contract: EthAddress, struct: bytes) -> bytes:
    domain = (
        _DOMAIN_TYPE,
        keccak256(EIP712_NAME.encode()),
        keccak256(EIP712_VERSION.encode()),
        _word(chain_id),
        _word(int(contract, 16)),
    )
    return keccak256(b"\x19\x01" + keccak256(b"".join(domain)) + keccak256(struct))


def _word(number: int) -> bytes:
    # Two's complement: net is an int256 and may be negative.
    return number.to_bytes(_WORD_BYTES, signed=number < 0)
