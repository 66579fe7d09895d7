"""The views of derived data while `incidents.db` accepts no writes."""

import asyncio

import pytest

from kit.stack.incidents import watched
from kit.stack.spans import T0_NS
from unit.stack.incidents.test_evaluator import _outage, _queries


def _refuse_writes(database):
    for (table,) in database.rows("select name from sqlite_master where type='table'"):
        database.rows(
            f"create temp trigger full_{table} before insert on {table}"
            " begin select zeroblob(2e9); end"
        )


@pytest.mark.parametrize("restarts", [False, True])
def test_stored_incidents_and_queries_are_shown_as_incomplete(restarts):
    first = T0_NS // 60_000_000_000

    async def run():
        async with watched(_outage()[0].batch()) as stack:
            [incident] = await stack.incidents(400)
            await stack.store.write(_queries(lambda _: {}, [390])[0].batch())
            if restarts:
                stack.restart()
            _refuse_writes(stack.analyses.data.database)
            body = await stack.listing.incidents((T0_NS, stack.clock.wall_ns()))
            assert [each["id"] for each in body["incidents"]] == [incident["id"]]
            assert body["state"] == "failed"
            counts, is_complete = await stack.analyses.statements.counts(
                range(first, first + 10), 1, None, waits=True
            )
            assert len(counts.rows)
            assert not is_complete

    asyncio.run(run())
