"""The development chain itself, from its genesis on: one transaction per block.

A challenge window ends by the chain's clock, which only advances with blocks. So while
one is open, empty blocks are added.
"""

import hashlib
import json
import re
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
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
from zerostate.payment.devchain.keyvalue import KeyValueFile
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from eth.typing import AccountDetails, HeaderParams

GAS_LIMIT: Final = 30_000_000
"""Gas limit of a block, and so of a transaction."""

_GENESIS_META: Final = "genesis"

MAX_ACCOUNTS: Final = 10_000
"""Most accounts with an initial balance."""

MAX_GENESIS_BYTES: Final = 4 << 20
"""Largest genesis file; 10,000 accounts take 1 MB."""

MAX_BALANCE: Final = 2**128 - 1
"""Largest balance, in wei; sums of them stay far below 2^256."""

MAX_CODE_BYTES: Final = 24_576
"""Longest code of one contract (EIP-170)."""

_ADDRESS: Final = re.compile(r"0x[0-9a-fA-F]{40}")
_CODE: Final = re.compile(r"0x((?:[0-9a-fA-F]{2})*)")
_T = TypeVar("_T")
_FIELDS: Final = frozenset({"chain_id", "balances", "code"})

CLOSING_TOPIC: Final = keccak256(b"Closing(bytes32,address,uint64,int256,uint64)")
"""Event: a party closes alone. The last word of its data is the deadline."""

SETTLED_TOPIC: Final = keccak256(b"Settled(bytes32,uint64,int256,uint256,uint256,bool)")
"""Event: a channel is settled."""

_WORD_BYTES: Final = 32
_CLOSING_DATA_BYTES: Final = 3 * _WORD_BYTES
_TOPICS: Final = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Genesis:
    """The initial state of a chain."""

    chain_id: int = LOCAL_CHAIN_ID
    """Part of every signature, so that it is invalid on other chains."""

    balances: dict[EthAddress, int] = field(default_factory=dict)
    """Initial balances, in wei."""

    code: dict[EthAddress, bytes] = field(default_factory=dict)
    """Initial contracts, as runtime code; no constructor is called."""


def load_genesis(path: Path) -> Genesis:
    """Read a genesis file: ``{"chain_id": …, "balances": {…}, "code": {…}}``.

    Every field is optional. Balances are in wei, as decimal text or integers: JSON
    readers of other languages lose digits of large numbers. Code is runtime code.

    Raises:
        ConfigError: Lists everything that is wrong with the file.
    """
    return parse_genesis(read_settings(path, max_bytes=MAX_GENESIS_BYTES), str(path))


def parse_genesis(content: Any, where: str) -> Genesis:  # noqa: ANN401  # JSON as it came
    """Return the genesis in `content`; `where` names it in errors.

    Raises:
        ConfigError: Lists everything that is wrong with it.
    """
    if not isinstance(content, dict):
        raise ConfigError(f"{where}: not an object")
    unknown = sorted(set(content) - _FIELDS)
    problems = [f"{where}: {name}: unknown; remove it" for name in unknown]
    chain_id = content.get("chain_id", LOCAL_CHAIN_ID)
    if type(chain_id) is not int or not 0 < chain_id <= MAX_CHAIN_ID:
        problems.append(f"{where}: chain_id: {chain_id!r} is not a positive number")
    balances, wrong = _accounts(
        content.get("balances", {}), f"{where}: balances", _balance, "in wei"
    )
    code, wrong_code = _accounts(
        content.get("code", {}), f"{where}: code", _code, "code in hex"
    )
    problems += wrong + wrong_code
    if problems:
        raise ConfigError(*problems)
    return Genesis(chain_id=chain_id, balances=balances, code=code)


@final
class DevChain:
    """The chain in one database. For any number of threads.

    Methods that add a block return when it is on disk. After a crash, the chain has all
    of these blocks, and possibly one more.
    """

    def __init__(self, db: KeyValueFile, genesis: Genesis, clock: Clock) -> None:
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

    @contextmanager
    def held(self) -> Iterator[MiningChain]:
        """Lock the chain for a block of code, and yield py-evm's view of it."""
        with self._lock:
            yield self._chain

    def head(self) -> BlockHeaderAPI:
        """Return the header of the newest block."""
        with self._lock:
            return self._chain.get_canonical_head()

    def header(self, number: int) -> BlockHeaderAPI | None:
        """Return the header of block `number`, if there is one."""
        with self._lock:
            try:
                return self._chain.get_canonical_block_header_by_number(
                    BlockNumber(number)
                )
            except HeaderNotFound:
                return None

    def find(self, tx_hash: bytes) -> tuple[BlockAPI, ReceiptAPI] | None:
        """Return the block and the receipt of a transaction, if it is in one."""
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
        """Return the state that a transaction after `header`'s block would find.

        Gas is free in it, and changes are lost. Lock the chain (`held`) while using it.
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
        """Add a block with `transactions`, and return it when it is on disk.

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
                # py-evm's cache has a block that was never added.
                self._chain = self._reopen()
                raise

    def keep_awake(self) -> BlockAPI | None:
        """Add an empty block if a challenge window is open."""
        with self._lock:
            return self.mine() if self._db.has_window() else None

    def turn_clock(self, seconds: int) -> int:
        """Make the next block at least `seconds` later than now; for tests.

        Returns how far the chain is then ahead of the wall clock. A restart resets
        this, but each block is still later than the one before.
        """
        with self._lock:
            wall_s = self._clock.wall_ns() // NS_PER_S
            now_s = max(
                self._chain.get_canonical_head().timestamp, wall_s + self._ahead_s
            )
            self._ahead_s = now_s + seconds - wall_s
            return self._ahead_s

    def close(self) -> None:
        """Close the database."""
        with self._lock:
            self._db.close()

    def _open(self, genesis: Genesis) -> MiningChain:
        digest = _digest(genesis)
        noted = self._db.meta(_GENESIS_META)
        if noted is None:
            with self._db.transaction():
                self._begin(genesis)
                self._db.set_meta(_GENESIS_META, digest)
        elif noted != digest:
            raise ConfigError(
                "the chain's database began with another genesis (chain id, "
                "balances or code); use that one, or another file"
            )
        return self._reopen()

    def _begin(self, genesis: Genesis) -> None:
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
        time_s = self._next_time_s(head)
        self._chain.header = self._chain.create_header_from_parent(
            head, timestamp=time_s, gas_limit=head.gas_limit
        )
        result, receipts, _ = self._chain.mine_all(transactions)
        note_windows(
            self._db, (log for receipt in receipts for log in receipt.logs), time_s
        )
        return result.imported_block

    def _next_time_s(self, parent: BlockHeaderAPI) -> int:
        now_s = self._clock.wall_ns() // NS_PER_S + self._ahead_s
        return max(parent.timestamp + 1, now_s)


def note_windows(db: KeyValueFile, logs: Iterable[LogAPI], time_s: int) -> None:
    """Save which challenge windows the `logs` of a block at `time_s` open and end."""
    for log in logs:
        topics = [topic.to_bytes(_WORD_BYTES) for topic in log.topics]
        if len(topics) < _TOPICS:
            continue
        contract, channel = log.address.hex(), topics[1].hex()
        if topics[0] == SETTLED_TOPIC:
            db.drop_window(contract, channel)
        elif topics[0] == CLOSING_TOPIC and len(log.data) == _CLOSING_DATA_BYTES:
            deadline_s = int.from_bytes(log.data[-_WORD_BYTES:])
            # Later deadlines come from other contracts.
            if deadline_s <= time_s + MAX_WINDOW_S:
                db.set_window(contract, channel, deadline_s)
    db.drop_windows_until(time_s)


def _accounts(
    entries: object, where: str, parse: Callable[[object], _T | None], form: str
) -> tuple[dict[EthAddress, _T], list[str]]:
    """Return the valid values by account, and the problems with the others."""
    if not isinstance(entries, dict) or len(entries) > MAX_ACCOUNTS:
        return {}, [f"{where}: not an object of at most {MAX_ACCOUNTS}"]
    parsed: dict[EthAddress, _T] = {}
    problems = []
    for address, text in entries.items():
        value = parse(text)
        if _ADDRESS.fullmatch(address) is None:
            problems.append(f"{where}: {address[:60]!r} is not an address")
        elif value is None:
            problems.append(f"{where}: {address}: {repr(text)[:60]} is not {form}")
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
    found = _CODE.fullmatch(value) if isinstance(value, str) else None
    if found is None or not 0 < len(found[1]) <= 2 * MAX_CODE_BYTES:
        return None
    return bytes.fromhex(found[1])


def _digest(genesis: Genesis) -> str:
    content: dict[str, Any] = {
        "chain_id": genesis.chain_id,
        "balances": {k: str(v) for k, v in sorted(genesis.balances.items())},
    }
    if genesis.code:
        content["code"] = {k: v.hex() for k, v in sorted(genesis.code.items())}
    return hashlib.sha256(json.dumps(content).encode()).hexdigest()
