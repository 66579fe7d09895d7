"""Tests of the hold that distinguishes a finished batch of jobs from a dead worker."""

import pytest

from kit.stack.incidents import body_of, brief, causes
from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind

_HOUR_S = 3_600


def _is_held(body):
    return any(e["active"] and e["rule"] == "usual_pause" for e in body["holds"])


def _with_shop(spans, times_s):
    return spans.serve("shop GET /item", times_s)


@pytest.mark.parametrize(
    ("times_s", "kind", "count"),
    [
        (range(1_800, 3_000, 5), SpanKind.INTERNAL, 0),
        ([*range(0, 1_800, 200), *range(1_800, 3_000, 5)], SpanKind.INTERNAL, 0),
        (range(0, 3_000, 5), SpanKind.INTERNAL, 1),
        (range(1_800, 3_000, 5), SpanKind.SERVER, 1),
    ],
    ids=["batch", "batch after rare jobs", "continuous jobs", "requests"],
)
def test_batch_of_jobs_that_finishes_is_no_incident(times_s, kind, count):
    spans = Recording().serve("web export", times_s, kind=kind)

    body = body_of(_with_shop(spans, range(0, 3_300, 5)).batch(), now_s=3_300)

    assert len(body["incidents"]) == count
    assert _is_held(body) == (count == 0)


def test_repeated_batches_are_no_incident():
    times_s = [at for first in (600, 1_500, 2_400) for at in range(first, first + 400)]
    spans = Recording().serve("web export", times_s, kind=SpanKind.INTERNAL)

    assert _with_shop(spans, range(0, 3_300, 5)).incidents(3_300) == []


@pytest.mark.parametrize(("length_s", "count"), [(120, 0), (600, 1)])
def test_batch_at_the_start_of_the_data_does_not_make_all_later_ones_outages(
    length_s, count
):
    firsts_s = range(0, 15_000, 3_600)
    times_s = [at for first in firsts_s for at in range(first, first + length_s, 3)]
    spans = Recording().serve("web export", times_s, kind=SpanKind.INTERNAL)

    found = _with_shop(spans, range(0, 16_000, 5)).incidents(16_000)

    assert sum("hold" not in each for each in found) == count


def test_earlier_outage_does_not_make_continuous_jobs_a_batch():
    times_s = [*range(0, 1_200, 5), *range(1_800, 3_000, 5)]
    spans = Recording().serve("web export", times_s, kind=SpanKind.INTERNAL)

    found = _with_shop(spans, range(0, 3_300, 5)).incidents(3_300)

    assert [brief(each).start_s for each in found] == [1_195, 2_995]


def _after_runs(*runs_h, every_s=None):
    """Return the notified outages and whether a batch has ended, 3 h after the last run.

    A run is given by its first and last hour. Hour 0 is 08:00 on a Friday. A further
    job runs at intervals of `every_s`.
    """
    runs_s = [(int(first * _HOUR_S), int(last * _HOUR_S)) for first, last in runs_h]
    times_s = [at for run in runs_s for at in range(*run, 15)]
    now_s = runs_s[-1][1] + 3 * _HOUR_S
    if every_s:
        times_s = sorted([*times_s, *range(runs_s[0][0] + 7, now_s, every_s)])
    spans = Recording().serve("web export", times_s, kind=SpanKind.INTERNAL)
    _with_shop(spans, range(runs_s[0][0] - _HOUR_S, now_s, 60))
    body = body_of(spans.batch(end_s=now_s), now_s=now_s)
    outages = [
        causes(each)[0]
        for each in body["incidents"]
        if each["status"] == "ongoing" and "hold" not in each
    ]
    return outages, _is_held(body)


_OFFICE_DAYS_H = [(-47, -39), (-23, -15)]


def test_worker_that_usually_runs_all_day_is_reported_if_it_dies_in_the_morning():
    assert _after_runs(*_OFFICE_DAYS_H, (1, 2)) == (["web"], False)


def test_stray_jobs_at_night_do_not_make_a_worker_a_batch():
    runs_h = sorted([*_OFFICE_DAYS_H, (-12, -11.99), (-6, -5.99), (1, 2)])

    assert _after_runs(*runs_h) == (["web"], False)


def test_continuous_worker_is_reported_if_it_dies_after_a_long_outage():
    assert _after_runs((-20, -5), (0, 1)) == (["web"], False)


@pytest.mark.parametrize(
    "earlier_h",
    [
        [(-47, -44.5), (-23, -20.5)],
        [(-71, -67.5), (-59, -55.5), (-47, -44.25), (-35, -32.25), (-23, -20.25)],
    ],
    ids=["longer batches", "mostly batches"],
)
def test_run_may_be_a_batch_if_earlier_ones_were(earlier_h):
    assert _after_runs(*earlier_h, (1, 2)) == ([], True)


def test_worker_is_reported_if_it_dies_while_it_drains_a_backlog():
    times_s = [*range(-20 * _HOUR_S, -5 * _HOUR_S, 20), *range(0, 1_800, 5)]
    spans = Recording().serve("web export", times_s, kind=SpanKind.INTERNAL)

    found = _with_shop(spans, range(-20 * _HOUR_S, 3_600, 20)).incidents(3_600)

    assert brief(found[-1])[:3] == ("web", "ongoing", 1_795)


def test_periodic_job_does_not_join_batches_into_one_run():
    runs_h = [(-23, -22.5), (1, 1.5)]

    assert _after_runs(*runs_h, every_s=300)[0] == []


@pytest.mark.parametrize("first_s", [-13 * _HOUR_S, -_HOUR_S])
def test_restart_of_all_services_does_not_make_a_worker_a_batch(first_s):
    def running_s(end_s, every_s):
        return [*range(first_s, 200, every_s), *range(400, end_s, every_s)]

    spans = Recording().serve("web export", running_s(3_600, 5), kind=SpanKind.INTERNAL)

    found = _with_shop(spans, running_s(4_500, 10)).incidents(4_500)

    assert [brief(each).start_s for each in found] == [3_595]
