"""Tests of the loss of most of an entry point's requests."""

import asyncio
import random
from itertools import count

import pytest

from kit.stack.incidents import body_of, brief, causes, watched
from kit.stack.recording import Recording, http
from zerostate.stack.incidents import summariser
from zerostate.stack.otlp import SpanKind

_HOUR_S = 3_600


def _arrivals_s(rate_at, end_s):
    rng, at_s = random.Random(1), 0
    while (at_s := at_s + rng.expovariate(0.5)) < end_s:
        if rng.random() < rate_at(at_s):
            yield at_s


def _web(rate_at, end_s):
    return Recording().serve("web GET /cart", _arrivals_s(rate_at, end_s))


def _loss(share, length_s):
    return lambda at_s: 1 - share * (0 <= at_s - 2 * _HOUR_S < length_s)


def test_lasting_loss_is_an_incident_with_its_rates():
    [incident] = _web(_loss(0.9, _HOUR_S), 9_600).incidents(9_600)

    assert (incident["effect"], incident["symptom"]) == ("silent", "traffic_loss")
    assert incident["title"] == "web is missing most of its traffic"
    assert brief(incident)[:3] == ("web", "ongoing", 2 * _HOUR_S)
    usual, rate = incident["summary"].split(" from about ")[1].split()[0:3:2]
    assert (float(usual), float(rate)) == (
        pytest.approx(30, 0.2),
        pytest.approx(3, 0.4),
    )


def test_loss_ends_when_the_traffic_returns_however_the_spans_arrive():
    spans = _web(_loss(0.8, 1_800), 10_800)

    async def run():
        async with watched() as stack:
            for now_s in range(450, 10_801, 450):
                await stack.store.write(spans.batch(now_s - 450, now_s))
                found = await stack.incidents(now_s)
            return found

    [incident] = spans.incidents(10_800)

    assert brief(incident)[:4] == ("web", "recovered", 2 * _HOUR_S, 9_000)
    assert asyncio.run(run()) == [incident]


@pytest.mark.parametrize(
    "rate_at",
    [
        _loss(0.4, _HOUR_S),
        _loss(0.8, 480),
        lambda at_s: min(1, 0.5 ** (at_s / _HOUR_S - 1)),
        lambda at_s: 1 if 6_000 <= at_s < 7_200 else 0.2,
    ],
    ids=["small", "brief", "gradual", "end of a burst"],
)
def test_other_changes_of_the_rate_are_no_loss(rate_at):
    assert _web(rate_at, 4 * _HOUR_S).incidents(4 * _HOUR_S) == []


def test_second_loss_is_found_like_the_first():
    def rate_at(at_s):
        return 0.2 if 7_200 <= at_s < 9_000 or at_s >= 11_130 else 1

    found = _web(rate_at, 12_600).incidents(12_600)

    assert [each["status"] for each in found] == ["recovered", "ongoing"]


def test_sampling_with_weights_is_no_loss():
    spans = Recording().serve("web GET /cart", range(0, 7_200, 2))
    spans.serve("web GET /cart", range(7_200, 9_600, 16), weight=8)

    assert spans.incidents(9_600) == []


@pytest.mark.parametrize(("every_s", "rules"), [(50, ["sampled"]), (10, [])])
def test_loss_that_health_checks_share_is_a_change_of_sampling(every_s, rules):
    spans = _web(_loss(0.8, _HOUR_S), 9_000)
    spans.serve(
        "web GET /healthz", [*range(0, 7_200, 10), *range(7_200, 9_000, every_s)]
    )

    body = body_of(spans.batch(), now_s=9_000)

    assert [e["rule"] for e in body["holds"] if e["symptom"] == "traffic_loss"] == rules
    assert len(body["incidents"]) == 1 - len(rules)


def test_callee_follows_its_entry_point():
    spans = Recording()
    for at in _arrivals_s(_loss(0.8, _HOUR_S), 9_000):
        top = spans.add("web GET /cart", at)
        fields = {"kind": SpanKind.CLIENT, "facts": http(200)}
        call = spans.add("web GET", at, 0.008, parent=top, **fields)
        spans.add("api GET /price", at, 0.005, parent=call)

    assert [causes(each) for each in spans.incidents(9_000)] == [["web"]]


@pytest.mark.parametrize("read_s", [0, summariser.SLICE_S])
def test_daily_drop_is_held_from_the_second_day(monkeypatch, read_s):
    # Slow reads take several rounds, and the first of them lacks the first day.
    monkeypatch.setattr(summariser, "monotonic", count(step=read_s).__next__)

    def rate_at(at_s):
        return 0.5 if at_s % 86_400 < 2 * _HOUR_S else 0.05

    now_s = 86_400 + 3 * _HOUR_S
    body = body_of(_web(rate_at, now_s).batch(), now_s=now_s)

    assert ["hold" in each for each in body["incidents"]] == [True, False]
    assert [(e["rule"], e["symptom"]) for e in body["holds"] if e["active"]] == [
        ("usual_pause", "traffic_loss")
    ]
