"""False incidents in a simulated healthy day: `python -m benchmarks.accuracy.healthy_day [SEED]`.

Traffic follows a daily cycle with a sixfold range, and latency rises by 30 % at its peak.
Durations are log-normal with a Pareto tail. There are cache misses, garbage collections,
steady errors, rare endpoints, an hourly job, autoscaling and harmless deployments. One
trace in ten is sampled, as a consistent probability sampler would.

The count covers one query of the whole day, and one of each hour.

In the hour after the day, the database is slow for ten minutes. This control shows that
the detector was able to report something.
"""

import argparse
import math
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass

from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status, TracesData

from benchmarks.support.incident_api import Report, export, reports
from benchmarks.support.servers import running_stack

HOUR_S = 3600
DAY_S = 24 * HOUR_S
CONTROL_S = range(DAY_S + 1200, DAY_S + 1800)
BATCH_S = 300
PEAK_RATE_PER_S = 14
SAMPLED_RATIO = 0.1
THRESHOLD = 0xE666 << 40
"""The rejection threshold of `SAMPLED_RATIO`, for the last 56 bits of a trace id."""

ROUTE_WEIGHTS = {
    "GET /products/{id}": 55,
    "GET /search": 25,
    "GET /cart": 12,
    "POST /checkout": 7,
    "GET /account": 0.8,
    "POST /returns": 0.15,
    "GET /admin/report": 0.05,
}
DEPLOYMENTS_S = {"catalog": (10 * HOUR_S, 15.5 * HOUR_S), "orders": (13.2 * HOUR_S,)}
POSTGRES = {"db.system.name": "postgresql", "server.address": "db1"}
REDIS = {"db.system.name": "redis", "server.address": "cache1"}
QUEUE = {"messaging.system": "rabbitmq", "messaging.destination.name": "receipts"}


@dataclass
class Open:
    """A span that has not ended, and the time that its work has reached."""

    span: Span
    service: str
    instance: int
    now_s: float


def load(time_s: float) -> float:
    """Return the share of the peak traffic; the minimum is at 03:00."""
    return 7 / 12 - 5 / 12 * math.cos(2 * math.pi * (time_s / DAY_S - 1 / 8))


class Simulation:
    """Times are seconds since `midnight_s`."""

    def __init__(self, seed: int, midnight_s: int) -> None:
        self.span_count = 0
        self._random = random.Random(seed)
        self._midnight_ns = midnight_s * 10**9
        self._data = TracesData()
        self._resources = {}
        self._trace_id = b""

    def batches(self) -> Iterator[bytes]:
        choice, time_s = self._random, 0.0
        routes, weights = list(ROUTE_WEIGHTS), list(ROUTE_WEIGHTS.values())
        for start_s in range(0, DAY_S + HOUR_S, BATCH_S):
            self._data, self._resources = TracesData(), {}
            burstiness = choice.lognormvariate(0, 0.2)
            while time_s < start_s + BATCH_S:
                self._request(choice.choices(routes, weights)[0], time_s)
                rate_per_s = PEAK_RATE_PER_S * load(time_s) * burstiness
                time_s += choice.expovariate(rate_per_s * SAMPLED_RATIO)
            if start_s % HOUR_S == 0:
                self._hourly_job(start_s)
            yield self._data.SerializeToString()

    def _request(self, route: str, time_s: float) -> None:
        choice = self._random
        gateway = self._root("gateway", route, Span.SPAN_KIND_SERVER, time_s)
        self._work(gateway, 0.002)
        service = "catalog" if "products" in route or "search" in route else "orders"
        client = self._child(gateway, route, {"server.address": service})
        self._work(client, 0.0008)
        server = self._start(service, route, Span.SPAN_KIND_SERVER, client)
        self._work(server, 0.004)
        error = self._handle(route, server)
        if not error and choice.random() < 0.003:
            error = "ValueError"
        self._end(server, client, error)
        self._end(client, gateway, error and "500")
        self._end(gateway, None, error and "502")

    def _handle(self, route: str, server: Open) -> str:
        choice = self._random
        match route:
            case "GET /products/{id}":
                self._query(server, REDIS, "GET product:?", 0.0005)
                # The cache is colder at night.
                if choice.random() < 0.35 - 0.2 * load(server.now_s):
                    self._query(server, POSTGRES, "SELECT * FROM products", 0.012)
                    self._work(server, 0.02)
            case "GET /search":
                self._query(server, POSTGRES, "SELECT * FROM search(?)", 0.045, 1.0)
            case "GET /cart":
                for _ in range(min(int(choice.paretovariate(1.3)), 60)):
                    self._query(server, POSTGRES, "SELECT * FROM cart_items", 0.002)
            case "POST /checkout":
                bank = self._child(server, "POST", {"server.address": "bank.example"})
                self._work(bank, 0.25, 0.6)
                error = "503" if choice.random() < 0.02 else ""
                self._end(bank, server, error)
                if error:
                    return "PaymentError"
                self._query(server, POSTGRES, "INSERT INTO orders VALUES (?)", 0.006)
                self._send_receipt(server)
            case "GET /admin/report":
                self._query(server, POSTGRES, "SELECT sum(total) FROM orders", 4, 0.9)
            case _:
                self._query(server, POSTGRES, "SELECT * FROM customers", 0.008)
                self._work(server, 0.08, 0.9)
        return ""

    def _send_receipt(self, server: Open) -> None:
        producer = self._child(server, "send receipts", QUEUE, Span.SPAN_KIND_PRODUCER)
        self._work(producer, 0.001)
        self._end(producer, server)
        self._work(producer, 0.02 + 0.1 * load(server.now_s) ** 3, 1.2)
        kind = Span.SPAN_KIND_CONSUMER
        consumer = self._start("mailer", "process receipts", kind, producer, QUEUE)
        self._work(consumer, 0.15)
        self._end(consumer, None)

    def _hourly_job(self, start_s: float) -> None:
        """Add the sampled traces of a service that is idle for most of each hour."""
        for time_s in range(start_s, start_s + 120, 3):
            job = self._root("billing", "invoice", Span.SPAN_KIND_INTERNAL, time_s)
            self._query(job, POSTGRES, "UPDATE invoices SET total = ?", 0.09)
            self._work(job, 0.1)
            self._end(job, None)

    def _query(self, parent: Open, database, text, median_s, sigma=0.5) -> None:
        attributes = database | {"db.query.text": text}
        query = self._child(parent, text.partition(" ")[0], attributes)
        self._work(query, median_s, sigma)
        if database is POSTGRES and int(query.now_s) in CONTROL_S:
            query.now_s += 0.4
        self._end(query, parent)

    def _work(self, current: Open, median_s: float, sigma: float = 0.5) -> None:
        choice = self._random
        duration_s = median_s * choice.lognormvariate(0, sigma)
        if choice.random() < 0.02:
            duration_s *= min(3 * choice.paretovariate(1.2), 300)
        current.now_s += duration_s * (0.94 + 0.36 * load(current.now_s))
        # Each instance pauses for a garbage collection about once a minute.
        into_pause_s = (current.now_s + 17 * current.instance) % (
            53 + len(current.service)
        )
        current.now_s += max(0, 0.3 - into_pause_s)

    def _root(self, service: str, name: str, kind: int, time_s: float) -> Open:
        randomness = self._random.randrange(THRESHOLD, 1 << 56)
        self._trace_id = self._random.randbytes(9) + randomness.to_bytes(7, "big")
        return self._start(service, name, kind, Open(Span(), "", 0, time_s))

    def _child(self, parent, name, attributes, kind=Span.SPAN_KIND_CLIENT) -> Open:
        return self._start(parent.service, name, kind, parent, attributes)

    def _start(self, service, name, kind, parent: Open, attributes=None) -> Open:
        time_s, instance = parent.now_s, parent.instance
        if service != parent.service:
            instance = self._random.randrange(1 + round(3 * load(time_s)))
        release = sum(time_s > each for each in DEPLOYMENTS_S.get(service, ()))
        key = service, release, instance
        if key not in self._resources:
            group = self._data.resource_spans.add()
            resource = {
                "service.name": service,
                "service.version": f"1.{release}",
                "service.instance.id": f"{service}-{release}-{instance}",
            }
            _set_attributes(group.resource, resource)
            self._resources[key] = group.scope_spans.add().spans
        span = self._resources[key].add(
            trace_id=self._trace_id,
            span_id=self._random.randbytes(8),
            parent_span_id=parent.span.span_id,
            trace_state="ot=th:e666",
            name=name,
            kind=kind,
            start_time_unix_nano=self._midnight_ns + int(time_s * 1e9),
        )
        _set_attributes(span, attributes or {})
        self.span_count += 1
        return Open(span, service, instance, time_s)

    def _end(self, current: Open, waiter: Open | None, error: str = "") -> None:
        current.span.end_time_unix_nano = self._midnight_ns + int(current.now_s * 1e9)
        if error:
            current.span.status.code = Status.STATUS_CODE_ERROR
            _set_attributes(current.span, {"error.type": error})
        if waiter is not None:
            waiter.now_s = current.now_s


def _set_attributes(message, attributes: dict[str, str]) -> None:
    for key, value in attributes.items():
        message.attributes.add(key=key).value.string_value = value


def measure(seed: int) -> tuple[list[Report], list[Report]]:
    """Return the incidents of the healthy day, and those of the hour with the control."""
    midnight_s = (int(time.time()) // DAY_S - 2) * DAY_S
    simulation = Simulation(seed, midnight_s)
    with running_stack() as stack:
        for body in simulation.batches():
            export(stack, "traces", body)
        print(f"{simulation.span_count:,} spans")
        end_s = midnight_s + DAY_S
        # A long range is only screened, whereas a live view analyses every minute.
        ranges = [(at, at + HOUR_S) for at in range(midnight_s, end_s, HOUR_S)]
        healthy = {
            report.id: report
            for times in [(midnight_s, end_s), *ranges]
            for report in reports(stack, *times)
        }
        return list(healthy.values()), reports(stack, end_s, end_s + HOUR_S)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("seed", nargs="?", type=int, default=0)
    results = measure(parser.parse_args().seed)
    for title, found in zip(("healthy day", "control"), results, strict=True):
        print(f"{title}: {len(found)} incidents")
        for report in found:
            start = time.strftime("%X", time.gmtime(report.start_s))
            print(f"  {start}  {report.cause}: {report.summary}")


if __name__ == "__main__":
    main()
