"""Pattern 1 of the guide: recording the success or failure of an operation.

The first order succeeds and the second fails:

    shop.fill_order
    shop.fill_order ERROR=OutOfStockError

Calling `record_success` does not mask a later exception, because the status is set when
the block exits. Run this script to send both spans to a local stack.
"""  # noqa: INP001  # a standalone script

import time

from zerostate import TelemetryConfig, init_tracer
from zerostate.telemetry.helper import TraceHelper
from zerostate.telemetry.span_attributes import record_count, record_success

tracing = TraceHelper("shop")
STOCK = {"apple": 3}


class OutOfStockError(Exception):
    """An article is out of stock."""


def fill_order(article: str, count: int) -> None:
    """Remove `count` units of `article` from the stock."""
    with tracing.start_span("shop.fill_order") as span:
        record_count(span, count)
        started = time.perf_counter()
        if STOCK.get(article, 0) < count:
            # The span records the status, error.type and stack trace automatically.
            raise OutOfStockError(article)
        STOCK[article] -= count
        record_success(span, duration_ms=(time.perf_counter() - started) * 1000)


def main() -> None:
    """Fill one order, and fail to fill another."""
    fill_order("apple", 2)
    try:
        fill_order("apple", 2)
    except OutOfStockError:
        STOCK["apple"] += 5


if __name__ == "__main__":
    # OTEL_EXPORTER_OTLP_ENDPOINT selects a stack other than the local one.
    config = TelemetryConfig(service_name="shop")
    with init_tracer(config):
        main()
