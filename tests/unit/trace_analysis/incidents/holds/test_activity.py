"""Tests of how long a pause may last, given the earlier runs."""

import pytest

from zerostate.trace_analysis.incidents.holds.activity import Activity, Interval

_MONDAY_S = 1_736_121_600


def _until(*runs):
    """Return the day and the hour at which a pause is overdue, or None if it is unusual.

    A run is its day, counted from a Monday, and its first and last hour.
    """
    intervals = [
        Interval(*(_MONDAY_S + (24 * day + hour) * 3_600 for hour in hours))
        for day, *hours in runs
    ]
    ends_s = [each.until_s for each in Activity(intervals).forecasts()]
    return divmod((max(ends_s) - _MONDAY_S) / 3_600, 24) if ends_s else None


def _office(*days):
    return [(day, 9, 17) for day in days]


@pytest.mark.parametrize(
    ("days", "morning"),
    [
        ([0, 1], 2),
        ([3, 4], 7),
        ([3, 4, 7], 8),
        ([5, 7, 8, 9, 10, 11], 12),
    ],
    ids=["night", "first weekend", "after a weekend", "open on Saturdays"],
)
def test_night_lasts_until_the_next_working_morning(days, morning):
    day, hour = _until(*_office(*days))

    assert day == morning
    assert hour >= 9


def test_nights_do_not_excuse_a_stop_before_closing_time():
    assert _until(*_office(0, 1), (2, 9, 16.5)) is None


@pytest.mark.parametrize(("day", "is_usual"), [(0, True), (2, False)])
def test_single_early_closing_is_usual_only_a_week_later(day, is_usual):
    runs = [(each, 8, 13 if each == day else 17) for each in range(5)]

    assert bool(_until(*runs, (7, 8, 13))) is is_usual


def test_stray_visit_does_not_shorten_a_night():
    assert _until((0, 9, 17), (0, 22, 22.1), (1, 9, 17)) == (2, 11)


def test_daily_batch_may_finish_early_and_skip_the_weekend():
    assert _until((2, 15, 17), (3, 15, 17), (4, 15, 16)) == (7, 18)


@pytest.mark.parametrize(
    ("hour", "outages", "gap_s"),
    [(25, [], 3_600), (38, [], 300), (25, [Interval(600, 1_800)], 0)],
    ids=["night", "afternoon", "after outages"],
)
def test_gaps_of_quiet_hours_excuse_a_long_one_only_then(hour, outages, gap_s):
    visits = [Interval(at_s, at_s + 600) for at_s in (0, 1_800, 3_600)]
    activity = Activity([*visits, Interval(5_400, hour * 3_600)])

    assert activity.chance_gap_s(100, outages) == gap_s
