"""Open-loop traffic for the laboratory: requests arrive whether or not others finish."""

import random
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException

from cluster import Cluster
from scenario import CUSTOMERS, Outcome
from services import HOST

RATES_PER_S = {"product": 2.0, "checkout": 1.4, "orders": 0.25, "invoice": 0.35}
# The slow customer and the failing gift cards are always present, as noise.
CUSTOMER_WEIGHTS = [1 if customer == "globex" else 4 for customer in CUSTOMERS]
SKU_WEIGHTS = {"book": 11, "mug": 11, "shirt": 11, "giftcard": 1}
REQUEST_TIMEOUT_S = 120
MAX_REQUESTS_IN_FLIGHT = 512

STALL_S = 0.5
"""If the generator wakes up this late, the machine stalled, and the shop with it."""


class Traffic:
    """Poisson arrivals at `rates_per_s`. Times are seconds since the Unix epoch."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.rates_per_s = dict(RATES_PER_S)
        self.stalls: list[tuple[float, float]] = []
        self._cluster = cluster
        self._random = random.Random(seed)
        self._executor = ThreadPoolExecutor(MAX_REQUESTS_IN_FLIGHT)
        self._requests: list[Future[Outcome]] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._generate, daemon=True)
        self._thread.start()

    def send(
        self, name: str, method: str, path: str, customer: str = "acme"
    ) -> Future[Outcome]:
        port = self._cluster.ports[name]
        request = self._executor.submit(_request, port, method, path, customer)
        self._requests.append(request)
        return request

    def drain(self) -> None:
        """Wait for the requests that are in flight now."""
        wait(list(self._requests))

    def stop(self) -> list[Outcome]:
        self._stopped.set()
        self._thread.join()
        return [request.result() for request in self._requests]

    def _generate(self) -> None:
        while True:
            rates = dict(self.rates_per_s)
            interval_s = self._random.expovariate(sum(rates.values()))
            due = time.time() + interval_s
            if self._stopped.wait(interval_s):
                return
            if time.time() - due > STALL_S:
                self.stalls.append((due, time.time()))
            match self._choose(rates):
                case "product":
                    request = "GET", f"/products/{self._random.randint(1, 32)}"
                case "checkout":
                    request = "POST", f"/checkout?sku={self._choose(SKU_WEIGHTS)}"
                case route:
                    request = "GET", f"/{route}"
            [customer] = self._random.choices(CUSTOMERS, CUSTOMER_WEIGHTS)
            self.send(self._cluster.active["storefront"][0], *request, customer)

    def _choose(self, weights: dict[str, float]) -> str:
        return self._random.choices(list(weights), list(weights.values()))[0]


def count_failures(outcomes: list[Outcome], start_s: float, end_s: float) -> int:
    """Count the requests that were in flight during a fault, and failed.

    Gift cards always fail, so they count only if most other checkouts fail too.
    """
    during = [
        each
        for each in outcomes
        if start_s - each.duration_ms / 1000 <= each.start_s <= end_s
    ]
    others = [each for each in during if not each.path.endswith("sku=giftcard")]
    checkouts = [each for each in others if each.path.startswith("/checkout")]
    is_checkout_down = sum(map(_is_failed, checkouts)) > len(checkouts) / 2
    return sum(map(_is_failed, during if is_checkout_down else others))


def _is_failed(outcome: Outcome) -> bool:
    return not outcome.status or outcome.status >= HTTPStatus.INTERNAL_SERVER_ERROR


def _request(port: int, method: str, path: str, customer: str) -> Outcome:
    start = time.time()
    try:
        with closing(HTTPConnection(HOST, port, REQUEST_TIMEOUT_S)) as connection:
            connection.request(method, path, headers={"x-customer": customer})
            response = connection.getresponse()
            response.read()
            status = response.status
    except (OSError, HTTPException):
        status = 0
    duration_ms = round((time.time() - start) * 1000, 1)
    return Outcome(round(start, 3), method, path, customer, status, duration_ms)
