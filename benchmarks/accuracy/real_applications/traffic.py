"""An open-loop load generator, which records the result of each request."""

import http.client
import json
import random
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from string import Template

from benchmarks.accuracy.real_applications.application import (
    HOST,
    PROXY_PORT,
    Application,
    Route,
)

VISITS_PER_S = 0.35
VISIT_LENGTHS = (1, 1, 1, 2, 2, 3, 5, 8)
"""Visits of several requests make the traffic bursty, at one request per second overall."""
MEAN_THINK_TIME_S = 0.7
TIMEOUT_S = 40
PROBE_INTERVAL_S = 10
MAX_QUEUE_AGE_S = 20
CRAWLER_DELAY_S = 0.05
ITEMS = 50
WORDS = ("harbour", "garden", "winter", "copper", "market", "river", "linen", "stone")
USER_AGENTS = (
    "Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0",
    "Mozilla/5.0 (Windows NT 10.0; Win64; x64) Chrome/138.0",
    "Mozilla/5.0 (iPhone) Safari/604.1",
)


@dataclass(frozen=True)
class Result:
    route: str
    start_s: float
    duration_s: float
    is_failed: bool
    status: int = 0
    is_probe: bool = False
    """Whether it is a check of health or of the queue, and not a visitor's request."""

    @property
    def is_job(self) -> bool:
        return self.route == "job" and not self.is_probe


def send(
    route: Route, headers: Mapping[str, str], port: int = PROXY_PORT, item: int = 1
) -> int:
    """Return the status of the response, or 0 if there is none."""
    values = {"id": item, "word": WORDS[item % len(WORDS)], "unique": uuid.uuid4().hex}
    path, body = Template(route.path).substitute(values), None
    if route.body is not None:
        is_form = isinstance(route.body, str)
        text = route.body if is_form else json.dumps(route.body)
        body = Template(text).substitute(values)
        subtype = "x-www-form-urlencoded" if is_form else "json"
        headers = {**headers, "Content-Type": f"application/{subtype}"}
    with closing(http.client.HTTPConnection(HOST, port, TIMEOUT_S)) as connection:
        try:
            connection.request(route.method, path, body, headers)
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException):
            return 0
        return response.status


@contextmanager
def repeating(action: Callable[[], object], delay_s: Callable[[], float]):
    """Call `action` in a background thread, with a delay before each call."""
    stopped = threading.Event()

    def repeat() -> None:
        while not stopped.wait(delay_s()):
            action()

    threading.Thread(target=repeat, daemon=True).start()
    try:
        yield
    finally:
        stopped.set()


class Traffic:
    def __init__(
        self, application: Application, seed: int, queue_age_s: Callable[[], float]
    ) -> None:
        self.results: list[Result] = []
        self.rate_ratio = 1.0
        self.is_paused = False
        self._application = application
        self._random = random.Random(seed)
        self._queue_age_s = queue_age_s

    def warm_up(self) -> None:
        """Request every route once, and exit unless all of them work."""
        failures = [
            f"{route.name} responded with {status} instead of {route.status}."
            for route in (*self._application.routes, self._application.expensive_route)
            if (status := send(route, self._application.headers)) != route.status
        ]
        if failures:
            raise SystemExit("\n".join(failures))

    @contextmanager
    def running(self) -> Iterator[None]:
        with (
            repeating(self._start_visit, self._time_to_next_visit_s),
            repeating(self._probe, lambda: PROBE_INTERVAL_S),
        ):
            yield

    def crawler(self, user_agent: str):
        """Keep one expensive request in flight, without recording the results."""
        headers = {**self._application.headers, "User-Agent": user_agent}
        route = self._application.expensive_route
        return repeating(lambda: send(route, headers), lambda: CRAWLER_DELAY_S)

    def _time_to_next_visit_s(self) -> float:
        visits_per_s = VISITS_PER_S * self._application.requests_per_s
        return self._random.expovariate(visits_per_s * self.rate_ratio)

    def _start_visit(self) -> None:
        if not self.is_paused:
            rng = random.Random(self._random.random())
            threading.Thread(target=self._visit, args=[rng], daemon=True).start()

    def _visit(self, rng: random.Random) -> None:
        routes = self._application.routes
        weights = [route.weight for route in routes]
        headers = {**self._application.headers, "User-Agent": rng.choice(USER_AGENTS)}
        for route in rng.choices(routes, weights, k=rng.choice(VISIT_LENGTHS)):
            result = self._measure(route, headers, rng.randint(1, ITEMS))
            if result.status in (0, http.HTTPStatus.GATEWAY_TIMEOUT):
                return  # A visitor leaves after a timeout.
            time.sleep(rng.expovariate(1 / MEAN_THINK_TIME_S))

    def _probe(self) -> None:
        health = Route(0, self._application.health_path)
        self._measure(health, {"User-Agent": "uptime-probe/1.0"}, is_probe=True)
        if self._application.queue_age_query:
            age_s = self._queue_age_s()
            if age_s > MAX_QUEUE_AGE_S:
                late_job = Result(
                    "job", time.time() - age_s, age_s, is_failed=True, is_probe=True
                )
                self.results.append(late_job)

    def _measure(
        self,
        route: Route,
        headers: dict[str, str],
        item: int = 1,
        *,
        is_probe: bool = False,
    ) -> Result:
        start_s = time.time()
        status = send(route, headers, item=item)
        duration_s = time.time() - start_s
        result = Result(
            route.name, start_s, duration_s, status != route.status, status, is_probe
        )
        self.results.append(result)
        return result
