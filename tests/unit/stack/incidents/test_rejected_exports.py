"""Spans that are lost during an overload cause no incident, but a real fault does."""

import asyncio

from kit.stack.incidents import causes, watched
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.stack.derived.records import DamagedError
from zerostate.stack.otlp import SpanKind

START_S, END_S = 600, 780
CALLEE = (("server.address", "stock.internal"), ("http.request.method", "GET"))


def _traffic(*, has_outage):
    """Every fifth request fails in the callee, which loses most spans from `START_S` on."""
    shop, stock = [], []
    for number in range(1, 2 * END_S):
        is_late = number >= 2 * START_S
        error = number % 5 == 0 or (is_late and has_outage)
        own = {"start_ms": number * 500, "duration_ms": 10, "error": error}
        shop += [
            span(number, 1, "GET /cart", kind=SpanKind.SERVER, **own),
            span(
                number,
                2,
                "GET",
                parent=1,
                kind=SpanKind.CLIENT,
                attributes=CALLEE,
                **own,
            ),
        ]
        if not is_late or (number % 7 == 0 and not has_outage):
            stock.append(
                span(number, 3, "GET /", parent=2, kind=SpanKind.SERVER, **own)
            )
    return batch(of_service("shop", *shop), of_service("stock", *stock))


def _bodies(overload_s, *, has_outage=False):
    """Return the incidents before and after a restart."""

    async def run():
        async with watched(_traffic(has_outage=has_outage)) as stack:
            times_s = tuple(T0_NS / 1e9 + each for each in overload_s)
            stack.analyses.data.sources.rejections_s.append(times_s)
            first = await stack.body(END_S)
            stack.restart()
            late = span(10**6, 1, "GET /cart", kind=SpanKind.SERVER, start_ms=700_000)
            await stack.store.write(batch(of_service("shop", late)))
            return first, await stack.body(END_S + 1)

    return asyncio.run(run())


def test_lost_spans_are_held_during_an_overload():
    for body in _bodies((START_S, END_S)):
        assert body["incidents"] == []
        assert "overload" in {each["rule"] for each in body["holds"]}


def test_change_that_outlasts_the_overload_is_an_incident():
    assert _bodies((START_S, START_S + 20))[0]["incidents"]


def test_change_that_precedes_the_overload_is_an_incident():
    assert _bodies((START_S + 90, END_S))[0]["incidents"]


def test_outage_of_a_callee_is_reported_during_an_overload():
    [incident] = _bodies((START_S, END_S), has_outage=True)[0]["incidents"]

    assert causes(incident)[0].startswith("stock")
    assert incident["failedRequests"] >= 2 * (END_S - START_S)


def test_overloads_are_remembered_after_a_restart():
    earlier_s, extended_s, later_s = (10.5, 20.0), (10.5, 30.0), (500.0, 510.0)

    async def run():
        async with watched(batch(of_service("shop", span(1, 1)))) as stack:
            for period_s in (earlier_s, extended_s):
                stack.analyses.data.sources.rejections_s[:] = [period_s]
                await stack.body(END_S)
            stack.restart()
            # Exports may be rejected before the first round has loaded the database.
            stack.analyses.data.sources.rejections_s.append(later_s)
            await stack.body()
            assert stack.analyses.data.sources.rejections_s == [extended_s, later_s]

            stack.restart()
            stack.analyses.data.sources.rejections_s.append((500.0, 520.0))
            await stack.body()
            return stack.analyses.data.sources.rejections_s

    assert asyncio.run(run()) == [extended_s, (500.0, 520.0)]


def test_overloads_are_copied_to_a_rebuilt_database():
    async def run():
        async with watched(batch(of_service("shop", span(1, 1)))) as stack:
            stack.analyses.data.sources.rejections_s.append((10.5, 20.0))
            await stack.body(END_S)
            # The row cannot be salvaged from the damaged file.
            stack.analyses.data.database.update_records(
                "rejections", {"10.5": 20.0}, {}
            )
            stack.analyses.data.damage = DamagedError("malformed")
            await stack.body()
            # Closing would otherwise store it again.
            stack.analyses.data.sources.rejections_s.clear()
            stack.restart()
            await stack.body()
            return stack.analyses.data.sources.rejections_s

    assert asyncio.run(run()) == [(10.5, 20.0)]


def test_newest_overloads_are_stored_at_shutdown():
    periods_s = [(float(at_s), at_s + 0.5) for at_s in range(150)]

    async def run():
        async with watched(batch(of_service("shop", span(1, 1)))) as stack:
            for part_s in (periods_s[:75], periods_s[75:]):
                stack.analyses.data.sources.rejections_s.extend(part_s)
                stack.restart()
            await stack.body(END_S)
            return stack.analyses.data.sources.rejections_s

    assert asyncio.run(run()) == periods_s[-100:]
