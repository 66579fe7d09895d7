"""The cost of deciding holds does not grow with the services of one outage."""

import asyncio

from kit.stack.incidents import watched
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.incidents import stored_holds
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.detector.traffic import Traffic


def _service(number):
    """Return two requests per second, which end `number` seconds after ten minutes."""
    spans = [
        span(number * 10**4 + at, 1, "GET /", kind=SpanKind.SERVER, start_ms=at * 500)
        for at in range(1, 2 * (600 + number))
    ]
    return of_service(f"service-{number}", *spans)


def _reads(monkeypatch, service_count):
    reads = []

    def counted(summary):
        reads.append(len(summary.cells))
        return Traffic(summary)

    async def run():
        services = map(_service, range(1, service_count + 1))
        async with watched(batch(*services)) as stack:
            return await stack.body(1_200)

    monkeypatch.setattr(stored_holds, "Traffic", counted)
    held = {each["service"] for each in asyncio.run(run())["holds"]}
    assert len(held) == service_count
    return len(reads)


def test_services_that_stop_in_one_minute_share_their_reads(monkeypatch):
    assert _reads(monkeypatch, 6) == _reads(monkeypatch, 2)


def test_shared_read_includes_the_minutes_that_a_range_cuts():
    t0_s = T0_NS // 10**9

    async def run():
        async with watched(batch(_service(1))) as stack:
            await stack.body(1_200)
            past = stored_holds._Past(stack.listing.evaluator._state.summariser)
            return past._traffic(10, t0_s + 70, t0_s + 130).cells["start_s"] - t0_s

    assert set(range(70, 130, 10)) <= set(asyncio.run(run()).tolist())
