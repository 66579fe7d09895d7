"""The attributes that show when a message is due.

This is the part of the table in `conventions` that only `schedules` reads.
"""

from typing import Final

from zerostate.trace_analysis.reading.tables.conventions import (
    QUEUE_WAIT_S,
    RETRY_REASON,
)

DUE_TIMES: Final = {
    "celery.eta": 1,
    "messaging.rocketmq.message.delivery_timestamp": 1e-3,
    # A scheduled message is enqueued when it is due.
    "messaging.servicebus.message.enqueued_time": 1,
    "azure.servicebus.message.enqueued_time": 1,
}
"""The seconds in a unit of each Unix time. A value may also be a time in ISO 8601.

OpenTelemetry's Celery instrumentation records a countdown as such a time, and only on the consumer.
"""

DELAYS: Final = {
    "celery.countdown": 1,
    "messaging.bullmq.job.opts.delay": 1e-3,
    "messaging.bullmq.job.delay": 1e-3,
}
"""The seconds in a unit of each delay, which counts from the start of a producer span."""

RETRY_TIME: Final = r"Retry (?:in ([0-9.]+)s|at (\S+ [0-9]\S*?))(?:: |$)"
"""Captures the delay or the time of the next attempt in a `RETRY_REASON`."""

NUMBER_KEYS: Final = (*DUE_TIMES, *DELAYS, QUEUE_WAIT_S)
"""The attributes that may be floating-point numbers."""

SCHEDULE_KEYS: Final = (*NUMBER_KEYS, *RETRY_REASON)
