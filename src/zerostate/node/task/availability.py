"""Whether executors are usable: the requester's checks, and the executor's responses.

A requester avoids an executor after its first failure, so its tasks show almost nothing of
a fault. The spans of these checks show its reason and how long it lasts.

Both messages reuse a registered type, because earlier releases end the stream on any other.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import (
    MessageRefusedError,
    P2PError,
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
from zerostate.node.storage.history import ExecutorHistory
from zerostate.node.tracing import NodeTracer, untraced
from zerostate.p2p import Message, PeerNode
from zerostate.units import format_duration

POLL_INTERVAL_S: Final = 1.0

CHECK_INTERVAL_S: Final = 10.0
"""An executor is checked after this time without a task, while others receive some."""

RECHECK_INTERVAL_S: Final = 2.0
RECHECK_S: Final = 60.0
"""After a failure, checks are more frequent for this long, so that they prove a recovery."""

WATCH_S: Final = 3600.0
"""An executor is no longer checked after this time without a task."""

SHUTDOWN_S: Final = 10.0
"""An executor may still accept a task for this long after it has announced its shutdown."""

LEAVE_TIMEOUT_S: Final = 1.0

OFFLINE_S: Final = 5.0
"""Connections that end within this time of each other have the same cause."""

_CRASHED: Final = (
    "it closed its connection without announcing a shutdown, as in a crash"
)
_SILENT: Final = "it stopped responding; it may be suspended, or have lost its network"


@final
@dataclass(slots=True)
class _Executor:
    used_s: float = 0.0
    due_s: float = 0.0
    failed_s: float = -math.inf
    left_s: float = -math.inf
    tasks: int = 0
    is_checking: bool = False

    relay: PeerId | None = None
    is_silent: bool = False
    """The route and the state of its connection, when that last existed."""


@final
class ExecutorChecks:
    """Checks the executors that this peer has used, while it runs tasks."""

    def __init__(
        self, peers: PeerNode, history: ExecutorHistory, tracer: NodeTracer
    ) -> None:
        self._peers: Final = peers
        self._history: Final = history
        self._tracer: Final = tracer
        self._executors: Final[dict[PeerId, _Executor]] = {}
        self._used = trio.Event()
        self._routes_s: dict[PeerId, float] = {}
        """When each of the latest direct connections last existed."""

    @contextmanager
    def using(self, peer_id: PeerId) -> Iterator[None]:
        """Note that an executor works on a task for the duration of the block."""
        executor = self._executors.setdefault(peer_id, _Executor())
        executor.tasks += 1
        executor.used_s = trio.current_time()
        if not _has_failed(executor):
            executor.due_s = executor.used_s + CHECK_INTERVAL_S
        self._observe(peer_id, executor)
        self._used.set()
        try:
            yield
        finally:
            executor.tasks -= 1
            executor.used_s = trio.current_time()

    def on_leave(self, peer_id: PeerId) -> None:
        """Record that an executor has announced its shutdown or is banned: no fault."""
        executor = self._executors.get(peer_id)
        if executor is not None and not _is_leaving(executor):
            executor.left_s = trio.current_time()
            self._tracer.record_leave(peer_id)

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                await self._used.wait()
                self._observe_routes()
                await trio.sleep(POLL_INTERVAL_S)
                now_s, executors = trio.current_time(), self._executors
                is_active = any(
                    each.tasks or now_s - each.used_s < CHECK_INTERVAL_S
                    for each in executors.values()
                )
                # Even without tasks, only polling tells a suspension from a crash.
                if not executors:
                    self._used = trio.Event()
                for peer_id, executor in list(executors.items()):
                    self._observe(peer_id, executor)
                    if self._peers.access.refusal(peer_id):
                        self.on_leave(peer_id)
                    if _is_leaving(executor):
                        if peer_id not in self._peers.connected():
                            del executors[peer_id]
                    elif not executor.tasks and now_s - executor.used_s > WATCH_S:
                        del executors[peer_id]
                    elif self._is_due(peer_id, executor, is_active=is_active):
                        executor.is_checking = True
                        nursery.start_soon(self._check, peer_id, executor)

    def _observe(self, peer_id: PeerId, executor: _Executor) -> None:
        if (path := self._peers.path(peer_id)) is not None:
            executor.relay = path.relay
            executor.is_silent = peer_id not in self._peers.responsive()

    def _observe_routes(self) -> None:
        if connected := self._peers.connected():
            now_s, known = trio.current_time(), self._routes_s.items()
            self._routes_s = {p: at_s for p, at_s in known if now_s - at_s < OFFLINE_S}
            for peer_id in connected:
                if (path := self._peers.path(peer_id)) is not None:
                    self._routes_s[path.relay or peer_id] = now_s

    def _is_due(self, peer_id: PeerId, executor: _Executor, *, is_active: bool) -> bool:
        # If several connections end at once and none remains, this peer is offline.
        is_offline = len(self._routes_s) > 1 and not self._peers.responsive()
        if executor.is_checking or is_offline:
            return False
        is_time = trio.current_time() >= executor.due_s
        if _has_failed(executor):
            return is_time
        return is_active and (is_time or peer_id not in self._peers.connected())

    async def _check(self, peer_id: PeerId, executor: _Executor) -> None:
        started_s = trio.current_time()
        try:
            with self._tracer.trace_check(peer_id), untraced():
                await self._require_usable(peer_id, executor)
        except ZeroStateError:
            executor.failed_s = trio.current_time()
            if executor.relay is not None:
                with suppress(PeerUnreachableError):
                    self._check_relay(executor.relay)
        finally:
            interval_s = (
                RECHECK_INTERVAL_S if _has_failed(executor) else CHECK_INTERVAL_S
            )
            # The next poll may be slightly early.
            executor.due_s = started_s + interval_s - POLL_INTERVAL_S / 2
            executor.is_checking = False

    def _check_relay(self, relay: PeerId) -> None:
        with self._tracer.trace_check(relay):
            if relay not in self._peers.connected():
                raise PeerUnreachableError("the relay is not connected")

    async def _require_usable(self, peer_id: PeerId, executor: _Executor) -> None:
        """Raise an error whose message says why an executor cannot run tasks."""
        if peer_id in self._history.quarantined():
            raise SpotCheckError("its result differed from that of a spot check")
        if peer_id not in self._peers.connected():
            if executor.is_silent:
                raise RequestTimeoutError(_SILENT)
            raise PeerLostError(_CRASHED)
        try:
            report = await self._peers.health.check(peer_id)
            if self._peers.health.is_skewed(report):
                offset_ns = report.clock_offset_ns or 0
                direction = "ahead" if offset_ns > 0 else "behind"
                raise MessageRefusedError(
                    f"its clock is {format_duration(abs(offset_ns))} {direction}"
                )
            await self._peers.request(peer_id, "task_offer", b"")
        except RemoteError as exc:
            # Earlier releases reject the request. The executor's own text is not repeated.
            if exc.remote_code == StoreUnavailableError.code:
                raise StoreUnavailableError(
                    "it claims that its disk is full or unusable"
                ) from exc
        except RequestTimeoutError as exc:
            raise RequestTimeoutError(_SILENT) from exc


def _is_leaving(executor: _Executor) -> bool:
    return trio.current_time() - executor.left_s < SHUTDOWN_S


def _has_failed(executor: _Executor) -> bool:
    return trio.current_time() - executor.failed_s < RECHECK_S


def respond_to_checks(peers: PeerNode, require_usable: Callable[[], None]) -> None:
    async def respond(_message: Message) -> bytes:
        require_usable()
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
