"""Whether executors are usable: the requester's checks, and the executor's responses.

A requester avoids an executor after its first failure, so its tasks show almost nothing of
a fault. The spans of these checks show its reason and how long it lasts. The requester also
checks its own link, its relays and its queue, so that a fault of those blames no executor.

Both messages reuse the type of a task's message, with an empty body.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import (
    InsufficientBalanceError,
    MessageRefusedError,
    NoExecutorError,
    NotReproducedError,
    OfflineError,
    P2PError,
    PacketLossError,
    PeerLostError,
    PeerUnreachableError,
    RemoteError,
    RequestTimeoutError,
    SpotCheckError,
    StoreUnavailableError,
    ZeroStateError,
)
from zerostate.ids import PeerId
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.history import ExecutorHistory, Record
from zerostate.node.tracing import NodeTracer, untraced
from zerostate.p2p import Message, PeerNode
from zerostate.p2p.links import Links, LossMeter
from zerostate.units import format_duration

POLL_INTERVAL_S: Final = 1.0

CHECK_INTERVAL_S: Final = 10.0
"""An executor is checked after this time without a task, while others receive some."""

MAX_CHECK_INTERVAL_S: Final = 60.0
"""Relays and busy executors are checked this often, because only checks record their names."""

RECHECK_INTERVAL_S: Final = 2.0
RECHECK_S: Final = 60.0
"""After a failure, checks are more frequent for this long, so that they prove a recovery."""

WATCH_S: Final = 3600.0
"""An executor is no longer checked after this time without a task."""

SHUTDOWN_S: Final = 10.0
"""An executor may still accept a task for this long after it has announced its shutdown."""

LEAVE_TIMEOUT_S: Final = 1.0

STALL_S: Final = 10.0
BUSY_STALL_S: Final = 300.0
"""Tasks are stalled if they wait this long while none runs. The second limit applies if an
executor is usable, because it may be running the tasks of another requester."""

REDIAL_S: Final = 2.5
"""A peer that reconnects within this time has not crashed."""

_CLOSED: Final = "it closed its connection"
_CRASHED: Final = f"{_CLOSED} without announcing a shutdown, as in a crash"
_SILENT: Final = "it stopped responding; it may be suspended, or have lost its network"
_OFFLINE: Final = (
    "all its peers stopped responding at once, so its own link is probably down"
)


@dataclass(slots=True)
class _Schedule:
    """The times of the checks of one subject."""

    checked_s: float = -math.inf
    failed_s: float = -math.inf

    @property
    def has_failed(self) -> bool:
        return trio.current_time() - self.failed_s < RECHECK_S

    def is_due(self, *, is_suspect: bool, interval_s: float | None = None) -> bool:
        """Return whether to check now. Without `interval_s`, a healthy subject is skipped."""
        if is_suspect or self.has_failed:
            interval_s = RECHECK_INTERVAL_S
        # A poll may be slightly early.
        elapsed_s = trio.current_time() - self.checked_s + POLL_INTERVAL_S / 2
        return interval_s is not None and elapsed_s >= interval_s

    @contextmanager
    def checking(self) -> Iterator[None]:
        """Record a check, and suppress the error with which it fails."""
        self.checked_s = trio.current_time()
        try:
            yield
        except ZeroStateError:
            self.failed_s = trio.current_time()


@final
@dataclass(slots=True)
class _Executor(_Schedule):
    used_s: float = 0.0
    left_s: float = -math.inf
    tasks: int = 0
    is_checking: bool = False
    claims_loss: bool = False

    @property
    def is_leaving(self) -> bool:
        return trio.current_time() - self.left_s < SHUTDOWN_S


@final
class ExecutorChecks:
    """Checks the executors that this peer has used, while it has tasks."""

    def __init__(
        self,
        peers: PeerNode,
        history: ExecutorHistory,
        tracer: NodeTracer,
        clock: Clock,
    ) -> None:
        self._peers: Final = peers
        self._history: Final = history
        self._tracer: Final = tracer
        self._links: Final = Links(peers, clock)
        self._executors: Final[dict[PeerId, _Executor]] = {}
        self._relays: dict[PeerId, _Schedule] = {}
        self._own_link: Final = _Schedule()
        self._queue: Final = _Schedule()
        self._progress_s = trio.current_time()
        """When a task last ran, or none was waiting."""

    @contextmanager
    def using(self, peer_id: PeerId) -> Iterator[None]:
        """Note that an executor works on a task for the duration of the block."""
        now_s = trio.current_time()
        # A new executor has just responded, but a suspicion must not wait.
        new = _Executor(checked_s=now_s - RECHECK_INTERVAL_S)
        executor = self._executors.setdefault(peer_id, new)
        executor.tasks += 1
        executor.used_s = now_s
        try:
            yield
        finally:
            executor.tasks -= 1
            executor.used_s = self._progress_s = trio.current_time()

    def on_leave(self, peer_id: PeerId) -> None:
        """Record that an executor has announced its shutdown or is banned: no fault."""
        executor = self._executors.get(peer_id)
        if executor is not None and not executor.is_leaving:
            executor.left_s = trio.current_time()
            self._tracer.record_leave(peer_id)

    async def run(
        self,
        wait_reasons: Callable[[], Sequence[str]],
        waits_for_funds: Callable[[], bool],
    ) -> None:
        """Check until cancelled. `wait_reasons` returns why tasks wait, if any do."""
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(POLL_INTERVAL_S)
                # Even without tasks, only polling tells a suspension from a crash.
                self._links.observe()
                self._forget_executors()
                reasons = "; ".join(wait_reasons())
                self._check_queue(reasons, lacks_funds=waits_for_funds())
                is_active = bool(reasons) or any(
                    each.tasks or trio.current_time() - each.used_s < CHECK_INTERVAL_S
                    for each in self._executors.values()
                )
                self._check_own_link(is_active=is_active)
                self._check_relays(is_active=is_active)
                for peer_id, executor in self._executors.items():
                    if self._is_due(peer_id, executor, is_active=is_active):
                        executor.is_checking = True
                        nursery.start_soon(self._check, peer_id, executor)

    def _forget_executors(self) -> None:
        for peer_id, executor in list(self._executors.items()):
            if self._peers.access.refusal(peer_id):
                self.on_leave(peer_id)
            has_left = executor.is_leaving and peer_id not in self._peers.connected()
            unused_s = 0 if executor.tasks else trio.current_time() - executor.used_s
            if has_left or unused_s > WATCH_S:
                del self._executors[peer_id]

    def _check_queue(self, reasons: str, *, lacks_funds: bool) -> None:
        now_s = trio.current_time()
        if not reasons or any(each.tasks for each in self._executors.values()):
            self._progress_s = now_s
        waited_s = now_s - self._progress_s
        is_stalled = waited_s >= BUSY_STALL_S or (
            waited_s >= STALL_S
            and (lacks_funds or not self._may_have_usable_executor())
        )
        if self._queue.is_due(is_suspect=is_stalled):
            span = self._tracer.trace_queue_check(self._peers.peer_id)
            with self._queue.checking(), span:
                if is_stalled:
                    error = InsufficientBalanceError if lacks_funds else NoExecutorError
                    raise error(f"tasks waited while none ran ({reasons})")

    def _may_have_usable_executor(self) -> bool:
        failed = {key for key, each in self._executors.items() if each.has_failed}
        # Before its first task, a requester does not know which peers are executors.
        return any(
            len(self._history) == 0 or self._history.of(peer_id) != Record()
            for peer_id in self._peers.connected() - failed
        )

    def _check_own_link(self, *, is_active: bool) -> None:
        links = self._links
        is_suspect = is_active and (links.is_offline or links.loss_ratio > 0)
        if self._executors and self._own_link.is_due(is_suspect=is_suspect):
            with self._checking(self._peers.peer_id, self._own_link):
                if links.is_offline:
                    raise OfflineError(_OFFLINE)
                if links.loss_ratio:
                    raise PacketLossError(
                        f"most of its connections lost {_percent(links.loss_ratio)} of their"
                        " packets, so its own link is probably at fault"
                    )

    def _check_relays(self, *, is_active: bool) -> None:
        relays = {self._links.to(peer_id).relay for peer_id in self._executors}
        self._relays = {e: self._relays.get(e, _Schedule()) for e in relays if e}
        interval_s = MAX_CHECK_INTERVAL_S if is_active else None
        for relay, schedule in self._relays.items():
            error = self._link_error(relay)
            if isinstance(error, PeerLostError):
                # Only executors announce their shutdown.
                error = PeerUnreachableError(_CLOSED)
            is_suspect = is_active and error is not None
            is_due = schedule.is_due(is_suspect=is_suspect, interval_s=interval_s)
            if is_due and not self._links.to(relay).is_cut_off:
                with self._checking(relay, schedule):
                    if error:
                        raise error

    def _is_due(self, peer_id: PeerId, executor: _Executor, *, is_active: bool) -> bool:
        link = self._links.to(peer_id)
        if executor.is_checking or executor.is_leaving or link.is_cut_off:
            return False
        # A wrong result may be the last of its job.
        is_quarantined = peer_id in self._history.quarantined()
        is_suspect = is_quarantined or self._history.fails_alone(peer_id)
        if not is_active:
            return executor.is_due(is_suspect=is_suspect)
        is_busy = trio.current_time() - executor.used_s < CHECK_INTERVAL_S
        # Only a check reveals packet loss beyond a relay.
        is_observed = is_busy and link.relay is None
        return executor.is_due(
            is_suspect=is_suspect or self._link_error(peer_id) is not None,
            interval_s=MAX_CHECK_INTERVAL_S if is_observed else CHECK_INTERVAL_S,
        )

    @contextmanager
    def _checking(self, peer_id: PeerId, schedule: _Schedule) -> Iterator[None]:
        with schedule.checking(), self._tracer.trace_check(peer_id):
            yield

    async def _check(self, peer_id: PeerId, executor: _Executor) -> None:
        try:
            with self._checking(peer_id, executor), untraced():
                await self._require_usable(peer_id, executor)
        finally:
            executor.is_checking = False

    def _link_error(self, peer_id: PeerId) -> P2PError | None:
        link = self._links.to(peer_id)
        if peer_id not in self._peers.connected():
            if not link.is_silent:
                may_return = trio.current_time() - link.seen_s < REDIAL_S
                return PeerLostError(_CLOSED if may_return else _CRASHED)
            if self._peers.connected() - {self._peers.access.local_peer}:
                return RequestTimeoutError(_SILENT)
            return RequestTimeoutError(f"{_SILENT}, unless the requester is offline")
        if (ratio := link.loss.ratio) and not self._links.loss_ratio:
            return PacketLossError(
                f"its connection lost {_percent(ratio)} of the packets"
            )
        return None

    async def _require_usable(self, peer_id: PeerId, executor: _Executor) -> None:
        """Raise an error whose message says why an executor cannot run tasks."""
        if peer_id in self._history.quarantined():
            if self._history.is_suspect(peer_id):
                raise SpotCheckError("its result differed from that of a spot check")
            raise NotReproducedError(
                "a spot check did not reproduce its outcome or its price, so it is excluded"
            )
        if error := self._link_error(peer_id):
            raise error
        try:
            # On a lossy route, the many round trips of a clock reading would time out.
            if not executor.claims_loss:
                await self._require_right_clock(peer_id)
            executor.claims_loss = False
            await self._peers.request(peer_id, "task_offer", b"")
        except RemoteError as exc:
            # The executor's own text is not repeated.
            if exc.remote_code == StoreUnavailableError.code:
                raise StoreUnavailableError(
                    "it claims that its disk is full or unusable"
                ) from exc
            if exc.remote_code == PacketLossError.code:
                executor.claims_loss = True
                raise PacketLossError(
                    "it claims that it loses many packets to its relay or from it"
                ) from exc
        except RequestTimeoutError as exc:
            raise RequestTimeoutError(_SILENT) from exc
        if self._history.fails_alone(peer_id):
            raise NotReproducedError("it failed tasks that other executors completed")

    async def _require_right_clock(self, peer_id: PeerId) -> None:
        report = await self._peers.health.check(peer_id)
        if self._peers.health.is_skewed(report):
            offset_ns = report.clock_offset_ns or 0
            direction = "ahead" if offset_ns > 0 else "behind"
            raise MessageRefusedError(
                f"its clock is {format_duration(abs(offset_ns))} {direction}"
            )


def _percent(ratio: float) -> str:
    """Round to steps of 5 %, so that the checks of one fault have few distinct messages."""
    return f"about {5 * round(20 * ratio)} %"


def respond_to_checks(peers: PeerNode, require_usable: Callable[[], None]) -> None:
    losses = defaultdict[PeerId, LossMeter](LossMeter)

    async def respond(message: Message) -> bytes:
        require_usable()
        path = peers.path(message.author)
        if path and path.relay and (to_relay := peers.path(path.relay)):
            losses[path.relay].record(to_relay.packets)
            if losses[path.relay].ratio:
                raise PacketLossError("the connection to the relay loses packets")
        return pb.Ack().SerializeToString()

    peers.handle("task_offer", respond)


async def announce_leave(peers: PeerNode) -> None:
    """Tell the connected peers that this executor is shutting down; best effort."""

    async def tell(peer_id: PeerId) -> None:
        with suppress(P2PError):
            await peers.request(peer_id, "task_bid", pb.TaskBid().SerializeToString())

    with trio.move_on_after(LEAVE_TIMEOUT_S), untraced():
        async with trio.open_nursery() as nursery:
            for peer_id in peers.connected():
                nursery.start_soon(tell, peer_id)
