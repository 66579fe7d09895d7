"""Tests of incidents that an operator accepts as normal."""

import asyncio

import pytest

from kit.stack.incidents import brief, briefs, watched
from kit.stack.recording import Recording
from zerostate.errors import InvalidQueryError
from zerostate.stack.derived.database import INCIDENTS_FILE

_OUTAGE = ("mysql", "recovered", 100, 138, 20, 20)


def _queries(fields_at, times_s, name="web GET"):
    """Return a recording of queries, and the id of each one's trace by its time."""
    spans = Recording()
    return spans, {
        at: spans.query(name, at, **fields_at(at)).trace_id for at in times_s
    }


def _outage(name="web GET", error="refused"):
    return _queries(
        lambda at: {"error": error} if 100 <= at < 140 else {}, range(0, 200, 2), name
    )


@pytest.mark.parametrize("fault", [{"time_s": 0.4}, {"error": "refused"}])
def test_accepted_incident_becomes_the_baseline_also_after_a_restart(fault):
    spans, _ = _queries(lambda at: fault if at >= 600 else {}, range(0, 3_000, 10))

    async def run():
        async with watched(spans.batch(end_s=905)) as stack:
            [incident] = await stack.incidents(905)
            await stack.listing.accept(incident["id"])
            await stack.store.write(spans.batch(905))
            [later] = await stack.incidents(3_000)
            assert brief(later)[:5] == ("mysql", "became_baseline", 600, 900, 31)
            assert later["id"] == incident["id"]
            stack.listing.evaluator.data.close()
            (stack.directory / INCIDENTS_FILE).unlink()
            stack.restart()
            assert await stack.incidents() == [later]

    asyncio.run(run())


def test_accept_returns_the_ended_incident():
    spans, _ = _outage()

    async def run():
        async with watched(spans.batch(end_s=135)) as stack:
            [incident] = await stack.incidents(135)
            accepted = await stack.listing.accept(incident["id"])
            assert accepted["status"] == "became_baseline"

    asyncio.run(run())


def test_acceptance_covers_neither_other_incidents_nor_a_worse_fault():
    def fields_at(at):
        return {"time_s": 0.01 if at < 300 else 0.4 if at < 900 else 4}

    spans, _ = _queries(fields_at, range(0, 1_000, 5))
    for at in range(0, 1_000, 5):
        spans.add("shop GET", at, error="KeyError" if at >= 320 else None)

    async def run():
        async with watched(spans.batch(end_s=398)) as stack:
            first, _ = await stack.incidents(398)
            await stack.listing.accept(first["id"])
            await stack.store.write(spans.batch(398))
            assert [each[:3] for each in briefs(await stack.incidents(1_000))] == [
                ("mysql", "became_baseline", 300),
                ("shop", "ongoing", 320),
                ("mysql", "ongoing", 900),
            ]

    asyncio.run(run())


def test_accepted_silences_end_one_after_the_other():
    spans = Recording().serve("shop GET /item", range(0, 900, 5))
    spans.serve("web GET /cart", range(0, 300, 2)).serve("api GET", range(0, 500, 2))

    async def run():
        async with watched(spans.batch()) as stack:
            for now_s, incident in zip(
                (900, 910), await stack.incidents(900), strict=True
            ):
                stack.clock.now_s = now_s
                await stack.listing.accept(incident["id"])
            stack.listing.evaluator.data.close()
            (stack.directory / INCIDENTS_FILE).unlink()
            stack.restart()
            assert [each[:4] for each in briefs(await stack.incidents(930))] == [
                ("web", "became_baseline", 298, 900),
                ("api", "became_baseline", 498, 910),
            ]

    asyncio.run(run())


def test_only_a_known_open_incident_can_be_accepted():
    async def run():
        async with watched(_outage()[0].batch()) as stack:
            [incident] = await stack.incidents(200)
            assert await stack.listing.accept("0" * 16) is None
            with pytest.raises(InvalidQueryError, match="has already ended"):
                await stack.listing.accept(incident["id"])

    asyncio.run(run())
