"""Presence is stored by hour, but responds by minute, also after an upgrade."""

import asyncio
import sqlite3
from contextlib import closing
from itertools import combinations
from random import Random

import pytest

from kit.stack.incidents import erase, expire, stored, watched
from kit.stack.recording import Recording
from zerostate.stack.derived.database import _MIGRATIONS, INCIDENTS_FILE, Database
from zerostate.stack.derived.presence import Presence
from zerostate.stack.derived.records import DamagedError


def _row(minute, version="1", environment="production"):
    """Return a row of the table that formats up to 5 have."""
    times_s = minute * 60 + 10.25, minute * 60 + 50.5
    return minute, environment, "web", "", version, *times_s, 2, "", ""


@pytest.fixture(params=[3, 5])
def upgraded(request, tmp_path):
    """Return a function that stores rows in an earlier format, and upgrades them."""

    def upgrade(rows):
        with closing(sqlite3.connect(tmp_path / INCIDENTS_FILE)) as old, old:
            old.executescript(";".join(_MIGRATIONS[: request.param]))
            old.execute(f"pragma user_version = {request.param}")
            old.executemany("insert into presence values (?,?,?,?,?,?,?,?,?,?)", rows)
        presence = Presence(database)
        presence.upgrade()
        assert database.rows("select * from presence") == []
        return presence

    with closing(Database(tmp_path)) as database:
        yield upgrade


def test_queries_select_the_minutes_of_their_range(upgraded):
    random, removed = Random(1), range(110, 130)
    minutes = sorted({59, 60, *random.sample(range(240), 60)})
    rows = [_row(minute, random.choice("12")) for minute in minutes]
    presence = upgraded([*rows, _row(400, environment="staging")])

    presence.remove(removed)

    rows = [each for each in rows if each[0] not in removed]
    times_s = sorted([3_599, 3_600, 3_620, 7_300, *random.sample(range(15_000), 12)])
    for first_s, last_s in combinations(times_s, 2):
        own = [each for each in rows if first_s // 60 <= each[0] <= last_s // 60]
        latest_s = min(own[-1][6], last_s) if own else 0
        assert presence.last_request_s(None, first_s, last_s) == latest_s
        environments = presence.environments(first_s, last_s)
        assert environments == ({"production": latest_s} if own else {})
        assert presence.versions("production", "web", first_s, last_s) == {
            version: (served[0][5], served[-1][6])
            for version in "12"
            if (served := [each for each in own if each[4] == version])
        }
        active = [each[0] for each in rows if each[0] <= last_s // 60]
        assert presence.active_minutes("production", last_s) == active
        services, _ = presence.survey(first_s, last_s)
        assert bool(services) == any(e[6] >= first_s and e[5] < last_s for e in rows)


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (range(120), range(120, 300), [(120, False)]),
        ([*range(70), *range(240, 300)], range(70, 240), [(70, False), (240, True)]),
        ([*range(70), 178], range(70, 300), [(70, False)]),
        (range(300), range(0, 300, 3), []),
    ],
    ids=["deployment", "rollback", "straggler", "side by side"],
)
def test_deployments_are_found_across_hours(upgraded, old, new, expected):
    presence = upgraded([*map(_row, old), *(_row(minute, "2") for minute in new)])

    _, found = presence.survey(0, 18_000)

    minutes = [(int(e["timeUnixNano"]) // (60 * 10**9), e["rollback"]) for e in found]
    assert minutes == expected


def test_deletion_reaches_the_names_in_a_salvaged_hour():
    spans = Recording().serve("web GET", [900])
    old, secret = spans.add("web GET", 0), spans.add("secret GET", 300)

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.body(1_000)
            await expire(stack, [old.trace_id])
            await stack.body(1_100)
            await erase(stack, [secret.trace_id])
            stack.listing.evaluator.data.damage = DamagedError("a page is unreadable")
            await stack.listing.evaluator.erase_deleted()
            return stored(stack)

    assert b"secret" not in asyncio.run(run())
