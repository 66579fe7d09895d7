"""Tests of the statistical test that opens a change, on histograms."""

import numpy as np
import pytest

from zerostate.trace_analysis.incidents.detector import alarms as subject
from zerostate.trace_analysis.incidents.measure.scales import OCCURRENCE, TIME
from zerostate.trace_analysis.incidents.measure.summaries import CELL
from zerostate.trace_analysis.incidents.measure.tracks import HIT

_SLOW = subject.Test(TIME, 0.05, 0)
_FAILING = subject.Test(OCCURRENCE, 0.05, 0)


def _timed(times_s, values):
    cells = np.zeros(len(times_s), CELL)
    cells["start_s"], cells["level"] = times_s, TIME.level(values)
    cells["count"] = cells["weight"] = 1
    return cells


def _steps(cells):
    return (cells["start_s"] // 10).astype(np.int64)


def _alarms(cells, test=_SLOW):
    return list(subject.significant_windows(_steps(cells), cells, test))


def _alarm_steps(steps, test=_FAILING):
    """Return the steps with an alarm, given the failures and the size of each step."""
    rows = [
        (10 * step, level, count)
        for step, (hits, size) in enumerate(steps)
        for level, count in ((0, size - hits), (HIT, hits))
        if count
    ]
    cells = np.zeros(len(rows), CELL)
    cells["start_s"], cells["level"], cells["count"] = zip(*rows, strict=True)
    cells["weight"] = cells["count"]
    found = _alarms(cells, test)
    return sorted({int(cells["start_s"][e.window.stop - 1]) // 10 for e in found})


@pytest.mark.parametrize("seed", range(3))
def test_tracks_have_the_same_alarms_together_and_alone(seed):
    rng, parts = np.random.default_rng(seed), []
    for _ in range(120):
        count, length_s = rng.integers(1, 400), rng.choice([30, 300, 3_000])
        values = rng.lognormal(rng.uniform(-6, 0), 0.5, count)
        start, end = np.sort(rng.integers(0, count + 1, 2))
        values[start:end] *= rng.choice([1, 2, 4, 20])
        parts.append(_timed(np.sort(rng.uniform(0, length_s, count)), values))
    tracks = np.repeat(np.arange(len(parts)), [len(each) for each in parts])
    joined = np.concatenate(parts)

    found = subject.significant_tracks(tracks, _steps(joined), joined, _SLOW)

    changed = {track for track, cells in enumerate(parts) if _alarms(cells)}
    assert set(found) == changed
    assert 10 < len(changed) < 100


def test_pool_is_tested_only_once_it_has_a_second_series():
    cells = _timed(np.arange(250), [0.01] * 200 + [1] * 50)
    cells["series"][235] = 1

    alone, pooled = (
        {each.window.stop for each in _alarms(cells, _SLOW._replace(is_pooled=is_pool))}
        for is_pool in (False, True)
    )

    assert (alone, pooled) == ({210, 220, 230, 240, 250}, {240, 250})


def test_heavy_tails_raise_no_alarm_in_a_day():
    rng = np.random.default_rng(1)
    times_s = np.sort(rng.uniform(0, 86_400, 100_000))

    assert _alarms(_timed(times_s, 0.05 * (1 + rng.pareto(1.5, len(times_s))))) == []


@pytest.mark.parametrize(
    ("usual", "hits", "is_alarm"),
    [
        (0, 60, True),
        (0, 40, False),
        (100, 200, True),
        (400, 530, True),
        (400, 440, False),
        (650, 950, True),
    ],
)
def test_share_must_rise_by_a_margin_whatever_it_was(usual, hits, is_alarm):
    found = _alarm_steps([(usual, 1_000)] * 20 + [(hits, 1_000)])

    assert found == ([20] if is_alarm else [])


@pytest.mark.parametrize(
    ("baseline", "last", "is_alarm"),
    [
        ([(0, 10)] * 5, (30, 30), True),
        ([(0, 10)] * 4, (30, 30), False),
        ([(0, 1)] * 10, (300, 300), True),
        ([(0, 1)] * 9, (300, 300), False),
        ([(0, 1_000)] * 20, (3, 3), True),
        ([(0, 1_000)] * 20, (2, 2), False),
        ([(0, 2)] * 20, (4, 4), True),
        ([(0, 2)] * 20, (3, 3), False),
    ],
)
def test_alarm_needs_a_baseline_three_hits_and_evidence(baseline, last, is_alarm):
    assert _alarm_steps([*baseline, last]) == ([len(baseline)] if is_alarm else [])


@pytest.mark.parametrize(("pause", "is_alarm"), [(70, True), (90, False)])
def test_baseline_reaches_back_90_steps(pause, is_alarm):
    steps = [(0, 10)] * 10 + [(0, 0)] * pause + [(30, 30)]

    assert bool(_alarm_steps(steps)) == is_alarm


@pytest.mark.parametrize(("pause", "is_alarm"), [(18, True), (19, False)])
def test_window_spans_fewer_than_40_steps(pause, is_alarm):
    rare = [(1, 1), *[(0, 0)] * pause]

    assert bool(_alarm_steps([(0, 1_000)] * 10 + rare * 3)) == is_alarm


@pytest.mark.parametrize(("bursts", "is_alarm"), [(2, True), (3, False)])
def test_burst_that_keeps_recurring_is_normal(bursts, is_alarm):
    cycle = [(0, 20)] * 19 + [(20, 20)]

    found = _alarm_steps(cycle * (bursts + 1))

    assert (20 * bursts + 19 in found) == is_alarm


@pytest.mark.parametrize(("swing", "is_alarm"), [(0, True), (100, False)])
def test_rise_is_judged_by_the_variation_of_the_baseline(swing, is_alarm):
    swings = np.random.default_rng(1).choice([-swing, swing], 40)
    baseline = [(300 + each, 1_000) for each in swings]

    assert (40 in _alarm_steps([*baseline, (450, 1_000)])) == is_alarm


def test_recurring_bursts_delay_an_outage_but_do_not_hide_it():
    cycle = [(20, 20)] + [(0, 20)] * 19

    found = _alarm_steps(cycle * 4 + [(20, 20)] * 12)

    assert [each for each in found if each >= 80] == list(range(85, 92))


@pytest.mark.parametrize(("usual", "is_alarm"), [(0, True), (400, False)])
def test_rise_below_five_points_must_triple_the_share(usual, is_alarm):
    steps = [(usual, 10_000)] * 20 + [(usual + 300, 10_000)]

    assert bool(_alarm_steps(steps, _FAILING._replace(min_rise=0.005))) == is_alarm


@pytest.mark.parametrize(("hits", "is_alarm"), [(450, False), (550, True)])
def test_rise_beyond_the_largest_drift_needs_no_ratio(hits, is_alarm):
    steps = [(200, 1_000)] * 20 + [(hits, 1_000)]

    assert bool(_alarm_steps(steps, _FAILING._replace(max_drift=0.3))) == is_alarm


def test_alarms_come_only_from_failing_steps_since_the_first_step():
    steps = [(0, 20)] * 20 + [(20, 20)] * 3 + [(0, 20)] * 3

    assert _alarm_steps(steps) == [20, 21, 22]
    assert _alarm_steps(steps, _FAILING._replace(first_step=21)) == [21, 22]


@pytest.mark.parametrize(("time_s", "is_alarm"), [(0.4, False), (40, True)])
def test_few_requests_raise_an_alarm_only_far_above_the_maximum(time_s, is_alarm):
    cells = _timed(np.arange(23) * 10, [0.1] * 20 + [time_s] * 3)

    assert bool(_alarms(cells)) == is_alarm


@pytest.mark.parametrize(
    ("usual_s", "time_s", "is_alarm"),
    [(1, 2.5, True), (1, 1.6, False), (0.005, 0.03, True), (0.005, 0.02, False)],
)
def test_slow_is_twice_the_median_and_20_ms_more(usual_s, time_s, is_alarm):
    cells = _timed(np.arange(230), [usual_s] * 200 + [time_s] * 30)

    assert bool(_alarms(cells)) == is_alarm
