"""Tests of the choice among the suspects of concurrent losses."""

import pytest

from kit.stack.incidents import mechanism
from kit.stack.recording import Recording


def _causes(delays_s, released):
    """Return the cause and the mechanism of each incident, if queries slow down at 300 s."""
    spans = Recording()
    for at in range(400):
        for service, delay_s in delays_s.items():
            is_late = at >= 300
            version = "2" if is_late and service in released else "1"
            spans.query(
                f"{service} GET",
                at,
                0.005 + delay_s * is_late,
                resource={"service.version": version},
            )
    return [(e["causes"][0]["name"], mechanism(e)) for e in spans.incidents(400)]


@pytest.mark.parametrize("other_s", [0.5, 8])
def test_database_that_is_slow_for_two_callers_outweighs_the_release_of_one(other_s):
    [(cause, found)] = _causes({"web": 2, "jobs": other_s}, {"web"})

    assert cause.startswith("mysql")
    assert found != "deployment"


def test_release_is_blamed_although_it_slightly_delays_another_caller():
    assert _causes({"web": 3, "jobs": 0.12}, {"web"}) == [("web", "deployment")]


def test_callers_that_were_released_together_have_one_incident():
    found = _causes({"jobs": 1, "web": 2}, {"web", "jobs"})

    assert found == [("web", "deployment")]
