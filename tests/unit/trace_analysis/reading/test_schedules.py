"""The times at which messages and retries are due."""

import math

import pytest

from zerostate.trace_analysis.reading.schedules import UNSCHEDULED, schedule_of
from zerostate.trace_analysis.reading.span_kind import Kind

START_S = 1_800_000_000
IN_A_MINUTE = "2027-01-15 08:01:00+00:00"


def schedule(kind, attributes):
    return schedule_of(kind, attributes, START_S * 10**9, 2 * 10**9)


@pytest.mark.parametrize(
    ("kind", "key", "value", "due_in_s"),
    [
        (Kind.CONSUMER, "celery.eta", IN_A_MINUTE, 60),
        (Kind.CONSUMER, "celery.eta", str(START_S + 60), 60),
        (Kind.PRODUCER, "messaging.rocketmq.message.delivery_timestamp", (START_S + 60) * 1000, 60),
        (Kind.CONSUMER, "messaging.servicebus.message.enqueued_time", START_S - 5, -5),
        (Kind.CONSUMER, "azure.servicebus.message.enqueued_time", START_S - 5, -5),
        (Kind.PRODUCER, "celery.countdown", 1.5, 1.5),
        (Kind.PRODUCER, "celery.countdown", 10**9 - 1, 10**9 - 1),
        (Kind.PRODUCER, "messaging.bullmq.job.opts.delay", 3000, 3),
        (Kind.PRODUCER, "messaging.bullmq.job.delay", 3000, 3),
        (Kind.CONSUMER, "zerostate.queue.wait_s", 4, -4),
    ],
)  # fmt: skip
def test_due_time_is_an_offset_from_the_start(kind, key, value, due_in_s):
    assert schedule(kind, {key: value}) == (pytest.approx(due_in_s, abs=1e-3), math.inf)


def test_due_time_takes_precedence_over_a_delay():
    attributes = {"celery.eta": IN_A_MINUTE, "celery.countdown": 5}

    assert schedule(Kind.PRODUCER, attributes).due_in_s == 60


@pytest.mark.parametrize(
    ("reason", "retry_in_s"),
    [("Retry in 5s: Boom()", 7), (f"Retry at {IN_A_MINUTE}", 60)],
)
def test_delay_of_a_retry_counts_from_the_end_of_the_span(reason, retry_in_s):
    read = schedule(Kind.CONSUMER, {"celery.retry.reason": reason})

    assert read == (math.inf, retry_in_s)


@pytest.mark.parametrize(
    ("kind", "attributes"),
    [
        (Kind.SERVER, {"celery.eta": IN_A_MINUTE}),
        (Kind.CONSUMER, {"celery.countdown": 5}),
        (Kind.CONSUMER, {"celery.eta": "2027-01-15 08:01:00"}),
        (Kind.CONSUMER, {"celery.eta": "at 8:00"}),
        (Kind.CONSUMER, {"celery.eta": START_S * 1000}),
        *((Kind.PRODUCER, {"celery.countdown": v}) for v in (True, "soon", [5], 10**9)),
    ],
)
def test_malformed_or_misplaced_time_is_ignored(kind, attributes):
    assert schedule(kind, attributes) == UNSCHEDULED
