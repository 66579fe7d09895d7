"""Encoding, pricing and signing of type 2 (EIP-1559) transactions.

A local encoder keeps the secret inside `EthKey` and avoids a one-second library import.
The tests compare its output with ``eth_account``.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from zerostate.errors import ChainError
from zerostate.evidence.ethereum import (
    EthAddress,
    EthKey,
    address_bytes,
    keccak256,
)
from zerostate.payment.chain.config import ChainConfig
from zerostate.payment.chain.model import TxHash

_TYPE: Final = b"\x02"
_SHORT: Final = 55
_V_OFFSET: Final = 27

Rlp = bytes | Sequence["Rlp"]


@dataclass(frozen=True, slots=True)
class Fees:
    """The price of a unit of gas, in wei."""

    max_wei: int
    """Maximum fee including the base fee; the unused part is not charged."""

    tip_wei: int
    """Maximum priority fee for the block producer."""


def initial_fees(base_fee_wei: int, tip_wei: int, config: ChainConfig) -> Fees:
    """Return initial fees that cover base fee growth over six full blocks.

    Raises:
        ChainError: The chain's base fee alone exceeds the configured limit.
    """
    if base_fee_wei > config.max_fee_wei:
        raise ChainError(
            f"base fee of {base_fee_wei} wei exceeds chain.max_fee_wei "
            f"({config.max_fee_wei}); retry later or increase the limit"
        )
    # The base fee rises by an eighth per block at most: 1.125 ** 6 is just over 2.
    tip = min(tip_wei, config.max_tip_wei)
    max_fee = min(2 * base_fee_wei + tip, config.max_fee_wei)
    return Fees(max(max_fee, 1), min(tip, max_fee))


def bumped_fees(fees: Fees, base_fee_wei: int, config: ChainConfig) -> Fees | None:
    """Return the fees of a replacement; None if they would exceed the configured limit.

    The result is at least the fees of a new transaction. Both values rise by 25% or
    more: most nodes require 10% (geth's ``txpool.pricebump``), and some 12.5%.
    """
    tip = max(fees.tip_wei * 5 // 4 + 1, config.max_tip_wei)
    max_fee = max(fees.max_wei * 5 // 4 + 1, 2 * base_fee_wei + tip)
    if max_fee > config.max_fee_wei:
        max_fee = config.max_fee_wei
        if max_fee * 8 < fees.max_wei * 9:
            return None
    return Fees(max_fee, min(tip, max_fee))


@dataclass(frozen=True, slots=True)
class TxRequest:
    to: EthAddress | None
    """The recipient; None deploys `data` as a contract."""

    value_wei: int = 0
    data: bytes = b""


def sign_transaction(
    key: EthKey, request: TxRequest, *, chain_id: int, nonce: int, gas: int, fees: Fees
) -> tuple[bytes, TxHash]:
    """Return the signed transaction and its hash; deterministic."""
    fields: list[Rlp] = [
        _number(chain_id),
        _number(nonce),
        _number(fees.tip_wei),
        _number(fees.max_wei),
        _number(gas),
        b"" if request.to is None else address_bytes(request.to),
        _number(request.value_wei),
        request.data,
        [],
    ]
    signature = key.sign(keccak256(_TYPE + encode_rlp(fields))).signature
    parity = signature[64] - _V_OFFSET
    r, s = int.from_bytes(signature[:32]), int.from_bytes(signature[32:64])
    raw = _TYPE + encode_rlp([*fields, _number(parity), _number(r), _number(s)])
    return raw, TxHash("0x" + keccak256(raw).hex())


def encode_rlp(item: Rlp) -> bytes:
    """Encode byte strings and lists of them with Recursive Length Prefix.

    See Ethereum's Yellow Paper, appendix B.
    """
    if isinstance(item, bytes):
        if len(item) == 1 and item[0] < 0x80:  # noqa: PLR2004  # encodes as itself
            return item
        return _prefix(len(item), 0x80) + item
    content = b"".join(map(encode_rlp, item))
    return _prefix(len(content), 0xC0) + content


def _prefix(length: int, offset: int) -> bytes:
    if length <= _SHORT:
        return bytes((offset + length,))
    size = _number(length)
    return bytes((offset + _SHORT + len(size),)) + size


def _number(number: int) -> bytes:
    return number.to_bytes((number.bit_length() + 7) // 8)
