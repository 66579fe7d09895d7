"""The one cache of views: clients share its responses, and a busy stack renews them between rounds."""

import asyncio
import logging
import math
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from itertools import chain, count
from operator import sub
from typing import Final, NamedTuple, final
from weakref import WeakValueDictionary

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError, ZeroStateError
from zerostate.stack.api.live_views import (
    BOUNDS,
    DEFAULT_VIEWS,
    INCIDENTS,
    SHARED_PATHS,
    LiveView,
)
from zerostate.stack.api.params import get_param, parse_bool, parse_duration_ns
from zerostate.stack.api.query_limits import DEADLINE_S
from zerostate.stack.api.responses import Endpoint, v3_errors
from zerostate.stack.api.time_range import bounds_ns, range_minutes
from zerostate.stack.derived.scheduler import INTERVAL_S
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.capabilities.analysis import TIMEOUT
from zerostate.stack.store.context.omissions import (
    collect_omissions,
    repeat_omissions,
    report_omission,
)
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.units import NS_PER_S

_MAX_AGE_S: Final = 60
_MAX_LIVE_AGE_S: Final = 300
_MAX_INCIDENTS_AGE_S: Final = 2 * INTERVAL_S
"""Incidents are a statement about the present, and cost little."""

_WATCHED_S: Final = 60
"""A live view is published after each round for this long after its last request."""

_UNWATCHED_INTERVAL_S: Final = 240
"""A default view is published without a viewer, because computing it would delay the first
opening of its page by up to seconds. This is just often enough for `_MAX_LIVE_AGE_S`."""

_DEFAULTS: Final = frozenset(chain.from_iterable(DEFAULT_VIEWS.values()))

_SHARE: Final = 0.25
"""The share of the time for publishing. A view spends most of it waiting for the GIL."""

_MAX_CREDIT_S: Final = _SHARE * INTERVAL_S

_MAX_LIVE_VIEWS: Final = 64
_CACHE_BYTES: Final = 8 * 10**6
"""Enough for dozens of views of 40 services."""

_log: Final = logging.getLogger(__name__)


class _Entry(NamedTuple):
    """A response, and the state of the stack when its computation began.

    Attributes:
        turn: Its place among the arrivals of requests. That of a failure is its end.
    """

    turn: int
    version: object
    started_ns: int
    times_ns: tuple[int, int]
    body: bytes
    status: int
    headers: dict[str, str]
    omissions: dict[str, str]

    def response(self, now_ns: int) -> Response:
        """Return a copy for the current request."""
        repeat_omissions(self.omissions)
        response = Response(self.body, self.status, self.headers)
        response.headers["Age"] = str(max(0, (now_ns - self.started_ns) // NS_PER_S))
        return response


@dataclass
class _Queue:
    """The requests that wait for one computation, which share even its failure."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    failure: _Entry | None = None


@dataclass(slots=True)
class _Schedule:
    """When a live view was last requested and computed, and after which round it was published."""

    requested_s: float = -math.inf
    computed_s: float = -math.inf
    round_s: float | None = None


@final
class SharedViews:
    """Lets equal requests take turns, and share a response that is recent enough.

    A response is recent enough if its computation began after the request arrived, so it
    has all acknowledged data, or at most the request's ``maxAge`` earlier. On a busy stack,
    a live view accepts the last response, which `publish_next` renews. If a request is
    cancelled, the next one computes the response itself.
    """

    def __init__(
        self,
        clock: Clock,
        version: Callable[[], object],
        is_busy: Callable[[], bool],
        rejections_s: Iterable[tuple[float, float]] = (),
    ) -> None:
        """A change of `version` invalidates all responses, whatever their age.

        A response is marked as partial if its range overlaps a period in `rejections_s`.
        """
        self._clock = clock
        self._version = version
        self._is_busy = is_busy
        self._rejections_s = rejections_s
        self._endpoints: dict[str, Endpoint] = {}
        self._turns = count()
        self._queues = WeakValueDictionary[Hashable, _Queue]()
        self._entries = LruCache[Hashable, _Entry](_CACHE_BYTES)
        self._schedules = {each: _Schedule() for each in _DEFAULTS}
        self._memory = ResultMemory(pool=MEMORY.results)
        self._credit_s = _MAX_CREDIT_S
        self._credited_ns = clock.monotonic_ns()

    def routes(self, routes: Iterable[BaseRoute]) -> list[BaseRoute]:
        """Return `routes`, with cached responses for those of views."""
        return [
            self._cached(each)
            if isinstance(each, Route) and each.path in BOUNDS
            else each
            for each in routes
        ]

    def _cached(self, route: Route) -> Route:
        self._endpoints[route.path] = route.endpoint
        return Route(route.path, v3_errors(self._respond))

    async def _respond(self, request: Request) -> Response:
        path, turn, now_ns = request.url.path, next(self._turns), self._clock.wall_ns()
        key: Hashable
        if path in SHARED_PATHS:
            self._report_rejections(*bounds_ns(request.query_params, now_ns))
        if view := self._watched_view(request, now_ns):
            key, accepts = view, partial(self._is_published, request)
        elif path in SHARED_PATHS:
            key = _shared_key(request, now_ns)
            accepts = partial(_is_recent, request, turn, now_ns)
        else:
            return await self._endpoints[path](request)
        entry = self._find(key, accepts)
        if entry is None:
            queue = self._queues.setdefault(key, _Queue())
            async with queue.lock:
                entry = self._find(key, accepts) or self._failure_since(turn, queue)
                entry = entry or await self._compute(key, queue, request)
        return entry.response(self._clock.wall_ns())

    def _report_rejections(self, start_ns: int, end_ns: int) -> None:
        if any(
            first_s <= end_ns / NS_PER_S and start_ns / NS_PER_S <= last_s
            for first_s, last_s in self._rejections_s
        ):
            report_omission(
                "overload",
                "the stack was overloaded in this time range, so counts may be too low",
            )

    def _watched_view(self, request: Request, now_ns: int) -> LiveView | None:
        """Record a request for a live view, and return the view if its response will do."""
        if not self._is_busy() or waits(request) or _max_age_ns(request) == 0:
            return None
        if (view := LiveView.of(request, now_ns)) is None:
            return None
        self._drop_unwatched()
        if view not in self._schedules and len(self._schedules) >= _MAX_LIVE_VIEWS:
            return None
        self._schedules.setdefault(view, _Schedule()).requested_s = self._now_s()
        # A complete response also serves a preview, but a preview must not take its place.
        is_preview = request.query_params.get("preview") == "true"
        if is_preview and not self._find(view, partial(self._is_published, request)):
            return None
        return view

    def _is_published(self, request: Request, entry: _Entry) -> bool:
        limit_s = _MAX_AGE_S if _max_age_ns(request) else _MAX_LIVE_AGE_S
        if request.url.path == INCIDENTS:
            limit_s = _MAX_INCIDENTS_AGE_S
        return 0 <= self._clock.wall_ns() - entry.started_ns <= limit_s * NS_PER_S

    def _find(self, key: Hashable, accepts: Callable[[_Entry], bool]) -> _Entry | None:
        entry = self._entries.get(key)
        is_valid = entry and entry.version == self._version() and accepts(entry)
        return entry if is_valid else None

    def _failure_since(self, turn: int, queue: _Queue) -> _Entry | None:
        entry = queue.failure
        is_valid = entry and entry.version == self._version() and entry.turn > turn
        return entry if is_valid else None

    async def _compute(self, key: Hashable, queue: _Queue, request: Request) -> _Entry:
        path, started_ns = request.url.path, self._clock.wall_ns()
        turn, version = next(self._turns), self._version()
        if isinstance(key, LiveView) and key in self._schedules:
            self._schedules[key].computed_s = self._now_s()
        with collect_omissions() as omissions, repeatable_reads():
            response = await self._endpoints[path](request)
        entry = _Entry(
            turn,
            version,
            started_ns,
            bounds_ns(request.query_params, started_ns, *BOUNDS[path]),
            bytes(response.body),
            response.status_code,
            dict(response.headers),
            omissions,
        )
        if entry.status == HTTPStatus.OK and TIMEOUT not in omissions:
            self._entries.put(key, entry)
        else:
            queue.failure = entry._replace(turn=next(self._turns))
        return entry

    async def publish_next(self, round_s: float) -> bool:
        """Renew the most outdated live view, and return whether there was one.

        `round_s` is the time at which the last round ended.
        """
        if not self._is_busy():
            return False
        self._drop_unwatched()
        has_credit = self._add_credit() > 0
        due = [
            (view.path != INCIDENTS, schedule.computed_s, view)
            for view, schedule in self._schedules.items()
            if view.path in self._endpoints and self._is_due(view, schedule, round_s)
            if has_credit or (view.path == INCIDENTS and view in _DEFAULTS)
        ]
        if due:
            start_ns = self._clock.monotonic_ns()
            view = min(due)[-1]
            self._schedules[view].round_s = round_s
            await self._publish(view)
            self._credit_s -= (self._clock.monotonic_ns() - start_ns) / NS_PER_S
        return bool(due)

    async def _publish(self, view: LiveView) -> None:
        queue = self._queues.setdefault(view, _Queue())
        try:
            async with asyncio.timeout(DEADLINE_S), queue.lock:
                with self._memory.request():
                    request = view.request(self._clock.wall_ns())
                    await self._compute(view, queue, request)
        except (TimeoutError, ZeroStateError) as error:
            # Once the last response is too old, a request reports the failure.
            _log.debug("cannot publish %s: %r", view.path, error)
        except Exception:  # noqa: BLE001  # a bug in one view must not stop the others
            _log.exception("cannot publish %s", view.path)

    def _is_due(self, view: LiveView, schedule: _Schedule, round_s: float) -> bool:
        if self._is_watched(schedule) or view.path == INCIDENTS:
            # If the clock was set back, every computation seems to precede the round.
            return schedule.computed_s < round_s and schedule.round_s != round_s
        return abs(self._now_s() - schedule.computed_s) >= _UNWATCHED_INTERVAL_S

    def _is_watched(self, schedule: _Schedule) -> bool:
        return abs(self._now_s() - schedule.requested_s) <= _WATCHED_S

    def _drop_unwatched(self) -> None:
        self._schedules = {
            view: schedule
            for view, schedule in self._schedules.items()
            if view in _DEFAULTS or self._is_watched(schedule)
        }

    def _add_credit(self) -> float:
        now_ns = self._clock.monotonic_ns()
        earned_s = (now_ns - self._credited_ns) / NS_PER_S * _SHARE
        self._credit_s = min(self._credit_s + earned_s, _MAX_CREDIT_S)
        self._credited_ns = now_ns
        return self._credit_s

    def _now_s(self) -> float:
        return self._clock.wall_ns() / NS_PER_S


def waits(request: Request) -> bool:
    """Return whether a request must see all data that was acknowledged before it."""
    param = get_param(request.query_params, "wait")
    return not param or parse_bool(*param)


def _max_age_ns(request: Request) -> int | None:
    param = get_param(request.query_params, "maxAge")
    if param is None:
        return None
    max_age_ns = parse_duration_ns(*param)
    if max_age_ns > _MAX_AGE_S * NS_PER_S:
        raise InvalidQueryError(f"parameter 'maxAge' must be at most {_MAX_AGE_S}s")
    return max_age_ns


def _shared_key(request: Request, now_ns: int) -> Hashable:
    params = request.query_params
    start_ns, end_ns = bounds_ns(params, now_ns)
    # An empty range is an error, which requests for a similar range must not share.
    if not _max_age_ns(request) or start_ns >= end_ns:
        return request.url.path, request.url.query
    # Each viewer's range ends at its own moment. The minutes determine the steps.
    varying = "start", "end", "since", "maxAge"
    others = (item for item in params.multi_items() if item[0] not in varying)
    return request.url.path, range_minutes(params, start_ns, end_ns), *others


def _is_recent(request: Request, turn: int, arrived_ns: int, entry: _Entry) -> bool:
    if not (max_age_ns := _max_age_ns(request)):
        return entry.turn > turn
    # A relative range may end at any time after the request arrived.
    times_ns = bounds_ns(request.query_params, max(arrived_ns, entry.started_ns))
    shifts_ns = map(abs, map(sub, times_ns, entry.times_ns))
    return max(arrived_ns - entry.started_ns, *shifts_ns) <= max_age_ns
