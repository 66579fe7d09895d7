"""The peer network: who is connected with whom, and how gossip spreads."""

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
from zerostate.stack.analysis.network.clocks import Clocks, Offset
from zerostate.stack.analysis.network.connections import (
    SPAN_NAMES,
    Check,
    Connection,
    all_checks,
    connections_of,
    own_id,
    peer_names,
    text,
)
from zerostate.stack.analysis.network.spread import (
    Arrival,
    arrivals_of,
    reached_after_ns,
)
from zerostate.stack.api.responses import answer, build_aside, v3_errors
from zerostate.stack.api.time_range import range_ns
from zerostate.stack.store import Reader, StoredSpan, TraceQuery
from zerostate.stack.traceql.tags import TagCondition
from zerostate.units import NS_PER_S

MAX_SPANS: Final = 5_000
"""Spans of each kind that an answer is made from, the newest ones: the first health checks
of fifty peers that are all connected with each other."""

MAX_MESSAGES: Final = 100
"""Messages that are told of, the newest ones."""

CLOCKS_AROUND_NS: Final = 3_600 * NS_PER_S
"""How long before and after a message clocks may have been compared."""


@final
class NetworkApi:
    """``/api/zs/network``, with errors in the v3 envelope."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the routes."""
        endpoints = {
            "/api/zs/network": self._network,
            "/api/zs/network/messages": self._messages,
            "/api/zs/network/messages/{message_id}": self._spread,
        }
        return [Route(path, v3_errors(one)) for path, one in endpoints.items()]

    async def _network(self, request: Request) -> Response:
        times = range_ns(request.query_params, self._clock.wall_ns())
        found = [span for name in SPAN_NAMES for span in await self._spans(name, times)]
        return await build_aside(partial(_answer_network, found))

    async def _messages(self, request: Request) -> Response:
        times = range_ns(request.query_params, self._clock.wall_ns())
        sent = await self._spans(spans.P2P_GOSSIP_PUBLISH.name, times, MAX_MESSAGES)
        delivered = await self._spans(spans.P2P_GOSSIP_DELIVER.name, times)
        return await build_aside(partial(_answer_messages, sent, delivered))

    async def _spread(self, request: Request) -> Response:
        message_id = request.path_params["message_id"]
        times = range_ns(request.query_params, self._clock.wall_ns())
        tag = TagCondition.from_value(attr.MESSAGING_MESSAGE_ID, message_id)
        sent = await self._spans(spans.P2P_GOSSIP_PUBLISH.name, times, 1, tag)
        delivered = await self._spans(
            spans.P2P_GOSSIP_DELIVER.name, times, MAX_SPANS, tag
        )
        if not sent and not delivered:
            raise TraceNotFoundError("no span of this time tells of such a message")
        at_ns = min(one.span.start_ns for one in [*sent, *delivered])
        checks = await self._spans(
            spans.P2P_HEALTH_CHECK.name,
            (max(0, at_ns - CLOCKS_AROUND_NS), at_ns + CLOCKS_AROUND_NS),
        )
        return await build_aside(partial(_answer_spread, sent, delivered, checks))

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


def _answer_network(found: Iterable[StoredSpan]) -> Response:
    found = list(found)
    names = peer_names(found)
    connections = connections_of(found)
    peers = dict.fromkeys(peer for one in connections for peer in one.peers)
    peers |= dict.fromkeys(one.relay for one in connections if one.relay)
    return answer(
        {
            "peers": [_peer(one, names) for one in sorted(peers)],
            "connections": [_connection(one) for one in connections],
        }
    )


def _connection(one: Connection) -> Mapping[str, object]:
    return {
        "peers": list(one.peers),
        "isOpen": one.closed_ns is None,
        "sinceUnixNano": _text(one.since_ns),
        "closedUnixNano": _text(one.closed_ns),
        "closeReason": one.close_reason,
        "relay": one.relay,
        "failedChecks": one.failures,
        "checks": [_check(by, check) for by, check in sorted(one.checks.items())],
    }


def _check(by: str, check: Check) -> Mapping[str, object]:
    return {
        "by": by,
        "atUnixNano": str(check.at_ns),
        "traceId": check.trace_id.hex(),
        "roundTripNano": check.round_trip_ns,
        "clockOffsetNano": check.clock_offset_ns,
        "clockErrorNano": check.clock_error_ns,
    }


def _answer_messages(
    sent: Iterable[StoredSpan], delivered: Iterable[StoredSpan]
) -> Response:
    sent = list(sent)
    names = peer_names(sent)
    reached = Counter(_message_id(one) for one in delivered)
    return answer(
        {"messages": [_message(one, names, reached[_message_id(one)]) for one in sent]}
    )


def _message(
    one: StoredSpan, names: Mapping[str, str], reached: int
) -> Mapping[str, object]:
    said = dict(one.span.attributes)
    return {
        "messageId": _message_id(one),
        "type": text(said.get(attr.MESSAGE_TYPE)),
        "author": _peer(own_id(one), names),
        "atUnixNano": str(one.span.start_ns),
        "traceId": one.span.trace_id.hex(),
        "spanId": one.span.span_id.hex(),
        "reached": reached,
    }


def _answer_spread(
    sent: Iterable[StoredSpan],
    delivered: Iterable[StoredSpan],
    checks: Iterable[StoredSpan],
) -> Response:
    sent, delivered, checks = list(sent), list(delivered), list(checks)
    names = peer_names([*checks, *sent, *delivered])
    first = (sent or delivered)[0]
    said = dict(first.span.attributes)
    author = own_id(first) if sent else text(said.get(attr.PEER_ID))
    clocks = Clocks(
        (peer, other, Offset(offset_ns, error_ns))
        for peer, other, offset_ns, error_ns in all_checks(checks)
    )
    arrivals = arrivals_of(author or "", delivered, clocks.offsets(author or ""))
    known = {author, *(one.peer for one in arrivals), *peer_names(checks)}
    return answer(
        {
            **_message(first, names, len(arrivals)),
            "author": _peer(author, names),
            "halfAfterNano": reached_after_ns(arrivals, 0.5),
            "allAfterNano": reached_after_ns(arrivals, 1.0),
            "arrivals": [_arrival(one, names) for one in arrivals],
            "notSeenAt": [
                _peer(one, names)
                for one in sorted(filter(None, known))
                if one != author and one not in {each.peer for each in arrivals}
            ],
        }
    )


def _arrival(one: Arrival, names: Mapping[str, str]) -> Mapping[str, object]:
    return {
        "peer": _peer(one.peer, names),
        "forwarder": _peer(one.forwarder, names),
        "hops": one.hops,
        "afterNano": one.after_ns,
        "clockErrorNano": one.error_ns,
        "traceId": one.span.span.trace_id.hex(),
        "spanId": one.span.span.span_id.hex(),
    }


def _peer(peer: str | None, names: Mapping[str, str]) -> Mapping[str, object] | None:
    return None if peer is None else {"peerId": peer, "service": names.get(peer)}


def _message_id(one: StoredSpan) -> str | None:
    return text(dict(one.span.attributes).get(attr.MESSAGING_MESSAGE_ID))


def _text(ns: int | None) -> str | None:
    return None if ns is None else str(ns)
