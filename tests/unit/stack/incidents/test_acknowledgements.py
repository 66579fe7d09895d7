"""Tests of the acknowledgement of incidents."""

import asyncio

import pytest

from kit.stack.incidents import seconds, watched
from kit.stack.recording import Recording
from zerostate.errors import InvalidQueryError
from zerostate.stack.triage.store import TriageStore

_SECTION = "acknowledged_incidents"


def _outages(*periods_s):
    spans = Recording()
    for at in range(0, 900, 2):
        fails = any(start <= at < end for start, end in periods_s)
        spans.query("web GET", at, **({"error": "refused"} if fails else {}))
    return spans


def test_acknowledgement_survives_a_restart_and_can_be_withdrawn():
    async def run():
        async with watched(_outages((100, 200)).batch(end_s=150)) as stack:
            [incident] = await stack.incidents(150)
            assert "acknowledgement" not in incident
            taken = await stack.listing.acknowledge(incident["id"], "anna")
            assert taken["acknowledgement"]["by"] == "anna"
            assert seconds(taken["acknowledgement"]["timeUnixNano"]) == 150
            stack.restart()
            assert await stack.incidents() == [taken]
            await stack.listing.acknowledge(incident["id"], None)
            assert await stack.incidents() == [incident]

    asyncio.run(run())


def test_acknowledgement_under_an_earlier_id_applies_and_can_be_withdrawn():
    async def run():
        async with watched(_outages((100, 200)).batch(end_s=150)) as stack:
            [incident] = await stack.incidents(150)
            key = incident["id"]
            await stack.listing.acknowledge(key, "anna")
            earlier = f"{int(key[:8], 16) - 10:08x}{key[8:]}"
            await TriageStore(stack.directory).update(
                _SECTION, lambda entries: entries.update({earlier: entries.pop(key)})
            )
            stack.restart()
            [revised] = await stack.incidents()
            assert revised["acknowledgement"]["by"] == "anna"
            assert await stack.listing.acknowledge(key, None) == incident

    asyncio.run(run())


def test_acknowledgement_ends_with_the_incident_and_spares_its_recurrence():
    spans = _outages((100, 160), (400, 500))

    async def run():
        async with watched(spans.batch(end_s=150)) as stack:
            [incident] = await stack.incidents(150)
            await stack.listing.acknowledge(incident["id"], "anna")
            await stack.store.write(spans.batch(150, 350))
            [ended] = await stack.incidents(350)
            assert (ended["status"], "acknowledgement" in ended) == ("recovered", False)
            with pytest.raises(InvalidQueryError, match="has already ended"):
                await stack.listing.acknowledge(incident["id"], "anna")
            await stack.store.write(spans.batch(350, 460))
            [again] = await stack.incidents(460)
            assert (again["id"], again["status"]) == (incident["id"], "ongoing")
            assert "acknowledgement" not in again

    asyncio.run(run())
