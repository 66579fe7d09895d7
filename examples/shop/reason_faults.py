"""Faults whose label also has a regular expression for the reason that a summary should name."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from faults import Event, Injector, scale, with_benign_events
from reason_cluster import ReasonCluster
from scenario import CUSTOMERS, FLUSH_S

REASON_FAULTS = {
    "heap_leak": ("payments",),
    "deadlock": ("payments",),
    "connection_leak": ("orders",),
    "feature_flag": ("stock-ranking",),
    # globex is always slow.
    "tenant": tuple(name for name in CUSTOMERS if name != "globex"),
    "slow_commit": ("orders",),
}
REASON_PATTERNS = {
    "heap_leak": r"(?i)\bheap\b|memory|garbage collection",
    "deadlock": r"(?i)deadlock|blocked threads|threads\b[^.]*\bblocked",
    "connection_leak": r"(?i)connection pool|PoolError|connection leak",
    "slow_commit": r"without_duplicates|catalog\.py",
}
"""The reason of any other fault is its target."""

EXTRA_DURATION_S = 25
"""A leak first has to exhaust its resource, and a flag or tenant affects few requests."""

FAST_CODE = "    return list(dict.fromkeys(product_ids))\n"
SLOW_CODE = """\
    unique_ids = []
    for product_id in product_ids:
        if product_id not in unique_ids:
            unique_ids.append(product_id)
    return unique_ids
"""


def plan_reasons(seed: int, fault_count: int) -> list[Event]:
    """Return faults with a reason that alternate with benign events."""
    return with_benign_events(REASON_FAULTS, seed, fault_count)


class ReasonInjector(Injector):
    """An `Injector` that also has a method for each of `REASON_FAULTS`."""

    _cluster: ReasonCluster

    def heap_leak(self, event: Event) -> None:
        size_kb = scale(event, 6000, 10_000)
        text = f"payments retains {size_kb} kB per charge until its heap is full."
        self._set_until_restart(event, text, audit_kb=size_kb)

    def deadlock(self, event: Event) -> None:
        text = "A reconciliation and a charge take two locks in opposite order."
        self._set_until_restart(event, text, reconcile=1)

    def connection_leak(self, event: Event) -> None:
        count = scale(event, 6, 12)
        text = f"orders leaks a connection per request for {count} sold-out products."
        self._set_until_restart(event, text, sold_out_products=count)

    def feature_flag(self, event: Event) -> None:
        cluster, percent = self._cluster, scale(event, 30, 60)
        names, key = cluster.active["orders"], f"{event.target}_percent"
        text = f"The flag {event.target} enables a slow ranking for {percent} % of the products."
        with self._reason_label(event, text, "orders"):
            cluster.configure(names, **{key: percent})
            _wait(event)
            cluster.configure(names, **{key: 0})

    def tenant(self, event: Event) -> None:
        count = scale(event, 15_000, 30_000)
        insert = (
            "INSERT INTO discounts SELECT :'customer', '^/campaign/' || n || '/.*', 5 "
            "FROM generate_series(1, :count) AS n"
        )
        variables = (f"-vcustomer={event.target}", f"-vcount={count}")
        text = f"{event.target} imports {count} discount rules, which each of its requests evaluates."
        with self._reason_label(event, text, "postgres"):
            self._cluster.psql(*variables, script=insert)
            _wait(event)
            self._cluster.psql("-c", "DELETE FROM discounts")

    def slow_commit(self, event: Event) -> None:
        cluster, version = self._cluster, self._next_version("orders")
        revision = cluster.repository.change(
            version, "catalog.py", FAST_CODE, SLOW_CODE
        )
        old, new = cluster.active["orders"], cluster.add_instances("orders", version)
        text = f"orders {revision[:7]} is deployed with a quadratic loop, then rolled back."
        with self._reason_label(event, text, "orders"):
            cluster.route("orders", new)
            _wait(event)
            cluster.route("orders", old)
        self._retire(new)

    @contextmanager
    def _reason_label(self, event: Event, text: str, cause: str) -> Iterator[None]:
        with self._label(event, text, cause) as label:
            label["reason"] = REASON_PATTERNS.get(event.kind, event.target)
            yield

    def _set_until_restart(self, event: Event, text: str, **settings: int) -> None:
        cluster, service = self._cluster, event.target
        old = cluster.active[service]
        with self._reason_label(event, text, service):
            cluster.configure(old, **settings)
            _wait(event)
            new = cluster.add_instances(service, cluster.versions[service])
            cluster.route(service, new)
            # Deadlocked requests never return, so the instances cannot be drained.
            time.sleep(FLUSH_S)
            for name in old:
                cluster.kill(name)


def _wait(event: Event) -> None:
    time.sleep(event.duration_s + EXTRA_DURATION_S)
