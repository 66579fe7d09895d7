"""The matching of reports and notifications with labels, and the table of scores."""

import re
from dataclasses import replace

import pytest

from benchmarks.accuracy.matching import (
    Notification,
    Report,
    score_notifications,
    score_reports,
)
from benchmarks.accuracy.recordings import BenignEvent, Fault, Recording
from benchmarks.accuracy.tables import Mode, Result, detail_lines, score_table
from benchmarks.accuracy.virtual_stack import claim_of

LOCK = Fault(
    description="A lock.",
    earliest_s=1000,
    start_s=1000,
    end_s=1100,
    cause=re.compile("postgres"),
    reason=re.compile("lock"),
)
BENIGN = [
    BenignEvent("accidental: a busy host", 2000, 2050),
    BenignEvent("A release", 3000, 3050),
]


def recording(*faults):
    return Recording(
        name="shop", faults=list(faults), benign=BENIGN, files=[], arrivals_s={}
    )


def report(start_s=1000, end_s=1100, cause="postgresql", summary="lock"):
    return Report(f"{cause}-{start_s}", start_s, end_s, cause, summary)


def sent(start_s, event="opened", **fields):
    return Notification(event, start_s + 30, report(start_s, start_s, **fields))


@pytest.mark.parametrize(
    ("fault", "start_s", "end_s", "is_timely"),
    [
        (LOCK, 980, 1100, True),
        (LOCK, 979, 1100, False),
        (LOCK, 1060, 1160, True),
        (LOCK, 1061, 1100, False),
        (LOCK, 1000, 1161, False),
        (replace(LOCK, earliest_s=900), 880, 1100, True),
        (replace(LOCK, end_s=1010), 1011, 1020, False),
    ],
)
def test_report_is_extra_unless_it_is_timely(fault, start_s, end_s, is_timely):
    score = score_reports(recording(fault), [report(start_s, end_s)])

    assert (score.matches[0].report is not None) == is_timely
    assert bool(score.extra_reports) != is_timely


@pytest.mark.parametrize(
    ("found", "verdict"),
    [
        (report(), "right"),
        (report(summary="lock".rjust(400)), "right"),
        (report(summary="lock".rjust(401)), "no reason"),
        (report(cause="web"), "wrong place"),
        (report(start_s=0), "missed"),
    ],
)
def test_reason_counts_only_with_the_right_time_and_place(found, verdict):
    score = score_reports(recording(LOCK), [found])

    _, line, *_ = detail_lines(Result("shop", Mode.IMPORTED, score))
    assert line.strip().startswith(verdict)
    assert score.matches[0].has_reason == (verdict == "right")


@pytest.mark.parametrize(
    ("seen", "counted", "cell"),
    [
        (100, 95, "1/1"),
        (100, 106, "0/1"),
        (0, 1, "1/1"),
        (0, 2, "0/1"),
        (0, None, "0/1"),
        (None, 5, "-"),
    ],
)
def test_count_may_differ_by_five_percent_or_one_request(seen, counted, cell):
    fault = replace(LOCK, failed_requests=seen)
    missed = replace(fault, earliest_s=5000, start_s=5000, end_s=5100)
    reports = [replace(report(), failed_requests=counted)]
    score = score_reports(recording(fault, missed), reports)

    table = score_table([Result("shop", Mode.IMPORTED, score)])

    header, row, _ = map(str.split, table.splitlines())
    assert row[header.index("count")] == cell


@pytest.mark.parametrize(
    ("counted", "is_estimated", "is_right"),
    [
        (24, True, True),
        (72, True, True),
        (23, True, False),
        (73, True, False),
        (48, False, False),
    ],
)
def test_sampled_count_is_marked_and_within_two_deviations(
    counted, is_estimated, is_right
):
    # The standard deviation is 12.
    sampled = replace(recording(replace(LOCK, failed_requests=48)), sample_ratio=0.25)
    found = replace(report(), failed_requests=counted, is_estimated=is_estimated)

    assert score_reports(sampled, [found]).matches[0].has_count == is_right


@pytest.mark.parametrize(
    ("fault", "expected", "cell"),
    [
        (LOCK, ["table bill", "high CPU"], "1"),
        (replace(LOCK, true_reasons=(re.compile("bill"),)), ["high CPU"], "1"),
        (replace(LOCK, true_reasons=(re.compile("bill"), re.compile("CPU"))), [], "0"),
        (replace(LOCK, reason=None), [], "-"),
    ],
)
def test_reason_is_false_unless_a_label_allows_it(fault, expected, cell):
    found = replace(report(), reasons=("a lock", "table bill", "high CPU"))
    result = Result("shop", Mode.IMPORTED, score_reports(recording(fault), [found]))

    lines = [line.partition("false reason: ")[2] for line in detail_lines(result)]
    header, row, _ = map(str.split, score_table([result]).splitlines())

    assert list(filter(None, lines)) == expected
    assert row[header.index("count") + 1] == cell


def test_false_reasons_include_updates_but_not_other_incidents():
    def stating(notification, *reasons):
        return replace(
            notification, report=replace(notification.report, reasons=reasons)
        )

    notifications = [
        stating(sent(1000), "a lock"),
        stating(sent(1000, "revised"), "high CPU"),
        stating(sent(1000, "worsened"), "high CPU"),
        stating(sent(1090, cause="web"), "a flag"),
    ]

    [match] = score_notifications(recording(LOCK), notifications).matches

    assert match.false_reasons == ["high CPU"]


@pytest.mark.parametrize(
    ("line", "claim"),
    [
        ("The flag is on (9 slow requests)", "The flag is on"),
        ("f(x) failed (2 others have g(y)).", "f(x) failed"),
        ("f(x) failed with a long…", "f(x) failed with a long…"),
    ],
)
def test_evidence_of_a_notified_reason_is_not_matched(line, claim):
    assert claim_of(line) == claim


def test_fault_takes_the_longest_report_with_its_cause():
    wrong, short, long = report(cause="web"), report(end_s=1010), report(end_s=1050)

    score = score_reports(recording(LOCK), [wrong, short, long])

    assert score.matches[0].report == long
    assert score.extra_reports == [wrong, short]


def test_report_matches_only_one_fault():
    score = score_reports(recording(LOCK, LOCK), [report()])

    assert [match.has_place for match in score.matches] == [True, False]


def test_only_reports_within_an_accidental_event_are_excused():
    extra = [report(1979, 2050), report(2000, 2071), report(3000, 3050)]

    score = score_reports(recording(), [report(1980, 2070), *extra])

    assert score.extra_reports == extra


def test_notifications_are_attributed_by_the_start_of_their_incident():
    own = [sent(1000), sent(1000, "worsened"), sent(1090, cause="web")]
    excused, false, error_group = sent(2000), sent(3000), sent(1010, None)

    score = score_notifications(recording(LOCK), [*own, excused, false, error_group])

    assert score.matches[0].notifications == own
    assert score.false_notifications == [false]
    assert score.other_notifications == [error_group]


def test_revision_does_not_correct_the_place_of_an_opening():
    notifications = [sent(1000, cause="web"), sent(1000, "revised")]

    assert not score_notifications(recording(LOCK), notifications).matches[0].has_place


def test_overlapping_faults_keep_their_own_notifications():
    later = replace(LOCK, start_s=1010, cause=re.compile("redis"))
    first, second = sent(1015), sent(1015, cause="redis")

    score = score_notifications(recording(LOCK, later), [first, second])

    assert [match.notifications for match in score.matches] == [[first], [second]]


def test_score_table_has_a_total_for_each_mode():
    labelled, unexplained = recording(LOCK), recording(replace(LOCK, reason=None))
    notifications = [sent(1000), sent(1000, "worsened")]
    results = [
        Result("a", Mode.IMPORTED, score_reports(labelled, [report(cause="web")])),
        Result("a", Mode.LIVE, score_notifications(labelled, notifications)),
        Result("b", Mode.LIVE, score_notifications(unexplained, [sent(3000)])),
    ]

    assert [" ".join(line.split()) for line in score_table(results).splitlines()] == [
        "recording mode faults time place reason count false reasons extra notifications/fault false other delay",
        "a imported 1 1 0 0/1 - 0 0 - - - -",
        "a live 1 1 1 1/1 - 0 0 2.00 0 0 30 s",
        "b live 1 0 0 - - - 1 - 1 0 -",
        "total imported 1 1 0 0/1 - 0 0 - - - -",
        "total live 2 1 1 1/1 - 0 1 2.00 1 0 30 s",
    ]
