"""Responses of the live views, shared by the clients that poll the same view."""

import asyncio
from collections.abc import Callable, Iterable
from itertools import count
from operator import sub
from typing import Final, NamedTuple, final
from weakref import WeakValueDictionary

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.params import get_param, parse_bool, parse_duration_ns
from zerostate.stack.api.responses import Endpoint, v3_errors
from zerostate.stack.api.stored_responses import StoredResponse
from zerostate.stack.api.time_range import bounds_ns, range_minutes
from zerostate.stack.store.context.omissions import (
    report_omission,
)
from zerostate.units import NS_PER_S

PATHS: Final = frozenset(
    f"/api/zs/{name}"
    for name in ("errors", "findings", "incidents", "service-graph", "services")
)

MAX_AGE_S: Final = 60

_CACHE_BYTES: Final = 8 * 10**6
"""Enough for dozens of views of 40 services."""


class _Entry(NamedTuple):
    """A response and its range. The `turn` of a failure or a timeout is that of its end."""

    turn: int
    times: tuple[int, int]
    stored: StoredResponse


@final
class SharedViews:
    """Lets equal requests take turns, and share a response that is recent enough.

    A response is recent enough if its computation began after the request arrived, so it
    has all acknowledged data, or at most the request's ``maxAge`` earlier. A failure or a
    timeout is shared with all waiting requests, which would otherwise repeat it in turn. If
    a request is cancelled, the next one computes the response itself.
    """

    def __init__(
        self,
        clock: Clock,
        version: Callable[[], object],
        rejections_s: Iterable[tuple[float, float]] = (),
    ) -> None:
        """A change of `version` invalidates all responses, whatever their age.

        A response is marked as partial if its range overlaps a period in `rejections_s`.
        """
        self._rejections_s = rejections_s
        self._clock = clock
        self._version = version
        self._turns = count()
        self._locks = WeakValueDictionary[object, asyncio.Lock]()
        self._entries = LruCache[object, _Entry](_CACHE_BYTES)

    def routes(self, routes: Iterable[BaseRoute]) -> list[BaseRoute]:
        """Return `routes`, with shared responses for those in `PATHS`."""
        return [
            Route(each.path, self._shared(each.endpoint))
            if isinstance(each, Route) and each.path in PATHS
            else each
            for each in routes
        ]

    def _shared(self, endpoint: Endpoint) -> Endpoint:
        return v3_errors(lambda request: self._respond(endpoint, request))

    def _report_rejections(self, start_ns: int, end_ns: int) -> None:
        if any(
            first_s <= end_ns / NS_PER_S and start_ns / NS_PER_S <= last_s
            for first_s, last_s in self._rejections_s
        ):
            report_omission(
                "overload",
                "the stack was overloaded in this time range, so counts may be too low",
            )

    async def _respond(self, endpoint: Endpoint, request: Request) -> Response:
        params, turn = request.query_params, next(self._turns)
        max_age_ns, now_ns = accepted_age_ns(request), self._clock.wall_ns()
        times = bounds_ns(params, now_ns)
        self._report_rejections(*times)
        key: object = request.url.path, request.url.query
        # An empty range is an error, which requests for a similar range must not share.
        if max_age_ns and times[0] < times[1]:
            # Each viewer's range ends at its own moment. The minutes determine the steps.
            varying = "start", "end", "since", "maxAge"
            others = (item for item in params.multi_items() if item[0] not in varying)
            key = request.url.path, range_minutes(params, *times), *others
        async with self._locks.setdefault(key, asyncio.Lock()):
            version, entry = self._version(), self._entries.get(key)
            if entry and (stored := entry.stored).version == version:
                # A relative range may end at any time after the request arrived.
                times = bounds_ns(params, max(now_ns, stored.started_ns))
                shifts_ns = map(abs, map(sub, times, entry.times))
                is_recent = max(now_ns - stored.started_ns, *shifts_ns) <= max_age_ns
                may_lag = max_age_ns and not stored.has_failed
                if is_recent if may_lag else entry.turn > turn:
                    return stored.response(self._clock.wall_ns())
            turn = next(self._turns)
            stored = await StoredResponse.compute(
                endpoint, request, self._clock, version
            )
            if stored.has_failed:
                turn = next(self._turns)
            times = bounds_ns(params, stored.started_ns)
            self._entries.put(key, _Entry(turn, times, stored))
            return stored.response()


def waits(request: Request) -> bool:
    """Return whether a request must see all data that was acknowledged before it."""
    param = get_param(request.query_params, "wait")
    return not param or parse_bool(*param)


def accepted_age_ns(request: Request) -> int:
    """Return the ``maxAge`` of a request, which is 0 by default."""
    param = get_param(request.query_params, "maxAge")
    max_age_ns = parse_duration_ns(*param) if param else 0
    if max_age_ns > MAX_AGE_S * NS_PER_S:
        raise InvalidQueryError(f"parameter 'maxAge' must be at most {MAX_AGE_S}s")
    return max_age_ns
