"""Clock offset measurement between peers: the ``/zerostate/clock/1`` protocol.

On a dedicated stream, the client sends 8 arbitrary bytes. The server echoes them,
followed by its receive and send times as unsigned 64-bit big-endian Unix nanoseconds.
The client may repeat this up to `MAX_EXCHANGES` times and then closes the stream.

The offset is calculated as in NTP (RFC 5905, section 8). With T1 and T4 by our clock,
T2 and T3 by theirs::

    offset = ((T2 - T1) + (T3 - T4)) / 2        remote minus local
    delay  = (T4 - T1) - (T3 - T2)              round-trip network time

Even with asymmetric paths, the error of the offset is at most half the delay.
"""

import logging
import secrets
import struct
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.clock import Clock
from zerostate.errors import P2PError, PeerLostError, ProtocolNotSpokenError
from zerostate.ids import PeerId
from zerostate.p2p.host import Host, Stream
from zerostate.p2p.limits import PeerSlots
from zerostate.units import NS_PER_S

CLOCK_PROTOCOL: Final = "/zerostate/clock/1"

CLOCK_RESOLUTION_NS: Final = 1_000
"""Coarsest resolution of either clock, added to the error bound; also covers rounding."""

MAX_OFFSET_NS: Final = 100 * 366 * 24 * 3600 * NS_PER_S
"""Maximum accepted offset: 100 years.

This covers a clock that starts at 1970 and fits in a 64-bit span attribute.
"""

MAX_DELAY_NS: Final = 3600 * NS_PER_S
"""Maximum accepted delay. A larger one can only come from a broken monotonic clock."""

EXCHANGES: Final = 8
"""Exchanges per measurement, as in NTP's clock filter (RFC 5905, section 10)."""

MAX_EXCHANGES: Final = 16
MAX_STREAMS_PER_PEER: Final = 2

RESPONSE_TIMEOUT_S: Final = 5.0
"""Server timeout for reading the next request and writing its response."""

MEASURE_TIMEOUT_S: Final = 2.0
"""Timeout of one measurement; exchanges completed by then are still used."""

_REQUEST_BYTES: Final = 8
_RESPONSE: Final = struct.Struct(">8sQQ")
_MAX_NS: Final = (1 << 64) - 1

_logger: Final = logging.getLogger("zerostate.p2p")


@dataclass(frozen=True, slots=True)
class Exchange:
    sent_ns: int
    """T1, by the local clock."""

    remote_received_ns: int
    """T2, as reported by the remote peer."""

    remote_sent_ns: int
    """T3, as reported by the remote peer."""

    received_ns: int
    """T4, by the local clock."""


@dataclass(frozen=True, slots=True)
class ClockReading:
    offset_ns: int
    """Remote clock minus local clock."""

    error_ns: int
    """Error bound of `offset_ns`, assuming that the peer is honest."""


def read_clock(exchange: Exchange) -> ClockReading | None:
    """Compute the clock offset from `exchange`, or return None if it is implausible.

    Never raises, even for arbitrary timestamps from an untrusted peer.
    """
    outbound_ns = exchange.remote_received_ns - exchange.sent_ns
    inbound_ns = exchange.remote_sent_ns - exchange.received_ns
    processing_ns = exchange.remote_sent_ns - exchange.remote_received_ns
    delay_ns = exchange.received_ns - exchange.sent_ns - processing_ns
    # A slightly negative delay is caused by the resolution of the clocks.
    if processing_ns < 0 or not -CLOCK_RESOLUTION_NS <= delay_ns <= MAX_DELAY_NS:
        return None
    offset_ns = (outbound_ns + inbound_ns) // 2
    if abs(offset_ns) > MAX_OFFSET_NS:
        return None
    return ClockReading(offset_ns, max(delay_ns, 0) // 2 + CLOCK_RESOLUTION_NS)


def best_reading(exchanges: Iterable[Exchange]) -> ClockReading | None:
    """Return the reading with the smallest error; None if no exchange is plausible."""
    readings = [
        reading
        for exchange in exchanges
        if (reading := read_clock(exchange)) is not None
    ]
    return min(readings, key=lambda reading: reading.error_ns, default=None)


@final
class ClockServer:
    def __init__(self, clock: Clock, *, counts: Counter[str]) -> None:
        self._clock = clock
        self._counts = counts
        self._streams = PeerSlots(MAX_STREAMS_PER_PEER)

    async def serve(self, stream: Stream) -> None:
        """Serve up to `MAX_EXCHANGES` requests on `stream`. Never raises."""
        with self._streams.take(stream.remote) as is_free:
            if not is_free:
                self._counts["clock.refused"] += 1
                return
            try:
                for _ in range(MAX_EXCHANGES):
                    with trio.move_on_after(RESPONSE_TIMEOUT_S) as scope:
                        await self._respond(stream)
                    if scope.cancelled_caught:
                        break
            except PeerLostError:
                return
            except Exception:  # a stream handler must not stop the node
                self._counts["clock.errors"] += 1
                _logger.exception("cannot serve clock request from %s", stream.remote)

    async def _respond(self, stream: Stream) -> None:
        request = await stream.read_exactly(_REQUEST_BYTES)
        received_ns = self._now_ns()
        await stream.write(_RESPONSE.pack(request, received_ns, self._now_ns()))

    def _now_ns(self) -> int:
        return min(max(self._clock.wall_ns(), 0), _MAX_NS)


@final
class ClockMeasurer:
    def __init__(self, host: Host, clock: Clock, *, counts: Counter[str]) -> None:
        self._host = host
        self._clock = clock
        self._counts = counts
        self._unsupported: set[PeerId] = set()

    async def measure(self, peer_id: PeerId) -> ClockReading | None:
        """Measure a connected peer's clock offset, or return None on failure.

        Never raises because of the peer: failures are counted (``clock.<reason>``).
        Takes at most `MEASURE_TIMEOUT_S`.
        """
        if peer_id in self._unsupported:
            return None
        exchanges: list[Exchange] = []
        with trio.move_on_after(MEASURE_TIMEOUT_S) as scope:
            try:
                await self._exchange(peer_id, exchanges)
            except ProtocolNotSpokenError:
                # That does not change during a session.
                self._unsupported.add(peer_id)
                self._counts["clock.not_spoken"] += 1
                return None
            except P2PError as exc:
                self._counts[f"clock.{exc.code}"] += 1
                _logger.debug("cannot measure clock offset of %s: %s", peer_id, exc)
        if scope.cancelled_caught:
            self._counts["clock.timeout"] += 1
        reading = best_reading(exchanges)
        if exchanges and reading is None:
            self._counts["clock.implausible"] += 1
        return reading

    def forget(self, peer_id: PeerId) -> None:
        """Discard a peer's state when its session ends, including whether it supports the protocol."""
        self._unsupported.discard(peer_id)

    async def _exchange(self, peer_id: PeerId, exchanges: list[Exchange]) -> None:
        stream = await self._host.open_stream(peer_id, CLOCK_PROTOCOL)
        try:
            for _ in range(EXCHANGES):
                exchanges.append(await self._request(stream))  # noqa: PERF401  # keep partial results
        finally:
            await stream.aclose()

    async def _request(self, stream: Stream) -> Exchange:
        request = secrets.token_bytes(_REQUEST_BYTES)
        sent_ns = self._clock.wall_ns()
        started_ns = self._clock.monotonic_ns()
        await stream.write(request)
        response = await stream.read_exactly(_RESPONSE.size)
        # Use the monotonic clock, because the wall clock may step in between.
        received_ns = sent_ns + self._clock.monotonic_ns() - started_ns
        echo, remote_received_ns, remote_sent_ns = _RESPONSE.unpack(response)
        if echo != request:
            raise PeerLostError(f"{stream.remote} echoed the wrong request")
        return Exchange(sent_ns, remote_received_ns, remote_sent_ns, received_ns)
