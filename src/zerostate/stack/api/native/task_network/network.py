"""Peer network endpoints: topology, payments and gossip propagation."""

from collections import Counter
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import TraceNotFoundError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.api.native.task_network.network_schemas import (
    GossipArrival,
    GossipMessage,
    GossipMessages,
    GossipSpread,
    HealthCheck,
    Network,
    NetworkPayments,
    PeerAmounts,
    PeerConnection,
)
from zerostate.stack.api.responses import build_in_thread, json_response, v3_errors
from zerostate.stack.api.time_range import inclusive_range_ns
from zerostate.stack.store import Reader, StoredSpan, TraceQuery
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.model.sampling_weight import weight_of
from zerostate.stack.task_network.network.clocks import ClockOffset, ClockOffsetGraph
from zerostate.stack.task_network.network.connections import (
    SPAN_NAMES,
    Check,
    Connection,
    as_str,
    clock_measurements,
    connections_of,
    disconnected_peers,
    duplicated_peers,
    emitter_id,
    peer_names,
    roster_names,
)
from zerostate.stack.task_network.network.gossip_propagation import (
    Arrival,
    arrivals_of,
    reached_after_ns,
)
from zerostate.stack.task_network.network.payments import payment_totals
from zerostate.stack.task_network.network.silence import (
    last_reports,
    mark_silent,
    quiet_peers,
    silent_peers,
)
from zerostate.stack.task_network.schemas import Peer
from zerostate.stack.traceql.syntax import Attribute, Filter, InSet, Scope
from zerostate.stack.traceql.tags import TagCondition
from zerostate.trace_analysis.reading.partial_traces import is_partial
from zerostate.units import NS_PER_S

MAX_SPANS: Final = 5_000
"""Maximum spans read per span name, newest first.

Enough for the initial health checks of a full mesh of fifty peers.
"""

MAX_MESSAGES: Final = 100
"""Maximum messages listed, newest first."""

MAX_NAME_QUERIES: Final = 8
"""Maximum searches for the peers' names, or latest spans; unnamed ones are shown by id."""

SPANS_PER_QUERY: Final = 500

_EMITTER: Final = Attribute(Scope.RESOURCE, attr.PEER_ID)

CLOCK_WINDOW_NS: Final = 3_600 * NS_PER_S
"""How far before and after a message to search for clock measurements."""


@final
class NetworkApi:
    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "/api/zs/network": self._network,
            "/api/zs/network/payments": self._payments,
            "/api/zs/network/messages": self._messages,
            "/api/zs/network/messages/{message_id}": self._spread,
        }
        return [Route(path, v3_errors(handler)) for path, handler in endpoints.items()]

    async def _network(self, request: Request) -> Response:
        times = inclusive_range_ns(request.query_params, self._clock.wall_ns())
        stored_spans = [
            span for name in SPAN_NAMES for span in await self._spans(name, times)
        ]
        connections = await build_in_thread(partial(connections_of, stored_spans))
        # A range in the past shows the network as it was at its end.
        now_ns = min(times[1], self._clock.wall_ns())
        heard_ns = await self._last_heard(last_reports(connections), now_ns)
        mark_silent(connections, heard_ns, now_ns)
        lost = disconnected_peers(connections)
        silent = silent_peers(connections, heard_ns, now_ns)
        peers = sorted(
            {peer for connection in connections for peer in connection.peers}
            | {connection.relay for connection in connections if connection.relay}
        )
        names = await build_in_thread(partial(peer_names, stored_spans))
        names |= await build_in_thread(partial(roster_names, stored_spans))
        duplicated = await build_in_thread(partial(duplicated_peers, stored_spans))
        names |= await self._names([peer for peer in peers if peer not in names], times)
        return json_response(
            Network(
                peers=[_peer(peer, names) for peer in peers],
                connections=[_connection(connection) for connection in connections],
                duplicatedPeers=duplicated,
                disconnectedUnixNano={peer: str(at_ns) for peer, at_ns in lost.items()},
                silentSinceUnixNano={
                    peer: str(at_ns)
                    for peer, at_ns in silent.items()
                    if peer not in lost
                },
            )
        )

    async def _last_heard(
        self, reported_ns: Mapping[str, int], now_ns: int
    ) -> dict[str, int]:
        """Return `reported_ns`, with the time of any later span of the quiet peers."""
        heard_ns = dict(reported_ns)
        quiet = quiet_peers(heard_ns, now_ns)
        for _ in range(MAX_NAME_QUERIES):
            if not quiet:
                break
            own = InSet(_EMITTER, frozenset(quiet))
            later = SpanRange(own, min(heard_ns[peer] for peer in quiet), now_ns)
            page = await self._reader.find_spans(later.query(SPANS_PER_QUERY))
            for stored in page.spans:
                if (peer := emitter_id(stored)) in quiet:
                    heard_ns[peer] = max(heard_ns[peer], stored.span.start_ns)
                    quiet.remove(peer)
            if len(page.spans) < SPANS_PER_QUERY:
                break
        return heard_ns

    async def _payments(self, request: Request) -> Response:
        times = inclusive_range_ns(request.query_params, self._clock.wall_ns())
        totals = await payment_totals(self._reader.analysis, *times)
        peers = [peer for peer, _ in (totals.paid + totals.earned).most_common()]
        names = await self._names(peers, times)
        if names.keys() < set(peers):
            # An executor that shares no spans is named by those who have checked it.
            checks = await self._spans(spans.P2P_HEALTH_CHECK.name, times)
            names = await build_in_thread(partial(roster_names, checks)) | names
        amounts = [
            PeerAmounts(
                **_peer(peer, names),
                paid=str(totals.paid[peer]),
                earned=str(totals.earned[peer]),
            )
            for peer in peers
        ]
        return json_response(
            NetworkPayments(
                peers=amounts, estimated=totals.is_estimated, partial=totals.is_partial
            )
        )

    async def _names(self, peers: list[str], times: tuple[int, int]) -> dict[str, str]:
        """Find the names of peers that only return the spans of tasks, not their checks."""
        names: dict[str, str] = {}
        for _ in range(MAX_NAME_QUERIES):
            if not peers:
                break
            page = await self._reader.find_spans(
                TraceQuery(
                    traceql=Filter(InSet(_EMITTER, frozenset(peers))),
                    start_min_ns=times[0],
                    start_max_ns=times[1],
                    limit=SPANS_PER_QUERY,
                )
            )
            names |= peer_names(page.spans)
            # A busy peer may have filled the page; the next query excludes it.
            if len(page.spans) < SPANS_PER_QUERY:
                break
            peers = [peer for peer in peers if peer not in names]
        return names

    async def _messages(self, request: Request) -> Response:
        times = inclusive_range_ns(request.query_params, self._clock.wall_ns())
        sent = await self._spans(spans.P2P_GOSSIP_PUBLISH.name, times, MAX_MESSAGES)
        delivered = await self._spans(spans.P2P_GOSSIP_DELIVER.name, times)
        return await build_in_thread(partial(_messages_response, sent, delivered))

    async def _spread(self, request: Request) -> Response:
        message_id = request.path_params["message_id"]
        times = inclusive_range_ns(request.query_params, self._clock.wall_ns())
        tag = TagCondition.from_value(attr.MESSAGING_MESSAGE_ID, message_id)
        sent = await self._spans(spans.P2P_GOSSIP_PUBLISH.name, times, 1, tag)
        delivered = await self._spans(
            spans.P2P_GOSSIP_DELIVER.name, times, MAX_SPANS, tag
        )
        if not sent and not delivered:
            raise TraceNotFoundError("message not found in this time range")
        at_ns = min(stored.span.start_ns for stored in [*sent, *delivered])
        checks = await self._spans(
            spans.P2P_HEALTH_CHECK.name,
            (max(0, at_ns - CLOCK_WINDOW_NS), at_ns + CLOCK_WINDOW_NS),
        )
        return await build_in_thread(partial(_spread_response, sent, delivered, checks))

    async def _spans(
        self,
        name: str,
        times: tuple[int, int],
        limit: int = MAX_SPANS,
        *tags: TagCondition,
    ) -> tuple[StoredSpan, ...]:
        start_ns, end_ns = times
        page = await self._reader.find_spans(
            TraceQuery(
                operation=name,
                tags=tags,
                start_min_ns=start_ns,
                start_max_ns=end_ns,
                limit=limit,
            )
        )
        return page.spans


def _connection(connection: Connection) -> PeerConnection:
    body: PeerConnection = {
        "peers": connection.peers,
        "isOpen": connection.closed_ns is None and connection.silent_ns is None,
        "silentSinceUnixNano": _optional_str(connection.silent_ns),
        "sinceUnixNano": _optional_str(connection.since_ns),
        "closedUnixNano": _optional_str(connection.closed_ns),
        "closeReason": connection.close_reason,
        "relay": connection.relay,
        "failedChecks": round(sum(connection.failure_weights)),
        "checks": [
            _check(by, check) for by, check in sorted(connection.checks.items())
        ],
    }
    if any(weight != 1 for weight in connection.failure_weights):
        body["estimated"] = True
    return body


def _check(by: str, check: Check) -> HealthCheck:
    return {
        "by": by,
        "atUnixNano": str(check.at_ns),
        "traceId": check.trace_id.hex(),
        "roundTripNano": check.round_trip_ns,
        "clockOffsetNano": check.clock_offset_ns,
        "clockErrorNano": check.clock_error_ns,
    }


def _messages_response(
    sent: Iterable[StoredSpan], delivered: Iterable[StoredSpan]
) -> Response:
    sent = list(sent)
    names = peer_names(sent)
    reached = Counter(_message_id(stored) for stored in delivered)
    messages = [
        _message(stored, names, reached[_message_id(stored)]) for stored in sent
    ]
    return json_response(GossipMessages(messages=messages))


def _message(
    stored: StoredSpan, names: Mapping[str, str], reached: int
) -> GossipMessage:
    attributes = dict(stored.span.attributes)
    message: GossipMessage = {
        "messageId": _message_id(stored),
        "type": as_str(attributes.get(attr.MESSAGE_TYPE)),
        "author": _optional_peer(emitter_id(stored), names),
        "atUnixNano": str(stored.span.start_ns),
        "traceId": stored.span.trace_id.hex(),
        "spanId": stored.span.span_id.hex(),
        "reached": reached,
    }
    if is_partial(stored.span.trace_state):
        message["sampling"] = "partial"
    elif weight_of(stored.span.trace_state) != 1:
        message["sampling"] = "sampled"
    return message


def _spread_response(
    sent: Iterable[StoredSpan],
    delivered: Iterable[StoredSpan],
    checks: Iterable[StoredSpan],
) -> Response:
    sent, delivered, checks = list(sent), list(delivered), list(checks)
    names = peer_names([*checks, *sent, *delivered]) | roster_names(checks)
    first = (sent or delivered)[0]
    attributes = dict(first.span.attributes)
    author = emitter_id(first) if sent else as_str(attributes.get(attr.PEER_ID))
    clocks = ClockOffsetGraph(
        (peer, other, ClockOffset(offset_ns, error_ns))
        for peer, other, offset_ns, error_ns in clock_measurements(checks)
    )
    arrivals = arrivals_of(author or "", delivered, clocks.offsets(author or ""))
    known = {author, *(arrival.peer for arrival in arrivals), *peer_names(checks)}
    spread: GossipSpread = {
        **_message(first, names, len(arrivals)),
        "author": _optional_peer(author, names),
        "halfAfterNano": reached_after_ns(arrivals, 0.5),
        "allAfterNano": reached_after_ns(arrivals, 1.0),
        "arrivals": [_arrival(arrival, names) for arrival in arrivals],
        "notSeenAt": [
            _peer(peer, names)
            for peer in sorted(filter(None, known))
            if peer != author and peer not in {arrival.peer for arrival in arrivals}
        ],
    }
    return json_response(spread)


def _arrival(arrival: Arrival, names: Mapping[str, str]) -> GossipArrival:
    return {
        "peer": _peer(arrival.peer, names),
        "forwarder": _optional_peer(arrival.forwarder, names),
        "hops": arrival.hops,
        "afterNano": arrival.after_ns,
        "clockErrorNano": arrival.error_ns,
        "traceId": arrival.span.span.trace_id.hex(),
        "spanId": arrival.span.span.span_id.hex(),
    }


def _peer(peer: str, names: Mapping[str, str]) -> Peer:
    return {"peerId": peer, "service": names.get(peer)}


def _optional_peer(peer: str | None, names: Mapping[str, str]) -> Peer | None:
    return None if peer is None else _peer(peer, names)


def _message_id(stored: StoredSpan) -> str | None:
    return as_str(dict(stored.span.attributes).get(attr.MESSAGING_MESSAGE_ID))


def _optional_str(ns: int | None) -> str | None:
    return None if ns is None else str(ns)
