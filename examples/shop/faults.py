"""The laboratory's faults and benign events, and the seeded choice among them.

A label states what was injected, and when. It never depends on telemetry.
"""

import math
import random
import re
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from contextlib import contextmanager
from typing import NamedTuple

from cluster import POOL_SIZE, Cluster
from scenario import FLUSH_S, Outcome
from services import HOST
from traffic import RATES_PER_S, Traffic, count_failures

FAULTS = {
    "table_lock": ("products", "orders", "order_items"),
    "killed_process": ("payments", "orders"),
    "slow_dependency": ("bank", "postgres", "redis"),
    "bad_deployment": ("orders", "payments", "storefront"),
    "backlog": ("burst", "slow consumer"),
    "blocked_event_loop": ("storefront", "orders"),
    "dead_dependency": ("bank", "postgres", "redis"),
    "exhausted_pool": ("orders",),
    "more_calls": ("postgres", "payments"),
    "paused_process": ("payments", "orders", "redis", "bank"),
    "contended_lock": ("orders", "payments"),
    "stopped_consumer": ("killed", "paused"),
    "slow_instance": ("orders",),
    "failures": ("bank", "payments", "orders"),
    "overload": ("orders",),
}
BENIGN_EVENTS = {
    "harmless_deployment": ("orders", "payments", "storefront", "mailer"),
    "restart": ("orders", "storefront", "mailer"),
    "traffic_change": ("all", "product", "checkout", "orders"),
}
FAULT_DURATION_S = (30, 50)
QUIET_S = (30, 45)
MAILER_TASK_S = 0.06


class Event(NamedTuple):
    kind: str
    target: str
    strength: float
    """From 0, the weakest that is still clearly a fault, to 1."""
    duration_s: float
    quiet_s: float
    """The undisturbed time before the event."""


def plan(seed: int, fault_count: int) -> list[Event]:
    return with_benign_events(FAULTS, seed, fault_count)


def with_benign_events(
    faults: dict[str, tuple[str, ...]], seed: int, fault_count: int
) -> list[Event]:
    """Return a choice of `faults` that alternate with benign events.

    Consecutive seeds continue through the kinds of fault, so a few cover them all.
    """
    choice, kinds = random.Random(seed), list(faults)
    first = seed * fault_count
    chosen = [kinds[index % len(kinds)] for index in range(first, first + fault_count)]
    choice.shuffle(chosen)
    events = []
    for fault in chosen:
        for kind in (choice.choice(list(BENIGN_EVENTS)), fault):
            target = choice.choice((faults | BENIGN_EVENTS)[kind])
            times_s = choice.uniform(*FAULT_DURATION_S), choice.uniform(*QUIET_S)
            events.append(Event(kind, target, choice.random(), *times_s))
    return events


class Injector:
    """One method per kind of event. Each returns when the event is over."""

    def __init__(self, cluster: Cluster, traffic: Traffic) -> None:
        self.labels: dict[str, list[dict]] = {"incidents": [], "benign": []}
        self._cluster = cluster
        self._traffic = traffic
        self._release = 0

    def inject(self, event: Event) -> None:
        getattr(self, event.kind)(event)

    def count_losses(self, outcomes: list[Outcome]) -> None:
        """Add the number of failures to the label of each fault, after the last one."""
        for label in self.labels["incidents"]:
            label["failed"] = count_failures(outcomes, label["start"], label["end"])

    def table_lock(self, event: Event) -> None:
        hold_s = scale(event, 2, 8)
        lock = f"BEGIN; LOCK TABLE {event.target}; SELECT pg_sleep({hold_s}); COMMIT"
        text = f"A migration repeatedly locks {event.target} for {hold_s} s."
        with self._label(event, text, "postgres"):
            repeat(event, lambda: self._cluster.psql("-c", lock), pause_s=1)

    def contended_lock(self, event: Event) -> None:
        # Either service's lock is then 45 to 90 % utilised.
        hold_ms = scale(event, *{"orders": (225, 450)}.get(event.target, (320, 640)))
        text = f"Requests to {event.target} hold one mutex for {hold_ms} ms."
        self._set(event, text, event.target, lock_ms=hold_ms)

    def exhausted_pool(self, event: Event) -> None:
        hold_s = scale(event, 4, 15)

        def export() -> None:
            names = self._cluster.active["orders"] * POOL_SIZE
            path = f"/export?duration_s={hold_s}"
            wait([self._traffic.send(name, "GET", path) for name in names])

        text = (
            f"Exports hold all pooled connections of orders for {hold_s} s at a time."
        )
        with self._label(event, text, "orders"):
            repeat(event, export)

    def blocked_event_loop(self, event: Event) -> None:
        block_ms = scale(event, 150, 400)
        text = f"Each product request blocks {event.target}'s event loop for {block_ms} ms."
        self._set(event, text, event.target, block_ms=block_ms)

    def slow_dependency(self, event: Event) -> None:
        cluster, delay_ms = self._cluster, scale(event, 200, 1500)
        if event.target == "bank":
            text = f"The bank takes {delay_ms} ms longer."
            self._set(event, text, "bank", delay_ms=delay_ms)
        elif event.target == "redis":
            pause = ("CLIENT", "PAUSE", str(2 * delay_ms))
            text = f"Redis repeatedly stalls for {2 * delay_ms} ms."
            with self._label(event, text, "redis"):
                repeat(event, lambda: cluster.redis(*pause), delay_ms / 500 + 0.1)
        else:
            trigger = (
                "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS "
                f"'BEGIN PERFORM pg_sleep({delay_ms / 1000}); RETURN NEW; END'; "
                "CREATE TRIGGER audit BEFORE INSERT ON orders "
                "FOR EACH ROW EXECUTE FUNCTION audit()"
            )
            text = f"A trigger adds {delay_ms} ms to each insert."
            with self._label(event, text, "postgres"):
                cluster.psql("-c", trigger)
                time.sleep(event.duration_s)
                cluster.psql("-c", "DROP FUNCTION audit CASCADE")

    def failures(self, event: Event) -> None:
        percent = scale(event, 25, 90)
        text = f"{percent} % of the requests to {event.target} fail."
        self._set(event, text, event.target, error_percent=percent)

    def killed_process(self, event: Event) -> None:
        name = self._cluster.active[event.target][-1]
        with self._label(event, f"{name} is killed.", event.target):
            self._kill([name], event.duration_s)

    dead_dependency = killed_process

    def paused_process(self, event: Event) -> None:
        name, pause_s = self._cluster.active[event.target][-1], scale(event, 12, 35)
        text = f"{name} is paused for {pause_s} s."
        with self._label(event, text, event.target) as label:
            self._pause([name], pause_s)
            label["resumed"] = time.time()

    def slow_instance(self, event: Event) -> None:
        # A CPU quota throttles a container in the same way.
        name, pause_ms = self._cluster.active["orders"][0], scale(event, 300, 1200)
        text = f"{name} is throttled: it runs for 50 ms, then waits for {pause_ms} ms."
        with self._label(event, text, "orders"):
            repeat(event, lambda: self._pause([name], pause_ms / 1000), pause_s=0.05)

    def bad_deployment(self, event: Event) -> None:
        cluster, service = self._cluster, event.target
        if round(event.strength * 1000) % 2:  # Independent of the strength's magnitude.
            setting = {"delay_ms": scale(event, 150, 900)}
        else:
            setting = {"error_percent": scale(event, 25, 90)}
        version, old = self._next_version(service), cluster.active[service]
        new = cluster.add_instances(service, version)
        cluster.configure(new, **setting)
        text = f"{service} {version} is deployed with {setting}, then rolled back."
        with self._label(event, text, service):
            cluster.route(service, new)
            time.sleep(event.duration_s)
            cluster.route(service, old)
        self._retire(new)

    def more_calls(self, event: Event) -> None:
        if event.target == "postgres":
            count = scale(event, 30, 100)
            text = f"orders makes {count} more queries per product."
            self._set(event, text, "orders", extra_queries=count)
        else:
            count = scale(event, 3, 8)
            text = f"orders calls payments {count} more times per checkout."
            self._set(event, text, "orders", extra_charges=count)

    def backlog(self, event: Event) -> None:
        cluster = self._cluster
        if event.target == "burst":
            count = round(scale(event, 20, 45) / MAILER_TASK_S)
            with self._label(event, f"{count} tasks are enqueued at once.", "mailer"):
                self._post(f"/receipts?count={count}")
                self._drain_queue()
        else:
            delay_ms = scale(event, 1000, 3000)
            with self._label(event, f"Each task takes {delay_ms} ms longer.", "mailer"):
                cluster.configure(cluster.active["mailer"], delay_ms=delay_ms)
                time.sleep(event.duration_s)
                cluster.configure(cluster.active["mailer"], delay_ms=0)
                self._drain_queue()

    def stopped_consumer(self, event: Event) -> None:
        with self._label(event, f"Every worker is {event.target}.", "mailer"):
            stop = self._kill if event.target == "killed" else self._pause
            stop(self._cluster.active["mailer"], event.duration_s)
            self._drain_queue()

    def overload(self, event: Event) -> None:
        rate_per_s = scale(event, 55, 70) / 10
        text = f"{rate_per_s} invoices per second are requested; orders can render 5."
        with self._label(event, text, "orders"):
            self._traffic.rates_per_s["invoice"] = rate_per_s
            time.sleep(event.duration_s)
            self._traffic.rates_per_s["invoice"] = RATES_PER_S["invoice"]

    def harmless_deployment(self, event: Event) -> None:
        version = self._cluster.versions[event.target] = self._next_version(
            event.target
        )
        self._replace(event, f"{event.target} {version} is deployed.")

    def restart(self, event: Event) -> None:
        self._replace(event, f"{event.target} is restarted without downtime.")

    def traffic_change(self, event: Event) -> None:
        factor = scale(event, 30, 300) / 100
        routes = list(RATES_PER_S) if event.target == "all" else [event.target]
        rates_per_s = self._traffic.rates_per_s
        with self._label(
            event, f"Traffic ({event.target}) changes by a factor of {factor}."
        ):
            rates_per_s.update({route: RATES_PER_S[route] * factor for route in routes})
            time.sleep(event.duration_s / 2)
            rates_per_s.update(RATES_PER_S)

    @contextmanager
    def _label(self, event: Event, text: str, cause: str = "") -> Iterator[dict]:
        print(f"{time.strftime('%X')}  {text}", flush=True)
        label = {"kind": event.kind, "description": text, "start": time.time()}
        yield label
        if cause:
            self._traffic.drain()  # The fault lasts until its last victim returns.
            label |= {"cause": self._pattern(cause), "strength": event.strength}
        self.labels["incidents" if cause else "benign"].append(
            label | {"end": time.time()}
        )

    def _pattern(self, cause: str) -> str:
        """Return a regular expression for the names under which spans show `cause`."""
        if cause == "bank":
            return re.escape(f"{HOST}:{self._cluster.ports['bank']}")
        # Celery's default queue is named "celery".
        return "mailer|celery" if cause == "mailer" else cause

    def _set(self, event: Event, text: str, service: str, **settings: int) -> None:
        names = self._cluster.active[service]
        with self._label(event, text, service):
            self._cluster.configure(names, **settings)
            time.sleep(event.duration_s)
            self._cluster.configure(names, **dict.fromkeys(settings, 0))

    def _post(self, path: str) -> None:
        self._traffic.send(self._cluster.active["orders"][0], "POST", path).result()

    def _kill(self, names: list[str], duration_s: float) -> None:
        for name in names:
            self._cluster.kill(name)
        time.sleep(duration_s)
        for name in names:
            self._cluster.revive(name)

    def _pause(self, names: list[str], duration_s: float) -> None:
        for name in names:
            self._cluster.send_signal(name, signal.SIGSTOP)
        try:
            time.sleep(duration_s)
        finally:
            for name in names:
                self._cluster.send_signal(name, signal.SIGCONT)

    def _replace(self, event: Event, text: str) -> None:
        cluster, service = self._cluster, event.target
        with self._label(event, text):
            old = cluster.active[service]
            new = cluster.add_instances(service, cluster.versions[service])
            cluster.route(service, new)
            self._retire(old)

    def _retire(self, names: list[str]) -> None:
        self._traffic.drain()
        time.sleep(FLUSH_S)
        for name in names:
            self._cluster.shut_down(name)

    def _drain_queue(self) -> None:
        while self._cluster.queue_length():
            time.sleep(0.5)

    def _next_version(self, service: str) -> str:
        self._release += 1
        return (
            f"{self._cluster.versions[service].rpartition('.')[0]}.{self._release + 2}"
        )


def scale(event: Event, weakest: int, strongest: int) -> int:
    """Return the value for the event's strength, on a logarithmic scale."""
    return round(weakest * math.pow(strongest / weakest, event.strength))


def repeat(event: Event, action: Callable[[], object], pause_s: float = 0) -> None:
    deadline = time.monotonic() + event.duration_s
    while time.monotonic() < deadline:
        action()
        time.sleep(pause_s)
