"""Seeded traffic and the timeline of the planted problems."""

import random
import signal
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import NamedTuple

from services import HOST, VERSIONS, Shop

CUSTOMERS = (
    "acme",
    "globex",
    "initech",
    "umbrella",
    "hooli",
    "stark",
    "wayne",
    "wonka",
)
SKU_WEIGHTS = {"book": 3, "mug": 3, "shirt": 3, "giftcard": 1}
ROUTE_WEIGHTS = {"product": 5, "orders": 1, "checkout": 4}
INTERVAL_S = 0.4
REQUEST_TIMEOUT_S = 200

FLUSH_S = 7
"""Wait for the SDKs, which export spans every 5 s."""


class Outcome(NamedTuple):
    """A request as the client observed it, independent of any instrumentation."""

    start_s: float
    method: str
    path: str
    customer: str
    status: int
    duration_ms: float


class Scenario:
    def __init__(self, shop: Shop) -> None:
        self._shop = shop
        self._random = random.Random(1)
        self._executor = ThreadPoolExecutor(64)
        self._requests: list[Future[Outcome]] = []
        self._start = time.monotonic()

    def play(self) -> list[Outcome]:
        shop = self._shop
        self._traffic("traffic starts", 15)
        self._send("GET", "/report", "acme")
        self._traffic("GET /report hangs", 60)
        self._send("POST", "/refund", "wayne")
        self._traffic("POST /refund starts", 12)
        shop.stop("payments", signal.SIGKILL)
        self._traffic("payments is killed", 15)
        shop.launch("payments", VERSIONS["payments"])
        self._traffic("payments restarts", 68)
        # Traffic pauses, so that the deployment itself causes no errors.
        self._drain()
        shop.stop("orders")
        shop.launch("orders", "1.5.0")
        shop.wait_for("orders")
        self._traffic("orders 1.5.0 replaces 1.4.2", 70)
        return self._drain()

    def _traffic(self, event: str, duration_s: int) -> None:
        print(f"{time.monotonic() - self._start:4.0f} s  {event}", flush=True)
        for _ in range(round(duration_s / INTERVAL_S)):
            self._shop.check()
            customer = self._random.choice(CUSTOMERS)
            match self._choose(ROUTE_WEIGHTS):
                case "product":  # Products 31 and 32 do not exist.
                    self._send(
                        "GET", f"/products/{self._random.randint(1, 32)}", customer
                    )
                case "orders":
                    self._send("GET", "/orders", customer)
                case _:
                    self._send(
                        "POST", f"/checkout?sku={self._choose(SKU_WEIGHTS)}", customer
                    )
            time.sleep(INTERVAL_S)

    def _choose(self, weights: dict[str, int]) -> str:
        return self._random.choices(list(weights), list(weights.values()))[0]

    def _drain(self) -> list[Outcome]:
        outcomes = [request.result() for request in self._requests]
        time.sleep(FLUSH_S)
        return outcomes

    def _send(self, method: str, path: str, customer: str) -> None:
        self._requests.append(
            self._executor.submit(self._request, method, path, customer)
        )

    def _request(self, method: str, path: str, customer: str) -> Outcome:
        start = time.monotonic()
        port = self._shop.ports["storefront"]
        with closing(HTTPConnection(HOST, port, REQUEST_TIMEOUT_S)) as connection:
            connection.request(method, path, headers={"x-customer": customer})
            response = connection.getresponse()
            response.read()
        duration_ms = round((time.monotonic() - start) * 1000, 1)
        start_s = round(start - self._start, 3)
        return Outcome(start_s, method, path, customer, response.status, duration_ms)
