"""Tests of the merging of summaries, and of the bookkeeping of changes."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

from kit.stack.recording import Recording
from kit.stack.traffic import START_S, stored_spans
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.detector.batch import StepBatch
from zerostate.trace_analysis.incidents.detector.progress import acceptance_s, follow
from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    Progress,
    track_hash,
)
from zerostate.trace_analysis.incidents.detector.replay import Position
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.summaries import (
    CELL,
    OTHER_OPERATIONS,
    Summary,
    summarise,
    with_shared_operations,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track


def _charges(spans):
    return charges_of(columns_of(stored_spans(spans.batch())))


def _requests(summary):
    return summary.cells[summary.has_signal(Signal.REQUEST)[summary.cells["series"]]]


def test_coarse_cell_has_the_sums_means_and_extent_of_its_requests():
    spans = Recording().serve("web GET", [5], 0.1).serve("web GET", [65], 0.1)
    spans.add("web GET", 45, 0.11, weight=4)

    first, second = _requests(summarise(_charges(spans)).coarsened(60))

    assert (first["start_s"] - START_S, first["length_s"]) == (5, 40)
    assert (first["count"], first["weight"], second["count"]) == (2, 5, 1)
    assert first["time_s"] == pytest.approx(0.108)


def test_split_and_join_do_not_depend_on_the_order_of_the_parts():
    parts = [
        summarise(_charges(Recording().serve(name, times_s)))
        for name, times_s in (("web GET", [1, 61]), ("api GET", [2, 122]))
    ]

    forward, backward = (
        [(n, e.series, e.cells.tobytes()) for n, e in Summary.join(each).split(60)]
        for each in (parts, parts[::-1])
    )

    assert forward == backward
    assert [sorted({s.service for s in series}) for _, series, _ in forward] == [
        ["api", "web"],
        ["web"],
        ["api"],
    ]


@pytest.mark.parametrize(("count", "is_shared"), [(49, False), (50, True)])
def test_only_rare_operations_among_very_many_share_a_series(count, is_shared):
    spans = Recording().serve("web GET /cart", [1, 2, 3]).serve("api GET /rare", [1])
    for number in range(count):
        spans.add(f"web GET /u{number}", 5)

    charges = with_shared_operations(_charges(spans))

    names = {
        charges.series[code].operation for code in np.unique(charges.rows["series"])
    }
    assert {"GET /cart", "GET /rare"} < names
    assert (OTHER_OPERATIONS in names, "GET /u0" not in names) == (is_shared, is_shared)


def _change(signal=Signal.OWN, effect=Effect.SLOW):
    return Change(
        track=Track(Series("", "web", "GET", signal, "web", "web"), effect),
        step_s=10,
        start_s=100,
        alarm_s=110,
        checkpoints=(Progress(120, 119, 119, 119, weight=20),),
        usual_gap_s=1,
    )


def test_only_a_later_acceptance_of_its_track_applies_to_a_change():
    change = _change()
    name = track_hash(change.track)

    assert acceptance_s(change, {name: [99], "other": [500]}) == np.inf
    assert acceptance_s(change, {name: [99, 700, 500]}) == 500


@pytest.mark.parametrize(
    ("signal", "effect", "status"),
    [
        (Signal.OWN, Effect.SLOW, "became_baseline"),
        (Signal.CALL, Effect.MORE_CALLS, "became_baseline"),
        (Signal.QUEUE, Effect.SLOW, "ongoing"),
        (Signal.OWN, Effect.FAILING, "ongoing"),
        (Signal.OWN, Effect.REJECTING, "ongoing"),
    ],
)
def test_only_slowdowns_are_adopted_after_a_day(signal, effect, status):
    change = replace(_change(signal, effect), level=30, odds=(1, -1), recovery=3)
    cells = np.zeros(1, CELL)
    cells["start_s"], cells["level"], cells["weight"] = 86_500, 30, 1
    history = SimpleNamespace(summary=lambda *_: Summary())
    period = StepBatch(
        step_s=change.step_s, since_s=0, until_s=90_000, history=history, accepted={}
    )

    [followed] = follow(change, cells, period)

    assert followed.progress.status == status


def test_change_is_rewound_to_its_last_checkpoint():
    later = [Progress(at, at, at, at) for at in range(130, 1_310, 10)]
    change = _change().continued(later)

    assert [each.at_s for each in change.checkpoints] == [120, 600, 1_200, 1_300]
    assert change.rewound(1_300) == change
    assert change.rewound(1_200) == replace(change, checkpoints=change.checkpoints[:3])
    assert (change.rewound(599), change.rewound(119)) == (_change(), None)


def test_stale_periods_merge_within_a_step_of_the_coarser_resolutions():
    position = Position()

    position.invalidate([(1_000, 1_060), (0, 600), (60, 120)], finer_s=10)

    apart, merged = [(0, 600), (1_000, 1_060)], [(0, 1_060)]
    assert position.stale == {60: apart, 600: merged, 3_600: merged}
