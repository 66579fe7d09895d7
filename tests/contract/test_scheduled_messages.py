"""Every store reads the same due times from the attributes of messages."""

import numpy as np
import pytest

from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import SpanKind

pytestmark = pytest.mark.parametrize(
    "with_store",
    ["durable", pytest.param("clickhouse", marks=pytest.mark.slow)],
    indirect=True,
)

_NONE = np.inf
_SPANS = (
    (
        SpanKind.CONSUMER,
        {"celery.eta": "2027-01-15T08:59:58.500000+01:00"},
        -1.5,
        _NONE,
    ),
    (SpanKind.CONSUMER, {"celery.eta": "2027-01-15T08:00:00"}, _NONE, _NONE),
    (SpanKind.CONSUMER, {"zerostate.queue.wait_s": 0.25}, -0.25, _NONE),
    (
        SpanKind.CONSUMER,
        {"celery.retry.reason": "Retry in 2.5s: KeyError(1)"},
        _NONE,
        3.5,
    ),
    (
        SpanKind.CONSUMER,
        {"celery.retry.reason": "Retry at 2027-01-15 08:01:00+00:00: KeyError(1)"},
        _NONE,
        60,
    ),
    (SpanKind.PRODUCER, {"messaging.bullmq.job.opts.delay": 1_500}, 1.5, _NONE),
    (SpanKind.PRODUCER, {"celery.countdown": True}, _NONE, _NONE),
    (SpanKind.PRODUCER, {}, _NONE, _NONE),
)


def test_store_reads_the_schedules_of_messages(with_store):
    spans = Recording()
    for number, (kind, facts, *_) in enumerate(_SPANS):
        spans.add("worker job", number / 10**4, 1, kind=kind, facts=facts)

    async def scenario(store):
        await store.write(spans.batch())
        return await store.reader.samples.of_window(T0_NS, T0_NS + 10**10 - 1)

    rows = with_store(scenario).rows

    found = np.column_stack([rows["due_in_s"], rows["retry_in_s"]])
    np.testing.assert_allclose(found, [each[2:] for each in _SPANS], atol=0.01)
