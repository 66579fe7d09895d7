"""JSON-RPC methods of the development chain, including log filtering."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from eth.abc import BlockHeaderAPI, LogAPI
from eth.exceptions import HeaderNotFound
from eth_bloom.bloom import BloomFilter
from eth_typing import Address, Hash32
from eth_utils.hexadecimal import encode_hex

from zerostate.payment.devchain.chain import DevChain
from zerostate.payment.devchain.execution import (
    call,
    estimate_gas,
    parse_call,
    send,
)
from zerostate.payment.devchain.wire import (
    INVALID_PARAMS,
    LIMIT_EXCEEDED,
    METHOD_NOT_FOUND,
    RpcError,
    base_fee_wei,
    block_json,
    log_json,
    parse_address,
    parse_data,
    parse_hash,
    parse_quantity,
    receipt_json,
    transaction_json,
)

PRIORITY_FEE_WEI: Final = 1_000_000_000
"""Suggested priority fee. Transactions are accepted regardless of their tip."""

MAX_TIME_INCREASE_S: Final = 366 * 86_400
"""Maximum clock advance per call: one year."""

_LATEST: Final = ("latest", "pending", "safe", "finalized")

Method = Callable[[DevChain, Sequence[Any]], Any]

MAX_LOG_BLOCKS: Final = 10_000
"""Maximum block range of a log query: about a second of work."""

MAX_LOGS: Final = 10_000
"""Maximum log entries per response: about 6 MB."""

MAX_CHOICES: Final = 100
"""Maximum addresses in a filter, and maximum alternatives per topic position."""

_MAX_TOPICS: Final = 4
_TOPIC_BYTES: Final = 32


def dispatch(chain: DevChain, method: str, params: Sequence[Any]) -> Any:  # noqa: ANN401  # JSON
    entry = _METHODS.get(method)
    if entry is None:
        raise RpcError(METHOD_NOT_FOUND, f"the method {method[:60]!r} does not exist")
    handler, min_params, max_params = entry
    if not min_params <= len(params) <= max_params:
        raise RpcError(
            INVALID_PARAMS,
            f"expected {min_params} to {max_params} parameters, got {len(params)}",
        )
    return handler(chain, params)


def header_at(chain: DevChain, tag: object) -> BlockHeaderAPI:
    """Return the header for a block number or tag, or raise `RpcError`."""
    if tag in _LATEST:
        return chain.head()
    number = 0 if tag == "earliest" else parse_quantity(tag)
    header = chain.header(number)
    if header is None:
        raise RpcError(INVALID_PARAMS, f"block {number} does not exist yet")
    return header


def _tag(params: Sequence[Any], index: int) -> object:
    return params[index] if len(params) > index else "latest"


def _block(chain: DevChain, header: BlockHeaderAPI) -> dict[str, Any]:
    with chain.held() as evm:
        return block_json(header, evm.get_block_by_header(header).transactions)


def _block_by_number(chain: DevChain, params: Sequence[Any]) -> Any:  # noqa: ANN401  # JSON
    tag = params[0]
    if tag not in _LATEST and tag != "earliest":
        header = chain.header(parse_quantity(tag))
        return None if header is None else _block(chain, header)
    return _block(chain, header_at(chain, tag))


def _block_by_hash(chain: DevChain, params: Sequence[Any]) -> Any:  # noqa: ANN401  # JSON
    with chain.held() as evm:
        try:
            header = evm.get_block_header_by_hash(Hash32(parse_hash(params[0])))
        except HeaderNotFound:
            return None
        return _block(chain, header)


def _balance(chain: DevChain, params: Sequence[Any]) -> str:
    with chain.held():
        state = chain.state(header_at(chain, _tag(params, 1)))
        return hex(state.get_balance(Address(parse_address(params[0]))))


def _nonce(chain: DevChain, params: Sequence[Any]) -> str:
    with chain.held():
        state = chain.state(header_at(chain, _tag(params, 1)))
        return hex(state.get_nonce(Address(parse_address(params[0]))))


def _code(chain: DevChain, params: Sequence[Any]) -> str:
    with chain.held():
        state = chain.state(header_at(chain, _tag(params, 1)))
        return encode_hex(state.get_code(Address(parse_address(params[0]))))


def _call(chain: DevChain, params: Sequence[Any]) -> str:
    header = header_at(chain, _tag(params, 1))
    return encode_hex(call(chain, parse_call(params[0]), header))


def _receipt(chain: DevChain, params: Sequence[Any]) -> Any:  # noqa: ANN401  # JSON
    mined = chain.find(parse_hash(params[0]))
    if mined is None:
        return None
    block, receipt = mined
    return receipt_json(block.header, block.transactions[0], receipt)


def _transaction(chain: DevChain, params: Sequence[Any]) -> Any:  # noqa: ANN401  # JSON
    mined = chain.find(parse_hash(params[0]))
    if mined is None:
        return None
    block, _ = mined
    return transaction_json(block.header, block.transactions[0])


def _gas_price(chain: DevChain, _params: Sequence[Any]) -> str:
    return hex(base_fee_wei(chain.head()) + PRIORITY_FEE_WEI)


def _increase_time(chain: DevChain, params: Sequence[Any]) -> str:
    value = params[0]
    seconds = value if type(value) is int else parse_quantity(value)
    if not 0 <= seconds <= MAX_TIME_INCREASE_S:
        raise RpcError(
            INVALID_PARAMS,
            f"seconds must be between 0 and {MAX_TIME_INCREASE_S}, got {seconds}",
        )
    return hex(chain.turn_clock(seconds))


def _mine(chain: DevChain, _params: Sequence[Any]) -> str:
    chain.mine()
    return "0x0"


_METHODS: Final[dict[str, tuple[Method, int, int]]] = {
    # name: (handler, minimum parameters, maximum parameters)
    "web3_clientVersion": (lambda _c, _p: "ZeroState/devchain", 0, 0),
    "net_version": (lambda c, _p: str(c.chain_id), 0, 0),
    "eth_chainId": (lambda c, _p: hex(c.chain_id), 0, 0),
    "eth_syncing": (lambda _c, _p: False, 0, 0),
    "eth_blockNumber": (lambda c, _p: hex(c.head().block_number), 0, 0),
    "eth_getBlockByNumber": (_block_by_number, 1, 2),
    "eth_getBlockByHash": (_block_by_hash, 1, 2),
    "eth_getBalance": (_balance, 1, 2),
    "eth_getTransactionCount": (_nonce, 1, 2),
    "eth_getCode": (_code, 1, 2),
    "eth_call": (_call, 1, 2),
    "eth_estimateGas": (
        lambda c, p: hex(estimate_gas(c, parse_call(p[0]))),
        1,
        2,
    ),
    "eth_gasPrice": (_gas_price, 0, 0),
    "eth_maxPriorityFeePerGas": (lambda _c, _p: hex(PRIORITY_FEE_WEI), 0, 0),
    "eth_sendRawTransaction": (
        lambda c, p: encode_hex(send(c, parse_data(p[0]))),
        1,
        1,
    ),
    "eth_getTransactionByHash": (_transaction, 1, 1),
    "eth_getTransactionReceipt": (_receipt, 1, 1),
    "eth_getLogs": (lambda c, p: find_logs(c, p[0]), 1, 1),
    "evm_increaseTime": (_increase_time, 1, 1),
    "evm_mine": (_mine, 0, 0),
}


@dataclass(frozen=True, slots=True)
class LogFilter:
    first: int
    last: int
    addresses: frozenset[bytes]
    topics: tuple[frozenset[bytes], ...]

    def bloom_may_match(self, header: BlockHeaderAPI) -> bool:
        """Return whether the block's bloom filter may contain a match."""
        bloom = BloomFilter(header.bloom)
        sets = (self.addresses, *self.topics)
        return all(any(item in bloom for item in items) for items in sets if items)

    def matches(self, log: LogAPI) -> bool:
        if self.addresses and log.address not in self.addresses:
            return False
        if len(log.topics) < len(self.topics):
            return False
        topics = [topic.to_bytes(_TOPIC_BYTES) for topic in log.topics]
        return all(
            not choices or topic in choices
            for choices, topic in zip(self.topics, topics, strict=False)
        )


def find_logs(chain: DevChain, query: object) -> list[dict[str, Any]]:
    """Return the log entries that match the JSON object `query`, oldest first.

    Raises:
        RpcError: The filter is invalid or matches too many entries.
    """
    with chain.held() as evm:
        log_filter = _parse(query, chain.head().block_number)
        entries: list[dict[str, Any]] = []
        for number in range(log_filter.first, log_filter.last + 1):
            header = chain.header(number)
            if header is None or not log_filter.bloom_may_match(header):
                continue
            block = evm.get_block_by_header(header)
            receipts = block.get_receipts(evm.chaindb)
            # A block has one transaction at most, so both indexes are the same.
            entries.extend(
                log_json(header, tx, log, index)
                for tx, receipt in zip(block.transactions, receipts, strict=True)
                for index, log in enumerate(receipt.logs)
                if log_filter.matches(log)
            )
            if len(entries) > MAX_LOGS:
                raise RpcError(
                    LIMIT_EXCEEDED,
                    f"query matches more than {MAX_LOGS} logs; narrow the block range",
                )
        return entries


def _parse(query: object, head: int) -> LogFilter:
    if not isinstance(query, dict) or "blockHash" in query:
        raise RpcError(
            INVALID_PARAMS,
            "filter must be an object with a block range; blockHash is not supported",
        )
    first = _number(query.get("fromBlock"), head)
    last = min(_number(query.get("toBlock"), head), head)
    if last - first >= MAX_LOG_BLOCKS:
        raise RpcError(
            LIMIT_EXCEEDED, f"block range exceeds the limit of {MAX_LOG_BLOCKS} blocks"
        )
    topics = query.get("topics") or []
    if not isinstance(topics, list) or len(topics) > _MAX_TOPICS:
        raise RpcError(
            INVALID_PARAMS, f"topics must be an array of at most {_MAX_TOPICS} entries"
        )
    return LogFilter(
        first=first,
        last=last,
        addresses=frozenset(map(parse_address, _choices(query.get("address")))),
        topics=tuple(frozenset(map(parse_hash, _choices(t))) for t in topics),
    )


def _number(tag: object, head: int) -> int:
    if tag is None or tag in _LATEST:
        return head
    return 0 if tag == "earliest" else parse_quantity(tag)


def _choices(value: object) -> list[object]:
    if value is None:
        return []
    choices = value if isinstance(value, list) else [value]
    if len(choices) > MAX_CHOICES:
        raise RpcError(
            INVALID_PARAMS, f"filter field has more than {MAX_CHOICES} alternatives"
        )
    return choices
