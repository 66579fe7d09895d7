"""The threshold with which `make accuracy` compares the stack."""

import pytest

from benchmarks.accuracy.baseline import Request, threshold_reports


def periods(harmed, *, usual_s=0.1, duration_s=0.1, has_failed=False):
    """Return the reports for a request per second, of which those at `harmed` differ."""
    requests = [
        Request(at_s, at_s + duration_s, ("GET /",), has_failed)
        if at_s in harmed
        else Request(at_s, at_s + usual_s, ("GET /",), has_failed=False)
        for at_s in range(600)
    ]
    return [(each.start_s, each.end_s) for each in threshold_reports(requests)]


@pytest.mark.parametrize(
    ("failed", "expected"),
    [
        (range(300, 321, 5), [(300, 320)]),
        (range(300, 320), []),
        (range(300, 331, 10), []),
        ([*range(300, 330), *range(354, 380)], [(300, 379)]),
        ([*range(300, 330), *range(355, 380)], [(300, 329), (355, 379)]),
    ],
    ids=["enough", "too brief", "too few", "short gap", "long gap"],
)
def test_report_needs_enough_requests_for_long_enough(failed, expected):
    assert periods(failed, has_failed=True) == expected


@pytest.mark.parametrize(
    ("usual_s", "duration_s", "is_reported"),
    [(0.1, 0.41, True), (0.1, 0.39, False), (0.01, 0.25, False)],
)
def test_slow_request_exceeds_ratio_and_excess(usual_s, duration_s, is_reported):
    found = periods(range(300, 360), usual_s=usual_s, duration_s=duration_s)

    assert found == [(300, 359)] * is_reported


def test_delays_among_failures_are_not_reported_again():
    healthy = [Request(at_s, at_s + 0.1, ("a",), False) for at_s in range(300)]
    harmed = [Request(at_s, at_s + 2, ("a",), at_s % 2) for at_s in range(300, 360)]

    [report] = threshold_reports(healthy + harmed)

    assert report.summary == "30 requests failed."
