"""Generated traffic of several unconnected systems, with faults. Times are seconds from `T0_NS`.

The shop calls the orders service, which queries a database. The blog, the portal and the wiki
are entry points without calls, and billing runs a periodic job. The portal never has a fault,
so an outage of the others is not the end of all telemetry.

Each operation has a separate random generator, and draws the same numbers with or without a
fault. Changing one part of a scenario therefore leaves all other requests as they were.
"""

import math
import random
from dataclasses import dataclass, replace
from typing import NamedTuple

from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind

HOUR_S = 3_600
DAY_S = 24 * HOUR_S

DATABASE = "mysql"
SYSTEMS = {"orders": "shop", DATABASE: "shop"} | {
    name: name for name in ("shop", "blog", "billing", "portal", "wiki")
}
"""The system of each resource. No call connects two systems."""

_MAX_REQUESTS = 18_000
_MAX_SHOP_REQUESTS = 1_000
"""Lower, because each of these requests has four spans."""

_BACKGROUND_REQUESTS = 250
_FAULT_REQUESTS = 40
"""The recorded requests during the shortest fault, which are ample evidence of it."""


class Pace(NamedTuple):
    """The mean time between the requests of the busiest service, and the horizon."""

    interval_s: float
    length_s: int
    weight: int = 1


MINUTES = (Pace(0.01, 180), Pace(0.01, 360, 8), Pace(0.1, 1_200, 8), Pace(1, 1_800))
HOURS = (Pace(5, 2 * HOUR_S), Pace(30, 10 * HOUR_S))
DAYS = (Pace(10, 30 * HOUR_S), Pace(60, 36 * HOUR_S), Pace(300, 4 * DAY_S))
PACES = MINUTES + HOURS + DAYS


class Fault(NamedTuple):
    """A period in which a resource misbehaves.

    Attributes:
        kind: ``failing``, ``slow``, ``dead``, ``stopped`` (only the job) or ``deserted``.
        size: The share of failed or lost requests, or the delay in seconds.
    """

    resource: str
    kind: str
    start_s: float
    end_s: float
    size: float = 1

    @property
    def length_s(self):
        return self.end_s - self.start_s

    @property
    def is_silence(self):
        is_entry = SYSTEMS[self.resource] == self.resource
        return is_entry and self.kind in ("dead", "stopped", "deserted")


@dataclass(frozen=True)
class Scenario:
    """Traffic whose first fault is the subject of a test.

    Attributes:
        busiest: The system that has the pace. The others have just enough requests.
        blog_s: The usual duration of the blog's requests.
        visits: Single requests to a page that is otherwise unused, as service and time.
    """

    seed: int
    pace: Pace
    busiest: str
    blog_s: float = 0.02
    faults: tuple[Fault, ...] = ()
    visits: tuple[tuple[str, float], ...] = ()
    wiki_start_s: float = math.inf

    @property
    def length_s(self):
        return self.pace.length_s

    def plus(self, *faults):
        return replace(self, faults=(*self.faults, *faults))

    def interval_s(self, resource):
        """Return the mean time between the recorded requests that use a resource."""
        system, own_s = SYSTEMS[resource], self.pace.interval_s * self.pace.weight
        if system != self.busiest or system == "billing":
            return max(own_s, min(300, self.length_s / _BACKGROUND_REQUESTS))
        limit = _MAX_SHOP_REQUESTS if system == "shop" else _MAX_REQUESTS
        return max(own_s, self.length_s / limit)

    def next_arrival_s(self, system, first_s):
        """Return the time of a system's first request from `first_s` on."""
        times_s = (at_s for at_s, *_ in self._arrivals(system, math.inf))
        return next(at_s for at_s in times_s if at_s >= first_s)

    def recording(self, end_s=None):
        """Return the requests that start before `end_s`, by default the horizon."""
        spans, end_s = Recording(), end_s or self.length_s
        for arrival in self._arrivals("shop", end_s):
            self._checkout(spans, *arrival)
        for name, usual_s in ("blog", self.blog_s), ("portal", 0.01), ("wiki", 0.03):
            first_s = self.wiki_start_s if name == "wiki" else 0
            for at_s, noise, draw in self._arrivals(name, end_s):
                if at_s >= first_s and not self._is_absent(name, at_s, draw):
                    spans.add(
                        f"{name} GET /{name}",
                        at_s,
                        usual_s * noise + self._size(name, "slow", at_s),
                        error=self._error(name, at_s, draw),
                        weight=self._weight(name),
                    )
        for at_s, noise, draw in self._arrivals("billing", end_s):
            if not self._is_absent("billing", at_s, draw):
                spans.add(
                    "billing send invoices",
                    at_s,
                    0.1 * noise + self._size("billing", "slow", at_s),
                    kind=SpanKind.INTERNAL,
                    error=self._error("billing", at_s, draw),
                )
        for name, at_s in self.visits:
            spans.add(f"{name} GET /settings", at_s)
        return spans

    def _weight(self, system):
        return self.pace.weight if system == self.busiest else 1

    def _arrivals(self, system, end_s):
        """Yield the time of each request, a factor for its durations and a uniform number."""
        rng, at_s = random.Random(f"{self.seed} {system}"), 0
        interval_s = self.interval_s(system)
        while at_s < end_s:
            yield at_s, rng.lognormvariate(0, 0.15), rng.random()
            at_s += interval_s * (1 if system == "billing" else rng.expovariate(1))

    def _size(self, resource, kind, at_s):
        sizes = (
            each.size
            for each in self.faults
            if each[:2] == (resource, kind) and each.start_s <= at_s < each.end_s
        )
        return max(sizes, default=0)

    def _is_absent(self, resource, at_s, draw):
        kinds = "dead", "stopped", "deserted"
        return any(1 - draw <= self._size(resource, kind, at_s) for kind in kinds)

    def _error(self, resource, at_s, draw):
        is_failing = draw < self._size(resource, "failing", at_s)
        return f"{resource} is in an invalid state" if is_failing else None

    def _checkout(self, spans, at_s, noise, draw):
        if self._is_absent("shop", at_s, draw):
            return
        is_served = not self._is_absent("orders", at_s, draw)
        query_s = 0.005 * noise + self._size(DATABASE, "slow", at_s)
        query_error = self._error(DATABASE, at_s, draw)
        orders_s = query_s + 0.01 * noise + self._size("orders", "slow", at_s)
        orders_error = query_error or self._error("orders", at_s, draw)
        call_s, error = orders_s + 0.002, orders_error and "HTTP 500"
        facts = http(500 if error else 200) | {"url.full": "http://orders/order"}
        if not is_served:
            call_s, error = 0.002, "connection refused"
            del facts["http.response.status_code"]
        top = spans.add(
            "shop POST /checkout",
            at_s,
            call_s + 0.01 * noise + self._size("shop", "slow", at_s),
            error=error or self._error("shop", at_s, draw),
            weight=self._weight("shop"),
        )
        client = {"kind": SpanKind.CLIENT, "facts": facts, "error": error}
        call = spans.add("shop GET", at_s + 0.001, call_s, parent=top, **client)
        if is_served:
            served = spans.add(
                "orders GET /order",
                at_s + 0.002,
                orders_s,
                parent=call,
                error=orders_error,
            )
            client |= {"facts": MYSQL, "error": query_error}
            spans.add("orders UPDATE", at_s + 0.003, query_s, parent=served, **client)


_KINDS = {
    "shop": ("failing", "slow", "dead"),
    "orders": ("failing", "slow", "dead"),
    DATABASE: ("failing", "slow"),
    "blog": ("failing", "slow", "dead"),
    "billing": ("stopped", "stopped", "failing"),
}


def draw_fault(rng, scenario, resource, start_s, kind=None):
    """Return a fault that is long and severe enough to be evident."""
    kind = kind or rng.choice(_KINDS[resource])
    if kind == "dead" and resource in ("shop", "blog") and rng.random() < 0.2:
        kind = "deserted"
    length_s = max(45, _FAULT_REQUESTS * scenario.interval_s(resource))
    usual_s = scenario.blog_s if resource == "blog" else 0
    size = {
        "failing": rng.choice([0.4, 0.7]),
        "slow": max(rng.choice([0.5, 2]), 4 * usual_s),
        "deserted": 0.9,
    }.get(kind, 1)
    return Fault(resource, kind, start_s, start_s + length_s, size)


def draw_scenario(rng, paces=PACES, resources=None, kind=None):
    """Return a scenario with one fault, which starts after most of the horizon."""
    pace = rng.choice(paces)
    if resources is None:
        # A job that stops in its first hours may have finished a batch.
        jobs = ["billing"] * 2 * (pace.length_s > 6 * HOUR_S)
        resources = ["shop", "orders", DATABASE, "blog", "blog", *jobs]
    # Only requests of a single span fit the limit at 100 per second without sampling.
    is_single = pace == MINUTES[0] and "blog" in resources
    resource = "blog" if is_single else rng.choice(resources)
    blog_s = rng.choice([0.02, 3, 6]) if pace.length_s > HOUR_S else 0.02
    scenario = Scenario(rng.getrandbits(32), pace, SYSTEMS[resource], blog_s)
    start_s = rng.uniform(0.6, 0.7) * pace.length_s
    if pace in DAYS:
        # The same time yesterday must have a baseline too.
        start_s = max(start_s, DAY_S + 0.4 * (pace.length_s - DAY_S))
    return scenario.plus(draw_fault(rng, scenario, resource, round(start_s), kind))


def draw_unrelated_fault(rng, scenario, start_s):
    """Return a fault of another system than that of the first fault."""
    system = SYSTEMS[scenario.faults[0].resource]
    resource = rng.choice([each for each in _KINDS if SYSTEMS[each] != system])
    return draw_fault(rng, scenario, resource, round(start_s))


def draw_overlapping_faults(rng, paces=PACES):
    """Return a scenario with up to three faults that overlap, in any of the systems."""
    scenario = draw_scenario(rng, paces)
    [first] = scenario.faults
    for _ in range(rng.randint(0, 2)):
        start_s = first.start_s + rng.choice([0, rng.random()]) * first.length_s
        resource = rng.choice(list(_KINDS))
        scenario = scenario.plus(draw_fault(rng, scenario, resource, round(start_s)))
    if rng.random() < 0.4:
        endless = first._replace(end_s=math.inf)
        return replace(scenario, faults=(endless, *scenario.faults[1:]))
    return scenario
