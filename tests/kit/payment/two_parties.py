"""Payer and payee with real stores, an in-memory chain and a faulty network.

A crash is a BaseException raised at a crash point: before and after each message, each
chain call, and each clock read (which precedes every disk write). Only the disk and the
chain survive it.
"""

from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import trio

from kit.closed_port import UNREACHABLE_ADDRESS
from kit.payment.failing_messages import Fault, Messages
from kit.payment.memory_chain import CONTRACT, Blocks, JournalEntry, MemoryChain
from kit.payment.parties import PAYEE, PAYER, sealed_receipt
from zerostate.errors import (
    PeerUnreachableError,
    RemoteError,
    ZeroStateError,
)
from zerostate.evidence.channel import ChannelStateEvidence, verify_cosigned
from zerostate.evidence.ethereum import EthAddress
from zerostate.evidence.identity import Identity
from zerostate.evidence.receipt import receipt_sha256
from zerostate.ids import ChannelId, PeerId, TaskId, new_task_id
from zerostate.payment import (
    ChannelManager,
    ExpectedPayment,
    Payment,
    PaymentConfig,
    PaymentTracer,
    open_channels,
    wire,
)
from zerostate.payment.chain import ChainConfig, ChannelStatus, Closing
from zerostate.payment.chain.model import OnChainChannel
from zerostate.payment.config import KEY_FILE
from zerostate.payment.keys.key_file import load_or_create_key
from zerostate.payment.model import ExpectedStream
from zerostate.units import NS_PER_S, Minor

WINDOW_S = 600
TTL_S = 20_000
FUNDS = 10**9
MANIFEST = "77" * 32
TURNS = 4
"""Watcher ticks after which all due work has been done."""

LOOK_S = 0.2
"""Time limit for those ticks."""

T = TypeVar("T")


class Crash(BaseException):  # not an Exception, so that no handler catches it
    """A simulated process crash."""


@dataclass
class ChainClock:
    """A clock that follows chain time and acts as a crash point."""

    blocks: Blocks
    point: Callable[[str], None]

    def wall_ns(self) -> int:
        self.point("clock")
        return max(self.blocks.time_s, self.blocks.newest.timestamp_s) * NS_PER_S

    def monotonic_ns(self) -> int:
        return self.wall_ns()


@dataclass
class Side:
    """One party: its persistent state and, while it runs, its process."""

    name: str
    identity: Identity
    folder: Path
    journal: list[JournalEntry] = field(default_factory=list)
    manager: ChannelManager | None = None
    chain: MemoryChain | None = None
    stack: AsyncExitStack | None = None
    points_until_crash: int | None = None
    """Crash points until the process crashes; None disables crashing."""

    points: int = 0
    cancel_at: dict[int, trio.CancelScope] = field(default_factory=dict)
    """Scopes to cancel, keyed by crash point count."""

    nonces: dict[ChannelId, int] = field(default_factory=dict)
    """The latest nonce observed for each channel."""

    @property
    def peer_id(self) -> PeerId:
        return self.identity.peer_id

    @property
    def address(self) -> EthAddress:
        return load_or_create_key(self.folder / KEY_FILE).address

    def point(self, _name: str) -> None:
        """Pass a crash point, triggering any scheduled cancellation or crash."""
        self.points += 1
        if self.points in self.cancel_at:
            self.cancel_at.pop(self.points).cancel()
        if self.points_until_crash is None:
            return
        self.points_until_crash -= 1
        if self.points_until_crash <= 0:
            raise Crash


@dataclass
class World:
    """Both parties, their chain, and the ground truth for checks."""

    folder: Path
    confirmations: int = 1
    blocks: Blocks = field(default_factory=Blocks)
    faults: deque[Fault] = field(default_factory=deque)
    delayed: list[tuple[Side, Side, str, bytes]] = field(default_factory=list)
    agreed: dict[ChannelId, list[ChannelStateEvidence]] = field(default_factory=dict)
    """Every co-signed state, whether or not the response was delivered."""

    states: dict[ChannelId, list[bytes]] = field(default_factory=dict)
    earned: dict[TaskId, ExpectedPayment] = field(default_factory=dict)
    working: dict[TaskId, ExpectedStream] = field(default_factory=dict)
    receipts: dict[TaskId, bytes] = field(default_factory=dict)
    prices: dict[TaskId, ExpectedPayment] = field(default_factory=dict)
    """The price of every receipt, including those that the payee has forgotten."""

    confirmed: list[Payment] = field(default_factory=list)
    """Payments that `pay` returned to the payer."""

    refusals: list[str] = field(default_factory=list)
    """Errors of rejected operations, oldest first."""

    def __post_init__(self) -> None:
        self.payer = Side("payer", PAYER, self.folder / "payer")
        self.payee = Side("payee", PAYEE, self.folder / "payee")
        self.sides = (self.payer, self.payee)
        for side in self.sides:
            side.folder.mkdir()
            key = load_or_create_key(side.folder / KEY_FILE)
            self.blocks.fund(key.address, FUNDS)

    def side_of(self, peer_id: PeerId) -> Side:
        return self.payer if peer_id == PAYER.peer_id else self.payee

    def other(self, side: Side) -> Side:
        return self.payee if side is self.payer else self.payer

    async def start(self, side: Side) -> None:
        """Start the process unless it is already running."""
        if side.manager is not None:
            return
        side.points_until_crash = None
        key = load_or_create_key(side.folder / KEY_FILE)
        side.chain = MemoryChain(
            self.blocks,
            key.address,
            confirmations=self.confirmations,
            journal=side.journal,
            before=side.point,
            after=side.point,
            page_blocks=7,
        )
        side.chain.recover()
        side.stack = AsyncExitStack()
        side.manager = await side.stack.enter_async_context(
            open_channels(
                self._config(side),
                side.identity,
                tracer=PaymentTracer(),
                clock=ChainClock(self.blocks, side.point),
                counterparty=Messages(self, side),
                chain=side.chain,
            )
        )
        side.manager.expects = self.earned.get
        side.manager.expects_stream = self.working.get

    def _config(self, side: Side) -> PaymentConfig:
        return PaymentConfig(
            data_dir=side.folder,
            contract=CONTRACT,
            chain=ChainConfig(
                data_dir=side.folder,
                url=f"http://{UNREACHABLE_ADDRESS}",
                contract=CONTRACT,
                confirmations=self.confirmations,
                poll_s=0.01,
                confirm_timeout_s=0.1,
            ),
            window_s=WINDOW_S,
            ttl_s=TTL_S,
            max_own_deposit=Minor(100),
            request_timeout_s=0.2,
        )

    async def stop(self, side: Side) -> None:
        """Stop the process after a clean exit or a crash."""
        stack, side.stack, side.manager = side.stack, None, None
        side.points_until_crash = None
        if stack is not None:
            await stack.aclose()

    async def do(
        self, side: Side, work: Callable[[ChannelManager], Awaitable[T]]
    ) -> T | None:
        """Run `work` on a side; return None if it is rejected or the side crashes."""
        if side.manager is None:
            return None
        try:
            return await work(side.manager)
        except ZeroStateError as exc:
            self._check_is_refusal(exc)
            return None
        except BaseException as exc:
            if not _is_crash(exc):
                raise
            await self.stop(side)
            return None

    async def do_concurrently(
        self,
        side: Side,
        works: Sequence[Callable[[ChannelManager], Awaitable[object]]],
        impatient: int,
        points: int,
    ) -> None:
        """Run several operations concurrently on a side; a crash aborts all of them.

        The operation at index `impatient`, if any, is cancelled after `points` crash
        points.
        """

        async def run(number: int, work: Callable[[ChannelManager], Any]) -> None:
            with trio.CancelScope() as scope:
                if number == impatient:
                    side.cancel_at[side.points + points] = scope
                try:
                    await work(manager)
                except ZeroStateError as exc:
                    self._check_is_refusal(exc)

        manager = side.manager
        if manager is None:
            return
        try:
            async with trio.open_nursery() as nursery:
                for number, work in enumerate(works):
                    nursery.start_soon(run, number, work)
        except BaseException as exc:
            if not _is_crash(exc):
                raise
            await self.stop(side)
        finally:
            side.cancel_at.clear()

    async def pay(
        self, manager: ChannelManager, channel_id: ChannelId, task_id: TaskId
    ) -> None:
        """Pay for a receipt and record the returned payment."""
        payment = await manager.pay(
            channel_id,
            self.prices[task_id].price,
            task_id=task_id,
            receipt=self.receipts[task_id],
        )
        self.confirmed.append(payment)

    async def do_watched(
        self, side: Side, work: Callable[[ChannelManager], Awaitable[T]]
    ) -> None:
        """Like `do`, while the other side runs `watch`."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(
                self.do, self.other(side), lambda manager: manager.watch()
            )
            await self.do(side, work)
            nursery.cancel_scope.cancel()

    async def watch(self, side: Side, turns: int = TURNS) -> None:
        """Run a side's `watch` for a few ticks."""

        async def look(manager: ChannelManager) -> None:
            looked = trio.Semaphore(0)

            def count(name: str) -> None:
                side.point(name)
                if name == "nothing new":
                    looked.release()

            side.chain.after = count
            try:
                # Without a live channel, the watcher never polls the chain.
                with trio.move_on_after(LOOK_S):
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(manager.watch)
                        for _ in range(turns):
                            await looked.acquire()
                        nursery.cancel_scope.cancel()
            finally:
                if side.chain is not None:
                    side.chain.after = side.point

        await self.do(side, look)

    async def handle(
        self, sender: Side, receiver: Side, message_type: str, body: bytes
    ) -> bytes:
        """Deliver a request to the receiver's handler, which may crash."""
        manager = receiver.manager
        if manager is None:
            raise PeerUnreachableError(f"{receiver.name} is offline")
        handler = getattr(manager, f"on_{message_type}")
        try:
            receiver.point("receive")
            # Cancelling the sender must not cancel the receiver.
            with trio.CancelScope(shield=True):
                reply = await handler(sender.peer_id, body)
            self._record_state(message_type, reply)
            receiver.point("answer")
        except ZeroStateError as exc:
            self._check_is_refusal(exc)
            raise RemoteError(exc.code, str(exc)) from exc
        except BaseException as exc:
            if not _is_crash(exc):
                raise
            await self.stop(receiver)
            raise PeerUnreachableError(f"{receiver.name} has died") from exc
        return reply

    async def deliver_late(self, index: int) -> None:
        """Deliver a delayed request and discard its response."""
        if self.delayed:
            sender, receiver, message_type, body = self.delayed.pop(
                index % len(self.delayed)
            )
            try:
                await self.handle(sender, receiver, message_type, body)
            except (RemoteError, PeerUnreachableError):
                return

    def _record_state(self, message_type: str, reply: bytes) -> None:
        """Record the co-signed state in a response."""
        if message_type != wire.PAYMENT_UPDATE:
            return
        state = wire.decode_payment_accepted(reply)
        evidence = verify_cosigned(state)
        known = self.agreed.setdefault(evidence.channel_id, [])
        if evidence not in known:
            known.append(evidence)
            self.states.setdefault(evidence.channel_id, []).append(state)

    def issue(self, price: int, task_id: TaskId | None = None) -> TaskId:
        """Issue a receipt as the payee."""
        task_id = task_id or new_task_id()
        sealed = sealed_receipt(task_id, price)
        self.receipts[task_id] = sealed
        expected = ExpectedPayment(receipt_sha256(sealed), Minor(price))
        self.earned[task_id] = self.prices[task_id] = expected
        self.working.pop(task_id, None)
        return task_id

    def forget(self, task_id: TaskId) -> None:
        """Make the payee forget a receipt that it issued."""
        self.earned.pop(task_id, None)

    def remember(self) -> None:
        """Restore the payee's knowledge of all receipts."""
        self.earned.update(self.prices)

    def work(self, most: int) -> TaskId:
        """Start a task with streaming payments on the payee."""
        task_id = new_task_id()
        self.working[task_id] = ExpectedStream(MANIFEST, Minor(most))
        return task_id

    def newest(self, channel_id: ChannelId) -> ChannelStateEvidence | None:
        """Return the latest co-signed state."""
        known = self.agreed.get(channel_id, [])
        return max(known, key=lambda state: state.update.nonce, default=None)

    def on_chain(self) -> Iterator[OnChainChannel]:
        yield from self.blocks.state.channels.values()

    def closer(self, channel_id: ChannelId) -> Side:
        """Return the side that started a unilateral close."""
        (party,) = {
            event.fact.party
            for block in self.blocks.chain
            for event in block.events
            if isinstance(event.fact, Closing) and event.fact.channel_id == channel_id
        }
        return next(side for side in self.sides if side.address == party)

    def _check_is_refusal(self, exc: ZeroStateError) -> None:
        """Assert that an error is a rejection rather than an internal failure."""
        if exc.code in {"internal", "store_corrupt"}:
            raise AssertionError(repr(exc)) from exc
        self.refusals.append(repr(exc))

    @property
    def all_settled(self) -> bool:
        return all(
            channel.status is ChannelStatus.SETTLED for channel in self.on_chain()
        )

    def closing(self) -> list[OnChainChannel]:
        return [
            channel
            for channel in self.on_chain()
            if channel.status is ChannelStatus.CLOSING
        ]


def _is_crash(exc: BaseException) -> bool:
    """Return whether `exc` is, or is a group containing, a `Crash`."""
    if isinstance(exc, BaseExceptionGroup):
        return any(_is_crash(inner) for inner in exc.exceptions)
    return isinstance(exc, Crash)
