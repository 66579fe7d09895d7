"""Both sides of the exchange in which a member and a requester compare their backends."""

import logging
import secrets
from collections import Counter
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import OverloadedError, P2PError, WireError
from zerostate.ids import PeerId
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.backend import Backend
from zerostate.node.spans.clocks import MAX_OFFSET_AGE_S, clock_offset_ns
from zerostate.node.spans.equality import EqualityTest
from zerostate.node.spans.own_export import OwnExport
from zerostate.p2p import PeerNode
from zerostate.p2p.background import start_clean
from zerostate.p2p.types import TASK_SPANS
from zerostate.telemetry.recorder.encode import SpanEncoder

TIMEOUT_S: Final = 5.0
"""Timeout of a comparison and a clock measurement, which delay the export of spans."""

GUESS_WINDOW_S: Final = 3600

MAX_GUESSES_PER_PEER: Final = 16
"""Comparisons with one peer per window. A connection needs one in each direction."""

MAX_GUESSES: Final = 128
"""Comparisons per window with all peers outside the group, whose ids are free to create."""

_logger: Final = logging.getLogger("zerostate.node")


class _Verdict(Enum):
    """Whether a requester exports to the same backend as this peer."""

    UNKNOWN = auto()
    SHARED = auto()
    SEPARATE = auto()


@dataclass(slots=True)
class _Connection:
    """What is known about a requester until it disconnects."""

    requester: PeerId
    export: OwnExport
    verdict: _Verdict = _Verdict.UNKNOWN

    @property
    def needs_new_export(self) -> bool:
        """Whether it is time to measure the clock offset again, or to retry a failed comparison."""
        if self.verdict is _Verdict.SEPARATE:
            return False
        return trio.current_time() - self.export.created_s >= MAX_OFFSET_AGE_S


@final
class BackendComparisons:
    """Determines, once per connection, whether a requester shares this peer's backend."""

    def __init__(
        self,
        backend: Backend,
        peers: PeerNode,
        *,
        clock: Clock,
        encoder: SpanEncoder,
        nursery: trio.Nursery,
        counts: Counter[str],
    ) -> None:
        self._backend = backend
        self._peers = peers
        self._clock = clock
        self._encoder = encoder
        self._nursery = nursery
        self._counts = counts
        self._connections: dict[PeerId, _Connection] = {}
        self._guesses: Counter[PeerId] = Counter()
        self._window_start_s = trio.current_time()

    def export_for(self, requester: PeerId) -> OwnExport:
        """Return the export for a new task's spans, which is decided within `TIMEOUT_S`."""
        connection = self._connections.get(requester)
        if connection is None:
            connection = _Connection(requester, OwnExport(self._encoder))
            self._connections[requester] = connection
            start_clean(self._nursery, self._follow, connection, connection.export)
        elif connection.needs_new_export:
            connection.export = OwnExport(self._encoder)
            start_clean(self._nursery, self._decide, connection, connection.export)
        return connection.export

    async def respond(self, member: PeerId, request: bytes) -> bytes:
        """Return the response to a member's comparison.

        Raises:
            OverloadedError: The limit of comparisons is reached.
            WireError: The request is invalid.
        """
        identity = await self._identity_for(member)
        test = EqualityTest(identity, member=member, requester=self._peers.peer_id)
        return test.respond(request)

    async def _follow(self, connection: _Connection, export: OwnExport) -> None:
        """Decide the first export of a connection, and forget the connection when it is lost."""
        await self._decide(connection, export)
        await self._peers.wait_lost(connection.requester)
        del self._connections[connection.requester]
        # The requester may return with other settings, even while a decision is pending.
        connection.verdict = _Verdict.UNKNOWN

    async def _decide(self, connection: _Connection, export: OwnExport) -> None:
        requester = connection.requester
        is_shared, offset_ns = False, 0
        try:
            with trio.fail_after(TIMEOUT_S):
                # Gossip can arrive before the connection to its author exists.
                await self._peers.wait_here(requester)
                if connection.verdict is _Verdict.UNKNOWN:
                    connection.verdict = await self._compare(requester)
                if connection.verdict is _Verdict.SHARED:
                    ahead_ns = await clock_offset_ns(
                        self._peers, self._clock, requester
                    )
                    is_shared, offset_ns = True, -ahead_ns
        except (P2PError, WireError, trio.TooSlowError) as exc:
            self._counts["spans.backend.unknown"] += 1
            _logger.debug("cannot compare backends with %s: %r", requester, exc)
        except Exception:  # a task's entry point must not stop the node
            self._counts["spans.backend.unknown"] += 1
            _logger.exception("cannot compare backends with %s", requester)
        finally:
            export.decide(is_shared=is_shared, offset_ns=offset_ns)

    async def _compare(self, requester: PeerId) -> _Verdict:
        identity = await self._identity_for(requester)
        test = EqualityTest(identity, member=self._peers.peer_id, requester=requester)
        body = pb.ReturnedSpans(comparison=test.point).SerializeToString()
        response = await self._peers.request(requester, TASK_SPANS, body)
        # A requester that collects no spans does not compare.
        is_shared = bool(response) and test.is_equal(response)
        self._counts[f"spans.backend.{'shared' if is_shared else 'separate'}"] += 1
        return _Verdict.SHARED if is_shared else _Verdict.SEPARATE

    async def _identity_for(self, peer_id: PeerId) -> str:
        """Charge the peer one guess. An uncertain identity is random, so it never matches."""
        if trio.current_time() - self._window_start_s >= GUESS_WINDOW_S:
            self._window_start_s = trio.current_time()
            self._guesses.clear()
        is_in_group = self._peers.relations.is_group_member(peer_id)
        if self._guesses[peer_id] >= MAX_GUESSES_PER_PEER or (
            self._guesses.total() >= MAX_GUESSES and not is_in_group
        ):
            raise OverloadedError("too many backend comparisons; retry in an hour")
        self._guesses[peer_id] += 1
        identity = await self._backend.identity(self._peers.path(peer_id))
        return identity or secrets.token_hex()
