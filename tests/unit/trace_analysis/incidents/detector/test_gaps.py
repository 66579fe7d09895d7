"""Tests of how long a gap must last to be unusual."""

import numpy as np
import pytest

from kit.stack.recording import Recording
from zerostate.trace_analysis.incidents.detector.silences import steady_gap


def _gap_after(intervals_s, step_s):
    fields = [("start_s", float), ("length_s", float), ("count", int)]
    cells = np.array([(at_s, 0, 1) for at_s in np.cumsum(intervals_s)], fields)
    return steady_gap(cells, [], step_s)


@pytest.mark.parametrize(("latest_s", "is_lower"), [(90, False), (200, True)])
def test_latest_rate_counts_only_after_a_significant_decline(latest_s, is_lower):
    gap = _gap_after([60] * 800 + [latest_s] * (3_000 // latest_s), 600)

    assert (gap.usual_s > 65) == is_lower


@pytest.mark.parametrize(("count", "wait_s"), [(2, 30), (3, 135)])
def test_long_gaps_are_usual_from_the_third_on(count, wait_s):
    intervals_s = [*[1] * 100, 45] * count + [1] * 200

    assert _gap_after(intervals_s, 10).wait_s == pytest.approx(wait_s)


@pytest.mark.parametrize(
    ("resumed_s", "titles"), [(720, []), (1_100, ["web was missing a periodic job"])]
)
def test_client_may_skip_some_polls_of_a_serving_service(resumed_s, titles):
    spans = Recording().serve("web GET /item", range(1_300))
    spans.serve("web POST /sync", [*range(0, 600, 20), *range(resumed_s, 1_300, 20)])

    assert [each["title"] for each in spans.incidents(1_300)] == titles
