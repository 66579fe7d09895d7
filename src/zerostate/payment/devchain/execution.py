"""Transaction execution: mining, read-only calls and gas estimation."""

from dataclasses import dataclass
from typing import Any, Final

from eth.abc import BlockHeaderAPI, ComputationAPI, SignedTransactionAPI
from eth.exceptions import Revert, VMError
from eth.vm.forks.cancun import CancunVM
from eth.vm.spoof import SpoofTransaction
from eth_typing import Address
from eth_utils.exceptions import ValidationError
from eth_utils.hexadecimal import encode_hex
from rlp.exceptions import RLPException  # type: ignore[import-untyped]  # rlp ships no types

from zerostate.errors import StoreError
from zerostate.payment.devchain.chain import GAS_LIMIT, DevChain
from zerostate.payment.devchain.wire import (
    EXECUTION_REVERTED,
    INTERNAL_ERROR,
    INVALID_PARAMS,
    SERVER_ERROR,
    RpcError,
    parse_address,
    parse_data,
    parse_quantity,
)

_KINDS: Final = (0, 1, 2)
"""Supported transaction types: all except blob transactions."""

_ERROR_SELECTOR: Final = bytes.fromhex("08c379a0")
_REASON_BYTES: Final = 256


@dataclass(frozen=True, slots=True)
class Call:
    """An unsigned transaction."""

    sender: bytes
    to: bytes
    value: int
    data: bytes
    gas: int


def parse_call(value: object) -> Call:
    """Parse a JSON-RPC call object, or raise `RpcError`."""
    if not isinstance(value, dict):
        raise RpcError(INVALID_PARAMS, "call must be a JSON object")
    fields: dict[str, Any] = {k: v for k, v in value.items() if v is not None}
    return Call(
        sender=parse_address(fields.get("from", "0x" + "00" * 20)),
        to=parse_address(fields["to"]) if "to" in fields else b"",
        value=parse_quantity(fields.get("value", "0x0")),
        data=parse_data(fields.get("input", fields.get("data", "0x"))),
        gas=min(parse_quantity(fields.get("gas", hex(GAS_LIMIT))), GAS_LIMIT),
    )


def call(chain: DevChain, request: Call, header: BlockHeaderAPI) -> bytes:
    """Execute `request` read-only after `header`'s block, and return its output.

    Raises:
        RpcError: The call reverted or is invalid.
    """
    with chain.held():
        _, computation = _run(chain, request, header, request.gas)
        return bytes(computation.output)


def estimate_gas(chain: DevChain, request: Call) -> int:
    """Return a sufficient gas limit for `request` in the next block.

    Raises:
        RpcError: The call reverted or exceeds the block gas limit.
    """
    with chain.held():
        header = chain.head()
        tx, computation = _run(chain, request, header, request.gas)
        used = int(tx.intrinsic_gas) + computation.get_gas_used()
        # A call forwards at most 63/64 of its gas (EIP-150), and refunded gas must be
        # available up front, so search upwards from the gas used.
        limit = used * 64 // 63 + 1
        while limit < request.gas and not _suffices(chain, request, header, limit):
            limit += limit // 8
        return min(limit, request.gas)


def _suffices(chain: DevChain, request: Call, header: BlockHeaderAPI, gas: int) -> bool:
    try:
        _run(chain, request, header, gas)
    except RpcError:
        return False
    return True


def send(chain: DevChain, raw: bytes) -> bytes:
    """Mine a signed transaction and return its hash.

    Raises:
        RpcError: The transaction is malformed, for another chain, a duplicate, out of
            order or unaffordable. No block was added.
    """
    tx = _decode(raw)
    with chain.held():
        _check(chain, tx)
        try:
            chain.mine((tx,))
        except ValidationError as exc:
            raise RpcError(SERVER_ERROR, str(exc)) from exc
        except StoreError as exc:
            raise RpcError(INTERNAL_ERROR, str(exc)) from exc
    return bytes(tx.hash)


def _decode(raw: bytes) -> SignedTransactionAPI:
    try:
        tx = CancunVM.get_transaction_builder().decode(raw)
        tx.check_signature_validity()
    except (RLPException, ValidationError, ValueError, TypeError) as exc:
        raise RpcError(SERVER_ERROR, f"not a signed transaction: {exc}") from exc
    if (tx.type_id or 0) not in _KINDS:
        raise RpcError(SERVER_ERROR, f"transaction type {tx.type_id} is not supported")
    return tx


def _check(chain: DevChain, tx: SignedTransactionAPI) -> None:
    # geth's messages: clients recognise these cases by their text.
    if chain.find(tx.hash) is not None:
        raise RpcError(SERVER_ERROR, "already known")
    if tx.chain_id != chain.chain_id:
        raise RpcError(SERVER_ERROR, f"invalid chain id: have {tx.chain_id}")
    head = chain.head()
    state = chain.state(head)
    nonce = state.get_nonce(tx.sender)
    if tx.nonce != nonce:
        word = "low" if tx.nonce < nonce else "high"
        raise RpcError(
            SERVER_ERROR, f"nonce too {word}: next nonce {nonce}, tx nonce {tx.nonce}"
        )
    cost = tx.value + tx.gas * tx.max_fee_per_gas
    balance = state.get_balance(tx.sender)
    if cost > balance:
        raise RpcError(
            SERVER_ERROR,
            "insufficient funds for gas * price + value: "
            f"balance {balance}, tx cost {cost}",
        )
    if tx.gas > GAS_LIMIT:
        raise RpcError(SERVER_ERROR, "exceeds block gas limit")


def _run(
    chain: DevChain, request: Call, header: BlockHeaderAPI, gas: int
) -> tuple[SpoofTransaction, ComputationAPI]:
    state = chain.state(header)
    sender = Address(request.sender)
    unsigned = CancunVM.create_unsigned_transaction(
        nonce=state.get_nonce(sender),
        gas_price=0,
        gas=gas,
        to=Address(request.to),
        value=request.value,
        data=request.data,
    )
    tx = SpoofTransaction(unsigned, from_=sender)
    try:
        computation = state.apply_transaction(tx)  # type: ignore[arg-type]  # py-evm's API for unsigned transactions
        computation.raise_if_error()
    except Revert as exc:
        output = bytes(exc.args[0]) if exc.args else b""
        raise RpcError(
            EXECUTION_REVERTED,
            f"execution reverted: {reason(output)}".rstrip(": "),
            encode_hex(output),
        ) from exc
    except VMError as exc:
        raise RpcError(SERVER_ERROR, f"{type(exc).__name__}: {exc}") from exc
    except ValidationError as exc:
        text = str(exc)
        if "balance" in text or "funds" in text:
            text = f"insufficient funds for transfer: {text}"
        raise RpcError(SERVER_ERROR, text) from exc
    return tx, computation


def reason(output: bytes) -> str:
    """Decode an ``Error(string)`` revert reason, or return an empty string."""
    if output[:4] != _ERROR_SELECTOR or len(output) < 4 + 64:
        return ""
    length = int.from_bytes(output[36:68])
    return output[68 : 68 + min(length, _REASON_BYTES)].decode("utf-8", "replace")
