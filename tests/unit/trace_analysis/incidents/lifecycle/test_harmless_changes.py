"""Tests of which hold a change gets if its spans show no incident."""

from types import SimpleNamespace

from zerostate.trace_analysis.incidents.lifecycle.harmless import harmless_changes


def test_harmless_changes_gives_a_counted_change_the_hold_of_its_episode():
    change = SimpleNamespace(progress=SimpleNamespace(last_s=100))
    changes = dict.fromkeys(("followed", "counted", "unrelated"), change)
    episode = SimpleNamespace(
        hold_rule="warm_up", changes=["followed"], counted_changes=("counted",)
    )

    held = harmless_changes(changes, [], [episode])

    assert [hold.rule for _, hold in held] == ["warm_up", "warm_up", "no_impact"]
