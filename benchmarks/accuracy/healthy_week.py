"""Notifications in a simulated healthy week: `python -m benchmarks.accuracy.healthy_week [SEED]`.

A small team starts the stack on a Monday at midnight, without any history. Its public site runs
behind a proxy, is busy by day and almost idle at night, and calls an API with a database. There
are a mail worker, an hourly and a nightly job, health checks, and a back office that is used in
irregular sessions in office hours. Each working day has a few releases with cold starts. Once
or twice an hour, one component stalls for 5 to 40 s, and then completes its requests.

The spans arrive as they end, on a virtual clock. The notifier checks every 20 s around stalls,
releases and the ends of sessions, and otherwise twice every 10 minutes. It may therefore miss
a brief false alarm at another time, so the count is a lower limit.

On the next Monday morning, the database rejects all queries for 15 minutes. This control shows
that the notifier was able to report something.
"""

import argparse
import asyncio
import logging
import math
import random
import time
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.accuracy.virtual_stack import VirtualClock
from zerostate.stack import otlp
from zerostate.stack.alerts import Alerting, WatchedRules
from zerostate.stack.alerts.topics import News
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Journals, Sources
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import DurableStore
from zerostate.stack.triage.store import TriageStore

HOUR_S = 3600
DAY_S = 24 * HOUR_S
WEEK_S = 7 * DAY_S
MONDAY_S = 1_736_121_600
CONTROL_S = WEEK_S + 10 * HOUR_S, WEEK_S + 10 * HOUR_S + 900
END_S = CONTROL_S[1] + 600
CHECK_S = 20
QUIET_CHECK_S = 600
HEALTH_CHECK_S = 60
PEAK_RATE_PER_S = 0.13

HOURLY_LOAD = (
    *(0.08, 0.03, 0.015, 0.01, 0.015, 0.04, 0.15, 0.35, 0.6, 0.8, 0.9, 0.95),
    *(1.0, 0.95, 0.9, 0.85, 0.85, 0.8, 0.8, 0.85, 0.8, 0.6, 0.4, 0.2),
)
PAGES = {
    # Each page has a weight, and the route and the queries of its call to the API.
    "GET /": (28, None, 0),
    "GET /products/{id}": (38, "GET /v1/products/{id}", 1),
    "GET /search": (15, "GET /v1/search", 1),
    "GET /cart": (8, "GET /v1/cart", 2),
    "POST /checkout": (4, "POST /v1/orders", 3),
    "GET /account": (1, "GET /v1/customers/{id}", 2),
    "GET /{unknown}": (6, None, 0),
}
OFFICE_PAGES = {"GET /orders": 0.04, "GET /orders/{id}": 0.02, "GET /report": 1.5}
RELEASED = ("site", "api", "worker", "backoffice")
STALLING = ("postgres", "postgres", "api", "site", "proxy", "worker")
POSTGRES = {"db.system.name": "postgresql", "server.address": "db"}
QUEUE = {"messaging.system": "rabbitmq", "messaging.destination.name": "mail"}
PAGE_URL = "http://127.0.0.1:1"


@dataclass
class Call:
    """A span that is being simulated. `now_s` advances with its work."""

    service: str
    name: str
    kind: SpanKind
    start_s: float
    now_s: float
    trace_id: bytes
    span_id: bytes
    parent: "Call | None"
    attributes: dict = field(default_factory=dict)
    error: str = ""


class Week:
    """The simulated spans, by the check before which they arrive. Times count from Monday."""

    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.exports = defaultdict(lambda: defaultdict(list))
        self.span_count = 0
        self.eventful_s = [(CONTROL_S[0], END_S)]
        self.stalls_s, self.releases_s = defaultdict(list), defaultdict(list)
        self.served = defaultdict(int)
        for at_s in self.arrivals(1.5 / HOUR_S, 0, END_S):
            end_s = at_s + 5 * 8 ** rng.random()
            self.stalls_s[rng.choice(STALLING)].append((at_s, end_s))
            self.eventful_s.append((at_s + CHECK_S, end_s + 3 * CHECK_S))
        for day in range(5):
            for hour in sorted(rng.uniform(9.5, 17) for _ in range(rng.randint(2, 4))):
                at_s = day * DAY_S + hour * HOUR_S
                self.releases_s[rng.choice(RELEASED)].append(at_s)
                self.eventful_s.append((at_s, at_s + 180))
        self.visitors()
        self.office_sessions()
        self.jobs()
        for service in ("site", "api", "backoffice"):
            for at_s in range(rng.randrange(HEALTH_CHECK_S), END_S, HEALTH_CHECK_S):
                check = self.serve(service, "GET /health", at_s + rng.random() / 10)
                self.work(check, 0.001)
                self.finish(check)

    def arrivals(self, rate: float, at_s: float, end_s: float) -> Iterator[float]:
        while (at_s := at_s + self.rng.expovariate(rate)) < end_s:
            yield at_s

    def start(self, service, name, kind, origin: Call | float, attributes=()) -> Call:
        """Start a span, in a parent or else at a time."""
        parent = origin if isinstance(origin, Call) else None
        at_s = parent.now_s + 0.0003 if parent else origin
        trace_id = parent.trace_id if parent else self.rng.randbytes(16)
        ids = trace_id, self.rng.randbytes(8)
        return Call(service, name, kind, at_s, at_s, *ids, parent, dict(attributes))

    def serve(self, service: str, route: str, origin: Call | float) -> Call:
        method, path = route.split()
        facts = {"http.request.method": method, "http.route": path}
        facts["http.response.status_code"] = 404 if "unknown" in path else 200
        return self.start(service, route, SpanKind.SERVER, origin, facts)

    def request(self, caller: Call, service: str, route: str) -> Call:
        """Start both spans of an HTTP call, and return the server's."""
        client = self.start(
            caller.service, route.split(maxsplit=1)[0], SpanKind.CLIENT, caller
        )
        server = self.serve(service, route, client)
        client.attributes = server.attributes | {"server.address": service}
        del client.attributes["http.route"]
        return server

    def respond(self, server: Call) -> None:
        self.finish(server)
        self.finish(server.parent)

    def work(self, call: Call, median_s: float, component: str = "") -> None:
        """Spend time in a component, which may be stalled or freshly started."""
        component = component or call.service
        for start_s, end_s in self.stalls_s[component]:
            if start_s <= call.now_s < end_s:
                call.now_s = end_s
        time_s = median_s * self.rng.lognormvariate(0, 0.4)
        if self.rng.random() < 0.01:
            time_s *= 1 + min(20, self.rng.paretovariate(1.5))
        if release := bisect_right(self.releases_s[component], call.now_s):
            # Imports, connections and caches are paid for by the first requests.
            earlier = self.served[component, release, call.name]
            self.served[component, release, call.name] += 1
            time_s += median_s * self.rng.uniform(15, 40) * 0.4**earlier
        call.now_s += time_s

    def query(self, caller: Call, table: str, median_s: float = 0.004) -> None:
        facts = POSTGRES | {"db.query.text": f"SELECT * FROM {table} WHERE id = $1"}
        call = self.start(caller.service, "SELECT", SpanKind.CLIENT, caller, facts)
        self.work(call, median_s, "postgres")
        if CONTROL_S[0] <= call.start_s < CONTROL_S[1]:
            call.error = "FATAL: the database system is in recovery mode"
        self.finish(call)

    def finish(self, call: Call) -> None:
        """Record a span. Its parent continues from its end, and fails with it."""
        if call.parent:
            call.parent.now_s = call.now_s + 0.0003
            call.parent.error = call.parent.error or call.error
        if call.error and "http.response.status_code" in call.attributes:
            call.attributes["http.response.status_code"] = 500
        span = otlp.Span(
            trace_id=call.trace_id,
            span_id=call.span_id,
            parent_span_id=call.parent.span_id if call.parent else b"",
            name=call.name,
            kind=int(call.kind),
            start_ns=nanoseconds(call.start_s),
            end_ns=nanoseconds(call.now_s),
            attributes=tuple(call.attributes.items()),
            status=otlp.Status(
                call.error, int(otlp.StatusCode.ERROR) * bool(call.error)
            ),
        )
        release = bisect_right(self.releases_s[call.service], call.start_s)
        # The SDK exports a batch every 5 s.
        check = math.ceil((call.now_s + self.rng.uniform(0, 5)) / CHECK_S)
        self.exports[check][call.service, release].append(span)
        self.span_count += 1

    def visitors(self) -> None:
        """Simulate visits of a few pages each, fewer of them at the weekend."""
        rng, times_s = self.rng, []
        for first_s in self.arrivals(PEAK_RATE_PER_S / 3, 0, END_S):
            hour, part = divmod(first_s / HOUR_S, 1)
            now, later = (HOURLY_LOAD[int(hour + each) % 24] for each in (0, 1))
            load = now + part * (later - now)
            if rng.random() < load * (0.7 if first_s // DAY_S in (5, 6) else 1):
                times_s.append(first_s)
                while rng.random() < 2 / 3:
                    times_s.append(times_s[-1] + rng.lognormvariate(2.5, 0.8))
        weights = [weight for weight, _, _ in PAGES.values()]
        for at_s in sorted(times_s):
            self.page(at_s, *rng.choices(list(PAGES), weights))

    def page(self, at_s: float, route: str) -> None:
        _, api_route, queries = PAGES[route]
        proxy = self.serve("proxy", route, at_s)
        self.work(proxy, 0.0005)
        site = self.request(proxy, "site", route)
        self.work(site, 0.025)
        if api_route:
            api = self.request(site, "api", api_route)
            self.work(api, 0.01)
            for table in ("products", "customers", "orders")[:queries]:
                self.query(api, table, 0.06 if "search" in route else 0.004)
            if route == "POST /checkout" and not api.error:
                self.mail(api)
            self.respond(api)
        self.respond(site)
        self.finish(proxy)

    def mail(self, caller: Call) -> None:
        sent = self.start(caller.service, "send mail", SpanKind.PRODUCER, caller, QUEUE)
        self.work(sent, 0.002, "rabbitmq")
        self.finish(sent)
        job = self.start("worker", "process mail", SpanKind.CONSUMER, sent, QUEUE)
        self.work(job, 0.03)
        facts = {"http.request.method": "POST", "server.address": "mail.example"}
        call = self.start("worker", "POST", SpanKind.CLIENT, job, facts)
        self.work(call, 0.3, "provider")
        self.respond(call)

    def office_sessions(self) -> None:
        rng, times_s = self.rng, []
        for day in (0, 1, 2, 3, 4, 7):
            hours_s = (day * DAY_S + hour * HOUR_S for hour in (8.5, 17))
            for first_s in self.arrivals(0.6 / HOUR_S, *hours_s):
                end_s = min(END_S, first_s + rng.lognormvariate(6.8, 0.8))
                times_s += self.arrivals(1 / rng.uniform(4, 25), first_s, end_s)
                self.eventful_s.append((end_s + CHECK_S, end_s + 300))
        for at_s in sorted(times_s):
            [route] = rng.choices(list(OFFICE_PAGES), (10, 20, 1))
            page = self.serve("backoffice", route, at_s)
            self.work(page, 0.03)
            self.query(page, "orders", OFFICE_PAGES[route])
            self.finish(page)

    def jobs(self) -> None:
        for name, first_s, period_s, queries, query_s in (
            ("sync stock", 300, HOUR_S, 8, 0.2),
            ("export accounts", 2.5 * HOUR_S, DAY_S, 150, 1),
        ):
            for due_s in range(int(first_s), END_S, period_s):
                at_s = due_s + self.rng.uniform(0, 2)
                job = self.start("scheduler", name, SpanKind.INTERNAL, at_s)
                for _ in range(round(queries * self.rng.uniform(0.7, 1.3))):
                    self.work(job, 0.05)
                    self.query(job, "stock", query_s)
                self.finish(job)

    def checks(self) -> list[int]:
        """Return the numbers of the checks, which always come at least in pairs."""
        quiet = [(at_s, at_s) for at_s in range(QUIET_CHECK_S, END_S, QUIET_CHECK_S)]
        numbers = set()
        for first_s, last_s in (*quiet, *self.eventful_s):
            numbers.update(range(int(first_s // CHECK_S), int(last_s // CHECK_S) + 2))
        return sorted(each for each in numbers if each * CHECK_S <= END_S)

    def export(self, numbers: range) -> bytes:
        """Remove the spans that arrive before these checks, and return them as one request."""
        origins = defaultdict(list)
        for number in numbers:
            for origin, spans in self.exports.pop(number, {}).items():
                origins[origin] += spans
        groups = []
        for (service, release), spans in origins.items():
            resource = {
                "service.name": service,
                "service.version": f"1.{release}.0",
                "service.instance.id": f"{service}-{release}",
                "deployment.environment.name": "production",
            }
            scoped = otlp.ScopeSpans(otlp.Scope("simulation"), tuple(spans))
            groups.append(
                otlp.ResourceSpans(otlp.Resource(tuple(resource.items())), (scoped,))
            )
        return otlp.encode_protobuf(groups)


def nanoseconds(at_s: float) -> int:
    return MONDAY_S * 10**9 + round(at_s * 10**9)


async def notifications(week: Week) -> list[tuple[float, dict]]:
    """Print and return each alert that a webhook receives, with its time."""
    clock, received = VirtualClock(nanoseconds(0)), []

    async def post(_url: str, message: dict) -> None:
        now_s = clock.now_ns // 10**9 - MONDAY_S
        for alert in message["alerts"]:
            received.append((now_s, alert))
            when = time.strftime("%a %H:%M:%S", time.gmtime(MONDAY_S + now_s))
            text = alert["annotations"]
            event = text.get("event", alert["labels"]["alertname"])
            print(f"{when} {event}: {text['summary']}", flush=True)

    async with AsyncExitStack() as resources:
        directory = Path(resources.enter_context(TemporaryDirectory()))
        (directory / "alerts.yaml").write_text(f"webhook: {PAGE_URL}/hook\n")
        # The store expires spans by the real clock.
        store = DurableStore.open(directory / "store", StoreBounds(keep_s=time.time()))
        resources.push_async_callback(store.aclose)
        reader, triage = store.reader, TriageStore(None)
        sources = Sources(
            samples=reader.samples,
            analysis=reader.analysis,
            triage=triage,
            logs=store.logs,
            metrics=store.metrics,
            journals=Journals.of(store),
        )
        evaluator = Evaluator(DerivedData(sources, clock))
        resources.callback(evaluator.data.close)
        listing, errors = IncidentListing(evaluator), ErrorTriage(reader, evaluator)
        alerting = Alerting(
            WatchedRules(directory / "alerts.yaml"),
            reader=reader,
            directory=directory,
            page_url=PAGE_URL,
            clock=clock,
            post=post,
            news=News(reader, listing, errors, PAGE_URL, lambda _: False),
        )
        resources.callback(alerting.close)
        previous = -1
        for number in week.checks():
            clock.now_ns = nanoseconds(number * CHECK_S)
            if request := week.export(range(previous + 1, number + 1)):
                await store.write_protobuf(request)
            previous = number
            await alerting.evaluate_due()
            await alerting.sender.send_all()
            for each in alerting.evaluations.values():
                if each.error:
                    raise SystemExit(f"a check failed: {each.error}")
    return received


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("seed", type=int, nargs="?", default=1)
    # The notifier would log each notification too.
    logging.getLogger("zerostate.stack.alerts").setLevel(logging.ERROR)
    start_s, week = time.monotonic(), Week(parser.parse_args().seed)
    print(f"{week.span_count:,} spans, {len(week.checks()):,} checks", flush=True)
    received = asyncio.run(notifications(week))
    firing = [(at_s, each) for at_s, each in received if each["status"] == "firing"]
    healthy = sum(at_s < WEEK_S for at_s, _ in firing)
    print(f"notifications in the healthy week, without resolutions: {healthy}")
    print(
        f"run time: {time.monotonic() - start_s:.0f} s ({time.process_time():.0f} s of CPU)"
    )
    delays_s = [
        at_s - CONTROL_S[0]
        for at_s, each in firing
        if CONTROL_S[0] < at_s <= CONTROL_S[1]
        and each["labels"].get("cause", "").startswith("postgres")
    ]
    if not delays_s:
        raise SystemExit("the control was not notified")
    print(f"the control was notified after {delays_s[0]} s")


if __name__ == "__main__":
    main()
