"""The stored histograms of requests keep their exact and latest counts."""

import asyncio
from unittest.mock import patch

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from unit.stack.requests.test_stored_requests import _settle, _totals
from zerostate.stack.derived.request_counts import Histogram, Key, RequestCounts, View
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.aggregates.span_metrics import Durations, Exemplar
from zerostate.trace_analysis.reading.requests import Outcome, Work

_KEY = Key(
    service="api",
    namespace="",
    environment="",
    version="",
    name="GET /",
    kind=SpanKind.SERVER,
    has_error_status=False,
    views=View.SERVICE,
    work=Work.SERVED,
    outcome=Outcome.SUCCEEDED,
    is_estimate=False,
)


@pytest.mark.parametrize("weight", [1.5, 255, 256, 2**16, 2**32 - 1, 2**32])
def test_packing_preserves_large_and_fractional_weights(weight):
    durations = Durations(1_000, (10, 20), (1, weight))
    histogram = Histogram(60, _KEY, durations, Exemplar(5, bytes(16), bytes(8)))

    packed = RequestCounts.of_histograms([histogram]).pack()

    assert list(RequestCounts.unpack(packed).histograms()) == [histogram]


def test_reading_that_finishes_after_a_newer_one_is_ignored():
    spans = Recording().serve("api GET /", (0, 30))

    async def run():
        async with watched(spans.batch(end_s=20)) as stack:
            requests = stack.analyses.requests
            with patch.object(requests, "offer", wraps=requests.offer) as offer:
                assert await _totals(stack) == (1, 0)
            await stack.store.write(spans.batch(first_s=20))
            await _settle(stack)
            requests.offer(*offer.call_args.args)
            assert await _totals(stack) == (2, 0)

    asyncio.run(run())
