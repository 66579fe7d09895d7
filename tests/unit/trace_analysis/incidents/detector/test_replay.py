"""Tests of which periods are evaluated again after a change of the summaries."""

import asyncio

from kit.stack.incidents import briefs, watched, without_ids
from kit.stack.recording import Recording
from zerostate.trace_analysis.incidents.detector.replay import Position


def test_stale_periods_are_merged_if_they_are_within_a_step():
    position = Position()

    position.invalidate([(300, 360), (0, 120)])
    position.invalidate(iter([(10, 20), (150, 180)]))

    assert position.stale == {
        10: [(0, 120), (150, 180), (300, 360)],
        60: [(0, 180), (300, 360)],
        600: [(0, 360)],
        3_600: [(0, 360)],
    }


def test_resolution_invalidates_only_the_coarser_ones():
    position = Position()

    position.invalidate([(0, 60)], 60)

    assert position.stale == {600: [(0, 60)], 3_600: [(0, 60)]}


def test_change_that_late_spans_reveal_replaces_a_coarser_one_hours_later():
    spans = Recording().serve("web GET", range(0, 600, 10), 0.1)
    spans.serve("web GET", range(600, 18_000, 10), 0.25)
    # After this pause, only the steps of a minute have a baseline.
    spans.serve("web GET", range(19_000, 20_000, 10), 2)

    async def run():
        async with watched(spans.batch(600)) as stack:
            early = await stack.incidents(20_000)
            await stack.store.write(spans.batch(end_s=600))
            return early, await stack.incidents(20_001)

    early, late = asyncio.run(run())

    assert [each.start_s for each in briefs(early)] == [19_000]
    assert briefs(late) == [("web", "ongoing", 600, None, 1_840, 0)]
    assert without_ids(late) == without_ids(spans.incidents(20_001))
    assert late[0]["id"] == early[0]["id"]


def test_earlier_days_that_arrive_later_make_a_nightly_slowdown_usual():
    day_s, spans = 86_400, Recording()
    for day in range(3):
        for at in range(0, 500, 5):
            spans.add("web GET", day * day_s + at, 0.4 if 300 <= at < 400 else 0.01)

    async def run():
        async with watched(spans.batch(2 * day_s)) as stack:
            alone = await stack.incidents(5 * day_s)
            await stack.store.write(spans.batch(end_s=2 * day_s))
            return alone, await stack.incidents()

    alone, complete = asyncio.run(run())

    assert [each.start_s // day_s for each in briefs(alone)] == [2]
    assert [each.start_s // day_s for each in briefs(complete)] == [0, 1]
