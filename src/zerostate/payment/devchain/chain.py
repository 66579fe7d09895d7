"""The development chain and its genesis. Each block has at most one transaction.

Challenge windows expire by block timestamp, so empty blocks are mined while a window is
open.
"""

import hashlib
import json
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar, final

from eth.abc import (
    BlockAPI,
    BlockHeaderAPI,
    LogAPI,
    ReceiptAPI,
    SignedTransactionAPI,
    StateAPI,
)
from eth.chains.base import MiningChain
from eth.db.atomic import AtomicDB
from eth.exceptions import HeaderNotFound, TransactionNotFound
from eth.vm.chain_context import ChainContext
from eth.vm.forks.cancun import CancunVM
from eth_typing import Address, BlockNumber, Hash32

from zerostate._base.settings_file import read_settings
from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthAddress, address_bytes, keccak256
from zerostate.payment.chain.config import LOCAL_CHAIN_ID, MAX_CHAIN_ID
from zerostate.payment.config import MAX_WINDOW_S
from zerostate.payment.devchain.keyvalue import SqliteKeyValueStore
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from eth.typing import AccountDetails, HeaderParams

GAS_LIMIT: Final = 30_000_000
"""Block gas limit, which also limits each transaction."""

_GENESIS_META: Final = "genesis"

_FUNDED_META: Final = "funded:"
"""Prefix of the marker of an account that was funded after the genesis block."""

MAX_ACCOUNTS: Final = 10_000

MAX_GENESIS_BYTES: Final = 4 << 20
"""Maximum size of a genesis file; 10,000 accounts take 1 MB."""

MAX_BALANCE: Final = 2**128 - 1
"""Maximum initial balance, in wei; sums stay far below 2^256."""

MAX_CODE_BYTES: Final = 24_576
"""Maximum contract code size (EIP-170)."""

_ADDRESS: Final = re.compile(r"0x[0-9a-fA-F]{40}")
_CODE: Final = re.compile(r"0x((?:[0-9a-fA-F]{2})*)")
_T = TypeVar("_T")
_FIELDS: Final = frozenset({"chain_id", "balances", "code"})

CLOSING_TOPIC: Final = keccak256(b"Closing(bytes32,address,uint64,int256,uint64)")
"""Topic of the unilateral close event, whose last data word is the deadline."""

SETTLED_TOPIC: Final = keccak256(b"Settled(bytes32,uint64,int256,uint256,uint256,bool)")

_WORD_BYTES: Final = 32
_CLOSING_DATA_BYTES: Final = 3 * _WORD_BYTES
_TOPICS: Final = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Genesis:
    chain_id: int = LOCAL_CHAIN_ID
    """Included in every signature to prevent replay on other chains."""

    balances: dict[EthAddress, int] = field(default_factory=dict)
    """Initial balances, in wei. An account added later is funded at the next start."""

    code: dict[EthAddress, bytes] = field(default_factory=dict)
    """Initial contracts, as runtime code; no constructor is called."""


def load_genesis(path: Path) -> Genesis:
    """Read a genesis file: ``{"chain_id": …, "balances": {…}, "code": {…}}``.

    All fields are optional. Balances are in wei, as integers or decimal strings (some
    JSON parsers lose precision on large numbers). Code is runtime bytecode.

    Raises:
        ConfigError: Lists every problem in the file.
    """
    return parse_genesis(read_settings(path, max_bytes=MAX_GENESIS_BYTES), str(path))


def parse_genesis(content: Any, source: str) -> Genesis:  # noqa: ANN401  # unvalidated JSON
    """Validate and parse a genesis document; `source` labels the error messages.

    Raises:
        ConfigError: Lists every problem in the document.
    """
    if not isinstance(content, dict):
        raise ConfigError(f"{source}: must be an object")
    unknown = sorted(set(content) - _FIELDS)
    problems = [f"{source}: {name}: unknown field" for name in unknown]
    chain_id = content.get("chain_id", LOCAL_CHAIN_ID)
    if type(chain_id) is not int or not 0 < chain_id <= MAX_CHAIN_ID:
        problems.append(
            f"{source}: chain_id: must be a positive integer, got {chain_id!r}"
        )
    balances, balance_problems = _accounts(
        content.get("balances", {}), f"{source}: balances", _balance, "an amount in wei"
    )
    code, code_problems = _accounts(
        content.get("code", {}), f"{source}: code", _code, "hex-encoded code"
    )
    problems += balance_problems + code_problems
    if problems:
        raise ConfigError(*problems)
    return Genesis(chain_id=chain_id, balances=balances, code=code)


@final
class DevChain:
    """A thread-safe chain backed by one database.

    Blocks are durable once the method that mines them returns. After a crash, the chain
    contains all such blocks and at most one more.
    """

    def __init__(self, db: SqliteKeyValueStore, genesis: Genesis, clock: Clock) -> None:
        self._db = db
        self._clock = clock
        self._lock = threading.RLock()
        self._ahead_s = 0
        self._chain_class = MiningChain.configure(
            "DevelopmentChain",
            vm_configuration=((BlockNumber(0), CancunVM),),
            chain_id=genesis.chain_id,
        )
        self.chain_id: Final = genesis.chain_id
        self._chain = self._open(genesis)
        if added := self._added_accounts(genesis):
            self._fund(added)

    @contextmanager
    def held(self) -> Iterator[MiningChain]:
        """Lock the chain and yield the underlying py-evm chain."""
        with self._lock:
            yield self._chain

    def head(self) -> BlockHeaderAPI:
        with self._lock:
            return self._chain.get_canonical_head()

    def header(self, number: int) -> BlockHeaderAPI | None:
        with self._lock:
            try:
                return self._chain.get_canonical_block_header_by_number(
                    BlockNumber(number)
                )
            except HeaderNotFound:
                return None

    def find(self, tx_hash: bytes) -> tuple[BlockAPI, ReceiptAPI] | None:
        """Return the block and receipt of a mined transaction, or None."""
        with self._lock:
            try:
                number, index = self._chain.chaindb.get_transaction_index(
                    Hash32(tx_hash)
                )
            except TransactionNotFound:
                return None
            block = self._chain.get_canonical_block_by_number(number)
            return block, self._chain.get_transaction_receipt_by_index(number, index)

    def state(self, header: BlockHeaderAPI) -> StateAPI:
        """Return a scratch state for executing a transaction after `header`'s block.

        The base fee is zero and changes are discarded. Hold the lock (`held`) while
        using it.
        """
        following = self._chain.create_header_from_parent(
            header, timestamp=self._next_time_s(header), gas_limit=header.gas_limit
        )
        return CancunVM.build_state(
            self._chain.chaindb.db,
            following.copy(base_fee_per_gas=0),
            ChainContext(self.chain_id),
            (header.hash,),
        )

    def mine(self, transactions: Sequence[SignedTransactionAPI] = ()) -> BlockAPI:
        """Mine a block with `transactions`, and return it once it is persisted.

        Raises:
            eth_utils.ValidationError: A transaction is invalid; no block was added.
            StoreUnavailableError: The disk failed; no block was added.
        """
        with self._lock:
            head = self._chain.get_canonical_head()
            try:
                with self._db.transaction():
                    return self._mine(head, transactions)
            except BaseException:
                # Discard py-evm's cache, which contains the uncommitted block.
                self._chain = self._reopen()
                raise

    def keep_awake(self) -> BlockAPI | None:
        """Mine an empty block if a challenge window is open."""
        with self._lock:
            return self.mine() if self._db.has_window() else None

    def turn_clock(self, seconds: int) -> int:
        """Advance the chain's clock by at least `seconds`, for tests.

        Returns the resulting offset from the wall clock. A restart resets the offset,
        but block timestamps still increase monotonically.
        """
        with self._lock:
            wall_s = self._clock.wall_ns() // NS_PER_S
            now_s = max(
                self._chain.get_canonical_head().timestamp, wall_s + self._ahead_s
            )
            self._ahead_s = now_s + seconds - wall_s
            return self._ahead_s

    def close(self) -> None:
        with self._lock:
            self._db.close()

    def _open(self, genesis: Genesis) -> MiningChain:
        if self._db.meta(_GENESIS_META) is None:
            with self._db.transaction():
                self._write_genesis(genesis)
                self._db.set_meta(_GENESIS_META, _digest(genesis))
        return self._reopen()

    def _added_accounts(self, genesis: Genesis) -> dict[EthAddress, int]:
        """Return the unfunded balances; raise `ConfigError` if anything else has changed."""
        first = self._chain.get_canonical_block_header_by_number(BlockNumber(0))
        state = self._chain.get_vm(first).state
        original = {
            address: wei
            for address, wei in genesis.balances.items()
            if state.account_exists(Address(address_bytes(address)))
        }
        if self._db.meta(_GENESIS_META) != _digest(replace(genesis, balances=original)):
            raise ConfigError(
                "the chain database was created with a different genesis (chain id, "
                "balances or code); use the original genesis, to which accounts may be "
                "added, or another database file"
            )
        return {
            address: wei
            for address, wei in genesis.balances.items()
            if address not in original and not self._db.meta(_FUNDED_META + address)
        }

    def _fund(self, amounts: Mapping[EthAddress, int]) -> None:
        """Credit `amounts` in a block without transactions, once for each account."""
        with self._db.transaction():
            self._start_block(self.head())
            state = self._chain.get_vm().state
            for address, wei in amounts.items():
                state.delta_balance(Address(address_bytes(address)), wei)
                self._db.set_meta(_FUNDED_META + address, str(wei))
            state.persist()
            self._chain.header = self._chain.header.copy(state_root=state.state_root)
            self._chain.mine_all(())

    def _write_genesis(self, genesis: Genesis) -> None:
        accounts: dict[Address, AccountDetails] = {
            Address(address_bytes(address)): {
                "balance": genesis.balances.get(address, 0),
                # A contract's first nonce is 1 (EIP-161).
                "nonce": int(address in genesis.code),
                "code": genesis.code.get(address, b""),
                "storage": {},
            }
            for address in genesis.balances.keys() | genesis.code.keys()
        }
        parameters: dict[str, HeaderParams] = {
            "difficulty": 0,
            "gas_limit": GAS_LIMIT,
            "timestamp": 0,
        }
        self._chain_class.from_genesis(AtomicDB(self._db), parameters, accounts)

    def _reopen(self) -> MiningChain:
        return self._chain_class(AtomicDB(self._db))

    def _mine(
        self, head: BlockHeaderAPI, transactions: Sequence[SignedTransactionAPI]
    ) -> BlockAPI:
        time_s = self._start_block(head)
        result, receipts, _ = self._chain.mine_all(transactions)
        record_windows(
            self._db, (log for receipt in receipts for log in receipt.logs), time_s
        )
        return result.imported_block

    def _start_block(self, head: BlockHeaderAPI) -> int:
        """Prepare the block that follows `head`; return its timestamp."""
        time_s = self._next_time_s(head)
        self._chain.header = self._chain.create_header_from_parent(
            head, timestamp=time_s, gas_limit=head.gas_limit
        )
        return time_s

    def _next_time_s(self, parent: BlockHeaderAPI) -> int:
        now_s = self._clock.wall_ns() // NS_PER_S + self._ahead_s
        return max(parent.timestamp + 1, now_s)


def record_windows(
    db: SqliteKeyValueStore, logs: Iterable[LogAPI], time_s: int
) -> None:
    """Record the challenge windows that a block's `logs` open and close."""
    for log in logs:
        topics = [topic.to_bytes(_WORD_BYTES) for topic in log.topics]
        if len(topics) < _TOPICS:
            continue
        contract, channel = log.address.hex(), topics[1].hex()
        if topics[0] == SETTLED_TOPIC:
            db.drop_window(contract, channel)
        elif topics[0] == CLOSING_TOPIC and len(log.data) == _CLOSING_DATA_BYTES:
            deadline_s = int.from_bytes(log.data[-_WORD_BYTES:])
            # A later deadline must come from a different contract.
            if deadline_s <= time_s + MAX_WINDOW_S:
                db.set_window(contract, channel, deadline_s)
    db.drop_windows_until(time_s)


def _accounts(
    entries: object, source: str, parse: Callable[[object], _T | None], form: str
) -> tuple[dict[EthAddress, _T], list[str]]:
    """Return the valid values by account, and errors for the invalid ones."""
    if not isinstance(entries, dict) or len(entries) > MAX_ACCOUNTS:
        return {}, [f"{source}: must be an object with at most {MAX_ACCOUNTS} entries"]
    parsed: dict[EthAddress, _T] = {}
    problems = []
    for address, text in entries.items():
        value = parse(text)
        if _ADDRESS.fullmatch(address) is None:
            problems.append(f"{source}: {address[:60]!r} is not an address")
        elif value is None:
            problems.append(f"{source}: {address}: {repr(text)[:60]} is not {form}")
        else:
            parsed[EthAddress(address.lower())] = value
    return parsed, problems


def _balance(value: object) -> int | None:
    if isinstance(value, str) and re.fullmatch(r"[0-9]{1,39}", value):
        value = int(value)
    if type(value) is not int or not 0 <= value <= MAX_BALANCE:
        return None
    return value


def _code(value: object) -> bytes | None:
    match = _CODE.fullmatch(value) if isinstance(value, str) else None
    if match is None or not 0 < len(match[1]) <= 2 * MAX_CODE_BYTES:
        return None
    return bytes.fromhex(match[1])


def _digest(genesis: Genesis) -> str:
    content: dict[str, Any] = {
        "chain_id": genesis.chain_id,
        "balances": {k: str(v) for k, v in sorted(genesis.balances.items())},
    }
    if genesis.code:
        content["code"] = {k: v.hex() for k, v in sorted(genesis.code.items())}
    return hashlib.sha256(json.dumps(content).encode()).hexdigest()
