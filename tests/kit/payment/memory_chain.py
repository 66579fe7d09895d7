"""An in-memory chain with blocks, reorgs and dropped transactions."""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field

from kit.payment.contract_model import Call, ContractModel, RevertError
from zerostate.errors import (
    ChainError,
    ChainUnreachableError,
    InsufficientGasError,
    NotConfirmedError,
    ReorganisedError,
    TransactionRevertedError,
)
from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import ChannelId
from zerostate.payment.chain import (
    BlockHash,
    BlockRef,
    ChainEvent,
    OnChainChannel,
    TxHash,
    TxReceipt,
)
from zerostate.payment.chain.model import EventPage, Head
from zerostate.payment.contract import CosignedState, FinalState, Withdrawal
from zerostate.units import Minor

CHAIN_ID = 31337
CONTRACT = EthAddress("0x" + "c0" * 20)
PAGE_BLOCKS = 1000
"""The production page size; tests may lower it."""

GAS = 50_000


@dataclass(frozen=True)
class Block:
    ref: BlockRef
    timestamp_s: int
    receipts: dict[TxHash, TxReceipt]
    events: tuple[ChainEvent, ...]
    after: ContractModel


@dataclass
class Blocks:
    """Shared chain state. The clock is `time_s`, and each transaction is mined immediately.

    Attributes:
        is_mining: If False, sent transactions stay in the pool.
    """

    time_s: int = 1_800_000_000
    chain: list[Block] = field(default_factory=list)
    pool: dict[TxHash, Call] = field(default_factory=dict)
    is_mining: bool = True
    forks: int = 0
    calls: dict[TxHash, Call] = field(default_factory=dict)
    """Every call that was ever mined."""

    refusals: dict[TxHash, str] = field(default_factory=dict)
    """Revert reasons by transaction."""

    def __post_init__(self) -> None:
        if not self.chain:
            self._append({}, ContractModel(CHAIN_ID, CONTRACT))

    @property
    def newest(self) -> Block:
        return self.chain[-1]

    @property
    def state(self) -> ContractModel:
        return self.newest.after

    def fund(self, address: EthAddress, amount: int) -> None:
        """Credit an account in every block."""
        for block in self.chain:
            block.after.wallets[address] = block.after.wallets.get(address, 0) + amount

    def send(self, tx_hash: TxHash, call: Call) -> None:
        """Add a transaction to the pool, unless it is already mined."""
        if self.receipt(tx_hash) is None:
            self.pool.setdefault(tx_hash, call)
            if self.is_mining:
                self.mine()

    def mine(self) -> None:
        """Mine all pooled transactions in one block."""
        taken, self.pool = self.pool, {}
        self._append(taken, self.state)

    def pass_time(self, seconds: int) -> None:
        self.time_s = max(self.time_s, self.newest.timestamp_s) + seconds
        self.mine()

    def fork(self, number: int) -> list[Block]:
        """Drop the blocks from `number` on, and return them; new ones will differ."""
        dropped = self.chain[number:]
        del self.chain[number:]
        self.forks += 1
        return dropped

    def reorganise(self, depth: int, *, forget: bool = False) -> None:
        """Replace the latest `depth` blocks with `depth` + 1 new ones.

        Their transactions return to the pool, or are evicted if `forget` is set.
        """
        depth = min(depth, len(self.chain) - 1)
        if not depth:
            return
        dropped = self.fork(len(self.chain) - depth)
        if not forget:
            lost = {tx: self.calls[tx] for block in dropped for tx in block.receipts}
            self.pool = lost | self.pool
        for _ in range(depth):
            self._append({}, self.state)
        self.mine()

    def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        for block in reversed(self.chain):
            if tx_hash in block.receipts:
                return block.receipts[tx_hash]
        return None

    def at(self, number: int) -> Block | None:
        return self.chain[number] if number < len(self.chain) else None

    def _append(self, taken: dict[TxHash, Call], state: ContractModel) -> None:
        number = len(self.chain)
        parent = self.chain[-1] if self.chain else None
        seed = f"{parent and parent.ref.hash}:{number}:{self.forks}:{sorted(taken)}"
        block_hash = "0x" + hashlib.sha256(seed.encode()).hexdigest()
        ref = BlockRef(number, BlockHash(block_hash))
        timestamp_s = max(self.time_s, parent.timestamp_s + 1 if parent else 0)
        receipts, events = {}, []
        for tx_hash, call in taken.items():
            self.calls[tx_hash] = call
            facts = ()
            try:
                state, facts = state.after(call, timestamp_s)
            except RevertError as exc:
                self.refusals[tx_hash] = str(exc)
            succeeded = bool(facts)
            receipts[tx_hash] = TxReceipt(tx_hash, ref, GAS, 0, succeeded)
            events += [
                ChainEvent(fact, ref, tx_hash, len(events) + index)
                for index, fact in enumerate(facts)
            ]
        block = Block(ref, timestamp_s, receipts, tuple(events), state.copy())
        self.chain.append(block)


@dataclass
class JournalEntry:
    """A journal entry, which survives restarts."""

    tx_hash: TxHash
    call: Call
    confirmed: BlockRef | None = None


@dataclass
class MemoryChain:
    """`zerostate.payment.chain.Chain` implementation for one account on `Blocks`.

    Attributes:
        journal: Sent transactions; pass it to the next instance to simulate a restart.
        has_events: If False, omit all events, like a lagging node.
        behind_blocks: Number of blocks by which channel reads lag.
        before: Hook called with each method's name before it runs; may raise.
        after: Hook called with the name after the method has taken effect.
    """

    blocks: Blocks
    address: EthAddress
    confirmations: int = 1
    journal: list[JournalEntry] = field(default_factory=list)
    before: Callable[[str], None] = lambda _name: None
    after: Callable[[str], None] = lambda _name: None
    chain_id: int = CHAIN_ID
    contract: EthAddress = CONTRACT
    is_reachable: bool = True
    has_events: bool = True
    behind_blocks: int = 0
    quoted_gas_price_wei: int = 0
    """The price that `gas_price_wei` returns; transactions are free anyway."""
    page_blocks: int = PAGE_BLOCKS
    dropped: dict[TxHash, None] = field(default_factory=dict)
    """Confirmed transactions found to be dropped since the last `vanished` call."""

    def recover(self) -> None:
        """Resend pending journal entries, as the real client does at startup."""
        for entry in self.journal:
            if entry.confirmed is None:
                self.blocks.send(entry.tx_hash, entry.call)

    async def use_contract(self, address: EthAddress) -> None:
        self._enter("use_contract")
        if address != CONTRACT:
            raise ChainError(f"{address} is not the channel contract")

    async def head(self) -> Head:
        self._enter("head")
        newest = self.blocks.newest
        return Head(newest.ref, newest.timestamp_s, 1)

    async def block(self, number: int) -> BlockRef | None:
        self._enter("block")
        block = self.blocks.at(number)
        return block and block.ref

    async def balance(self, address: EthAddress) -> Minor:
        self._enter("balance")
        return Minor(self.blocks.state.wallets.get(address, 0))

    async def gas_price_wei(self) -> int:
        self._enter("gas_price_wei")
        return self.quoted_gas_price_wei

    async def channel(
        self, channel_id: ChannelId, *, depth: int | None = None
    ) -> OnChainChannel:
        self._enter("channel")
        confirmations = self.confirmations if depth is None else depth
        return self._block(confirmations + self.behind_blocks).after.channel(channel_id)

    async def claimable(self, owner: EthAddress) -> Minor:
        self._enter("claimable")
        return Minor(self.blocks.state.claimable.get(owner, 0))

    async def events(
        self, since: BlockRef | None = None, *, depth: int | None = None
    ) -> EventPage:
        self._enter("events")
        if since is not None:
            known = self.blocks.at(since.number)
            if known is None or known.ref != since:
                raise ReorganisedError(f"block {since.number} was replaced")
        first = 0 if since is None else since.number + 1
        last = min(self._block(depth).ref.number, first + self.page_blocks - 1)
        if since is not None and last < first:
            self.after("nothing new")
            return EventPage((), since)
        read = self.blocks.chain[first : last + 1]
        events = tuple(
            event for block in read for event in block.events if self.has_events
        )
        return EventPage(events, read[-1].ref)

    async def open_channel(
        self,
        channel_id: ChannelId,
        *,
        payee: EthAddress,
        payee_peer_hash: bytes,
        deposit: Minor,
        salt: bytes,
        window_s: int,
    ) -> TxHash:
        arguments = (channel_id, payee, payee_peer_hash, salt, window_s)
        return self._submit("open", *arguments, value=deposit)

    async def deposit(
        self, channel_id: ChannelId, amount: Minor, *, total: Minor
    ) -> TxHash:
        return self._submit("deposit", channel_id, total, value=amount)

    async def close(
        self,
        channel_id: ChannelId,
        final: FinalState,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        signatures = (payer_signature, payee_signature)
        return self._submit("close", channel_id, final, *signatures)

    async def withdraw(
        self,
        channel_id: ChannelId,
        withdrawal: Withdrawal,
        *,
        payer_signature: bytes,
        payee_signature: bytes,
    ) -> TxHash:
        signatures = (payer_signature, payee_signature)
        return self._submit("withdraw", channel_id, withdrawal, *signatures)

    async def start_close(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        return self._submit("start_close", channel_id, state)

    async def challenge(self, channel_id: ChannelId, state: CosignedState) -> TxHash:
        return self._submit("challenge", channel_id, state)

    async def settle(self, channel_id: ChannelId) -> TxHash:
        return self._submit("settle", channel_id)

    async def claim(self, receiver: EthAddress | None = None) -> TxHash:
        return self._submit("claim", receiver or self.address)

    async def receipt(self, tx_hash: TxHash) -> TxReceipt | None:
        self._enter("receipt")
        return self.blocks.receipt(tx_hash)

    async def confirm(
        self,
        tx_hash: TxHash,
        *,
        timeout_s: float | None = None,
        depth: int | None = None,
    ) -> TxReceipt:
        """Mine blocks until the transaction is confirmed; fail if mining is off."""
        self._enter("confirm")
        entry = next(
            (entry for entry in self.journal if entry.tx_hash == tx_hash), None
        )
        if entry is None:
            raise ChainError(f"{tx_hash} is not in this account's transaction journal")
        if self._is_dropped(entry):
            self._restore(entry)
            self.blocks.send(tx_hash, entry.call)
            raise ReorganisedError(f"{tx_hash} was confirmed, then dropped by a reorg")
        confirmations = self.confirmations if depth is None else depth
        self.blocks.send(tx_hash, entry.call)
        while True:
            receipt = self.blocks.receipt(tx_hash)
            height = self.blocks.newest.ref.number
            if (
                receipt is not None
                and height - receipt.block.number + 1 >= confirmations
            ):
                break
            if not self.blocks.is_mining:
                raise NotConfirmedError(f"{tx_hash} has too few confirmations")
            self.blocks.mine()
        entry.confirmed = receipt.block
        self.after("confirm")
        if not receipt.succeeded:
            raise TransactionRevertedError(self.blocks.refusals[tx_hash])
        return receipt

    async def vanished(self) -> tuple[TxHash, ...]:
        self._enter("vanished")
        height = self.blocks.newest.ref.number
        for entry in self.journal:
            receipt = self.blocks.receipt(entry.tx_hash)
            if self._is_dropped(entry):
                self._restore(entry)
            if receipt is None:
                self.blocks.send(entry.tx_hash, entry.call)
            elif (
                entry.confirmed is not None
                or height - receipt.block.number + 1 >= self.confirmations
            ):
                entry.confirmed = receipt.block
        dropped = tuple(self.dropped)
        self.dropped.clear()
        return dropped

    async def deploy(self) -> TxHash:
        raise NotImplementedError("the contract is predeployed")

    async def transfer(self, receiver: EthAddress, amount: Minor) -> TxHash:
        raise NotImplementedError("accounts are prefunded")

    def _submit(self, name: str, *arguments: object, value: int = 0) -> TxHash:
        self._enter(name)
        call = Call(self.address, name, arguments, value)
        unmined = [
            entry
            for entry in self.journal
            if self.blocks.receipt(entry.tx_hash) is None
        ]
        # Pending, possibly from a previous process.
        for entry in unmined:
            if self._is_dropped(entry):
                self._restore(entry)
        for same in unmined:
            if same.call == call:
                for entry in unmined:
                    self.blocks.send(entry.tx_hash, entry.call)
                return same.tx_hash
        state = self.blocks.state
        if state.wallets.get(self.address, 0) < value:
            raise InsufficientGasError(f"{self.address} has less than {value} wei")
        try:
            state.after(call, max(self.blocks.time_s, self._next_s()))
        except RevertError as exc:
            raise TransactionRevertedError(str(exc)) from exc
        seed = f"{self.address}:{len(self.journal)}"
        tx_hash = TxHash("0x" + hashlib.sha256(seed.encode()).hexdigest())
        self.journal.append(JournalEntry(tx_hash, call))
        self.after(f"{name} noted")
        self.blocks.send(tx_hash, call)
        self.after(name)
        return tx_hash

    def _is_dropped(self, entry: JournalEntry) -> bool:
        is_gone = self.blocks.receipt(entry.tx_hash) is None
        return entry.confirmed is not None and is_gone

    def _restore(self, entry: JournalEntry) -> None:
        entry.confirmed = None
        self.dropped[entry.tx_hash] = None

    def _next_s(self) -> int:
        return self.blocks.newest.timestamp_s + 1

    def _block(self, depth: int | None) -> Block:
        confirmations = self.confirmations if depth is None else depth
        return self.blocks.chain[max(0, len(self.blocks.chain) - confirmations)]

    def _enter(self, name: str) -> None:
        self.before(name)
        if not self.is_reachable:
            raise ChainUnreachableError("the node does not respond")
