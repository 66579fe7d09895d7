"""The requests of the specification in README.md."""

from dataclasses import dataclass

TABLE_ROWS = 20
FAILED_EMAILS = 2
RATES_PORT = 9000
DISCONNECTED = "disconnected"
"""The status of a request that the client abandoned on purpose."""
NO_RESPONSE = "no response"


@dataclass(frozen=True)
class Operation:
    count: int
    method: str
    target: str
    grpc_method: str
    disconnect_after_s: float | None = None

    @property
    def route(self) -> str:
        return f"{self.method} {self.target.partition('?')[0]}"


ITEM = Operation(40, "GET", "/items/{id}", "/shop.Shop/GetItem")
ORDERS = Operation(10, "GET", "/orders", "/shop.Shop/ListOrders")
HEALTH = Operation(30, "GET", "/health", "/grpc.health.v1.Health/Check")
UNKNOWN = Operation(7, "GET", "/no/such/{id}", "/shop.Shop/NoSuch")
PAY = Operation(6, "POST", "/pay?order={id}", "/shop.Shop/Pay")
REPORT = Operation(5, "GET", "/report", "/shop.Shop/GetReport")
RATES = Operation(4, "GET", "/rates", "/shop.Shop/GetRates")
SLOW = Operation(3, "GET", "/slow", "/shop.Shop/Slow", disconnect_after_s=0.1)
EMAIL = Operation(8, "POST", "/emails?number={id}", "/shop.Shop/SendEmail")

OPERATIONS = (ITEM, ORDERS, HEALTH, UNKNOWN, PAY, REPORT, RATES, SLOW, EMAIL)
