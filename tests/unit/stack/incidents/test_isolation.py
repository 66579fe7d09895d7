"""Tests that a bug in one trace, series or explanation is visible, and spares the others."""

import asyncio

import pytest

from kit.stack.incidents import by_start, causes, watched
from kit.stack.recording import Recording
from zerostate.stack.app.incident_health import health_warnings
from zerostate.stack.derived import span_reader
from zerostate.stack.incidents import episode_builder
from zerostate.trace_analysis.incidents.detector import detection
from zerostate.trace_analysis.incidents.holds import rules
from zerostate.trace_analysis.incidents.measure.tracks import Effect


def _evaluate():
    spans = Recording()
    for name, start_s in (("cursed", 100), ("web", 400)):
        for at in range(0, 600, 2):
            error = "refused" if 0 <= at - start_s < 60 else None
            spans.add(f"{name} GET", at, error=error)

    async def run():
        async with watched(spans.batch()) as stack:
            body = await stack.body(600)
            warnings = health_warnings(stack.listing.evaluator)
            return body, warnings, await stack.body(9_000)

    return asyncio.run(run())


def _fail_if(monkeypatch, module, name, is_cursed):
    original = getattr(module, name)

    def failing(*arguments):
        if is_cursed(*arguments):
            raise IndexError("a bug")
        return original(*arguments)

    monkeypatch.setattr(module, name, failing)


def _has_cursed_span(spans):
    return any(spans.origins[at].name == "cursed" for at in spans.rows["origin"])


def _is_cursed_alarm(alarm):
    return alarm.track.series.server == "cursed"


def _has_cursed_change(_timeline, changes):
    return changes[0].track.series.server == "cursed"


@pytest.mark.parametrize(
    ("bug", "part", "found"),
    [
        ((span_reader, "charges_with_tasks", _has_cursed_span), "measurement", ["web"]),
        ((detection, "is_material", _is_cursed_alarm), "detection", ["web"]),
        (
            (episode_builder, "symptoms", _has_cursed_change),
            "explanation",
            ["cursed", "web"],
        ),
    ],
)
def test_bug_spares_the_other_incidents_and_is_reported(monkeypatch, bug, part, found):
    _fail_if(monkeypatch, *bug)

    body, warnings, later = _evaluate()

    assert [causes(each)[0] for each in by_start(body)] == found
    assert "failed with refused" in by_start(body)[-1]["summary"]
    assert (body["state"], body["complete"]) == ("current", False)
    assert f"An internal error stopped the {part}" in body["notice"]
    assert f"an internal error stopped the {part}" in warnings["incidents"]
    assert later["complete"]


def test_incident_whose_explanation_fails_says_so(monkeypatch):
    _fail_if(monkeypatch, episode_builder, "symptoms", _has_cursed_change)

    incident, _ = by_start(_evaluate()[0])

    assert "its spans could not be analysed" in incident["summary"]
    assert incident["failedRequests"] == 30


def test_rule_that_fails_holds_nothing(monkeypatch):
    monkeypatch.setattr(rules, "RULES", [(lambda _: 1 / 0, [Effect.FAILING])])

    body, _, _ = _evaluate()

    assert len(body["incidents"]) == 2
    assert "a rule against false alarms" in body["notice"]


def test_extreme_sampling_weight_does_not_hide_the_failures_of_another_service():
    spans = Recording().serve("api GET", range(0, 300, 2), error="boom", weight=2**56)
    spans.serve("web GET", range(0, 200, 2))
    spans.serve("web GET", range(200, 300, 2), error="refused")

    async def run():
        async with watched(spans.batch()) as stack:
            return await stack.body(300)

    body = asyncio.run(run())

    assert ([causes(each) for each in body["incidents"]], body["notice"]) == (
        [["web"]],
        "",
    )
