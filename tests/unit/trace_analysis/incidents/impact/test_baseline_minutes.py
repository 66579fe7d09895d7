"""The length of the baseline in the window of an explanation."""

from unittest.mock import Mock

import pytest

from zerostate.trace_analysis.incidents.impact.windows import window_s
from zerostate.trace_analysis.incidents.measure.tracks import Effect


@pytest.mark.parametrize(
    ("busy_minutes", "first_minute"),
    [(range(110), 95), (range(0), 90), (range(98, 110), 90), (range(97), 92)],
    ids=["busy", "quiet", "recent surge", "recent lull"],
)
def test_baseline_starts_with_the_last_five_busy_minutes(busy_minutes, first_minute):
    change = Mock(
        start_s=6_030,
        usual_gap_s=0.01,
        track=Mock(effect=Effect.SLOW),
        progress=Mock(end_s=6_090),
    )
    counts = dict.fromkeys(range(110), 1_000) | dict.fromkeys(busy_minutes, 200_000)

    assert window_s([change], counts) == (first_minute * 60, 6_240)

    change.usual_gap_s = 60
    assert window_s([change], counts)[0] <= 90 * 60
