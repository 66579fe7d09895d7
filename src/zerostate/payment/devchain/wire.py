"""Ethereum's JSON encoding of quantities, bytes, blocks, receipts and log entries.

See Ethereum's JSON-RPC specification: "Hex value encoding", and the schemas of block,
receipt and log.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

from eth._utils.address import generate_contract_address
from eth.abc import BlockHeaderAPI, LogAPI, ReceiptAPI, SignedTransactionAPI
from eth_utils.hexadecimal import encode_hex

PARSE_ERROR: Final = -32700

INVALID_REQUEST: Final = -32600

METHOD_NOT_FOUND: Final = -32601

INVALID_PARAMS: Final = -32602

INTERNAL_ERROR: Final = -32603

SERVER_ERROR: Final = -32000
"""Error code that Ethereum nodes use to reject a transaction."""

LIMIT_EXCEEDED: Final = -32005
"""EIP-1474: the request exceeds a limit."""

EXECUTION_REVERTED: Final = 3
"""Error code for a reverted call; ``data`` contains the revert output."""

MAX_DATA_BYTES: Final = 256 * 1024
"""Maximum size of a byte string; contract creation code is at most 48 KiB."""

_QUANTITY: Final = re.compile(r"0x[0-9a-fA-F]{1,64}")
_DATA: Final = re.compile(r"0x(?:[0-9a-fA-F]{2})*")
_ADDRESS_BYTES: Final = 20
_HASH_BYTES: Final = 32


class RpcError(Exception):
    """An error response, with a JSON-RPC `code` and optional hex-encoded `data`."""

    def __init__(self, code: int, message: str, data: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.data = data


def parse_quantity(value: object) -> int:
    if not isinstance(value, str) or _QUANTITY.fullmatch(value) is None:
        raise RpcError(INVALID_PARAMS, f"invalid hex quantity: {str(value)[:80]!r}")
    return int(value, 16)


def parse_data(value: object, length: int | None = None) -> bytes:
    """Parse hex data, optionally of exactly `length` bytes, or raise `RpcError`."""
    if not isinstance(value, str) or len(value) > 2 * MAX_DATA_BYTES + 2:
        raise RpcError(
            INVALID_PARAMS,
            f"data must be a hex string of at most {MAX_DATA_BYTES} bytes",
        )
    if _DATA.fullmatch(value) is None:
        raise RpcError(INVALID_PARAMS, f"invalid hex data: {value[:80]!r}")
    data = bytes.fromhex(value[2:])
    if length is not None and len(data) != length:
        raise RpcError(INVALID_PARAMS, f"expected {length} bytes, got {len(data)}")
    return data


def parse_address(value: object) -> bytes:
    return parse_data(value, _ADDRESS_BYTES)


def parse_hash(value: object) -> bytes:
    return parse_data(value, _HASH_BYTES)


def block_json(
    header: BlockHeaderAPI, transactions: Sequence[SignedTransactionAPI]
) -> dict[str, Any]:
    """Serialise a block, listing its transactions by hash."""
    return {
        "number": hex(header.block_number),
        "hash": encode_hex(header.hash),
        "parentHash": encode_hex(header.parent_hash),
        "sha3Uncles": encode_hex(header.uncles_hash),
        "miner": encode_hex(header.coinbase),
        "stateRoot": encode_hex(header.state_root),
        "transactionsRoot": encode_hex(header.transaction_root),
        "receiptsRoot": encode_hex(header.receipt_root),
        "logsBloom": _bloom(header.bloom),
        "difficulty": hex(header.difficulty),
        "gasLimit": hex(header.gas_limit),
        "gasUsed": hex(header.gas_used),
        "timestamp": hex(header.timestamp),
        "extraData": encode_hex(header.extra_data),
        "mixHash": encode_hex(header.mix_hash),
        "nonce": encode_hex(header.nonce),
        "baseFeePerGas": hex(base_fee_wei(header)),
        "uncles": [],
        "transactions": [encode_hex(tx.hash) for tx in transactions],
    }


def base_fee_wei(header: BlockHeaderAPI) -> int:
    fee = header.base_fee_per_gas
    assert fee is not None  # noqa: S101  # for mypy: every block is London or later
    return fee


def transaction_json(
    header: BlockHeaderAPI, tx: SignedTransactionAPI
) -> dict[str, Any]:
    """Serialise a block's only transaction."""
    return {
        "hash": encode_hex(tx.hash),
        "type": hex(tx.type_id or 0),
        "chainId": None if tx.chain_id is None else hex(tx.chain_id),
        "nonce": hex(tx.nonce),
        "blockHash": encode_hex(header.hash),
        "blockNumber": hex(header.block_number),
        "transactionIndex": "0x0",
        "from": encode_hex(tx.sender),
        "to": encode_hex(tx.to) if tx.to else None,
        "value": hex(tx.value),
        "input": encode_hex(tx.data),
        "gas": hex(tx.gas),
        "gasPrice": hex(_price_wei(header, tx)),
        "maxFeePerGas": hex(tx.max_fee_per_gas),
        "maxPriorityFeePerGas": hex(tx.max_priority_fee_per_gas),
        "v": hex(tx.y_parity),
        "r": hex(tx.r),
        "s": hex(tx.s),
    }


def receipt_json(
    header: BlockHeaderAPI, tx: SignedTransactionAPI, receipt: ReceiptAPI
) -> dict[str, Any]:
    """Serialise the receipt of a block's only transaction."""
    created = generate_contract_address(tx.sender, tx.nonce) if not tx.to else None
    return {
        "transactionHash": encode_hex(tx.hash),
        "transactionIndex": "0x0",
        "blockHash": encode_hex(header.hash),
        "blockNumber": hex(header.block_number),
        "from": encode_hex(tx.sender),
        "to": encode_hex(tx.to) if tx.to else None,
        "cumulativeGasUsed": hex(receipt.gas_used),
        "gasUsed": hex(receipt.gas_used),
        "effectiveGasPrice": hex(_price_wei(header, tx)),
        "contractAddress": encode_hex(created) if created else None,
        "logs": [
            log_json(header, tx, log, index) for index, log in enumerate(receipt.logs)
        ],
        "logsBloom": _bloom(receipt.bloom),
        "type": hex(tx.type_id or 0),
        "status": "0x1" if receipt.state_root == b"\x01" else "0x0",
    }


def log_json(
    header: BlockHeaderAPI, tx: SignedTransactionAPI, log: LogAPI, index: int
) -> dict[str, Any]:
    """Serialise a log entry of a block's only transaction."""
    return {
        "address": encode_hex(log.address),
        "topics": [f"0x{topic:064x}" for topic in log.topics],
        "data": encode_hex(log.data),
        "blockNumber": hex(header.block_number),
        "blockHash": encode_hex(header.hash),
        "transactionHash": encode_hex(tx.hash),
        "transactionIndex": "0x0",
        "logIndex": hex(index),
        "removed": False,
    }


def _price_wei(header: BlockHeaderAPI, tx: SignedTransactionAPI) -> int:
    offered = base_fee_wei(header) + tx.max_priority_fee_per_gas
    return min(tx.max_fee_per_gas, offered)


def _bloom(bloom: int) -> str:
    return f"0x{bloom:0512x}"
