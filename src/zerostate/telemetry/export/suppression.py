"""Suppression of instrumentation during exports, which would generate more spans."""

from collections.abc import Callable

from opentelemetry.context import (
    _SUPPRESS_INSTRUMENTATION_KEY,
    attach,
    detach,
    set_value,
)


def run_suppressed(work: Callable[[], None]) -> None:
    token = attach(set_value(_SUPPRESS_INSTRUMENTATION_KEY, True))
    try:
        work()
    finally:
        detach(token)
