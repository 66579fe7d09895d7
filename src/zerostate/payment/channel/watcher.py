"""Background loop that follows the chain and schedules channel maintenance.

The chain is followed until the latest settlement is 256 blocks deep. Events can be
missed or undone, so the contract's state is also polled.
"""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, final

import trio

from zerostate.errors import (
    ChainError,
    OverloadedError,
    PaymentError,
    ZeroStateError,
)
from zerostate.ids import ChannelId, PeerId
from zerostate.payment import wire
from zerostate.payment.chain import ChainEvent, Challenged, Claimed, Closing, Settled
from zerostate.payment.chain.follower import EventFollower
from zerostate.payment.channel.context import ChannelContext
from zerostate.payment.channel.maintenance import Inspector, Maintenance, Operations
from zerostate.payment.channel.settlement import ReorgMonitor
from zerostate.payment.channel.unfunded import is_unfunded
from zerostate.payment.lifecycle import (
    Dispute,
    LifecycleChange,
    RecordTransaction,
    StopSigning,
)
from zerostate.payment.store.rows import Role, any_live, due_channels

MAX_DUE: Final = 64
"""Maximum channels maintained per tick; the rest wait for later ticks."""

MAX_REQUESTS: Final = 256
"""Maximum channels with a queued payee request; further requests are rejected."""

MAX_CONCURRENT_REQUESTS: Final = 16

RECHECK_TICKS: Final = 16
"""Ticks between checks for transactions dropped by a reorg."""

CLOCK_TICKS: Final = 16
"""Ticks between readings of the chain's time, each of which costs an RPC request."""

CLAIM_TICKS: Final = 256
"""Ticks between retries of a failed claim (for example, after running out of gas)."""

RETRY_TICKS: Final = 10
"""Ticks to back off after a channel's maintenance fails."""

EVENT_WAIT_S: Final = 1.0
"""Maximum time that one event may block the loop; a channel can stay locked for minutes."""

Work = Callable[[], Awaitable[object]]

_log: Final = logging.getLogger(__name__)


@final
class Watcher:
    """Chain watcher that runs each background job in a separate task.

    Attributes:
        failures: Background error counts by code. Failed jobs are retried.
    """

    def __init__(
        self, ctx: ChannelContext, follower: EventFollower, operations: Operations
    ) -> None:
        self.failures: Final[Counter[str]] = Counter()
        self._ctx: Final = ctx
        self._follower: Final = follower
        self._settler: Final = operations.settler
        self._maintenance: Final = Maintenance(ctx, operations)
        self._rechecker: Final = ReorgMonitor(ctx, operations.settler)
        self._inspector: Final = Inspector(ctx)
        self._requests: dict[ChannelId, wire.ChannelRequest] = {}
        self._executing: set[ChannelId] = set()
        self._exposed: set[ChannelId] = set()
        self._started: set[tuple[str, ChannelId | None]] = set()
        """Keys of the `_start_once` jobs that are still running."""

        self._recording: set[ChannelId] = set()
        """Channels for which an event is being recorded."""

        self._busy_until_s: dict[ChannelId, float] = {}
        self._is_running = False
        self._is_behind = False
        self._ticks = 0
        self._skipped = 0

    async def run(self, companion: Callable[[], Awaitable[None]]) -> None:
        """Run until cancelled, with `companion` in a sibling task.

        Must not be called concurrently. Without a chain, it sleeps forever.
        """
        if not self._ctx.has_chain:
            await trio.sleep_forever()
        if self._is_running:
            raise RuntimeError("channel watcher is already running")
        self._is_running = True
        # Discard state left by a cancelled run.
        self._busy_until_s.clear()
        self._executing.clear()
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(companion)
                while True:
                    await self._guarded("watcher tick", lambda: self._tick(nursery))
                    await trio.sleep(0 if self._is_behind else self._ctx.poll_s)
        finally:
            self._is_running = False

    async def on_channel_request(self, author: PeerId, body: bytes) -> bytes:
        request = wire.decode_channel_request(body)
        row = await self._ctx.ledger.stored(request.channel_id)
        if is_unfunded(row) and request.kind is wire.RequestKind.CLOSE:
            # The loop serves only funded channels, and this close takes a single request.
            await self._ctx.ledger.load(request.channel_id, Role.PAYER, peer_id=author)
            await self._maintenance.execute_request(request)
            return wire.encode_channel_requested(request.channel_id)
        channel = await self._ctx.load_channel(request.channel_id, peer_id=author)
        channel.require(Role.PAYER)
        if not self._is_running:
            raise PaymentError(
                "channel maintenance is not running on this peer; retry later"
            )
        if request.kind is wire.RequestKind.WITHDRAW and (
            request.to_payer or not request.to_payee
        ):
            raise PaymentError(
                "a payee may only withdraw its own share, got "
                f"to_payee={request.to_payee}, to_payer={request.to_payer}"
            )
        self._add_request(request)
        return wire.encode_channel_requested(request.channel_id)

    def _add_request(self, request: wire.ChannelRequest) -> None:
        other = self._requests.get(request.channel_id)
        if other is None and len(self._requests) >= MAX_REQUESTS:
            raise OverloadedError(
                f"request queue is full ({MAX_REQUESTS} channels); retry later"
            )
        # Only a close request replaces a queued request.
        if other not in {None, request} and request.kind is not wire.RequestKind.CLOSE:
            raise OverloadedError(
                f"another request for {request.channel_id} is waiting; retry later"
            )
        self._requests[request.channel_id] = request

    def schedule_withdrawal(self, channel_id: ChannelId) -> None:
        """Schedule a withdrawal of the outstanding balance for the next tick."""
        if len(self._exposed) < MAX_REQUESTS:
            self._exposed.add(channel_id)

    async def _tick(self, nursery: trio.Nursery) -> None:
        store = self._ctx.ledger.store
        if self._ticks % CLAIM_TICKS == 0:
            self._start(nursery, "claiming", self._settler.claim_outstanding)
        self._ticks += 1
        if self._ticks % RECHECK_TICKS == 0:
            self._start_once(nursery, "checking confirmations", self._rechecker.check)
        self._is_behind = False
        if not await store.read(any_live):
            return
        await self._follow(nursery)
        self._start_once(nursery, "inspecting open channels", self._inspector.inspect)
        while self._exposed:
            self._withdraw(nursery, self._exposed.pop())
        self._start_queued_requests(nursery)
        if self._ticks % CLOCK_TICKS == 0 or not self._ctx.chain_clock.is_set:
            self._ctx.chain_clock.observe(await self._ctx.chain.head())
        now_s, skip = self._ctx.now_unix_s(), self._skipped
        due = await store.read(
            lambda conn: due_channels(conn, now_s, limit=MAX_DUE, skip=skip)
        )
        self._skipped = skip + MAX_DUE if len(due) == MAX_DUE else 0
        for channel_id in due:
            self._maintain(nursery, channel_id)

    async def _follow(self, nursery: trio.Nursery) -> None:
        """Handle new events. If only the log query fails, the tick continues."""

        async def handle(events: Sequence[ChainEvent]) -> bool:
            saved = [await self._save(nursery, event) for event in events]
            return all(saved)

        try:
            self._is_behind = not await self._follower.follow(self._ctx.chain, handle)
        except ChainError as exc:
            # If the node is unreachable, this raises and aborts the tick.
            await self._ctx.chain.head()
            self._failed("following the chain", exc)

    async def _save(self, nursery: trio.Nursery, event: ChainEvent) -> bool:
        """Record and handle an event; return True if it was recorded or can be ignored."""
        if isinstance(event.fact, Claimed):
            return True
        channel_id = event.fact.channel_id
        if channel_id in self._recording:
            return False
        row = await self._ctx.ledger.store.channel(channel_id)
        if row is None or row.life is None:
            return True
        self._recording.add(channel_id)
        is_saved, ended = False, trio.Event()

        async def save() -> None:
            nonlocal is_saved
            try:
                is_saved = await self._guarded(
                    "saving an event", lambda: self._record(channel_id, event)
                )
            finally:
                self._recording.discard(channel_id)
                ended.set()
            if is_saved:
                self._react(nursery, channel_id, event)

        nursery.start_soon(save)
        with trio.move_on_after(EVENT_WAIT_S):
            await ended.wait()
        return is_saved

    async def _record(self, channel_id: ChannelId, event: ChainEvent) -> None:
        async with self._ctx.lock_channel(channel_id, urgent=True) as channel:
            changes: list[LifecycleChange] = [RecordTransaction(event.tx_hash)]
            # These phases schedule maintenance until settlement, even after a crash.
            if isinstance(event.fact, Settled) and event.fact.cooperative:
                changes.append(StopSigning())
            elif isinstance(event.fact, Closing | Challenged | Settled):
                changes.append(Dispute())
            await channel.apply(*changes)

    def _react(
        self, nursery: trio.Nursery, channel_id: ChannelId, event: ChainEvent
    ) -> None:
        if isinstance(event.fact, Settled):
            self._busy_until_s.pop(channel_id, None)
            self._maintain(nursery, channel_id)
        else:
            self._start(
                nursery,
                "reacting to an event",
                lambda: self._maintenance.react(channel_id, event.fact),
            )

    def _maintain(self, nursery: trio.Nursery, channel_id: ChannelId) -> None:
        if self._busy_until_s.get(channel_id, 0.0) > trio.current_time():
            return
        self._busy_until_s[channel_id] = float("inf")

        async def maintain() -> None:
            is_done = await self._guarded(
                "maintenance", lambda: self._maintenance.maintain(channel_id)
            )
            self._busy_until_s.pop(channel_id, None)
            if not is_done:
                backoff_s = RETRY_TICKS * self._ctx.poll_s
                self._busy_until_s[channel_id] = trio.current_time() + backoff_s

        nursery.start_soon(maintain)

    def _start_queued_requests(self, nursery: trio.Nursery) -> None:
        """Start queued payee requests: one per channel, at most `MAX_CONCURRENT_REQUESTS` in total."""
        capacity = MAX_CONCURRENT_REQUESTS - len(self._executing)
        ready = [queued for queued in self._requests if queued not in self._executing]
        for channel_id in ready[:capacity]:
            self._start_request(nursery, self._requests.pop(channel_id))

    def _start_request(
        self, nursery: trio.Nursery, request: wire.ChannelRequest
    ) -> None:
        self._executing.add(request.channel_id)

        async def execute_request() -> None:
            try:
                await self._maintenance.execute_request(request)
            finally:
                self._executing.discard(request.channel_id)

        self._start(
            nursery, f"a request to {request.kind.name.lower()}", execute_request
        )

    def _withdraw(self, nursery: trio.Nursery, channel_id: ChannelId) -> None:
        # Deduplicate: every payment triggers a withdrawal, and each one costs gas.
        withdraw = partial(self._maintenance.withdraw_owed, channel_id)
        self._start_once(nursery, "a withdrawal", withdraw, channel_id)

    def _start_once(
        self,
        nursery: trio.Nursery,
        name: str,
        work: Work,
        channel_id: ChannelId | None = None,
    ) -> None:
        """Start `work` unless the same job is already running for the channel."""
        key = name, channel_id
        if key in self._started:
            return
        self._started.add(key)

        async def run() -> None:
            try:
                await self._guarded(name, work)
            finally:
                self._started.discard(key)

        nursery.start_soon(run)

    def _start(self, nursery: trio.Nursery, name: str, work: Work) -> None:
        nursery.start_soon(self._guarded, name, work)

    async def _guarded(self, name: str, work: Work) -> bool:
        """Run `work` and return whether it succeeded. Errors are logged and counted."""
        try:
            await work()
        except ZeroStateError as exc:
            self._failed(name, exc)
            return False
        except Exception:  # noqa: BLE001  # task boundary: logged and counted
            self.failures["internal"] += 1
            _log.exception("%s failed", name)
            return False
        return True

    def _failed(self, name: str, exc: ZeroStateError) -> None:
        self.failures[exc.code] += 1
        _log.warning("%s failed and will be retried: %s", name, exc)
