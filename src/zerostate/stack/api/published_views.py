"""The responses of live views, which a busy stack computes between its rounds."""

import asyncio
import logging
import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import Final, final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate._base.caches import LruCache
from zerostate.clock import Clock
from zerostate.errors import ZeroStateError
from zerostate.stack.api.live_views import BOUNDS, DEFAULT_VIEWS, INCIDENTS, LiveView
from zerostate.stack.api.query_limits import DEADLINE_S
from zerostate.stack.api.responses import Endpoint, v3_errors
from zerostate.stack.api.shared_views import MAX_AGE_S, accepted_age_ns
from zerostate.stack.api.stored_responses import StoredResponse
from zerostate.stack.derived.scheduler import INTERVAL_S
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.units import NS_PER_S

_WATCHED_S: Final = 60
"""A view is published after each round for this long after its last request."""

_UNWATCHED_INTERVAL_S: Final = 120
"""How often a default view is published without a viewer."""

_MAX_AGE_S: Final = 300
_MAX_INCIDENTS_AGE_S: Final = 2 * INTERVAL_S
"""Incidents are a statement about the present, and cost little."""

_SHARE: Final = 0.25
"""The share of the time for publishing. A view spends most of it waiting for the GIL."""

_MAX_CREDIT_S: Final = _SHARE * INTERVAL_S

_MAX_VIEWS: Final = 64
_CACHE_BYTES: Final = 8 * 10**6

_DEFAULTS: Final = frozenset(chain.from_iterable(DEFAULT_VIEWS.values()))

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _State:
    requested_s: float = -math.inf
    attempted_s: float = -math.inf
    round_s: float | None = None
    """The end of the round after which the view was last published."""
    failure: StoredResponse | None = None
    """The last failed response, for the requests that were waiting for it."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


@final
class PublishedViews:
    """Answers the requests for live views with the response that was published last.

    While the stack is not busy, each request is passed on, and nothing is published.
    A change of `version` invalidates all responses.
    """

    def __init__(
        self, clock: Clock, version: Callable[[], object], is_busy: Callable[[], bool]
    ) -> None:
        self._clock, self._version, self._is_busy = clock, version, is_busy
        self._endpoints: dict[str, Endpoint] = {}
        self._views = {each: _State() for each in sorted(_DEFAULTS)}
        self._responses = LruCache[LiveView, StoredResponse](_CACHE_BYTES)
        self._memory = ResultMemory(pool=MEMORY.results)
        self._credit_s, self._credited_ns = _MAX_CREDIT_S, clock.monotonic_ns()

    def routes(self, routes: Iterable[BaseRoute]) -> list[BaseRoute]:
        """Return `routes`, with published responses for those of live views."""
        return [
            self._published(each)
            if isinstance(each, Route) and each.path in BOUNDS
            else each
            for each in routes
        ]

    async def publish_next(self, round_s: float) -> bool:
        """Publish the most outdated view, and return whether there was one.

        `round_s` is the time at which the last round ended.
        """
        if not self._is_busy():
            return False
        self._drop_unwatched()
        has_credit = self._add_credit() > 0
        due = [
            (view.path != INCIDENTS, state.attempted_s, view)
            for view, state in self._views.items()
            if view.path in self._endpoints and self._is_due(view, state, round_s)
            if has_credit or (view.path == INCIDENTS and view in _DEFAULTS)
        ]
        if due:
            start_ns = self._clock.monotonic_ns()
            view = min(due)[-1]
            self._views[view].round_s = round_s
            await self._publish(view)
            self._credit_s -= (self._clock.monotonic_ns() - start_ns) / NS_PER_S
        return bool(due)

    def _published(self, route: Route) -> Route:
        self._endpoints[route.path] = route.endpoint
        return Route(route.path, v3_errors(partial(self._respond, route.endpoint)))

    async def _respond(self, endpoint: Endpoint, request: Request) -> Response:
        view = LiveView.of(request, self._clock.wall_ns()) if self._is_busy() else None
        if view is None or (state := self._watch(view)) is None:
            return await endpoint(request)
        if (stored := self._valid(view, request)) is None:
            if request.query_params.get("preview") == "true":
                return await endpoint(request)
            stored = await self._take_turn(view, state, request)
        return stored.response(self._clock.wall_ns())

    async def _take_turn(
        self, view: LiveView, state: _State, request: Request
    ) -> StoredResponse:
        """Compute a response, unless one arrives meanwhile, even a failure."""
        earlier = state.failure
        async with state.lock:
            if stored := self._valid(view, request):
                return stored
            failure = state.failure
            if (
                failure
                and failure is not earlier
                and failure.version == self._version()
            ):
                return failure
            return await self._compute(view, state, request)

    def _watch(self, view: LiveView) -> _State | None:
        """Record a request for a view. Return None if too many others are watched."""
        if view not in self._views:
            self._drop_unwatched()
            if len(self._views) >= _MAX_VIEWS:
                return None
            self._views[view] = _State()
        self._views[view].requested_s = self._now_s()
        return self._views[view]

    def _valid(self, view: LiveView, request: Request) -> StoredResponse | None:
        stored = self._responses.get(view)
        if stored is None or stored.version != self._version():
            return None
        max_age_s = _MAX_INCIDENTS_AGE_S if view.path == INCIDENTS else _MAX_AGE_S
        if accepted_age_ns(request):
            max_age_s = min(max_age_s, MAX_AGE_S)
        age_s = self._now_s() - stored.started_ns / NS_PER_S
        return stored if 0 <= age_s <= max_age_s else None

    def _is_due(self, view: LiveView, state: _State, round_s: float) -> bool:
        if self._is_watched(state) or view.path == INCIDENTS:
            # If the clock was set back, every attempt seems to precede the round.
            return state.attempted_s < round_s and state.round_s != round_s
        return abs(self._now_s() - state.attempted_s) >= _UNWATCHED_INTERVAL_S

    def _is_watched(self, state: _State) -> bool:
        return abs(self._now_s() - state.requested_s) <= _WATCHED_S

    def _drop_unwatched(self) -> None:
        for view, state in list(self._views.items()):
            if view not in _DEFAULTS and not self._is_watched(state):
                del self._views[view]
                self._responses.discard(view)

    def _add_credit(self) -> float:
        now_ns = self._clock.monotonic_ns()
        earned_s = (now_ns - self._credited_ns) / NS_PER_S * _SHARE
        self._credit_s = min(self._credit_s + earned_s, _MAX_CREDIT_S)
        self._credited_ns = now_ns
        return self._credit_s

    async def _publish(self, view: LiveView) -> None:
        state = self._views[view]
        try:
            async with asyncio.timeout(DEADLINE_S), state.lock:
                with self._memory.request():
                    request = view.request(self._clock.wall_ns())
                    await self._compute(view, state, request)
        except (TimeoutError, ZeroStateError) as error:
            # Once the last response is too old, a request reports the failure.
            _log.debug("cannot publish %s: %r", view.path, error)
        except Exception:  # noqa: BLE001  # a bug in one view must not stop the others
            _log.exception("cannot publish %s", view.path)

    async def _compute(
        self, view: LiveView, state: _State, request: Request
    ) -> StoredResponse:
        state.attempted_s = self._now_s()
        endpoint, version = self._endpoints[view.path], self._version()
        stored = await StoredResponse.compute(endpoint, request, self._clock, version)
        state.failure = stored if stored.has_failed else None
        if not stored.has_failed:
            self._responses.put(view, stored)
        return stored

    def _now_s(self) -> float:
        return self._clock.wall_ns() / NS_PER_S
