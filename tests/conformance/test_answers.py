"""Every view agrees with what the client saw, or reports the gap that prevents it."""

import asyncio

import pytest

from conformance.answers import examine
from conformance.recorded import Recorded
from conformance.scenario import OPERATIONS, PAY, RATES, REPORT, SLOW, UNKNOWN
from conformance.setups import load_setups

SETUPS = load_setups()
OUTCOMES = {
    **dict.fromkeys((PAY, REPORT, RATES), "failed"),
    **dict.fromkeys((UNKNOWN, SLOW), "rejected"),
}

pytestmark = pytest.mark.parametrize("setup", SETUPS.values(), ids=list(SETUPS))


def test_answers_are_right_or_explained_by_a_gap(setup):
    result = asyncio.run(examine(setup))

    known = [limit for limit in result.limits if not limit.gap]
    new = [each for each in result.wrong if not any(e.covers(each) for e in known)]
    assert not new, "\n".join(map(str, new))
    for limit in result.limits:
        assert any(map(limit.covers, result.answers)), f"outdated: {limit.reason}"
    if known:
        pytest.xfail(" ".join(limit.reason for limit in known))


def test_recording_follows_the_specification(setup):
    recorded = Recorded(setup)

    for operation in OPERATIONS:
        outcome = OUTCOMES.get(operation, "succeeded")
        assert recorded.count(operation, outcome) == operation.count, operation.route
    assert setup.remedies or "outage" in recorded.phases, "recorded with --quick"
